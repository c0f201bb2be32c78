//! The tables' part in a restore (design HC31).

use raft_core::ids::LogIndex;

use super::Table;
use crate::restore::Backup;

impl Table {
    /// Applies the body of a restore's entry, after [`Self::decide`]. Returns the backup if the entry commits it.
    ///
    /// A commit ends all sessions, because the restored service does not know them. Plain IDs stay, so that a retry is
    /// not executed again.
    pub(crate) fn decide_restore(&mut self, index: LogIndex, body: &[u8]) -> Option<Backup> {
        // The upload may expire before any session or ID.
        self.quiet.until_us = 0;
        let backup = self.restores.apply(index.to_wire(), self.log_time_us, body)?;
        self.sessions.close_all(&mut self.slots);
        Some(backup)
    }
}
