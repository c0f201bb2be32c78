//! Findings about progress: stalls, voters that do not count, and stale observers.
//!
//! The leader's measurement comes after the members' own reports, and overrides them. A member that has just recovered
//! from a pause therefore has no finding.

use core::time::Duration;
use std::collections::BTreeMap;

use hovercraft_config::Group;

use super::{Finding, Survey, Verdict, disks, has_majority};
use crate::admin_client::progress::{CHARGED_MAX, ProbeError, ProgressReport, probe};
use crate::admin_client::{get, names};

/// The checks of `/readyz` that report a stall.
const STALLS: [&str; 2] = ["progress", "counted"];

/// A member with one of these findings is known not to count, and their remedies are more specific.
pub(super) const CAUSES: [&str; 9] =
    ["born", "member", "life", "replay", "stays", "key", "history", "rolled-back", "replaced"];

pub(super) const REMEDY: &str = "Stop no other node. Check this node's disk, and that UDP passes in both directions \
    between it and the leader. It recovers automatically";

const STALL_REMEDY: &str = "Follow the remedies of the other findings first. Check the voters' disks, and that UDP \
    passes in both directions between them. If only the leader is at fault, run `hovercraft-ctl transfer`";

const STATUS_REMEDY: &str = "The node stores entries, so keep it running. Check that long TCP packets pass from its \
    admin port to this host, or raise --timeout";

/// The result of a probe.
#[derive(Debug)]
pub(super) struct Measurement {
    pub(super) report: Result<ProgressReport, ProbeError>,
    wait: Duration,
}

/// Decides how long to wait for the voters that have not acknowledged a committed probe.
///
/// The leader stops counting a mute voter after an election timeout, and a paused one too. Only the mute one responds on
/// its admin port meanwhile. It gets another election timeout, and any other voter gets the whole wait.
#[derive(Debug, Default)]
struct Patience {
    limit: Duration,
    /// The term and the time of the last report.
    last: Option<(u64, Duration)>,
    /// For how long all awaited voters have run without being responsive.
    spent: Duration,
}

impl Patience {
    fn is_over(
        &mut self,
        report: &ProgressReport,
        waited: Duration,
        is_expected: impl Fn(u8) -> bool,
        is_running: impl Fn(u8) -> bool,
    ) -> bool {
        let is_responsive = |id: u8| report.responsive.as_ref().is_some_and(|it| it.contains(&id));
        let is_awaited = |&id: &u8| !report.counts(id) && (is_expected(id) || is_responsive(id));
        let awaited = Vec::from_iter(report.voters.iter().copied().filter(is_awaited));
        match self.last.replace((report.term, waited)) {
            Some((term, before))
                if term == report.term && !awaited.iter().any(|&id| is_responsive(id)) =>
            {
                if awaited.iter().all(|&id| is_running(id)) {
                    self.spent += waited.saturating_sub(before);
                }
            }
            _ => self.spent = Duration::ZERO,
        }
        awaited.is_empty() || self.spent >= self.limit
    }
}

