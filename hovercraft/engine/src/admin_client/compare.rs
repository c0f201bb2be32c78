//! Compares the states of all members and observers at one log index. `hovercraft-ctl compare` does this on demand. The
//! leader also does it periodically (`admin/noticed.rs`), and `health` reports the result.
//!
//! The leader also compares a service's output hash every second (`admin/checker.rs`). This file sends the requests, and
//! a [`Round`] makes the decisions.

use core::time::Duration;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::thread;
use std::time::Instant;

use hovercraft::wire::ClusterKeys;
use hovercraft_health::known_observers::KnownObserver;
use hovercraft_health::observer_states::ObserverVerdict;
pub(crate) use hovercraft_integrity::comparison::STALL_SHARE;
pub use hovercraft_integrity::comparison::{Comparison, Missing, SharedState, Verdict, fixtures};
use hovercraft_integrity::round::{Answer, Obstacle, Outcome, Round, Step};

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

/// The result of [`compare`].
#[derive(Debug)]
pub struct Report {
    pub members: Comparison,
    pub observers: Vec<ObserverResult>,
}

#[derive(Debug)]
pub struct ObserverResult {
    pub address: SocketAddr,
    pub verdict: Result<ObserverVerdict, NotCompared>,
}

/// Why there is no verdict on an observer.
#[derive(Debug)]
pub struct NotCompared {
    pub why: String,
    /// Whether it was busy with another comparison, or had already passed the index.
    pub may_retry: bool,
}

impl NotCompared {
    fn of(error: &AdminError) -> Self {
        let may_retry = match error {
            AdminError::Refused { status, text } => *status == 409 || text.contains(BUSY),
            _ => false,
        };
        Self { why: error.to_string(), may_retry }
    }
}

/// Compares the states of the members and observers, and sends the members the result if `keys` have the right to
/// operate. `more` is appended to the query string.
///
/// # Errors
///
/// The leader does not report its commit index.
pub fn compare(
    leader: SocketAddr,
    members: &[MemberReport],
    observers: &[KnownObserver],
    more: &str,
    (timeout, hashing): (Duration, Duration),
    keys: Option<&ClusterKeys>,
) -> Result<Report, AdminError> {
    let voters = voters(members);
    let members = addresses(members);
    let Collected { outcome, cluster_id, observer_hashes } =
        collect(leader, &members, observers, voters.clone(), more, (timeout, hashing))?;
    send_result(&outcome, &cluster_id, &members, timeout, keys);
    let judge = |(observer, hash): (&KnownObserver, Result<StateHash, AdminError>)| {
        let verdict = hash.map_err(|error| NotCompared::of(&error)).and_then(|hash| {
            ObserverVerdict::judge(observer, &hash, &outcome.comparison, &voters).ok_or_else(|| {
                let why = "the members differ, or no majority provided a state".to_owned();
                NotCompared { why, may_retry: false }
            })
        });
        ObserverResult { address: observer.address, verdict }
    };
    let results = Vec::from_iter(observers.iter().zip(observer_hashes).map(judge));
    let verdicts = Vec::from_iter(results.iter().filter_map(|result| result.verdict.as_ref().ok()));
    // An earlier release refuses these, which needs no action.
    ask_each(&outcome.recipients, |&place| {
        let (_, admin) = members[place];
        verdicts.iter().try_for_each(|verdict| {
            let digits = hex::digits(&serde_json::to_vec(verdict).unwrap_or_default());
            command(admin, timeout, keys, &format!("/observers/compared?verdict={digits}"))
                .map(drop)
        })
    });
    Ok(Report { members: outcome.comparison, observers: results })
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
    Ok(collect(leader, &nodes, &[], voters(members), "", timeouts)?.outcome.comparison)
}

struct Collected {
    outcome: Outcome,
    /// The leader's.
    cluster_id: String,
    observer_hashes: Vec<Result<StateHash, AdminError>>,
}

