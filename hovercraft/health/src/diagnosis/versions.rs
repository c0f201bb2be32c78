//! Causes and notes about releases (design HC14), and about a state machine's versions and settings (HC23).

use super::Analysis;
use crate::cause::Cause;
use crate::check::Check;
use crate::facts::{Facts, MemberFacts};
use crate::names;
use crate::noticed::MachineReport;
use crate::report::RulesStatus;

/// The member's program is too old for the cluster's log. Such a node only waits, and reports no problem itself.
pub(super) fn unsupported(facts: &Facts, member: &MemberFacts) -> impl Iterator<Item = Cause> {
    let version = facts.newest(machine).map_or(0, |report| report.version);
    let lacks_version = version > 0
        && supported(member).is_some_and(|(first, last)| !(first..=last).contains(&version));
    let in_force = rules(facts).map_or(1, |rules| rules.in_force);
    let is_old = member.status().is_some_and(|status| status.protocol < in_force);
    let missing = lacks_version.then_some(Cause::MissingVersion { version });
    missing.into_iter().chain(is_old.then_some(Cause::OldRelease))
}

fn machine(member: &MemberFacts) -> Option<&MachineReport> {
    // A member whose service hangs has no status, and its report may be as old as its start.
    member.status().and(member.noticed.as_ref())?.machine.as_ref()
}

/// The versions that a member supports, if that is known. A service that is no state machine counts as version 0.
fn supported(member: &MemberFacts) -> Option<(u16, u16)> {
    Some(member.noticed.as_ref()?.service_versions.unwrap_or_default())
}

/// The highest rules level in force, and the highest that a member's file asks for.
fn rules(facts: &Facts) -> Option<RulesStatus> {
    facts.statuses().filter_map(|status| status.rules).reduce(|one, other| RulesStatus {
        in_force: one.in_force.max(other.in_force),
        wanted: one.wanted.max(other.wanted),
    })
}

/// Changes of the version or the settings that some members have undone.
pub(super) fn incomplete_changes(facts: &Facts) -> impl Iterator<Item = Cause> {
    let uncovered = facts.members.iter().filter_map(|member| {
        let index = machine(member)?.undone_index;
        (member.disk()?.snapshot_index < index)
            .then_some(Cause::UndoneChange { node: member.id, index })
    });
    uncovered.chain(split_change(facts))
}

fn split_change(facts: &Facts) -> Option<Cause> {
    let side = |differs: fn(&MemberFacts, &MemberFacts) -> bool| {
        let members = &facts.members;
        let found = members.iter().filter(|it| members.iter().any(|other| differs(it, other)));
        Vec::from_iter(found.map(|member| member.id))
    };
    let changed = side(has_changed_without);
    let kept = side(|member, other| has_changed_without(other, member));
    (!changed.is_empty()).then_some(Cause::SplitChange { changed, kept })
}

/// Whether `member` has applied a change that `other` has passed without effect. A lag alone never causes that.
fn has_changed_without(member: &MemberFacts, other: &MemberFacts) -> bool {
    let [cluster, others] = [member, other].map(|it| it.status().map(|it| &it.cluster_id));
    let (Some(new), Some(old)) = (machine(member), machine(other)) else { return false };
    let in_force_at = if new.change_index > 0 { new.change_index } else { new.applied };
    // The version never falls.
    let is_newer = new.version > old.version && (1..old.applied).contains(&in_force_at);
    let is_undone = old.undone_index == new.change_index && new.undone_index < new.change_index;
    (is_newer || is_undone) && cluster == others && is_executing(member) && is_executing(other)
}

fn is_executing(member: &MemberFacts) -> bool {
    member.status().is_some_and(|status| status.serving) && !member.is_empty()
}

/// The remaining steps of upgrades, and settings that were not applied.
pub(super) fn notes(analysis: &Analysis<'_>) -> Vec<String> {
    // Until a member has joined a cluster, no rules and no version are in force.
    if !analysis.members.iter().any(|it| it.status.is_ok() && !it.fails(Check::Born)) {
        return Vec::new();
    }
    let of_machine = analysis.facts.newest(machine).map(|it| machine_notes(analysis, it));
    release_note(analysis).into_iter().chain(of_machine.unwrap_or_default()).collect()
}

fn release_note(analysis: &Analysis<'_>) -> Option<String> {
    let RulesStatus { in_force, wanted } = rules(analysis.facts)?;
    let newest = analysis.facts.statuses().map(|status| status.protocol).max()?;
    let earlier =
        analysis.ids(|it| it.status().is_some_and(|it| (in_force..newest).contains(&it.protocol)));
    if !earlier.is_empty() {
        return Some(format!(
            "an upgrade is in progress: {} to go. Upgrade one node at a time, each after this command reports no \
             findings",
            names(&earlier)
        ));
    }
    (in_force < wanted && analysis.members.iter().all(|member| member.answers)).then(|| {
        "all members run a newer release, but the cluster still follows the rules of an earlier one. When you no \
         longer need to roll back, run `hovercraft-ctl upgrade`"
            .to_owned()
    })
}

fn machine_notes(analysis: &Analysis<'_>, in_force: &MachineReport) -> Vec<String> {
    let facts = analysis.facts;
    let last_of = |member: &MemberFacts| supported(member).map(|(_, last)| last);
    let highest = facts.members.iter().filter_map(last_of).max().unwrap_or_default();
    let behind = analysis.ids(|member| last_of(member).is_none_or(|last| last < highest));
    let reports = || facts.members.iter().filter_map(machine);
    let (version, mut notes) = (in_force.version, Vec::new());
    // A finding would stop the rolling restart that installs the corrected program.
    if reports().any(|it| it.configure_panicked) {
        notes.push(format!(
            "the service panicked while it applied version {version} and its settings, so its state was not migrated. \
             See \"Trials of changes\" in docs/reference/state-machines.md"
        ));
    }
    let last = reports().map(|it| it.change_index).max().unwrap_or_default();
    if let Some(kept) = reports().find(|it| last > 0 && it.undone_index == last) {
        notes.push(format!(
            "the service panicked at the change at index {last}, and keeps version {} and its settings. See \"Trials \
             of changes\" in docs/reference/state-machines.md",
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
    // The settings of `redis` name its server, and cluster.ron does not have them.
    let is_redis =
        facts.members.iter().flat_map(|it| &it.noticed).any(|it| it.redis_program.is_some());
    let of_file = facts.file.settings.as_ref().filter(|_| !in_force.settings_hidden);
    if version > 0 && !is_redis && of_file.is_some_and(|text| *text != in_force.settings) {
        notes.push(
            "the service's settings in force differ from those in cluster.ron. `hovercraft-ctl settings show` prints \
             both"
                .to_owned(),
        );
    }
    notes
}
