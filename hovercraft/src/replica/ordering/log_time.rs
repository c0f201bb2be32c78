//! Log time: the clock that leaders stamp into entries (design HC3c, HC7e).

use r2p2::Instant;

use crate::log_time::micros;
use crate::replica::{Replica, Stage, is_leader};

impl Replica {
    /// The timestamp that a request would get now. On a follower, this is the latest one received (HC3c).
    #[inline]
    pub(in crate::replica) fn log_time_us(&self, now: Instant) -> u64 {
        match self.ordering.own_time {
            Some((at, us)) if at == (now, self.core.term()) && self.leads() => us,
            _ => self.compute_log_time_us(now),
        }
    }

    /// [`Self::log_time_us`], cached for the rest of the turn. Entries that a leader appends at one moment do not
    /// advance it.
    #[inline]
    pub(super) fn note_own_time(&mut self, now: Instant) -> u64 {
        let us = self.log_time_us(now);
        self.ordering.own_time = Some(((now, self.core.term()), us));
        us
    }

    #[inline(never)]
    fn compute_log_time_us(&self, now: Instant) -> u64 {
        if is_leader(&self.core) {
            let last = self.meta.last_stamp();
            last.stamp(
                now,
                (self.core.term(), self.ordering.elected_at),
                self.dispatch.limits().plain_window,
            )
        } else if self.membership.stage() == Stage::Unreplicated {
            micros(now)
        } else {
            self.heard.in_term_us()
        }
    }

    /// A leader or an unreplicated server takes the log time from its own clock.
    #[inline]
    pub(in crate::replica) fn hear_own(&mut self, now: Instant) {
        if is_leader(&self.core) || self.membership.stage() == Stage::Unreplicated {
            let us = self.note_own_time(now);
            self.heard.hear_leader(self.core.term(), us);
        }
    }
}
