//! Decides which steps run, and when each starts. This module has no I/O.

use std::collections::BTreeSet;

use super::journal::{Journal, Outcome};
use super::step::{Lane, Step};

/// How many steps run at idle priority at the same time, beside the one in [`Lane::Lint`].
const BACKGROUND_MAX: usize = 2;

/// The steps that have to run, in the order of the table.
pub(super) fn pending(
    table: &[Step],
    selected: &[Step],
    journal: &Journal,
    revision: &str,
) -> Vec<Step> {
    let is_current = |name, outcome| {
        journal.get(name).is_some_and(|it| it.outcome == outcome && it.revision == revision)
    };
    let is_settled =
        |name| journal.outcome(name) == Some(Outcome::Passed) || is_current(name, Outcome::Failed);
    let mut names: BTreeSet<&str> =
        selected.iter().map(|step| step.name).filter(|&name| !is_settled(name)).collect();
    for step in table.iter().rev() {
        if names.contains(step.name) {
            // Prerequisites build programs, which must match the source.
            names.extend(step.prerequisites().filter(|&name| !is_current(name, Outcome::Passed)));
        }
    }
    table.iter().filter(|step| names.contains(step.name)).copied().collect()
}

/// The position in `waiting` of a step that can start now. A step whose prerequisite failed never starts.
pub(super) fn next(waiting: &[Step], running: &[Lane], journal: &Journal) -> Option<usize> {
    let has_room = |lane| {
        let busy = running.iter().filter(|&&it| it == lane).count();
        match lane {
            _ if running.contains(&Lane::Alone) => false,
            Lane::Alone => running.is_empty(),
            Lane::Main | Lane::Build | Lane::Lint => busy == 0 && !running.contains(&Lane::Build),
            Lane::Background => busy < BACKGROUND_MAX,
        }
    };
    let is_done = |name| matches!(journal.outcome(name), Some(Outcome::Passed | Outcome::Skipped));
    waiting.iter().position(|step| has_room(step.lane) && step.prerequisites().all(is_done))
}
