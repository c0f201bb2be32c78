//! Timers of a typed service that have panicked.

use crate::cause::Cause;
use crate::facts::Facts;
use crate::noticed::TimerPanic;

/// Nothing tells the cluster that an operator has made up for the timer, so the finding becomes a note after this time.
const FINDING_SECONDS: u64 = 600;

/// All members execute the same timers, so one report stands for all.
fn last_panic(facts: &Facts) -> Option<&TimerPanic> {
    let panics =
        facts.members.iter().filter_map(|member| member.noticed.as_ref()?.timer_panic.as_ref());
    panics.max_by_key(|panic| (panic.index, panic.seconds_ago))
}

pub(super) fn recent_panic(facts: &Facts) -> Option<Cause> {
    last_panic(facts)
        .filter(|panic| panic.seconds_ago < FINDING_SECONDS)
        .cloned()
        .map(Cause::TimerPanic)
}

pub(super) fn note(facts: &Facts) -> Option<String> {
    let panic = last_panic(facts).filter(|panic| panic.seconds_ago >= FINDING_SECONDS)?;
    Some(Cause::TimerPanic(panic.clone()).to_string())
}
