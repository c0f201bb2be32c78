//! The steps of a turn after its packets are received: the end of the burst, timers, outputs and the next deadline.

use core::hint::cold_path;

use r2p2::Instant;

use super::{Mode, Replica, Stage};
use crate::outbox::Output;
use crate::spans::nanoseconds;

/// The deadline of a timer that is off, in nanoseconds.
pub(super) const NEVER: u64 = u64::MAX;

impl Replica {
    /// Ends a burst of packets. Orders the waiting requests, and queues the appends and acknowledgements for the whole
    /// burst.
    pub fn end_burst(&mut self, now: Instant) {
        self.trace.at(now);
        if self.is_silenced() {
            return;
        }
        self.service_sequencer(now);
        self.end_recovery_burst(now);
        let is_member = self.membership.stage() == Stage::Member;
        if is_member {
            self.order(now);
        }
        if self.machine.exists() {
            self.tick_service(now);
        }
        if is_member {
            self.core.end_burst(now);
            self.drain_core(now, now);
            if self.leads() {
                self.time_commit();
            } else {
                self.watch_appends(now);
            }
            self.check_caught_up();
            if self.reads.are_waiting() {
                self.advance_reads(now);
            }
            self.send_applied(now);
            self.release_bodies();
            self.check_stall(now);
            self.send_held_by_all(now);
            self.send_requests_wait(now);
            self.check_deaf_leader(now);
            if !self.settings.aggregators.is_empty() {
                self.check_aggregator(now);
            }
            self.intake.end_burst(now);
            self.assert_indexes();
        }
        self.store.end_burst();
        self.evict_for_space();
        self.pool.trim(now);
        self.hear_own(now);
        if self.trace.now_ns() >= self.samples_at_ns {
            self.take_samples(now);
        }
        self.spans.flush();
    }

    /// Takes the periodic samples that are due. Their times only advance, so one comparison per burst covers them all.
    #[cold]
    fn take_samples(&mut self, now: Instant) {
        let mut next = Instant::MAX;
        if self.membership.stage() == Stage::Member {
            self.watch_progress(now);
            self.follow_key_period(self.heard.in_term_us());
            next = self.monitor.sample_at();
        }
        next = next.min(self.watch_queue(now));
        next = next.min(self.heard.sample(now, self.dispatch.limits().unordered_expiry));
        self.samples_at_ns = saturating_ns(next);
    }

    /// Each stage is at most as far as the one before it. A follower's commit index may be above its durable index.
    #[inline(always)]
    fn assert_indexes(&self) {
        let (applied, dispatched) = (self.dispatch.applied(), self.dispatch.dispatched());
        let (commit, durable, last) =
            (self.core.commit(), self.core.durable(), self.core.last_index());
        assert!(applied <= dispatched, "an entry is applied before it is dispatched");
        assert!(dispatched <= commit, "an entry is dispatched before it is committed");
        assert!(commit <= last, "a committed entry is not in the log");
        assert!(durable <= last, "a durable entry is not in the log");
    }

    /// Runs the timers that are due. An early call is harmless.
    pub fn tick(&mut self, now: Instant) {
        self.trace.at(now);
        if self.is_silenced() {
            return;
        }
        if self.settings.mode != Mode::Unreplicated {
            self.tick_bootstrap(now);
        }
        let round = self.core.newest_round().0;
        if self.membership.stage() == Stage::Member && self.core.deadline() <= now {
            self.core.tick(now);
            self.drain_core(now, now);
            self.send_snapshot_needed(now);
            self.check_members(now);
        }
        let is_new_round = self.core.newest_round().0 != round;
        self.tick_scheduler(now);
        self.probe_tail(now, is_new_round);
        self.check_leave(now);
        if self.monitor.deadline().is_some() {
            self.watch_progress(now);
        }
        self.check_snapshots(now);
        self.report_catch_up(now);
        self.tick_throttle(now);
        if self.keys.rewrap_at() <= now {
            self.drain_core(now, now);
        }
        if self.reads.retry_deadline().is_some_and(|at| at <= now) {
            self.advance_retry_checks(now);
        }
        if self.reads.are_waiting() {
            self.advance_reads(now);
        }
        self.check_parked(now);
        self.send_body_requests(now);
        self.send_packets_wanted(now);
        self.send_in_system(now);
        self.intake.expire(now, &mut self.pool);
        self.store.expire(now, self.heard.passed_us(), self.unordered_for(), &mut self.pool);
    }

    /// The next output: all packets first, then all commands, each oldest first.
    #[inline]
    pub fn poll_output(&mut self) -> Option<Output<'_>> {
        self.outbox.poll()
    }

    /// When [`Self::tick`] next has something to do.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        match self.deadline_ns() {
            NEVER => Instant::MAX,
            at => Instant::from_nanos(at),
        }
    }

    /// Whether [`Self::deadline`] is reached.
    #[must_use]
    #[inline]
    pub fn is_due(&self, now: Instant) -> bool {
        self.deadline_ns() <= nanoseconds(now)
    }

    fn deadline_ns(&self) -> u64 {
        if self.is_silenced() {
            return NEVER;
        }
        let mut first = self.replication_deadline_ns();
        if self.membership.stage() == Stage::Member {
            first = first.min(saturating_ns(self.core.deadline()));
        }
        if self.store.has_waiting()
            && let Some(at) = self.store.next_waiting(None)
        {
            let expiry = saturating_ns(self.unordered_for());
            first = first.min(nanoseconds(self.store.origin(at).age_from).saturating_add(expiry));
        }
        // The other timers are mostly off. As a cold branch, each of them costs one comparison.
        let mut or = |other: Option<Instant>| {
            if let Some(other) = other {
                cold_path();
                first = first.min(saturating_ns(other));
            }
        };
        or(Some(self.keys.rewrap_at()).filter(|at| at.as_secs() < u64::MAX));
        or(self.machine.exists().then(|| self.machine.deadline()));
        or(self.monitor.deadline());
        self.scheduler.deadlines(&mut or);
        or(self.reads_deadline());
        or(self.reads.retry_deadline());
        self.membership_deadlines(&mut or);
        self.replication_deadlines(&mut or);
        self.catch_up_deadlines(&mut or);
        self.intake_deadlines(&mut or);
        first
    }
}

/// A time in nanoseconds, or [`NEVER`] if it is centuries away.
#[inline(always)]
fn saturating_ns(time: Instant) -> u64 {
    if time.as_secs() < NEVER / 1_000_000_000 { nanoseconds(time) } else { NEVER }
}
