//! Findings and notes about a state machine's versions and settings (design HC23).

use hovercraft_config::Group;

use super::{Finding, Verdict, is_bootstrapped};
use crate::admin_client::names;
use crate::admin_client::responses::MachineReport;

fn report(member: &Verdict) -> Option<&MachineReport> {
    // A member whose service hangs has no status, and its report may be as old as its start.
    member.status.as_ref().and(member.noticed.as_ref())?.machine.as_ref()
}

/// The report of the member that has applied the most.
fn newest(members: &[Verdict]) -> Option<&MachineReport> {
    let applied = |member: &&Verdict| member.status.as_ref().map(|status| status.applied);
    members.iter().filter(|member| report(member).is_some()).max_by_key(applied).and_then(report)
}

/// The versions that a member supports, if that is known. A service that is no state machine counts as version 0.
fn supported(member: &Verdict) -> Option<(u16, u16)> {
    Some(member.noticed.as_ref()?.service_versions.unwrap_or_default())
}

/// Finds members whose program cannot run the version in force.
pub(super) fn find_missing_version(members: &mut [Verdict]) {
    let Some(version @ 1..) = newest(members).map(|report| report.version) else { return };
    for member in members {
        if supported(member).is_some_and(|(first, last)| !(first..=last).contains(&version)) {
            // All its other findings are consequences.
            member.findings = vec![Finding::new(
                "service-version",
                &format!("its program does not support version {version} of the service"),
                "Start it with the program that the other members run",
            )];
            member.well = false;
        }
    }
}

/// The findings about undone changes. They belong to the cluster, because the members still serve.
pub(super) fn findings(members: &[Verdict]) -> impl Iterator<Item = Finding> {
    members.iter().filter_map(missing_snapshot).chain(split_change(members))
}

fn missing_snapshot(member: &Verdict) -> Option<Finding> {
    let (id, index) = (member.id, report(member)?.undone_index);
    (member.noticed.as_ref()?.disk.as_ref()?.snapshot_index < index).then(|| {
        Finding::new(
            "undone-change",
            &format!("node {id} has no snapshot yet that covers the undone change at index {index}"),
            "Wait, and keep its program until then. Another program could apply that change on this node alone",
        )
    })
}

/// Whether `member` has applied a change that `other` has passed without effect. A lag alone never causes that.
fn has_changed_without(member: &Verdict, other: &Verdict) -> bool {
    let [cluster, others] = [member, other].map(|it| it.status.as_ref().map(|it| &it.cluster_id));
    let (Some(new), Some(old)) = (report(member), report(other)) else { return false };
    let in_force_at = if new.change_index > 0 { new.change_index } else { new.applied };
    // The version never falls.
    let is_newer = new.version > old.version && (1..old.applied).contains(&in_force_at);
    let is_undone = old.undone_index == new.change_index && new.undone_index < new.change_index;
    (is_newer || is_undone) && cluster == others && is_executing(member) && is_executing(other)
}

fn is_executing(member: &Verdict) -> bool {
    member.status.as_ref().is_some_and(|status| status.serving) && !member.is_empty()
}

fn split_change(members: &[Verdict]) -> Option<Finding> {
    let side = |differs: fn(&Verdict, &Verdict) -> bool| -> Vec<u8> {
        let found = members.iter().filter(|it| members.iter().any(|other| differs(it, other)));
        found.map(|member| member.id).collect()
    };
    let (changed, kept) =
        (side(has_changed_without), side(|it, other| has_changed_without(other, it)));
    (!changed.is_empty()).then(|| {
        let (changed, kept) = (names(&changed), names(&kept));
        Finding::new(
            "split-change",
            &format!("a change of the service's version or settings took effect on {changed}, but not on {kept}"),
            "Keep the side that has a majority of the voters. Stop the other nodes, move their data directories aside \
             if they have any, and start them with the program of the majority",
        )
    })
}

/// The remaining steps of a service's upgrade, and settings that were not applied.
pub(super) fn notes(group: &Group, members: &[Verdict]) -> Vec<String> {
    let Some(in_force) = newest(members).filter(|_| is_bootstrapped(members)) else {
        return Vec::new();
    };
    let last_of = |member: &Verdict| supported(member).map(|(_, last)| last);
    let highest = members.iter().filter_map(last_of).max().unwrap_or_default();
    let behind = members.iter().filter(|member| last_of(member).is_none_or(|last| last < highest));
    let behind: Vec<u8> = behind.map(|member| member.id).collect();
    let (version, mut notes) = (in_force.version, Vec::new());
    // A finding would stop the rolling restart that installs the corrected program.
    if members.iter().filter_map(report).any(|it| it.configure_panicked) {
        notes.push(format!(
            "the service panicked while it applied version {version} and its settings, so its state was not migrated. \
             See \"Trials of changes\" in docs/guide/state-machines.md"
        ));
    }
    let reports = || members.iter().filter_map(report);
    let last = reports().map(|it| it.change_index).max().unwrap_or_default();
    if let Some(kept) = reports().find(|it| last > 0 && it.undone_index == last) {
        notes.push(format!(
            "the service panicked at the change at index {last}, and keeps version {} and its settings. See \"Trials \
             of changes\" in docs/guide/state-machines.md",
            kept.version
        ));
    }
    if version < highest {
        notes.push(match behind[..] {
            [] => format!(
                "the service runs version {version}, and all members support version {highest}. When you no longer \
                 need to roll back, run `hovercraft-ctl upgrade`"
            ),
            _ => format!("an upgrade of the service to version {highest} is in progress: {} to go", names(&behind)),
        });
    }
    if version > 0 && group.settings.as_deref().unwrap_or_default() != in_force.settings {
        notes.push(
            "the service's settings in force differ from those in cluster.ron. `hovercraft-ctl settings show` prints \
             both"
                .to_owned(),
        );
    }
    notes
}
