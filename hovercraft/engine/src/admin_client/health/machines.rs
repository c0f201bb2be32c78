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
