//! Compares the states of all members at one log index. `hovercraft-ctl compare` does this on demand. The leader also
//! does it periodically (`admin/noticed.rs`), and `health` reports the result.
//!
//! All members are asked for their state hash at an index slightly in the future, chosen by the log's growth rate. If a
//! member has already passed that index, or the log does not reach it, all are asked again for another one.
//!
//! The leader also compares a service's output hash every second (`admin/checker.rs`). Members remember its recent
//! values, so that comparison names an index that is already committed.

mod index;
mod text;
mod witnesses;

use core::time::Duration;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::thread;
use std::time::Instant;

use hovercraft::wire::ClusterKeys;
use serde::{Deserialize, Serialize};

use self::witnesses::Doubt;
use super::auth::command;
use super::responses::StateHash;
use super::{AdminError, ask_each, get, hex};
use crate::report::{MemberReport, NodeStatus};

/// A node hashes one state at a time. Released nodes refuse a second request with this text.
pub const BUSY: &str = "another comparison is in progress on this node";

/// The maximum number of attempts.
const TRIES: u32 = 6;

/// The start of a node's response when its wait for the index has ended.
pub(crate) const NOT_REACHED: &str = "this node did not reach that index";

/// Periodic comparisons may stall the service for one part in this many of the time.
pub(crate) const STALL_SHARE: u32 = 10_000;

/// Periodic comparisons may hash for one part in this many of the time.
pub(crate) const HASHING_SHARE: u32 = 200;

/// The outcome of a comparison.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Verdict {
    /// All members that responded have the same state.
    Equal,
    /// The snapshots have the same bytes in a different order. The states themselves may or may not differ, so this is
    /// a finding that outvotes no member.
    Reordered,
    /// The states differ.
    Different,
    /// Fewer than two members responded.
    Unknown,
}

