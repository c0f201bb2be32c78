//! Ticks: entries that only advance log time, so that timers fire and sessions expire without requests (design HC23c).
//!
//! A tick names no timer, so a late or repeated one is harmless. At most one is in flight. The rate of ticks therefore
//! follows the commit latency, however many timers are due.

use core::time::Duration;

use r2p2::Instant;

use super::Appended;
use super::leases::RENEW_AFTER;
use super::steps::SETTLE_AFTER;
use crate::entry::ServiceEntry;
use crate::log_time::micros;
use crate::replica::Replica;

/// The delay before a leader that could not append a tick tries again.
const RETRY_AFTER: Duration = Duration::from_millis(1);

impl Replica {
    /// Appends a tick if one is due, and otherwise notes when it will be.
    #[inline(never)]
    pub(in crate::replica) fn tick_service(&mut self, now: Instant) {
        self.tick_if_due(now);
        if self.is_typed() {
            self.follow_clocks(now);
            self.machine.tick_at = self.machine.tick_at.min(self.machine.clocks.due);
        }
    }

    #[inline(always)]
    fn tick_if_due(&mut self, now: Instant) {
        self.machine.tick_at = Instant::MAX;
        if self.has_steps() {
            self.renew_sessions(now);
        }
        let (is_alone, term) = (self.is_alone(), self.core.term());
        let ticked = self.machine.ticked.in_term(term);
        // The completion of the tick in flight ends a burst, and brings a new status.
        if !(is_alone || self.leads())
            || ticked.index > self.dispatch.applied()
            || self.dispatch.is_stopped()
        {
            return;
        }
        let Some(due_us) = self.next_tick_us(ticked) else { return };
        let now_us = self.log_time_us(now);
        if now_us < due_us {
            return self.machine.tick_at = now + Duration::from_micros(due_us - now_us);
        }
        let may_append = is_alone || (self.has_space_for_writes() && self.may_append(now));
        match may_append.then(|| self.append_for_service(now, ServiceEntry::Tick, &[])).flatten() {
            Some(index) => self.machine.ticked = Appended { term, index, value: now_us },
            None => self.machine.tick_at = now + RETRY_AFTER,
        }
    }

    /// The log time at which the next tick is needed, if any is.
    fn next_tick_us(&self, last: Appended<u64>) -> Option<u64> {
        let (status, limits) = (self.machine.status, self.dispatch.limits());
        // HC29: any entry can be slow on a follower, which then waits for the verdict of the next tick.
        let settles = self.has_steps() && !self.is_alone();
        // A read gets the date of the last entry.
        let reads_date = || self.machine.support.as_ref().is_some_and(|support| support.reads_date);
        if status.next_timer_us.is_none()
            && !status.has_sessions
            && !settles
            && !(status.is_described && reads_date())
        {
            return None;
        }
        let has_new_entries = settles && self.dispatch.applied() > last.index;
        // HC7e: a new leader counts at most two windows since the last entry, so idle time must be in the log.
        let idle = if settles && self.has_leases() { RENEW_AFTER } else { Duration::MAX };
        let period = limits.plain_window.min(if has_new_entries { SETTLE_AFTER } else { idle });
        let periodic_us = last.value.saturating_add(micros(period));
        let expiry_us = status.has_sessions.then(|| self.dispatch.table().next_expiry_us(limits));
        [status.next_timer_us, expiry_us.flatten(), Some(periodic_us)].into_iter().flatten().min()
    }
}
