//! Looks ahead at the expiry of sessions, for a service that gets session events (design HC23b).

use super::Table;
use crate::limits::Limits;
use crate::log_time::micros;

impl Table {
    /// The sessions that an entry with this timestamp expires, in the order of their expiry.
    pub(crate) fn expired_by(&self, stamp_us: u64, limits: &Limits) -> impl Iterator<Item = u64> {
        let (now_us, expiry_us) = (self.log_time_us.max(stamp_us), micros(limits.session_expiry));
        let expired = self.sessions.iter();
        let expired =
            expired.take_while(move |it| now_us.saturating_sub(it.touched_us()) > expiry_us);
        expired.map(|session| session.number())
    }

    /// Expires what an entry with this timestamp would.
    pub(crate) fn expire_by(&mut self, stamp_us: u64, limits: &Limits) {
        self.follow_limits(limits);
        self.expire(stamp_us, limits);
    }

    /// Treats all sessions as if they had a request with this timestamp (HC29).
    #[cold]
    pub(crate) fn renew_sessions(&mut self, stamp_us: u64) {
        self.log_time_us = self.log_time_us.max(stamp_us);
        let numbers: Vec<u64> = self.sessions.iter().map(|session| session.number()).collect();
        for number in numbers {
            self.sessions.touch(number, self.log_time_us);
        }
    }

    /// The lowest timestamp that expires a session.
    pub(crate) fn next_expiry_us(&self, limits: &Limits) -> Option<u64> {
        Some(self.sessions.oldest_us()?.saturating_add(micros(limits.session_expiry) + 1))
    }
}