/// Asks for the hashes at one index. The observers do not affect its choice.
fn collect(
    leader: SocketAddr,
    members: &[(u8, SocketAddr)],
    observers: &[KnownObserver],
    voters: Vec<u8>,
    more: &str,
    (timeout, hashing): (Duration, Duration),
) -> Result<Collected, AdminError> {
    let status = || -> Result<NodeStatus, AdminError> {
        serde_json::from_slice(&get(leader, "/status", timeout)?)
            .map_err(|_| AdminError::Strange("the status has an unknown format"))
    };
    let committed = || status().map(|status| status.commit);
    // Find unreachable members first, so that the long hashing timeout does not apply to them.
    let observers = observers.iter().map(|observer| (OBSERVER, observer.address));
    let nodes = Vec::from_iter(members.iter().copied().chain(observers));
    let silent = ask_each(&nodes, |&(_, admin)| match get(admin, "/livez", timeout) {
        Err(AdminError::Silent(error)) => Ok(Some(error.kind())),
        _ => Ok(None),
    });
    let silent: Vec<Option<ErrorKind>> = silent.into_iter().map(|one| one.ok().flatten()).collect();
    let asked: Vec<_> = nodes.iter().zip(silent).collect();
    let (cluster_id, start) = (status()?.cluster_id, Instant::now());
    let ask = |index| {
        let path = format!("/hash?index={index}{more}");
        let mut responses = ask_each(&asked, |&(&(_, admin), silent)| match silent {
            Some(kind) => Err(AdminError::Silent(kind.into())),
            None => ask_hash(admin, &path, &cluster_id, hashing),
        });
        let observer_hashes = responses.split_off(members.len());
        let answers = asked.iter().zip(responses);
        let answers = answers.map(|(&(&(node, _), silent), it)| answer(node, it, silent.is_some()));
        (Vec::from_iter(answers), observer_hashes)
    };
    let mut observer_hashes = Vec::new();
    let (mut round, mut step) = (Round::new(voters), Round::FIRST_STEP);
    loop {
        step = match step {
            Step::Sample { after } => {
                thread::sleep(after);
                let commit = committed()?;
                round.on_commit(start.elapsed(), commit)
            }
            Step::Ask { index } => {
                let answers;
                (answers, observer_hashes) = ask(index);
                round.on_answers(&answers, || committed().ok())
            }
            Step::Finish(outcome) => return Ok(Collected { outcome, cluster_id, observer_hashes }),
            other => unreachable!("{other:?} is not implemented"),
        };
    }
}

/// Compares the members' output hashes at a committed index.
pub(crate) fn compare_outputs(
    (cluster_id, index): (&str, u64),
    members: &[MemberReport],
    timeout: Duration,
    keys: Option<&ClusterKeys>,
) -> Comparison {
    let (voters, members) = (voters(members), &addresses(members));
    let path = format!("/output-hash?index={index}");
    let responses = ask_each(members, |&(_, admin)| ask_hash(admin, &path, cluster_id, timeout));
    let answers = members.iter().zip(responses).map(|(&(node, _), response)| {
        let is_down = matches!(response, Err(AdminError::Silent(_)));
        answer(node, response, is_down)
    });
    let outcome = Outcome::of_outputs(index, &Vec::from_iter(answers), &voters);
    send_result(&outcome, cluster_id, members, timeout, keys);
    outcome.comparison
}

/// Earlier releases refuse the result, which needs no action.
fn send_result(
    outcome: &Outcome,
    cluster_id: &str,
    members: &[(u8, SocketAddr)],
    timeout: Duration,
    keys: Option<&ClusterKeys>,
) {
    let path = result_path(&outcome.comparison, cluster_id);
    ask_each(&outcome.recipients, |&place| {
        let (_, admin) = members[place];
        command(admin, timeout, keys, &path)
    });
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

fn answer(node: u8, response: Result<StateHash, AdminError>, is_down: bool) -> Answer {
    let error = match response {
        Ok(hash) => return Answer::hash(node, hash),
        Err(error) => error,
    };
    let obstacle = match &error {
        _ if is_down => Obstacle::Down,
        AdminError::Refused { status: 404, .. } => {
            let why = "its release does not support state comparison".to_owned();
            return Answer::missing(node, Obstacle::Other, why);
        }
        AdminError::Refused { status: 409, .. } => Obstacle::Passed,
        AdminError::Refused { text, .. } if text.contains(NOT_REACHED) => Obstacle::NotReached,
        _ => Obstacle::Other,
    };
    Answer::missing(node, obstacle, error.to_string())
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
mod tests {
    use hovercraft_integrity::comparison::Doubt;

    use super::*;

    #[test]
    fn an_earlier_release_is_named_and_counts_no_undecided_result() {
        let refused = AdminError::Refused { status: 404, text: "no such path".to_owned() };
        let mut judged = Outcome::of_outputs(7, &[answer(4, Err(refused), false)], &[4]).comparison;
        assert!(judged.text(false).contains("node 4: not compared: its release does not support"));
        judged.undecided = Some(Doubt::Copied);
        assert!(result_path(&judged, "1").contains("&undecided="));
    }
}
