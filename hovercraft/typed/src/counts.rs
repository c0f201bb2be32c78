//! Counts the calls, errors and durations of each method. None of this is replicated state.
//!
//! Reading the clock twice costs as much as a small call, so a fast method is timed only now and then.

use core::cell::{Cell, RefCell};
use std::time::Instant;

use r2p2::service::Outcome;
use r2p2::service::calls::{CallReport, DURATION_BOUNDS_NS, Fault, MethodCounts};

use crate::rejection::{REASONS, Rejected};

/// A method is timed once in about this much of its own running time, and at least once in [`PERIOD_MAX`] calls.
const SAMPLE_EVERY_NS: u64 = 100_000;
const PERIOD_MAX: u64 = 256;

#[derive(Clone)]
pub(crate) struct Counts {
    methods: Box<[Tally]>,
    rejections: RefCell<[u64; REASONS.len()]>,
    last_rejection: RefCell<Option<Fault>>,
    pub(crate) last_timer_panic: Option<Fault>,
}

#[derive(Clone, Default)]
pub(crate) struct Tally {
    calls: Cell<u64>,
    errors: Cell<u64>,
    /// The number of the next call that is timed.
    next_timed: Cell<u64>,
    last_duration_ns: Cell<u64>,
    /// It covers the calls up to the last timed one.
    timed: RefCell<MethodCounts>,
}

impl Counts {
    pub(crate) fn new(names: &[&'static str]) -> Self {
        let tally = |&name| Tally {
            timed: MethodCounts { name, ..MethodCounts::default() }.into(),
            ..Tally::default()
        };
        Self {
            methods: names.iter().map(tally).collect(),
            rejections: RefCell::default(),
            last_rejection: RefCell::default(),
            last_timer_panic: None,
        }
    }

    #[inline]
    pub(crate) fn method(&self, position: usize) -> &Tally {
        &self.methods[position]
    }

    pub(crate) fn reject(&self, rejected: &Rejected, fault: Fault) {
        self.rejections.borrow_mut()[rejected.rejection().reason()] += 1;
        self.last_rejection.replace(Some(fault));
    }

    pub(crate) fn rejections_for(&self, reason: usize) -> u64 {
        self.rejections.borrow()[reason]
    }

    pub(crate) fn report(&self) -> CallReport {
        CallReport {
            methods: self.methods.iter().map(Tally::report).collect(),
            rejections: REASONS
                .iter()
                .map(|&(word, _)| word)
                .zip(*self.rejections.borrow())
                .collect(),
            last_rejection: self.last_rejection.borrow().clone(),
            last_timer_panic: self.last_timer_panic.clone(),
        }
    }
}

impl Tally {
    /// Counts a call, and returns its start if it is timed.
    #[inline]
    #[expect(clippy::disallowed_methods, reason = "only a metric depends on this time")]
    pub(crate) fn begin(&self) -> Option<Instant> {
        self.calls.update(|calls| calls.wrapping_add(1));
        (self.calls.get() >= self.next_timed.get()).then(Instant::now)
    }

    #[inline]
    pub(crate) fn end(&self, began: Option<Instant>, outcome: Outcome) {
        if outcome != Outcome::Done {
            self.errors.update(|errors| errors + 1);
        }
        if let Some(began) = began {
            self.record(u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX));
        }
    }

    #[cold]
    fn record(&self, duration_ns: u64) {
        let calls = self.calls.get();
        cover(&mut self.timed.borrow_mut(), calls, duration_ns);
        self.last_duration_ns.set(duration_ns);
        // A rare method is timed more often, so that one duration does not stand for all its calls.
        let period = (SAMPLE_EVERY_NS / duration_ns.max(1)).min(PERIOD_MAX).min(calls / 8);
        self.next_timed.set(calls + period);
    }

    /// The calls since the last timed one count with its duration, so that the histogram has all calls.
    fn report(&self) -> MethodCounts {
        let calls = self.calls.get();
        let timed = &mut *self.timed.borrow_mut();
        cover(timed, calls, self.last_duration_ns.get());
        MethodCounts { errors: self.errors.get(), ..timed.clone() }
    }
}

/// Gives this duration to all calls up to the number `calls` that have none yet.
fn cover(counts: &mut MethodCounts, calls: u64, duration_ns: u64) {
    let weight = calls - core::mem::replace(&mut counts.calls, calls);
    counts.durations[DURATION_BOUNDS_NS.partition_point(|&bound| bound < duration_ns)] += weight;
    counts.duration_sum_ns =
        counts.duration_sum_ns.saturating_add(duration_ns.saturating_mul(weight));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_fast_calls_are_timed_and_the_histogram_has_them_all() {
        for (duration_ns, bucket, timed_range) in
            [(100, 0, 40..100), (2_000_000, 8, 10_000..10_001)]
        {
            let tally = Tally::default();
            let timed = (0..10_000)
                .filter(|_| tally.begin().inspect(|_| tally.record(duration_ns)).is_some())
                .count();
            let report = tally.report();
            assert!(timed_range.contains(&timed), "{timed}");
            assert_eq!(report.durations[bucket], 10_000);
            assert_eq!(report.duration_sum_ns, 10_000 * duration_ns);
        }
    }
}
