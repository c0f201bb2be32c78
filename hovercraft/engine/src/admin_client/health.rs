//! Health checks of each member and of the cluster, with a remedy for each finding.

mod causes;
mod data;
mod disks;
pub mod encryption;
mod machines;
mod network;
mod progress;
mod readiness;
mod refusals;
mod releases;
mod safety;
pub(crate) mod snapshots;

use core::time::Duration;
use std::net::SocketAddr;

use hovercraft_config::{Durability, Group};
use serde::Serialize;

use super::progress::{ProbeError, ProgressReport};
use super::responses::{Noticed, Problem};
use super::survey::Survey;
use super::{AdminError, ask_each, get, get_json};
use crate::report::{MemberReport, Members, NodeStatus};

/// A member that is more entries behind than this is reported as lagging.
pub const LAG_MAX: u64 = 10_000;

/// A problem, with its remedy.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// The name of the check. Scripts depend on it.
    pub check: String,
    pub trouble: String,
    pub remedy: String,
}

impl Finding {
    #[must_use]
    pub fn new(check: &str, trouble: &str, remedy: &str) -> Self {
        Self { check: check.to_owned(), trouble: trouble.to_owned(), remedy: remedy.to_owned() }
    }
}

/// A member's verdict.
#[derive(Debug, Serialize)]
pub struct Verdict {
    pub id: u8,
    pub admin: SocketAddr,
    /// According to the leader's configuration, if that is known.
    pub standing: Option<String>,
    pub answers: bool,
    /// Whether the leader counts this voter towards a majority, if that is known.
    pub counts: Option<bool>,
    pub(crate) well: bool,
    pub findings: Vec<Finding>,
    #[serde(skip)]
    pub status: Option<NodeStatus>,
    #[serde(skip)]
    pub noticed: Option<Noticed>,
    #[serde(skip)]
    denial: Option<refusals::Denial>,
}

impl Verdict {
    /// Whether one of these checks has failed.
    fn has(&self, checks: &[&str]) -> bool {
        self.findings.iter().any(|finding| checks.contains(&finding.check.as_str()))
    }

    /// Whether it is known to have no state, so that a restart loses nothing.
    fn is_empty(&self) -> bool {
        self.has(&["born"]) || self.status.as_ref().is_some_and(|status| status.role == "joining")
    }

    /// Whether it takes part in the cluster and executes requests, by its own report.
    fn is_serving(&self) -> bool {
        let takes_part = |status: &NodeStatus| {
            status.serving && matches!(status.role.as_str(), "leader" | "follower" | "candidate")
        };
        self.status.as_ref().is_some_and(takes_part) && !self.has(&data::UNCOUNTED)
    }

    /// Whether its own report is missing. A path that drops long packets lets only `/livez` through.
    fn is_unknown(&self) -> bool {
        !self.answers || (self.has(&["status"]) && !self.has(&data::UNCOUNTED))
    }

    /// Whether the leader counts it, although its own report is missing.
    pub fn counts_without_report(&self) -> bool {
        self.is_unknown() && self.counts == Some(true)
    }

    /// Whether its file system lacks the space for the next snapshot. The member may still have preallocated log files.
    pub fn lacks_disk_space(&self) -> bool {
        disks::report(self)
            .is_some_and(|it| it.free_bytes.is_some_and(|free| free < it.wanted_bytes))
    }

    /// Whether it serves by its own report, or else by that of the leader.
    fn is_available(&self) -> bool {
        self.is_serving() || self.counts_without_report()
    }

    /// A verdict without findings for a member with this status.
    #[cfg(test)]
    fn of(status: NodeStatus) -> Self {
        Self {
            id: status.id,
            admin: "10.0.0.1:9000".parse().unwrap(),
            standing: None,
            answers: true,
            counts: None,
            well: true,
            findings: Vec::new(),
            status: Some(status),
            noticed: None,
            denial: None,
        }
    }
}

/// Until a member has joined a cluster, no rules and no version are in force.
fn is_bootstrapped(members: &[Verdict]) -> bool {
    members.iter().any(|member| member.status.is_some() && !member.has(&["born"]))
}

