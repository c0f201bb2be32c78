//! Finds what is wrong with the cluster as a whole.

use std::collections::BTreeMap;

use hovercraft::disk::Room;
use hovercraft_integrity::comparison::Verdict;

use super::{Analysis, Member, versions};
use crate::cause::{Cause, DiskTrouble};
use crate::check::Check;
use crate::facts::{Denial, Facts};
use crate::keys::KeyedNode;
use crate::known_observers::{KnownObserver, merged};
use crate::noticed::{DiskReport, Problem};
use crate::probe::{Measurement, ProbeError};
use crate::readiness::Fault;
use crate::report::Members;
use crate::{compat, observer_states, switch_failures};

/// A disk is filling when its free space is below this multiple of what the next snapshot and its log need.
const FILLING: u64 = 3;

/// The causes in the order of the report.
pub(super) fn causes(analysis: &Analysis<'_>, of_service: Vec<Problem>) -> Vec<Cause> {
    let (facts, serves) = (analysis.facts, analysis.serves());
    let mut causes = Vec::new();
    // An unreplicated group has no leader, even if some of its nodes do not respond.
    let is_unreplicated = facts.members.iter().any(|member| member.is_alone())
        && facts.members.iter().all(|member| member.is_alone() || !member.answers);
    if !is_unreplicated {
        causes.extend(missing_leader(analysis));
        if let Some(best) = facts.views.best() {
            causes.extend(missing_majority(analysis, best));
            causes.extend(different_states(facts));
            causes.extend(full_sessions(facts));
            causes.extend(facts.noticed().find_map(|(_, it)| it.namesake).map(Cause::Namesake));
            causes.extend(unfinished_change(best));
        }
        causes.extend(several_clusters(facts));
    }
    if serves {
        causes.extend(facts.probe.as_ref().and_then(stall));
        causes.extend(cut_paths(facts));
        causes.extend(outdated_member_lists(analysis));
        causes.extend(observers(facts));
        causes.extend(missing_observers(facts));
        causes.extend(diverged_observers(facts));
    } else {
        causes.extend(blocking_entry(facts));
    }
    causes.extend(facts.members.iter().filter_map(|it| Some(disk(it.id, it.disk()?))).flatten());
    causes.extend(wrong_address(facts));
    causes.extend(certificates(facts));
    causes.extend(snapshots(facts));
    causes.extend(versions::incomplete_changes(facts));
    causes.extend(super::typed::causes(facts));
    causes.extend(of_service.into_iter().map(Cause::Reported));
    let switches = switch_failures::ALL.into_iter().filter(|_| serves);
    causes.extend(switches.filter(|it| facts.statuses().any(|s| it.is_in(s))).map(Cause::Switch));
    causes
}

fn missing_leader(analysis: &Analysis<'_>) -> Option<Cause> {
    let facts = analysis.facts;
    if facts.views.leader().is_some() || facts.views.unreachable_leader().is_some() {
        return None;
    }
    // The state of a member that refuses the program is unknown, and it may be serving.
    let hidden = |member: &Member<'_>| member.denial().filter(|_| !member.is_empty());
    let mut denials = analysis.members.iter().filter_map(hidden);
    Some(if let Some(first) = denials.next() {
        let denial = if denials.all(|it| it == first) { first } else { Denial::Request };
        Cause::LeaderHidden { refusing: analysis.ids(|it| hidden(it).is_some()), denial }
    } else if facts.views.is_answered() || facts.members.iter().any(|member| member.answers) {
        Cause::NoLeader
    } else {
        Cause::NoResponse { group: facts.file.name.clone() }
    })
}

fn missing_majority(analysis: &Analysis<'_>, best: &Members) -> Option<Cause> {
    let shortfall = analysis.majority(best, None, Member::is_available).err()?;
    Some(Cause::NoMajority { shortfall, panicked: analysis.ids(|it| it.fails(Check::Service)) })
}

fn blocking_entry(facts: &Facts) -> Option<Cause> {
    let faults = facts.members.iter().flat_map(|member| &member.faults);
    Some(Cause::BlockingEntry { index: faults.filter_map(Fault::entry).max()? })
}

fn stall(probe: &Measurement) -> Option<Cause> {
    let is_measured = probe.report != Err(ProbeError::EarlierRelease);
    (is_measured && probe.committed().is_none())
        .then(|| Cause::Stall { wait: probe.wait, report: Box::new(probe.report.clone()) })
}

fn cut_paths(facts: &Facts) -> Option<Cause> {
    (!facts.paths.cut.is_empty()).then(|| Cause::PathsCut(facts.paths.cut.clone()))
}

/// A bootstrap needs all members of one file. If those are no majority, the other voters can serve beside them.
fn outdated_member_lists(analysis: &Analysis<'_>) -> Vec<Cause> {
    let Some(view) = analysis.facts.views.best().filter(|view| view.is_settled()) else {
        return Vec::new();
    };
    let voters = view.members.iter().filter(|member| member.votes());
    let voters = Vec::from_iter(voters.map(|member| member.id));
    let outdated = |member: &Member<'_>| {
        member.standing?;
        let listed = member.noticed.as_ref()?.listed_members.as_ref()?;
        let unlisted = Vec::from_iter(voters.iter().copied().filter(|id| !listed.contains(id)));
        (2 * unlisted.len() >= voters.len())
            .then_some(Cause::OutdatedMemberList { node: member.id, unlisted })
    };
    analysis.members.iter().filter_map(outdated).collect()
}