/// States at one index.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Comparison {
    pub verdict: Verdict,
    pub index: u64,
    /// The distinct states, the most common one first.
    pub states: Vec<SharedState>,
    /// The members that gave no hash.
    pub missing: Vec<Missing>,
    /// Whether only the output hashes were compared.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) of_output: bool,
    /// The compared members that repair themselves, each with the index of its last repair or 0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) repaired_at: Vec<(u8, u64)>,
    /// Whether the service declares that its snapshots have no fixed order.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) is_unordered: bool,
    /// The members whose state is an unconfirmed copy of another member's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) copies: Vec<u8>,
    /// Why the majority does not outvote the other members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) undecided: Option<Doubt>,
    /// The pause before the next periodic comparison that the cost of this one calls for.
    #[serde(default)]
    pub(crate) pause_ms: u64,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct SharedState {
    /// 16 hex digits.
    pub(crate) state_hash: String,
    /// A checksum that does not depend on the order of the bytes.
    pub(crate) letters: String,
    pub(crate) bytes: u64,
    pub(crate) nodes: Vec<u8>,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Missing {
    pub(crate) node: u8,
    pub why: String,
    /// Whether it was unreachable before the comparison began.
    #[serde(skip)]
    pub(crate) is_down: bool,
}

/// The IDs of the voters, each once.
pub(crate) fn voters(members: &[MemberReport]) -> Vec<u8> {
    let mut voters = Vec::from_iter(members.iter().filter(|it| it.votes()).map(|it| it.id));
    voters.sort_unstable();
    voters.dedup();
    voters
}

/// A member that is being replaced has two incarnations at one address.
fn addresses(members: &[MemberReport]) -> Vec<(u8, SocketAddr)> {
    Vec::from_iter(BTreeSet::from_iter(members.iter().map(|it| (it.id, it.admin))))
}

/// Compares the members' states, and sends them the result if `keys` have the right to operate. `more` is appended to
/// the query string.
///
/// # Errors
///
/// The leader does not report its commit index.
pub fn compare(
    leader: SocketAddr,
    members: &[MemberReport],
    more: &str,
    (timeout, hashing): (Duration, Duration),
    keys: Option<&ClusterKeys>,
) -> Result<Comparison, AdminError> {
    let status = || -> Result<NodeStatus, AdminError> {
        serde_json::from_slice(&get(leader, "/status", timeout)?)
            .map_err(|_| AdminError::Strange("the status has an unknown format"))
    };
    let committed = || status().map(|status| status.commit);
    let (voters, members) = (voters(members), &addresses(members));
    // Find unreachable members first, so that the long hashing timeout does not apply to them.
    let silent = ask_each(members, |&(_, admin)| match get(admin, "/livez", timeout) {
        Err(AdminError::Silent(error)) => Ok(Some(error.kind())),
        _ => Ok(None),
    });
    let silent: Vec<Option<ErrorKind>> = silent.into_iter().map(|one| one.ok().flatten()).collect();
    let asked: Vec<_> = members.iter().zip(silent).collect();
    let (cluster_id, start) = (status()?.cluster_id, Instant::now());
    let mut times_late = 0;
    for tried in 1.. {
        let index = index::choose(times_late, &mut |wait| {
            thread::sleep(wait);
            Ok(index::Sample { commit: committed()?, time: start.elapsed() })
        })?;
        let path = format!("/hash?index={index}{more}");
        let answers = ask_each(&asked, |&(&(_, admin), silent)| {
            if let Some(kind) = silent {
                return Err(AdminError::Silent(kind.into()));
            }
            ask_hash(admin, &path, &cluster_id, hashing)
        });
        let late = |answer: &Result<_, AdminError>| {
            matches!(answer, Err(AdminError::Refused { status: 409, .. }))
        };
        let early = |answer: &Result<_, AdminError>| matches!(answer, Err(AdminError::Refused { text, .. }) if text.contains(NOT_REACHED));
        // The log did not reach the index in time.
        let is_beyond = answers.iter().all(Result::is_err)
            && (answers.iter().any(early) || committed().is_ok_and(|now| now < index));
        if tried == TRIES || !(is_beyond || answers.iter().any(late)) {
            let mut comparison = judge(index, members, &voters, answers);
            for missing in &mut comparison.missing {
                missing.is_down =
                    asked.iter().any(|((id, _), silent)| *id == missing.node && silent.is_some());
            }
            let path = comparison.path(&cluster_id);
            // Earlier releases and unreachable members miss the result. The leader will compare again.
            ask_each(&asked, |&(&(_, admin), silent)| match silent {
                Some(_) => Ok(Vec::new()),
                None => command(admin, timeout, keys, &path),
            });
            return Ok(comparison);
        }
        times_late += u32::from(answers.iter().any(late));
    }
    unreachable!("the last try returns")
}

/// Compares the members' output hashes at a committed index. Sends them the result if it raises or may clear an alarm.
pub(crate) fn compare_outputs(
    (cluster_id, index): (&str, u64),
    members: &[MemberReport],
    timeout: Duration,
    keys: Option<&ClusterKeys>,
) -> Comparison {
    let (voters, members) = (voters(members), &addresses(members));
    let path = format!("/output-hash?index={index}");
    let answers = ask_each(members, |&(_, admin)| ask_hash(admin, &path, cluster_id, timeout));
    let has_alarm = answers.iter().flatten().any(|hash| hash.has_alarm);
    let reached = members
        .iter()
        .zip(&answers)
        .filter(|(_, answer)| !matches!(answer, Err(AdminError::Silent(_))));
    let reached: Vec<SocketAddr> = reached.map(|(&(_, admin), _)| admin).collect();
    let comparison = Comparison { of_output: true, ..judge(index, members, &voters, answers) };
    if has_alarm || comparison.verdict == Verdict::Different {
        let path = comparison.path(cluster_id);
        ask_each(&reached, |&admin| command(admin, timeout, keys, &path));
    }
    comparison
}

fn ask_hash(
    admin: SocketAddr,
    path: &str,
    cluster_id: &str,
    timeout: Duration,
) -> Result<StateHash, AdminError> {
    let hash: StateHash = serde_json::from_slice(&get(admin, path, timeout)?)
        .map_err(|_| AdminError::Strange("the state hash has an unknown format"))?;
    let is_ours = hash.cluster_id == cluster_id;
    is_ours.then_some(hash).ok_or(AdminError::Strange("it is in another cluster"))
}

fn judge(
    index: u64,
    members: &[(u8, SocketAddr)],
    voters: &[u8],
    answers: Vec<Result<StateHash, AdminError>>,
) -> Comparison {
    let (mut hashes, mut missing) = (Vec::new(), Vec::new());
    for (&(node, _), answer) in members.iter().zip(answers) {
        let mut miss = |why| missing.push(Missing { node, why, is_down: false });
        match answer {
            Ok(hash) => hashes.push(StateHash { node, ..hash }),
            Err(AdminError::Refused { status: 404, .. }) => {
                miss("its release does not support state comparison".to_owned());
            }
            Err(error) => miss(error.to_string()),
        }
    }
    let verdict = match hashes.as_slice() {
        [] | [_] => Verdict::Unknown,
        [first, rest @ ..] if rest.iter().all(|it| it.state_hash == first.state_hash) => {
            Verdict::Equal
        }
        [first, rest @ ..] if rest.iter().all(|it| it.letters == first.letters) => {
            Verdict::Reordered
        }
        _ => Verdict::Different,
    };
    // During a rolling upgrade, only some members run the program that declares it.
    let is_unordered = hashes.iter().any(|it| it.is_unordered);
    let mut comparison = Comparison {
        verdict,
        index,
        states: group(&hashes, is_unordered && verdict == Verdict::Different),
        missing,
        of_output: false,
        repaired_at: hashes.iter().filter_map(|it| Some((it.node, it.repaired_at?))).collect(),
        is_unordered,
        copies: hashes.iter().filter(|it| it.is_copy).map(|it| it.node).collect(),
        undecided: None,
        pause_ms: pause_ms(&hashes),
    };
    comparison.undecided = comparison.doubt(&hashes, voters);
    comparison
}

/// The distinct states, the most common one first.
fn group(hashes: &[StateHash], ignores_order: bool) -> Vec<SharedState> {
    let mut states: Vec<SharedState> = Vec::new();
    for StateHash { node, state_hash, letters, bytes, .. } in hashes.iter().cloned() {
        let is_same = |it: &&mut SharedState| {
            it.state_hash == state_hash || (ignores_order && it.letters == letters)
        };
        match states.iter_mut().find(is_same) {
            Some(state) => state.nodes.push(node),
            None => states.push(SharedState { state_hash, letters, bytes, nodes: vec![node] }),
        }
    }
    states.sort_by_key(|state| core::cmp::Reverse(state.nodes.len()));
    states
}

/// The median of the members' pauses, so that one preempted member does not suspend the comparisons.
fn pause_ms(hashes: &[StateHash]) -> u64 {
    let mut pauses = Vec::from_iter(hashes.iter().map(|it| {
        let for_stall = it.stall_us.saturating_mul(STALL_SHARE.into()) / 1_000;
        for_stall.max(it.took_ms.saturating_mul(HASHING_SHARE.into()))
    }));
    pauses.sort_unstable();
    pauses.get(pauses.len() / 2).copied().unwrap_or(0)
}

impl Comparison {
    /// Whether the members' bytes differ in a way that the service has not declared.
    pub fn is_finding(&self) -> bool {
        self.verdict == Verdict::Different
            || (self.verdict == Verdict::Reordered && !self.is_unordered)
    }

    /// Whether it has compared the states of at least two members.
    pub(crate) fn has_compared_states(&self) -> bool {
        !self.of_output && self.verdict != Verdict::Unknown
    }

    /// The path of the command that sends this result to a member.
    fn path(&self, cluster_id: &str) -> String {
        let mut short = self.clone();
        short.missing.iter_mut().for_each(|one| one.why.clear());
        let result = hex::digits(&serde_json::to_vec(&short).unwrap_or_default());
        // An earlier release must not take a comparison of outputs for one of states.
        // It must not count the votes of an undecided one either.
        let field = match self.undecided {
            Some(_) => "undecided",
            None if self.of_output => "outputs",
            None => "result",
        };
        format!("/compared?cluster={cluster_id}&{field}={result}")
    }
}

#[cfg(test)]
pub(crate) mod fixtures;

#[cfg(test)]
mod tests;
