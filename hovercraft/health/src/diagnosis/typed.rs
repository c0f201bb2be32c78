//! The findings about a typed service: timers that have panicked, and events that nobody acknowledges.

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

/// The share of a stream from which its consumer counts as missing, in percent.
const UNACKNOWLEDGED_PERCENT: u64 = 80;

pub(super) fn causes(facts: &Facts) -> impl Iterator<Item = Cause> {
    recent_panic(facts).into_iter().chain(nearly_full_stream(facts))
}

/// A member that lags can lack the last acknowledgement, so the emptiest stream counts.
fn nearly_full_stream(facts: &Facts) -> Option<Cause> {
    let streams = facts.members.iter().filter_map(|member| member.noticed.as_ref()?.unacknowledged);
    let events = streams.min_by_key(|events| events.bytes)?;
    let is_nearly_full =
        events.bytes.saturating_mul(100) >= events.bytes_max.saturating_mul(UNACKNOWLEDGED_PERCENT);
    is_nearly_full.then_some(Cause::Unacknowledged(events))
}

fn recent_panic(facts: &Facts) -> Option<Cause> {
    last_panic(facts)
        .filter(|panic| panic.seconds_ago < FINDING_SECONDS)
        .cloned()
        .map(Cause::TimerPanic)
}

pub(super) fn note(facts: &Facts) -> Option<String> {
    let panic = last_panic(facts).filter(|panic| panic.seconds_ago >= FINDING_SECONDS)?;
    Some(Cause::TimerPanic(panic.clone()).to_string())
}