/// Sends a probe, unless there is no leader to ask or a majority is known to be missing. Updates the members' verdicts.
pub(super) fn measure(
    group: &Group,
    timeout: Duration,
    seen: &Survey,
    members: &mut [Verdict],
) -> Option<Measurement> {
    if let Some((id, admin)) = seen.unreachable_leader() {
        members.iter_mut().filter(|it| it.id == id).for_each(|leader| {
            leader.counts = Some(true);
            for finding in leader.findings.iter_mut().filter(|it| it.check == "answers") {
                finding.trouble = format!(
                    "the other nodes follow it as their leader, but its admin port {admin} is unreachable ({})",
                    finding.trouble
                );
                finding.remedy = format!(
                    "Allow TCP from this host to {admin}. If the node has just failed, the others are about to elect \
                     another leader. {}",
                    finding.remedy
                );
            }
        });
    }
    let may_serve = |member: &Verdict| member.is_unknown() || member.is_serving();
    let (_, known) = seen.leader().filter(|(_, known)| has_majority(known, members, may_serve))?;
    // A voter has an election timeout for its acknowledgement.
    let wait = timeout.max(group.timing.election_max);
    let is_expected =
        |id: u8| members.iter().any(|it| it.id == id && it.answers && !is_explained(it));
    // `/members` needs the network thread, and every release has it.
    let is_running =
        |id: u8| known.lives(id).any(|it| get(it.admin, "/members", CHARGED_MAX).is_ok());
    let mut patience = Patience { limit: group.timing.election_max, ..Patience::default() };
    let report = probe(seen, timeout, wait, |report, waited| {
        patience.is_over(report, waited, is_expected, is_running)
    });
    if let Some(report) = report.as_ref().ok().filter(|report| report.is_committed()) {
        let voters = members.iter_mut().filter(|member| known.lives(member.id).next().is_some());
        voters.filter(|it| report.voters.contains(&it.id)).for_each(|it| judge(it, report));
    }
    Some(Measurement { report, wait })
}

/// Whether another finding says why this member does not count.
fn is_explained(member: &Verdict) -> bool {
    member.has(&CAUSES) || disks::report(member).is_some_and(|disk| disk.full != 0)
}

fn judge(voter: &mut Verdict, report: &ProgressReport) {
    let counts = report.counts(voter.id);
    voter.counts = Some(counts);
    voter.findings.retain(|finding| !STALLS.contains(&finding.check.as_str()));
    voter.findings.retain(|finding| !(counts && finding.check == "leader"));
    for finding in voter.findings.iter_mut().filter(|it| counts && it.check == "status") {
        STATUS_REMEDY.clone_into(&mut finding.remedy);
    }
    if !counts && voter.answers && !is_explained(voter) {
        let trouble = format!(
            "it does not count towards a majority: the leader got no durable acknowledgement of entry {} from it",
            report.through
        );
        voter.findings.push(Finding::new("counted", &trouble, REMEDY));
    }
    voter.well = voter.findings.is_empty();
}

impl Measurement {
    /// The finding of a cluster that did not commit the probe.
    pub(super) fn stall(&self) -> Option<Finding> {
        let why = match &self.report {
            Err(ProbeError::EarlierRelease) => return None,
            Ok(report) if report.is_committed() => return None,
            Err(error) => error.to_string(),
            Ok(ProgressReport { counted: Some(voters), .. }) if !voters.is_empty() => {
                format!("only {} acknowledged it", names(voters))
            }
            Ok(ProgressReport { node, commit, .. }) => {
                format!("the leader, node {node}, has committed nothing after index {commit}")
            }
        };
        let trouble = format!("a request was not committed within {:.1?}: {why}", self.wait);
        Some(Finding::new("stall", &trouble, STALL_REMEDY))
    }

    /// How many more voters may fail. The leader does not know whose service has stopped.
    pub(super) fn tolerated_failures(&self, members: &[Verdict]) -> Option<u8> {
        let tolerated = self.report.as_ref().ok()?.tolerated_failures?;
        let stopped = members.iter().filter(|it| it.counts == Some(true) && it.status.is_some());
        let stopped = stopped.filter(|member| !member.is_serving()).count();
        tolerated.checked_sub(u8::try_from(stopped).ok()?)
    }

    /// What was measured, in words.
    pub(super) fn summary(&self, members: &[Verdict]) -> Option<String> {
        let report = match &self.report {
            Err(error @ ProbeError::EarlierRelease) => {
                return Some(format!("not measured, because {error}"));
            }
            report => report.as_ref().ok().filter(|report| report.is_committed())?,
        };
        let probe = if report.is_disk_full {
            "no request was sent, because a disk is full".to_owned()
        } else {
            format!("entry {} was committed", report.through)
        };
        let tolerated = match self.tolerated_failures(members) {
            None | Some(0) => "no failure".to_owned(),
            Some(1) => "1 more failure".to_owned(),
            Some(count) => format!("{count} more failures"),
        };
        let (counted, voters) = (report.counted.iter().flatten().count(), report.voters.len());
        Some(format!(
            "{probe}. {counted} of {voters} voters count, and the cluster tolerates {tolerated}"
        ))
    }
}

