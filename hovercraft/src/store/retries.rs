//! The store's part in the checks of retried reads (design HC5a).

use raft_core::ids::LogIndex;

use super::{BodyKey, BodyRef, Store};

/// The `burst` of a body whose retry no leader has checked. Unlike a field, it costs a new request nothing.
pub(super) const UNCHECKED: u64 = u64::MAX;

impl Store {
    /// Keeps a body from being ordered until the next [`Self::client_copy`].
    pub(crate) fn keep_from_ordering(&mut self, key: &BodyKey) {
        if let Some(at) = self.find(key) {
            self.slots[at.place()].burst = UNCHECKED;
        }
    }

    /// Each retry renews the age of a waiting body. In its old place it would keep later bodies from expiring.
    #[cold]
    pub(super) fn move_to_end(&mut self, at: BodyRef) {
        self.waiting.unlink(&mut self.slots, at);
        self.waiting.push_back(&mut self.slots, at);
    }

    /// The index of the last entry that named a stored body, applied or not. It is zero if none did.
    pub(crate) fn last_entry(&self, key: &BodyKey) -> Option<LogIndex> {
        self.find(key).map(|at| self.slots[at.place()].last_entry)
    }
}
