//! The protocol level in force (design HC14), and the ordered sessions that it enables (HC22).
//!
//! An ordered session has an *expected number*: the lowest one at or above the floor that has not taken effect. A
//! request above it is dropped and leaves no trace, so its retry is a new request. A write below it is never executed.

use r2p2::ordered::OPTION;

use super::Table;
use super::sessions::FIRST_NUMBER;
use crate::wire::ORDERED_SESSIONS;

impl Table {
    /// The protocol level of the last upgrade entry, or 0 if there was none.
    #[inline]
    pub(crate) fn level(&self) -> u16 {
        self.level
    }

    /// Puts the rules of a protocol level in force. A lower level than before changes nothing.
    pub(crate) fn raise_level(&mut self, level: u16) {
        self.level = self.level.max(level);
    }

    /// Whether any open session is ordered.
    #[inline]
    pub(crate) fn has_ordered_sessions(&self) -> bool {
        self.sessions.has_ordered()
    }

    /// The expected number, if `session` is open and ordered.
    #[inline]
    pub(crate) fn expected_number(&self, session: u64) -> Option<u64> {
        self.sessions.held(session)?.expected()
    }

    /// Gives a new session the options that its opening asks for. Before the upgrade they are ignored, as the earlier
    /// releases in the cluster ignore them.
    pub(super) fn grant_options(&mut self, place: u32, options: u16) {
        if options & OPTION != 0 && self.level >= ORDERED_SESSIONS {
            self.sessions.set_ordered(place, FIRST_NUMBER);
        }
    }
}