/// One finding for each observer that has told a member that it is stale.
pub(super) fn stale_observers(members: &[Verdict]) -> impl Iterator<Item = Finding> {
    let noticed = members.iter().filter_map(|member| member.noticed.as_ref());
    let observers = BTreeMap::from_iter(noticed.flat_map(|it| it.stale_observers.iter().cloned()));
    observers.into_iter().map(|(address, why)| {
        if why.starts_with(super::snapshots::FAULT) {
            return super::snapshots::finding(&format!("the observer at {address}"), &why);
        }
        let remedy = "Its state and its backups are out of date. Check its disk and its log \
            (docs/operations/observers.md), or stop it if it is no longer needed";
        Finding::new("observer", &format!("the observer at {address} is stale: {why}"), remedy)
    })
}

/// Rerouted clients are served, so they are no finding.
pub(super) fn rerouted_hosts(members: &[Verdict]) -> Option<String> {
    let hosts = members.iter().filter_map(|it| Some(it.noticed.as_ref()?.rerouted_hosts)).max();
    hosts.filter(|&hosts| hosts > 0).map(|hosts| {
        format!(
            "client hosts that are served through other nodes: {hosts}. Check the routes and firewalls between them \
             and the nodes, above all the leader (docs/operations/networks.md)"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_client::fixtures::status;

    /// Node 3 has not acknowledged the probe.
    fn report(term: u64, responsive: &[u8]) -> ProgressReport {
        let (counted, responsive) = (Some(vec![1, 2]), Some(responsive.to_vec()));
        ProgressReport { term, voters: vec![1, 2, 3], counted, responsive, ..Default::default() }
    }

    /// The millisecond at which the wait ends, with an election timeout of 300 ms.
    fn end(at: impl Fn(u64) -> ProgressReport, is_running: impl Fn(u64) -> bool) -> Option<u64> {
        let mut patience = Patience { limit: Duration::from_millis(300), ..Patience::default() };
        (0..2_000).step_by(50).find(|&ms| {
            patience.is_over(&at(ms), Duration::from_millis(ms), |_| true, |_| is_running(ms))
        })
    }

    #[test]
    fn only_a_running_voter_that_the_leader_has_given_up_shortens_the_wait() {
        let mute = |ms| report(1, if ms < 350 { &[1, 2, 3] } else { &[1, 2] });
        assert_eq!(end(mute, |_| true), Some(600));
        assert_eq!(end(mute, |ms| !(400..1_500).contains(&ms)), Some(1_700), "a paused voter");
        assert_eq!(end(|_| report(1, &[1, 2, 3]), |_| true), None, "a slow voter");
        let elected = |ms| report(if ms < 200 { 1 } else { 2 }, &[1, 2]);
        assert_eq!(end(elected, |_| true), Some(500), "a new leader");
        let complete = |_| ProgressReport { counted: Some(vec![1, 2, 3]), ..report(1, &[1, 2, 3]) };
        assert_eq!(end(complete, |_| false), Some(0));
    }

    #[test]
    fn a_voter_that_counts_has_found_the_leader_since_its_report() {
        for (id, checks) in [(2, &[][..]), (3, &["leader", "counted"])] {
            let mut voter = Verdict::of(status(id, "candidate", 10));
            voter.findings.push(Finding::new("leader", "", ""));
            judge(&mut voter, &report(1, &[1, 2]));
            assert_eq!(Vec::from_iter(voter.findings.iter().map(|it| &it.check)), checks);
        }
    }
}
