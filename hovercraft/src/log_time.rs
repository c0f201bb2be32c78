//! Log time: the only clock of the replicated state (design HC7e).
//!
//! An entry's timestamp is the last timestamp in the log plus the leader's monotonic time since it appended that entry.
//! No wall clock is used, and no two machines' clocks are compared.
//!
//! Invariants:
//! - T1. Timestamps in a log never decrease.
//! - T2. The first timestamp of a term adds at most twice `plain_window` for the time before the election, plus all of
//!   the leader's time since. An outage must not expire everything at once, and tables full of expired items must not
//!   stay full.
//! - T3. A log without a timestamp starts at 0, regardless of this node's clock.
//! - T4. Every timestamp fits into a message (W2 of [`crate::wire`]). Time stops at the maximum, which any sender can
//!   put into the log of a cluster without a key (HC13).

use core::time::Duration;

use planted::Plant;
use r2p2::Instant;
use raft_core::ids::Term;

use crate::spans::nanoseconds;
use crate::wire::NUMBER_MAX;

/// When a node's last command entry was stamped and appended.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct LastStamp {
    /// Its stamp, in microseconds.
    pub stamp_us: u64,
    /// Own time at which this node appended it.
    pub appended_at: Instant,
    /// Term in which it was appended.
    pub term: Term,
}

/// Own moments remembered with the log time passed by then.
const SAMPLES: usize = 512;
/// Own time between two of them, at least.
const SAMPLE_EVERY: Duration = Duration::from_millis(1);

/// The highest log time received and when, and the latest log time from the newest term's leader.
///
/// The two can differ. After an idle hour, the next leader's log time starts at most twice `plain_window` above the
/// last timestamp (T2), although the previous leader has announced a later time to all nodes. An entry's age is
/// measured by the leader of its term or a later one. Waiting requests age by the sum of the time that passed under
/// each leader, so they keep aging while the new leader's log time is behind.
#[derive(Clone, Debug)]
pub(crate) struct Heard {
    now_us: u64,
    term: Term,
    term_us: u64,
    passed_us: u64,
    samples: Vec<(Instant, u64)>,
    next: usize,
    /// The last of them, and when another is due.
    newest: (Instant, u64),
    due: Instant,
}

impl LastStamp {
    /// The stamp that an entry appended at `now` by the leader of `term`, elected at `elected_at`, gets, in
    /// microseconds.
    #[must_use]
    #[inline(always)]
    pub(crate) fn stamp(
        &self,
        now: Instant,
        (term, elected_at): (Term, Instant),
        plain_window: Duration,
    ) -> u64 {
        if self.term != term || term == Term::ZERO {
            return self.first_of_term(now, elected_at, plain_window);
        }
        self.plus(nanoseconds(now).saturating_sub(nanoseconds(self.appended_at)) / 1_000)
    }

    /// The stamp of a leader that has appended no request yet.
    #[cold]
    #[inline(never)]
    fn first_of_term(&self, now: Instant, elected_at: Instant, plain_window: Duration) -> u64 {
        if self.term == Term::ZERO {
            return 0; // T3
        }
        if planted::is(Plant::Hc7eStamp) {
            return micros(now);
        }
        let before = elected_at.saturating_sub(self.appended_at);
        self.plus(micros(before.min(plain_window * 2) + now.saturating_sub(elected_at))) // T2
    }

    /// T4.
    #[inline(always)]
    fn plus(&self, passed_us: u64) -> u64 {
        self.stamp_us.saturating_add(passed_us).min(NUMBER_MAX - 1)
    }
}

impl Default for Heard {
    fn default() -> Self {
        Self {
            now_us: 0,
            term: Term::ZERO,
            term_us: 0,
            passed_us: 0,
            samples: Vec::with_capacity(SAMPLES),
            next: 0,
            newest: (Instant::ZERO, 0),
            due: Instant::ZERO,
        }
    }
}

impl Heard {
    /// The highest log time heard, in microseconds.
    #[must_use]
    pub(crate) fn us(&self) -> u64 {
        self.now_us
    }