/// The report on the cluster and its members.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Health {
    pub healthy: bool,
    pub leader: Option<u8>,
    /// How many more voters may fail. `None` if that was not measured, or if no majority counts.
    pub tolerated_failures: Option<u8>,
    /// The result of the probe in words, unless a finding has it.
    pub progress: Option<String>,
    /// The age of the last comparison of states, if a member knows of one.
    pub compared_seconds_ago: Option<u64>,
    /// That comparison in words, and why a later one failed. `None` with fewer than two replicas.
    pub comparison: Option<String>,
    /// The leader's report on the probe, if one was sent.
    #[serde(skip)]
    pub probe: Option<Result<ProgressReport, ProbeError>>,
    /// Whether members refuse this program, so that it cannot tell whether there is a leader.
    #[serde(skip)]
    pub is_refused: bool,
    pub cluster: Vec<Finding>,
    /// Information that is not a problem.
    pub notes: Vec<String>,
    pub members: Vec<Verdict>,
}

/// The checks of one service. It gets the members, whether a majority serves, and the timeout for queries of its own.
pub type ServiceCheck = fn(&[Verdict], bool, Duration) -> ServiceHealth;

/// The result of a [`ServiceCheck`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ServiceHealth {
    /// Why the service is unavailable. The report lists it before the findings about the switch.
    pub outage: Option<Finding>,
    pub findings: Vec<Finding>,
    pub notes: Vec<String>,
}

/// The responses of one member.
struct Responses {
    live: Result<Vec<u8>, AdminError>,
    ready: Result<Vec<u8>, AdminError>,
    status: Result<NodeStatus, AdminError>,
    /// Earlier releases do not have `/noticed`.
    noticed: Option<Noticed>,
}

impl Responses {
    fn is_live(&self) -> bool {
        !matches!(self.live, Err(AdminError::Silent(_)))
    }
}

