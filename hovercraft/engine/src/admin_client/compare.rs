//! Compares the states of all members at one log index. `hovercraft-ctl compare` does this on demand. The leader also
//! does it periodically (`admin/noticed.rs`), and `health` reports the result.
//!
//! All members are asked for their state hash at an index slightly in the future, chosen by the log's growth rate. If a
//! member has already passed that index, or the log does not reach it, all are asked again for another one.
//!
//! The leader also compares a service's output hash every second (`admin/checker.rs`). Members remember its recent
//! values, so that comparison names an index that is already committed.

mod index;

use core::time::Duration;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::thread;
use std::time::Instant;

use hovercraft::wire::ClusterKeys;
pub use hovercraft_integrity::comparison::{Comparison, Missing, SharedState, Verdict};
pub(crate) use hovercraft_integrity::comparison::{HASHING_SHARE, STALL_SHARE};

use super::auth::command;
use super::responses::StateHash;
use super::{AdminError, ask_each, get, hex};
use crate::report::{MemberReport, NodeStatus};

/// A node hashes one state at a time. Released nodes refuse a second request with this text.
pub const BUSY: &str = "another comparison is in progress on this node";

/// The response of a node during its repair.
pub const REPAIRING: &str = "it is restoring its state from the majority";

/// The node ID that stands for the observer in [`compare_observer`].
pub const OBSERVER: u8 = 0;

/// The maximum number of attempts.
const TRIES: u32 = 6;

/// The start of a node's response when its wait for the index has ended.
pub(crate) const NOT_REACHED: &str = "this node did not reach that index";

/// The IDs of the voters, each once.
pub fn voters(members: &[MemberReport]) -> Vec<u8> {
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
    let (voters, mut members) = (voters(members), addresses(members));
    let (comparison, cluster_id) = collect(leader, &members, &voters, more, (timeout, hashing))?;
    let path = result_path(&comparison, &cluster_id);
    // Earlier releases and unreachable members miss the result. The leader will compare again.
    members.retain(|(id, _)| !comparison.missing.iter().any(|it| it.node == *id && it.is_down));
    ask_each(&members, |&(_, admin)| command(admin, timeout, keys, &path));
    Ok(comparison)
}

/// Compares an observer's state with those of the members. They do not get the result.
///
/// # Errors
///
/// The leader does not report its commit index.
pub fn compare_observer(
    leader: SocketAddr,
    members: &[MemberReport],
    observer: SocketAddr,
    timeouts: (Duration, Duration),
) -> Result<Comparison, AdminError> {
    let mut nodes = addresses(members);
    nodes.push((OBSERVER, observer));
    collect(leader, &nodes, &voters(members), "", timeouts).map(|(comparison, _)| comparison)
}

/// Asks for the hashes at one index. Also returns the leader's cluster ID.
fn collect(
    leader: SocketAddr,
    members: &[(u8, SocketAddr)],
    voters: &[u8],
    more: &str,
    (timeout, hashing): (Duration, Duration),
) -> Result<(Comparison, String), AdminError> {
    let status = || -> Result<NodeStatus, AdminError> {
        serde_json::from_slice(&get(leader, "/status", timeout)?)
            .map_err(|_| AdminError::Strange("the status has an unknown format"))
    };
    let committed = || status().map(|status| status.commit);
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
            let mut comparison = judge(index, members, voters, answers);
            for missing in &mut comparison.missing {
                missing.is_down =
                    asked.iter().any(|((id, _), silent)| *id == missing.node && silent.is_some());
            }
            return Ok((comparison, cluster_id));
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
    // A repaired node waits for its confirmation too (HC18f).
    let is_awaited =
        answers.iter().flatten().any(|it| it.has_alarm || (it.is_copy && it.repaired_at > Some(0)));
    let reached = members
        .iter()
        .zip(&answers)
        .filter(|(_, answer)| !matches!(answer, Err(AdminError::Silent(_))));
    let reached: Vec<SocketAddr> = reached.map(|(&(_, admin), _)| admin).collect();
    let mut comparison = judge(index, members, &voters, answers);
    comparison.of_output = true;
    if is_awaited || comparison.verdict == Verdict::Different {
        let path = result_path(&comparison, cluster_id);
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
        let mut miss = |why| missing.push(Missing::new(node, why));
        match answer {
            Ok(mut hash) => {
                hash.node = node;
                hashes.push(hash);
            }
            Err(AdminError::Refused { status: 404, .. }) => {
                miss("its release does not support state comparison".to_owned());
            }
            Err(error) => miss(error.to_string()),
        }
    }
    Comparison::judge(index, &hashes, missing, voters)
}

/// The path of the command that sends a result to a member.
fn result_path(comparison: &Comparison, cluster_id: &str) -> String {
    let mut short = comparison.clone();
    short.missing.iter_mut().for_each(|one| one.why.clear());
    let result = hex::digits(&serde_json::to_vec(&short).unwrap_or_default());
    // An earlier release must not take a comparison of outputs for one of states.
    // It must not count the votes of an undecided one either.
    let field = match comparison.undecided {
        Some(_) => "undecided",
        None if comparison.of_output => "outputs",
        None => "result",
    };
    format!("/compared?cluster={cluster_id}&{field}={result}")
}

#[cfg(test)]
pub(crate) use hovercraft_integrity::comparison::fixtures;

#[cfg(test)]
mod tests {
    use hovercraft_integrity::comparison::Doubt;

    use super::*;

    #[test]
    fn an_earlier_release_is_named_and_counts_no_undecided_result() {
        let refused = AdminError::Refused { status: 404, text: "no such path".to_owned() };
        let mut judged = judge(7, &[(4, "127.0.0.1:1".parse().unwrap())], &[4], vec![Err(refused)]);
        assert!(judged.text(false).contains("node 4: not compared: its release does not support"));
        judged.undecided = Some(Doubt::Copied);
        assert!(result_path(&judged, "1").contains("&undecided="));
    }
}
