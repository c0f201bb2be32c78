//! Findings about snapshots that the service cannot write or restore, or whose order a replay has changed.

use super::{Finding, Verdict};

/// The start of each fault's description. It tells an observer's fault from its reasons for being stale.
pub(crate) const FAULT: &str = "its service cannot";

pub(crate) const REMEDY: &str = "Backups, log compaction and catching up depend on snapshots. Keep all data \
    directories, and restart no node in memory mode. Find the cause in the node's log. Then remove the offending data \
    with a request, or correct the service or its machine (docs/operations/snapshots.md)";

pub(crate) const REORDERED: &str =
    "the replay of the log has reached the recorded bytes in another order";

pub(crate) const REORDERED_REMEDY: &str = "Either values have changed places, or the snapshot has no fixed order. \
    Check the data. If only `snapshot` varies, sort its output or declare `Node::unordered_snapshot`, and restart \
    the node. See \"A replay that differs\" in docs/operations/recovery.md";

pub(crate) const RESTORE_ORDER: &str =
    "a restored state gives its snapshot's bytes in another order";

const RESTORE_ORDER_REMEDY: &str = "Either `restore` mixes up values, or the snapshot has no fixed order. Correct \
    `restore` before you restart a node. If only the order of `snapshot` varies, sort its output or declare \
    `Node::unordered_snapshot`";

fn reordered_restore(member: &Verdict) -> Option<Finding> {
    let trouble = format!("node {}: {RESTORE_ORDER}", member.id);
    let finding = || Finding::new("restore-order", &trouble, RESTORE_ORDER_REMEDY);
    member.noticed.as_ref()?.reordered_restore.then(finding)
}

fn reordered_replay(member: &Verdict) -> Option<Finding> {
    let index = member.noticed.as_ref()?.reordered_replay?;
    let trouble = format!("node {}: {REORDERED}, at index {index}", member.id);
    Some(Finding::new("replay-order", &trouble, REORDERED_REMEDY))
}

pub(super) fn finding(who: &str, fault: &str) -> Finding {
    Finding::new("snapshot", &format!("{who}: {fault}"), REMEDY)
}

/// These are findings of the cluster, because such a member still serves and counts towards a majority.
pub(super) fn findings(members: &[Verdict]) -> impl Iterator<Item = Finding> {
    let faults = members.iter().filter_map(|member| {
        Some(finding(
            &format!("node {}", member.id),
            member.noticed.as_ref()?.snapshot_fault.as_ref()?,
        ))
    });
    faults
        .chain(members.iter().filter_map(reordered_replay))
        .chain(members.iter().filter_map(reordered_restore))
}

pub(super) fn notes(members: &[Verdict]) -> impl Iterator<Item = String> {
    let changed = members.iter().find_map(|it| it.noticed.as_ref()?.changed_backup.clone());
    let untried = members.iter().filter_map(|member| {
        let why = member.noticed.as_ref()?.trial_obstacle.as_ref()?;
        Some(format!("node {} has not checked that its last snapshot restores: {why}", member.id))
    });
    untried.chain(changed)
}