/// Queries all members, sends a probe through the log, and runs all checks. Renews `seen` if a member delays that.
pub fn check(
    group: &Group,
    check_service: ServiceCheck,
    timeout: Duration,
    seen: &mut Survey,
) -> Health {
    let all_nodes = seen.all_nodes(group);
    let said = ask_each(&all_nodes, |&(_, admin)| Ok(ask(admin, timeout)));
    if said.iter().flatten().any(|it| it.status.is_err()) {
        let silent =
            all_nodes.iter().zip(&said).filter(|(_, it)| !it.iter().any(Responses::is_live));
        seen.renew(&Vec::from_iter(silent.map(|(&(_, admin), _)| admin)), timeout);
    }
    let best = seen.best();
    let mut members = Vec::new();
    for (&(id, admin), said) in all_nodes.iter().zip(said) {
        let Ok(said) = said else { continue };
        let verdict = verdict(id, admin, said, best);
        // An unreachable node that is only in the file was removed from the cluster.
        if verdict.standing.is_some() || verdict.answers || best.is_none() {
            members.push(verdict);
        }
    }
    safety::other_keys(&mut members);
    network::find_missing_multicast(&mut members);
    let on_disk = disks::are_used(&members) || group.durability == Durability::Disk;
    network::find_small_mtu(&mut members, on_disk);
    data::outdated_directories(seen, &mut members);
    let measured = progress::measure(group, timeout, seen, &mut members);
    let serves = best.is_some_and(|best| has_majority(best, &members, Verdict::is_available));
    match (serves, on_disk) {
        (true, _) => {}
        (false, true) => safety::refer_panics_to_cluster(&mut members),
        (false, false) => safety::forbid_restarts(&mut members),
    }
    let blocking = if serves { None } else { data::blocking_entry(&mut members, on_disk) };
    releases::find_outdated(&mut members);
    let mut cluster = judge(group, seen, &members, on_disk);
    let is_refused = refusals::explain_missing_leader(&mut cluster, &members);
    if let Some(blocking) = blocking {
        // The remedies of these findings are for members that are down.
        cluster.retain(|finding| finding.check != "quorum");
        cluster
            .iter_mut()
            .filter(|finding| finding.check == "leader")
            .for_each(|finding| "See the finding `entry`".clone_into(&mut finding.remedy));
        cluster.push(blocking);
    }
    cluster.extend(measured.as_ref().and_then(|it| it.stall()).filter(|_| serves));
    cluster.extend(progress::stale_observers(&members).filter(|_| serves));
    cluster.extend(disks::findings(&members).chain(data::wrong_address(&members)));
    cluster.extend(snapshots::findings(&members).chain(machines::findings(&members)));
    let service = check_service(&members, serves, timeout);
    cluster.extend(service.outage);
    cluster.extend(network::failing_switch(&members).filter(|_| serves));
    cluster.extend(service.findings);
    causes::advise_strangers(group, seen, &mut members);
    refusals::find_wrong_keys(&mut members);
    encryption::find_shut_out(&mut members);
    if !on_disk {
        safety::keep_needed_nodes(best, &mut members);
    }
    causes::name(&cluster, &mut members);
    let notes = safety::notes(&members).into_iter().chain(data::notes(group, &members));
    let notes = notes.chain(service.notes).chain(snapshots::notes(&members));
    let notes = notes.chain(progress::rerouted_hosts(&members)).chain(encryption::notes(&members));
    let unreachable = seen.unreachable_leader().map(|(id, _)| id);
    let unmeasured = "not measured, because the leader's admin port is unreachable";
    Health {
        healthy: cluster.is_empty() && members.iter().all(|member| member.well),
        leader: match measured.as_ref().map(|it| &it.report) {
            Some(Ok(report)) => Some(report.node),
            Some(Err(ProbeError::NoLeader | ProbeError::Admin(_))) => None,
            _ => seen.leader().map(|(_, it)| it.node).or(unreachable),
        },
        tolerated_failures: measured.as_ref().and_then(|it| it.tolerated_failures(&members)),
        progress: match &measured {
            Some(measured) => measured.summary(&members),
            None => unreachable.map(|_| unmeasured.to_owned()),
        },
        compared_seconds_ago: data::last_comparison(&members).map(|it| it.seconds_ago),
        comparison: data::comparison_summary(&members),
        probe: measured.map(|it| it.report),
        is_refused,
        cluster,
        notes: notes.chain(machines::notes(group, &members)).collect(),
        members,
    }
}

fn ask(admin: SocketAddr, timeout: Duration) -> Responses {
    let live = get(admin, "/livez?verbose", timeout);
    // An unreachable member should not cost a timeout for every route.
    if matches!(live, Err(AdminError::Silent(_))) {
        let (ready, status) = (Err(AdminError::timed_out()), Err(AdminError::timed_out()));
        return Responses { live, ready, status, noticed: None };
    }
    let status = get_json(admin, "/status", timeout);
    let is_lost = matches!(status, Err(AdminError::Silent(_)));
    let noticed = if is_lost { None } else { get_json(admin, "/noticed", timeout).ok() };
    Responses { live, ready: get(admin, "/readyz?verbose", timeout), status, noticed }
}

