//! When a leader compares the members' states.
//!
//! It does so [`SOON`] after its election, and then [`EVERY`] minute. While states differ, the interval is [`SOON`]. An
//! expensive comparison lengthens these intervals, but not the first retries of a failed one.

use core::time::Duration;
use std::time::Instant;

const SOON: Duration = Duration::from_secs(10);
const EVERY: Duration = Duration::from_secs(60);

/// The pause after a failure. It doubles with each further one, up to the regular interval.
const RETRY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Schedule {
    /// The time of the election, or the end of the last attempt.
    since: Instant,
    interval: Duration,
    /// The pause that the cost of the last attempt calls for.
    pause: Duration,
    /// `None` unless the last attempt has failed.
    retry: Option<Duration>,
}

impl Schedule {
    /// For a new leader. `pause` is what remains of the pause after the last comparison.
    pub(super) fn new(now: Instant, pause: Duration) -> Self {
        Self { since: now, interval: SOON, pause, retry: None }
    }

    pub(super) fn is_due(&self, now: Instant, states_differ: bool) -> bool {
        let regular = self.pause.max(if states_differ { SOON } else { self.interval });
        now.duration_since(self.since) >= self.retry.map_or(regular, |retry| retry.min(regular))
    }

    pub(super) fn succeeded(&mut self, now: Instant, pause: Duration) {
        *self = Self { since: now, interval: EVERY, pause, retry: None };
    }

    pub(super) fn failed(&mut self, now: Instant, pause: Duration) {
        let retry = Some(self.retry.map_or(RETRY, |last| last.saturating_mul(2)));
        *self = Self { since: now, interval: EVERY, pause, retry };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_retried_soon_whatever_it_has_cost() {
        let (now, costly) = (Instant::now(), Duration::from_secs(420));
        let wait = |it: &Schedule, states_differ| {
            (0..1_000)
                .find(|&seconds| it.is_due(now + Duration::from_secs(seconds), states_differ))
                .unwrap()
        };
        let mut schedule = Schedule::new(now, Duration::ZERO);
        assert_eq!([wait(&schedule, false), wait(&Schedule::new(now, costly), false)], [10, 420]);
        for seconds in [5, 10, 20, 40, 80, 160, 320, 420, 420] {
            schedule.failed(now, costly);
            assert_eq!(wait(&schedule, false), seconds);
        }
        schedule.succeeded(now, costly);
        assert_eq!(wait(&schedule, true), 420);
        schedule.succeeded(now, Duration::ZERO);
        assert_eq!([wait(&schedule, false), wait(&schedule, true)], [60, 10]);
        schedule.failed(now, costly);
        assert_eq!(wait(&schedule, false), 5);
    }
}
