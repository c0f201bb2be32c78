//! Detects a stalled application, and moves leadership away from its node (design HC12).

use core::time::Duration;

use r2p2::Instant;
use raft_core::ids::LogIndex;

use crate::replica::{Replica, is_leader};
use crate::spans::nanoseconds;

/// An application has stalled if it applies none of its pending entries for this many maximum election timeouts.
const STALL_MAX: u32 = 2;

/// A leader whose application is only overloaded leads for at least this many such timeouts.
const OVERLOADED_TERM: u32 = 10;

/// How long the application has made no progress.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stall {
    at: LogIndex,
    /// The time of the last check, and the duration of the stall, in nanoseconds.
    looked: u64,
    lasts: u64,
}

impl Stall {
    /// Whether the application has had due entries and no progress for [`STALL_MAX`] election timeouts. A gap
    /// between two checks counts for at most a quarter of a timeout, because the whole process may have been paused.
    #[inline]
    fn look(&mut self, now_ns: u64, applied: LogIndex, is_due: bool, timeout: &Duration) -> bool {
        let looked = core::mem::replace(&mut self.looked, now_ns);
        if applied != self.at || !is_due {
            (self.at, self.lasts) = (applied, 0);
            return false;
        }
        let timeout = nanoseconds(*timeout);
        self.lasts += now_ns.saturating_sub(looked).min(timeout / 4);
        self.lasts >= timeout.saturating_mul(STALL_MAX.into())
    }
}

impl Replica {
    /// Delays this node's candidacy if its log is full of unapplied entries, or if its application has stalled (HC12).
    /// A leader in that state transfers leadership to a voter that has applied more, once it has led for a while.
    #[inline(always)]
    pub(in crate::replica) fn check_stall(&mut self, now: Instant) {
        let diverged = self.has_diverged();
        if diverged {
            self.step_aside(now, |peer| peer.is_trusted);
        }
        let is_behind = self.is_application_behind();
        let is_unfit = is_behind || diverged || self.monitor.stands_back();
        self.core.set_campaign_delay(is_unfit || self.has_disk_trouble(now));
        if is_behind && self.leads() {
            self.transfer_from_full(now);
        }
    }

    /// Whether committed entries wait for an application that has stalled, or has let the log fill up.
    #[inline(always)]
    fn is_application_behind(&mut self) -> bool {
        let (core, applied) = (&self.core, self.dispatch.applied);
        // If every member is equally behind, the request is slow, not this leader.
        let is_due = applied < core.commit()
            && (!is_leader(core) || applied < self.ordering.repliers().furthest());
        let timeout = &self.settings.election_timeout_max;
        let is_stalled = self.dispatch.stall.look(self.trace.now_ns(), applied, is_due, timeout);
        if applied >= core.commit() {
            return false;
        }
        let (room, reserve) = core.room();
        // Requests are refused (HC10) long before the ring itself is full.
        let refuses = core.last_index().since(applied) >= self.settings.in_system_max.into();
        is_stalled || refuses || room <= reserve
    }

    #[cold]
    fn transfer_from_full(&mut self, now: Instant) {
        // HC31c: the service is busy with the operator's snapshot, and another leader would have to take it again.
        if self.holds_writes(now) {
            return;
        }
        // A new leader first has to answer the members that want to stop (HC11e). Otherwise it could return leadership
        // to such a member forever.
        // An overload fills the queue of every leader, so one whose service keeps up stays for longer.
        let timeouts = if self.own_peer().executes { OVERLOADED_TERM } else { 1 };
        if now < self.ordering.elected_at() + self.settings.election_timeout_max * timeouts {
            return;
        }
        let (applied, last) = (Some(self.dispatch.applied), self.core.last_index());
        // A follower that lags too is better only if this service has stopped. Otherwise it would pass leadership on.
        let is_stuck = self.monitor.is_service_stuck(self.dispatch.applied);
        let started = self.step_aside(now, |peer| {
            peer.stored == last && peer.applied > applied && (peer.executes || is_stuck)
        });
        self.counters.handed_over_full += u64::from(started);
    }
}
