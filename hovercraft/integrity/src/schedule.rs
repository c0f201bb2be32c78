//! When a leader compares the members.
//!
//! It compares their states 10 s after its election, and then every minute. While states differ, the interval is 10 s.
//! An expensive comparison lengthens these intervals, but not the first retries of a failed one. Output hashes cost almost
//! nothing, so it compares them every second.

use core::time::Duration;

use crate::comparison::{Comparison, HASHING_SHARE};

const SOON: Duration = Duration::from_secs(10);
const EVERY: Duration = Duration::from_secs(60);

/// The pause after a failure. It doubles with each further one, up to the regular interval.
const RETRY: Duration = Duration::from_secs(5);

const OUTPUTS_EVERY: Duration = Duration::from_secs(1);

/// The comparisons of states in one period of leadership.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// The time of the election, or the end of the last attempt.
    since: Duration,
    interval: Duration,
    /// The pause that the cost of the last attempt calls for.
    pause: Duration,
    /// `None` unless the last attempt has failed.
    retry: Option<Duration>,
}

impl Schedule {
    /// For a new leader, with the last comparison of states that it knows, and the age of that.
    pub fn new(now: Duration, last: Option<(Duration, &Comparison)>) -> Self {
        let complete = last.filter(|(_, last)| last.missing.is_empty());
        let pause = complete.map(|(age, last)| pause_after(last).saturating_sub(age));
        Self { since: now, interval: SOON, pause: pause.unwrap_or_default(), retry: None }
    }

    pub fn is_due(&self, now: Duration, states_differ: bool) -> bool {
        let regular = self.pause.max(if states_differ { SOON } else { self.interval });
        now.saturating_sub(self.since) >= self.retry.map_or(regular, |retry| retry.min(regular))
    }

    /// Takes the result of an attempt, or the driver's description of its failure. Returns why it will be retried.
    pub fn on_result(
        &mut self,
        began: Duration,
        now: Duration,
        result: Result<&Comparison, &String>,
    ) -> Option<String> {
        assert!(self.since <= began && began <= now, "attempts do not overlap");
        let failure = result.map_or_else(|why| Some(why.clone()), failure_of);
        self.since = now;
        self.interval = EVERY;
        self.pause = result.map(pause_after).unwrap_or_default();
        self.retry = failure.as_ref().map(|_| self.retry.map_or(RETRY, |it| it.saturating_mul(2)));
        if failure.is_some() {
            self.pause = self.pause.max(now.saturating_sub(began) * HASHING_SHARE);
        }
        failure
    }
}

fn pause_after(comparison: &Comparison) -> Duration {
    Duration::from_millis(comparison.pause_ms)
}

/// A member that is down is no reason to stall the others again, if they were compared.
fn failure_of(comparison: &Comparison) -> Option<String> {
    let missing =
        comparison.missing.iter().find(|it| !(it.is_down && comparison.has_compared_states()))?;
    Some(format!("node {}: {}", missing.node, missing.why))
}

/// The comparisons of output hashes.
#[derive(Clone, Debug, Default)]
pub struct OutputSchedule {
    /// The last multiple of the interval that has passed.
    last: u128,
}

impl OutputSchedule {
    /// Returns whether the node compares now.
    pub fn poll(&mut self, now: Duration, leads: bool) -> bool {
        let current = now.as_nanos() / OUTPUTS_EVERY.as_nanos();
        core::mem::replace(&mut self.last, current) < current && leads
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::comparison::fixtures::compared;

    const NOW: Duration = Duration::from_secs(7);

    /// The seconds until the next comparison.
    fn wait(schedule: &Schedule, states_differ: bool) -> u64 {
        let is_due =
            |&it: &u64| schedule.is_due(schedule.since + Duration::from_secs(it), states_differ);
        (0..1_000).find(is_due).unwrap()
    }

    #[test]
    fn a_failure_is_retried_soon_whatever_it_has_cost() {
        let cheap = compared(1, &[&[1, 2, 3]], &[]);
        let costly = Comparison { pause_ms: 420_000, ..cheap.clone() };
        let failed = Comparison { pause_ms: 420_000, ..compared(1, &[&[1, 2]], &[3]) };
        let first_wait = |last| wait(&Schedule::new(NOW, Some((NOW, last))), false);
        assert_eq!([&cheap, &costly, &failed].map(first_wait), [10, 413, 10]);
        let mut schedule = Schedule::new(NOW, None);
        for seconds in [5, 10, 20, 40, 80, 160, 320, 420, 420] {
            assert_eq!(schedule.on_result(NOW, NOW, Ok(&failed)).unwrap(), "node 3: ");
            assert_eq!(wait(&schedule, false), seconds);
        }
        assert_eq!(schedule.on_result(NOW, NOW, Ok(&costly)), None);
        assert_eq!(wait(&schedule, true), 420);
        schedule.on_result(NOW, NOW, Ok(&cheap));
        assert_eq!([wait(&schedule, false), wait(&schedule, true)], [60, 10]);
        schedule.on_result(NOW, NOW, Ok(&failed));
        assert_eq!(wait(&schedule, false), 5);
    }

    #[test]
    fn a_member_that_is_down_causes_no_retry() {
        let mut comparison = compared(1, &[&[1, 2]], &[3]);
        comparison.missing[0].is_down = true;
        assert_eq!(Schedule::new(NOW, None).on_result(NOW, NOW, Ok(&comparison)), None);
    }

    #[test]
    fn only_a_leader_compares_outputs_once_a_second() {
        let mut schedule = OutputSchedule::default();
        let polls = (0..5_000).step_by(100);
        let due = polls.filter(|&ms| schedule.poll(Duration::from_millis(ms), ms >= 1_500));
        assert!(due.eq([2_000, 3_000, 4_000]));
    }
}