fn diverged_observers(facts: &Facts) -> impl Iterator<Item = Cause> {
    observer_states::newest(facts).into_iter().filter_map(|(address, verdict)| {
        let index = verdict.filter(|verdict| !verdict.is_equal)?.index;
        Some(Cause::ObserverDiverged { address, index })
    })
}

fn different_states(facts: &Facts) -> Option<Cause> {
    let compared = facts.noticed().filter_map(|(_, noticed)| noticed.states.as_ref());
    let found = compared
        .filter(|it| it.comparison.is_finding())
        .max_by_key(|it| (it.comparison.verdict == Verdict::Different, it.comparison.index))?;
    let alarms = facts.noticed().filter_map(|(_, noticed)| noticed.output_divergence.as_ref());
    let outputs = alarms.map(|alarm| &alarm.comparison).max_by_key(|it| it.index);
    Some(Cause::StatesDiffer {
        seconds_ago: found.seconds_ago,
        states: Box::new(found.comparison.clone()),
        outputs: outputs.filter(|_| !found.comparison.of_output).cloned().map(Box::new),
    })
}

fn full_sessions(facts: &Facts) -> Option<Cause> {
    let leader = facts.leading_member()?;
    let in_force = leader.noticed.as_ref().and_then(|noticed| noticed.limits);
    let sessions_max = in_force.map_or(facts.file.sessions_max, |limits| limits.sessions_max);
    let open = leader.status()?.sessions;
    (open >= u64::from(sessions_max)).then_some(Cause::SessionsFull { open })
}

fn unfinished_change(best: &Members) -> Option<Cause> {
    match &best.wish {
        Some(change) => Some(Cause::ChangePending(change.clone())),
        None => (!best.is_settled()).then_some(Cause::ChangeInProgress),
    }
}

fn several_clusters(facts: &Facts) -> Option<Cause> {
    let mut nodes = BTreeMap::<String, Vec<u8>>::new();
    for member in &facts.members {
        if let Some(cluster_id) = member.cluster_id() {
            nodes.entry(cluster_id.to_owned()).or_default().push(member.id);
        }
    }
    (nodes.len() > 1).then_some(Cause::SeveralClusters { nodes })
}

/// One cause for each observer that has reported a problem to a member.
fn observers(facts: &Facts) -> impl Iterator<Item = Cause> {
    let reports = facts.noticed().flat_map(|(_, noticed)| noticed.stale_observers.iter().cloned());
    BTreeMap::from_iter(reports).into_iter().map(|(address, report)| {
        if compat::is_snapshot_fault(&report) {
            Cause::ObserverSnapshotFails { address, fault: report }
        } else {
            Cause::StaleObserver { address, reason: report }
        }
    })
}

/// One member that has heard an observer is enough, so the result does not depend on the leader.
fn missing_observers(facts: &Facts) -> impl Iterator<Item = Cause> {
    let nodes = Vec::from_iter(facts.statuses().map(|it| KeyedNode::new(it.id, it.keys.clone())));
    let known = merged(facts.noticed().flat_map(|(_, noticed)| &noticed.observers));
    known.into_iter().filter(KnownObserver::is_missing).map(move |observer| {
        if observer.keys().any(|key| nodes.iter().any(|node| node.accepts(key))) {
            Cause::ObserverGone(Box::new(observer))
        } else {
            Cause::ObserverRefused(Box::new(observer))
        }
    })
}

fn disk(node: u8, disk: &DiskReport) -> impl Iterator<Item = Cause> {
    let wanted_bytes = disk.wanted_bytes;
    let room = match Room::from_wire(disk.full) {
        Room::Writes => {
            let short = disk.free_bytes.filter(|free| free / FILLING < wanted_bytes);
            short.map(|free_bytes| DiskTrouble::Filling { free_bytes, wanted_bytes })
        }
        Room::Reads => Some(DiskTrouble::Full),
        Room::Elections => Some(DiskTrouble::ReserveUsedUp),
    };
    let troubles =
        room.into_iter().chain(disk.slow_ms.map(|sync_ms| DiskTrouble::Slow { sync_ms }));
    troubles.map(move |trouble| Cause::Disk { node, directory: disk.folder.clone(), trouble })
}

fn wrong_address(facts: &Facts) -> Option<Cause> {
    facts.noticed().find_map(|(receiver, noticed)| {
        let (sender, from) = noticed.wrong_address?;
        Some(Cause::WrongAddress { receiver, sender, from })
    })
}

fn certificates(facts: &Facts) -> impl Iterator<Item = Cause> {
    facts.noticed().filter_map(|(node, noticed)| {
        if let Some(why) = noticed.certificate_problem.clone() {
            return Some(Cause::CertificateUnusable { node, why });
        }
        Some(Cause::CertificateExpiry { node, seconds_left: noticed.certificate_seconds_left? })
    })
}

fn snapshots(facts: &Facts) -> impl Iterator<Item = Cause> {
    facts.noticed().flat_map(|(node, noticed)| {
        let fault =
            noticed.snapshot_fault.clone().map(|fault| Cause::SnapshotFails { node, fault });
        let replay = noticed.reordered_replay.map(|index| Cause::ReplayReordered { node, index });
        let restore = noticed.reordered_restore.then_some(Cause::RestoreReordered { node });
        [fault, replay, restore].into_iter().flatten()
    })
}