    /// Records a log time from the leader of `term`.
    #[inline]
    pub(crate) fn hear_leader(&mut self, term: Term, log_time_us: u64) {
        self.hear(log_time_us);
        if term < self.term || (term == self.term && log_time_us <= self.term_us) {
            return;
        }
        // A node that hears from a leader for the first time does not know how much time has passed.
        if self.term > Term::ZERO {
            // HC13: without a key, any sender can announce any time, in term after term.
            let more = log_time_us.saturating_sub(self.term_us);
            self.passed_us = self.passed_us.saturating_add(more);
        }
        (self.term, self.term_us) = (term, log_time_us);
    }

    /// The state for a model checker. Log times count as data, like the timestamps in a log. Elapsed time is covered by
    /// the requests' ages.
    pub(crate) fn protocol_state(&self) -> (u64, Term, u64) {
        (self.now_us, self.term, self.term_us)
    }

    /// The newest term whose leader was heard.
    pub(crate) fn term(&self) -> Term {
        self.term
    }

    /// The highest log time that the leader of this term told, in microseconds.
    pub(crate) fn in_term_us(&self) -> u64 {
        self.term_us
    }

    /// Records a received log time.
    pub(crate) fn hear(&mut self, log_time_us: u64) {
        self.now_us = self.now_us.max(log_time_us);
    }

    /// The log time that has passed according to the leaders, in microseconds from an arbitrary origin.
    pub(crate) fn passed_us(&self) -> u64 {
        self.passed_us
    }

    /// Remembers what has passed by `now`, for [`Self::passed_by`], so that the samples reach back to twice `expiry`.
    /// Returns when the next sample is due. An earlier call does nothing.
    pub(crate) fn sample(&mut self, now: Instant, expiry: Duration) -> Instant {
        if now < self.due {
            return self.due;
        }
        (self.newest, self.due) = ((now, self.passed_us), now + SAMPLE_EVERY.max(expiry / 256));
        if self.samples.len() < SAMPLES {
            self.samples.push((now, self.passed_us));
        } else {
            self.samples[self.next] = (now, self.passed_us);
        }
        self.next = (self.next + 1) % SAMPLES;
        self.due
    }

    /// How much had passed by `moment`, or less: ages counted from it are never too small. What is older than the
    /// samples, and so than the expiry, gets zero.
    #[inline]
    #[must_use]
    pub(crate) fn passed_by(&self, moment: Instant) -> u64 {
        if self.newest.0 <= moment { self.newest.1 } else { self.passed_earlier(moment) }
    }

    #[inline(never)]
    fn passed_earlier(&self, moment: Instant) -> u64 {
        let len = self.samples.len();
        let newest_first =
            (1..=len).map(|back| self.samples[(self.next + SAMPLES - back) % SAMPLES]);
        { newest_first }.find(|&(at, _)| at <= moment).map_or(0, |(_, us)| us)
    }
}

