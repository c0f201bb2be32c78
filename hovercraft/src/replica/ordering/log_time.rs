//! Log time: the clock that leaders stamp into entries (design HC3c, HC7e).

use r2p2::Instant;
use raft_core::ids::Term;

use crate::log_time::micros;
use crate::replica::{Replica, Stage};

/// The log time that a leader has computed for one moment. Entries that it appends at that moment do not advance it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OwnTime {
    now: Instant,
    /// Zero before the first. No leader has that term.
    term: Term,
    us: u64,
    /// Whether it was passed to [`crate::log_time::Heard`].
    is_heard: bool,
}

impl Replica {
    /// The timestamp that a request would get now. On a follower, this is the latest one received (HC3c).
    #[inline]
    pub(in crate::replica) fn log_time_us(&self, now: Instant) -> u64 {
        if self.leads() {
            if self.has_own_time(now) { self.ordering.own_time.us } else { self.stamp_us(now) }
        } else if self.membership.stage() == Stage::Unreplicated {
            micros(now)
        } else {
            self.heard.in_term_us()
        }
    }

    #[inline(always)]
    fn has_own_time(&self, now: Instant) -> bool {
        self.ordering.own_time.now == now && self.ordering.own_time.term == self.core.term()
    }

    /// A leader's [`Self::log_time_us`], cached for the rest of the turn.
    #[inline(always)]
    pub(in crate::replica) fn note_own_time(&mut self, now: Instant) -> u64 {
        if !self.has_own_time(now) {
            let (term, us) = (self.core.term(), self.stamp_us(now));
            self.ordering.own_time = OwnTime { now, term, us, is_heard: false };
        }
        self.ordering.own_time.us
    }

    #[inline(never)]
    fn stamp_us(&self, now: Instant) -> u64 {
        let elected = (self.core.term(), self.ordering.elected_at);
        self.meta.last_stamp().stamp(now, elected, self.dispatch.limits().plain_window)
    }

    /// A leader or an unreplicated server takes the log time from its own clock.
    #[inline(always)]
    pub(in crate::replica) fn hear_own(&mut self, now: Instant) {
        if self.leads() {
            let us = self.note_own_time(now);
            if !core::mem::replace(&mut self.ordering.own_time.is_heard, true) {
                self.heard.hear_leader(self.core.term(), us);
            }
        } else if self.membership.stage() == Stage::Unreplicated {
            self.heard.hear_leader(self.core.term(), micros(now));
        }
    }
}