fn verdict(id: u8, admin: SocketAddr, said: Responses, best: Option<&Members>) -> Verdict {
    let lives: Vec<_> = best.into_iter().flat_map(|best| best.lives(id)).collect();
    let own = said.status.as_ref().ok().map(|status| status.incarnation.as_str());
    let entry = lives.iter().find(|one| Some(one.incarnation.as_str()) == own).or(lives.first());
    let standing = entry.map(|entry| entry.standing.clone());
    let answers = said.is_live();
    // NIC problems come first, because they cause the other findings.
    let nic = said.noticed.iter().flat_map(|noticed| noticed.nic.iter().cloned());
    let mut findings: Vec<_> =
        nic.map(|Problem { check, trouble, remedy }| Finding { check, trouble, remedy }).collect();
    if let Err(error @ AdminError::Silent(_)) = &said.live {
        let remedy = format!(
            "If the node is down, start it (`hovercraft-node … --id {id}`). If its machine is lost, run \
             `hovercraft-ctl members replace --id {id} …`. If it runs, allow TCP from this host to its admin port"
        );
        findings.push(Finding { check: "answers".to_owned(), trouble: error.to_string(), remedy });
    } else {
        for (name, trouble) in failed(&said.ready).into_iter().chain(failed(&said.live)) {
            let finding =
                Finding { remedy: readiness::remedy(&name).to_owned(), check: name, trouble };
            // A full disk is a finding of the cluster.
            if finding.check != "disk-room"
                && findings.iter().all(|known: &Finding| known.check != finding.check)
            {
                findings.push(finding);
            }
        }
    }
    let is_busy = findings
        .iter()
        .any(|found| ["replay", "application-thread"].contains(&found.check.as_str()));
    if answers
        && !is_busy
        && let Err(error) = &said.status
    {
        let remedy = match error {
            _ if error.is_denial() => refusals::REMEDY,
            // Its replay has ended between the two queries.
            AdminError::Refused { text, .. } if text.starts_with("starting for") => {
                "It has just started. Check again"
            }
            _ => "Its threads do not respond. Find the cause in its log, and restart it",
        };
        findings.push(Finding::new("status", &error.to_string(), remedy));
    }
    if lives.len() > 1 {
        let trouble =
            "it restarted without its state, and its new incarnation is catching up".to_owned();
        let remedy =
            "Wait. It becomes a voter again when it has caught up. `members list` shows its lag";
        findings.push(Finding { check: "life".to_owned(), trouble, remedy: remedy.to_owned() });
    }
    if let Some(lag) = entry.and_then(|entry| entry.lag).filter(|&lag| lag > LAG_MAX && answers) {
        let trouble = format!("{lag} entries behind the leader");
        let remedy =
            "Check its machine and network. `hovercraft-ctl top` shows whether it is catching up";
        findings.push(Finding { check: "lag".to_owned(), trouble, remedy: remedy.to_owned() });
    }
    let overtaken = said.status.as_ref().map_or(0, overtaken);
    let lags = findings.iter().any(|found| found.check == "caught-up" || found.check == "lag");
    if lags && overtaken > 0 {
        let trouble = format!(
            "the leader's log wrapped around {overtaken} times while a snapshot was being sent to this node"
        );
        let remedy = "Reduce the load until it has caught up, and restart no other node before that. Then raise \
            `resources.log_entries`, one node at a time, above the request rate times the duration of a snapshot \
            transfer";
        findings.push(Finding { check: "log".to_owned(), trouble, remedy: remedy.to_owned() });
    }
    let well = findings.is_empty();
    let Responses { status, noticed, .. } = said;
    Verdict {
        id,
        admin,
        standing,
        answers,
        counts: None,
        well,
        findings,
        denial: status.as_ref().err().and_then(refusals::Denial::of),
        status: status.ok(),
        noticed,
    }
}

/// How many snapshots were already outdated when the node had received them.
fn overtaken(status: &NodeStatus) -> u64 {
    status.counters.replica.get("snapshots_overtaken").copied().unwrap_or(0)
}

/// Parses the failed checks and their descriptions from a verbose `/livez` or `/readyz` response.
fn failed(answer: &Result<Vec<u8>, AdminError>) -> Vec<(String, String)> {
    let Err(AdminError::Refused { text, .. }) = answer else { return Vec::new() };
    let lines = text.lines().filter_map(|line| line.strip_prefix("[-]"));
    let found = lines.filter_map(|line| line.split_once(" failed: "));
    found.map(|(name, trouble)| (name.to_owned(), trouble.to_owned())).collect()
}