/// Whole microseconds.
#[must_use]
pub(crate) fn micros(duration: Duration) -> u64 {
    let whole = duration.as_secs().saturating_mul(1_000_000);
    whole.saturating_add(duration.subsec_micros().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Duration = Duration::from_secs(1);

    fn elected(term: u64, at_s: u64) -> (Term, Instant) {
        (Term::from_wire(term), Duration::from_secs(at_s))
    }

    fn last(term: u64) -> LastStamp {
        LastStamp {
            stamp_us: 500,
            appended_at: Duration::from_secs(10),
            term: Term::from_wire(term),
        }
    }

    #[test]
    fn hc7e_a_stamp_is_the_last_one_plus_own_time() {
        let stamp = last(3).stamp(Duration::from_millis(10_002), elected(3, 1), WINDOW);
        assert_eq!(stamp, 2_500);
        let far = last(3).stamp(Duration::from_secs(100), elected(3, 1), WINDOW);
        assert_eq!(far, 90_000_500, "within a term no cap");
    }

    #[test]
    fn hc7e_an_empty_log_begins_with_zero() {
        let stamp = LastStamp::default().stamp(Duration::from_secs(9), elected(1, 1), WINDOW);
        assert_eq!(stamp, 0);
    }

    #[test]
    fn hc7e_the_first_stamp_of_a_term_adds_two_plain_windows_at_most() {
        let stamp = last(3).stamp(Duration::from_secs(100), elected(4, 100), WINDOW);
        assert_eq!(stamp, 2_000_500);
        let soon = last(3).stamp(Duration::from_millis(11_500), elected(4, 11), WINDOW);
        assert_eq!(soon, 1_500_500, "what has passed");
    }

    /// Otherwise a table full of idle sessions would stay full until another entry advanced the log time.
    #[test]
    fn hc7e_while_it_leads_log_time_goes_on_without_an_entry() {
        let stamp = last(3).stamp(Duration::from_secs(160), elected(4, 100), WINDOW);
        assert_eq!(stamp, 62_000_500);
    }

    #[test]
    fn hc13_time_stands_still_at_the_greatest_that_a_message_carries() {
        let forged = LastStamp { stamp_us: NUMBER_MAX - 2, ..last(3) };
        let stamp = |at| forged.stamp(Duration::from_secs(at), elected(3, 1), WINDOW);
        assert_eq!((stamp(10), stamp(11)), (NUMBER_MAX - 2, NUMBER_MAX - 1));
    }

    #[test]
    fn hc3c_a_new_leader_whose_log_time_is_behind_is_believed() {
        let mut heard = Heard::default();
        heard.hear_leader(Term::from_wire(1), 3_600_000_000);
        heard.hear_leader(Term::from_wire(2), 2_000_000);
        heard.hear_leader(Term::from_wire(1), 3_600_000_001);
        assert_eq!((heard.in_term_us(), heard.us()), (2_000_000, 3_600_000_001));
    }

    #[test]
    fn hc8_what_had_passed_by_a_moment_is_never_more_than_that() {
        let mut heard = Heard::default();
        let term = Term::from_wire(1);
        for ms in 0..2_000u64 {
            heard.hear_leader(term, 5_000_000 + ms * 10);
            heard.sample(Duration::from_millis(ms), Duration::from_millis(400));
        }
        assert_eq!(heard.passed_us(), 19_990, "since the first word");
        let newest = heard.passed_by(Duration::from_secs(9));
        assert!((19_970..=19_990).contains(&newest), "{newest}");
        let before = heard.passed_by(Duration::from_micros(1_500_700));
        assert!((14_980..=15_000).contains(&before), "{before}");
        assert_eq!(heard.passed_by(Duration::from_millis(3)), 0, "older than the samples");
    }

    #[test]
    fn hc8_the_samples_reach_back_to_the_expiry() {
        let mut heard = Heard::default();
        for ms in 1..20_000u64 {
            heard.hear_leader(Term::from_wire(1), ms * 1_000);
            heard.sample(Duration::from_millis(ms), Duration::from_secs(5));
        }
        let passed = heard.passed_us() - heard.passed_by(Duration::from_secs(15));
        assert!((4_999_000..5_030_000).contains(&passed), "{passed}");
    }

    #[test]
    fn hc8_requests_age_by_the_word_of_every_leader_in_its_own_term() {
        let mut heard = Heard::default();
        heard.hear_leader(Term::from_wire(1), 1_000);
        heard.hear_leader(Term::from_wire(1), 3_600_000_000);
        let hour = heard.passed_us();
        heard.hear_leader(Term::from_wire(2), 2_000_000);
        assert_eq!(heard.passed_us(), hour, "its log time is behind");
        heard.hear_leader(Term::from_wire(2), 2_500_000);
        heard.hear_leader(Term::from_wire(1), 3_700_000_000);
        assert_eq!(heard.passed_us(), hour + 500_000);
    }

    #[test]
    fn hc13_no_words_of_leaders_overflow_what_has_passed() {
        let mut heard = Heard::default();
        for term in 1..8 {
            heard.hear_leader(Term::from_wire(term), 0);
            heard.hear_leader(Term::from_wire(term), NUMBER_MAX - 1);
        }
        assert_eq!(heard.passed_us(), u64::MAX);
    }
}
