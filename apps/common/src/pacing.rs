//! Decides how long a proxy holds a client's input (a *job*), so that several jobs share a request.
//!
//! A request costs the cluster far more than a job. Many clients send their next command as soon as they have a reply.
//! The proxy measures which clients do, and waits for those only. A lone client therefore never waits.

use std::time::{Duration, Instant};

/// A client is expected after this many prompt jobs in a row.
const STREAK: u8 = 4;

/// What is known about one client.
#[derive(Debug, Default)]
pub struct Pace {
    answered_at: Option<Instant>,
    streak: u8,
    /// The [`Pacing::period`] in which the client is expected.
    expected_in: Option<u64>,
}

/// The measurements of one proxy.
#[derive(Debug)]
pub struct Pacing {
    round_trip: Duration,
    /// The number of expected clients whose next job is missing.
    expected: usize,
    /// Counts how often the proxy has stopped waiting for them.
    period: u64,
    /// The last reply to an expected client, or job from one.
    progress_at: Instant,
}

impl Pacing {
    /// Starts without a measurement.
    #[must_use]
    pub fn new(now: Instant) -> Self {
        Self { round_trip: Duration::ZERO, expected: 0, period: 0, progress_at: now }
    }

    /// The smoothed duration of a request.
    #[must_use]
    pub fn round_trip(&self) -> Duration {
        self.round_trip
    }

    /// Adds the duration of a request. A failover or a slow script counts as at most twice the usual time.
    pub fn measured(&mut self, sample: Duration) {
        let sample = sample.min((2 * self.round_trip).max(Duration::from_micros(100)));
        self.round_trip = (7 * self.round_trip + sample) / 8;
    }

    /// The client has a job that waits for a request.
    pub fn queued(&mut self, client: &mut Pace, now: Instant) {
        let is_prompt = client.answered_at.take().is_some_and(|at| now <= at + 2 * self.round_trip);
        client.streak = if is_prompt { client.streak.saturating_add(1) } else { 0 };
        if client.expected_in.take() == Some(self.period) {
            (self.expected, self.progress_at) = (self.expected - 1, now);
        }
    }

    /// The client's job is in a request.
    pub fn sent(&mut self, client: &mut Pace, now: Instant) {
        if client.streak >= STREAK {
            client.expected_in = Some(self.period);
            (self.expected, self.progress_at) = (self.expected + 1, now);
        }
    }

    /// The client has its reply.
    pub fn answered(&mut self, client: &mut Pace, now: Instant) {
        client.answered_at = Some(now);
        if client.expected_in == Some(self.period) {
            self.progress_at = now;
        }
    }

    /// Until when a request waits for expected clients.
    #[must_use]
    pub fn wait_until(&self) -> Option<Instant> {
        (self.expected > 0).then(|| self.progress_at + 2 * self.round_trip)
    }

    /// Stops expecting the clients that are late.
    pub fn expire(&mut self, now: Instant) {
        if self.wait_until().is_some_and(|until| until <= now) {
            (self.expected, self.period) = (0, self.period + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Requests take a millisecond, and the client pauses for this long after each reply.
    fn after_cycles(pause: Duration) -> (Pacing, Pace, Instant) {
        let mut now = Instant::now();
        let (mut pacing, mut client) = (Pacing::new(now), Pace::default());
        for _ in 0..100 {
            now += pause;
            pacing.queued(&mut client, now);
            assert_eq!(pacing.wait_until(), None, "a lone client waits");
            pacing.sent(&mut client, now);
            now += MS;
            pacing.measured(MS);
            pacing.answered(&mut client, now);
        }
        (pacing, client, now)
    }

    #[test]
    fn nobody_waits_for_a_client_that_pauses() {
        assert_eq!(after_cycles(3 * MS).0.wait_until(), None);
    }

    #[test]
    fn a_prompt_client_that_stops_delays_others_once() {
        let (mut pacing, mut client, now) = after_cycles(MS / 10);
        pacing.measured(1_000 * MS);
        assert!(pacing.wait_until().is_some_and(|until| (MS..3 * MS).contains(&(until - now))));
        pacing.expire(now + 3 * MS);
        assert_eq!(pacing.wait_until(), None);
        pacing.queued(&mut client, now + 4 * MS);
        pacing.sent(&mut client, now + 4 * MS);
        assert_eq!(pacing.wait_until(), None);
    }
}