/// The findings about the cluster as a whole.
fn judge(group: &Group, seen: &Survey, members: &[Verdict], on_disk: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut find = |check: &str, trouble: String, remedy: &str| {
        findings.push(Finding { check: check.to_owned(), trouble, remedy: remedy.to_owned() });
    };
    let alone = |one: &Verdict| one.status.as_ref().is_some_and(|status| status.role == "alone");
    // An unreplicated group has no leader, even if some of its nodes do not respond.
    if members.iter().any(alone) && members.iter().all(|one| alone(one) || !one.answers) {
        return findings;
    }
    let has_leader = seen.leader().is_some() || seen.unreachable_leader().is_some();
    if !has_leader && (seen.is_answered() || members.iter().any(|one| one.answers)) {
        let remedy = "Start a majority of the voters, and check that UDP passes in both directions between them";
        find("leader", "there is no leader".to_owned(), remedy);
    } else if !has_leader {
        let trouble = format!("no member of group {} responds", group.name);
        find("leader", trouble, "Check that the file describes this cluster, and start its nodes");
    }
    if let Some(best) = seen.best() {
        if let Err(trouble) = majority_of(best, members, None, Verdict::is_available) {
            let (trouble, remedy) = safety::no_majority(trouble, members, on_disk);
            find("quorum", trouble, &remedy);
        }
        if let Some((trouble, remedy)) = safety::states(members, on_disk) {
            let serves = has_majority(best, members, |it| it.answers);
            find("states", trouble, if serves { &remedy } else { safety::KEEP_DISPUTED });
        }
        let sessions_max = data::limits_in_force(members).unwrap_or(group.limits).sessions_max;
        if let Some((trouble, remedy)) = safety::full_sessions(members, sessions_max) {
            find("sessions", trouble, remedy);
        }
        if let Some((trouble, remedy)) = safety::namesake(members) {
            find("number", trouble, remedy);
        }
        if let Some(wish) = &best.wish {
            let trouble = format!("{} of node {} is pending", wish.what, wish.id);
            find(
                "change",
                trouble,
                "If it is down, start that node. Otherwise the leader drops the request after a \
                while",
            );
        } else if !best.is_settled() {
            let trouble = "a membership change is in progress".to_owned();
            find(
                "change",
                trouble,
                "Wait. If it does not finish, voters of the old or the new configuration are missing",
            );
        }
    }
    let ids = members.iter().filter_map(|member| member.status.as_ref());
    let mut ids: Vec<&str> = ids.map(|status| status.cluster_id.as_str()).collect();
    ids.retain(|id| id.bytes().any(|digit| digit != b'0'));
    ids.sort_unstable();
    ids.dedup();
    if ids.len() > 1 {
        let trouble = format!("the members belong to different clusters: {}", ids.join(", "));
        find(
            "cluster",
            trouble,
            "Stop the nodes that bootstrapped a second cluster, and keep the cluster that has \
            your data",
        );
    }
    findings
}

/// Checks that a majority of both the old and the new voters reports that it serves, not counting node `without`.
pub fn majority(of: &Members, members: &[Verdict], without: Option<u8>) -> Result<(), String> {
    majority_of(of, members, without, Verdict::is_serving)
}

fn has_majority(of: &Members, members: &[Verdict], is_there: impl Fn(&Verdict) -> bool) -> bool {
    majority_of(of, members, None, is_there).is_ok()
}

fn majority_of(
    of: &Members,
    members: &[Verdict],
    without: Option<u8>,
    is_there: impl Fn(&Verdict) -> bool,
) -> Result<(), String> {
    let lives = |voter: &MemberReport| {
        let is_same = |status: &NodeStatus| status.incarnation == voter.incarnation;
        let is_voter = |it: &&Verdict| it.status.as_ref().map_or(it.id == voter.id, is_same);
        members.iter().filter(is_voter).any(&is_there)
    };
    let standings = [("voters", ["voter", "entering"]), ("old voters", ["voter", "leaving"])];
    for (name, standings) in standings {
        let voters = of.members.iter().filter(|one| standings.contains(&one.standing.as_str()));
        let voters: Vec<_> = voters.collect();
        let there = voters.iter().filter(|one| Some(one.id) != without && lives(one));
        let there = there.count();
        if 2 * there <= voters.len() {
            let rest = without.map(|id| format!(" without node {id}")).unwrap_or_default();
            return Err(format!(
                "{there} of {} {name} are available{rest}: no majority",
                voters.len()
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
