//! What an earlier run of this node left on stable storage, told before anything else (design HC11d).
//!
//! [`Raft::new`] gets term and vote, [`Raft::install`] the snapshot if there is one; then come the entries behind it, in the order in which
//! they were written, and now and then how far they were known to be committed: what is applied makes room for the rest.
//!
//! Invariants:
//! - E1. An entry written again at its index cuts off what stood there and behind, as when it was written first.
//! - E2. Nothing is cut off that was known to be committed, and no entry is of a term above the node's: such a folder is damaged.

use core::fmt::Debug;

use crate::entry::{Command, Configuration, Entry, Payload};
use crate::ids::LogIndex;
use crate::raft::Raft;

/// Why an entry found is not taken.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum FoundError {
    /// The one before it is missing.
    #[error("the entry before it is missing")]
    Gap,
    /// E2.
    #[error("it stands where a committed entry was")]
    Committed,
    /// E2, or a configuration that no cluster has.
    #[error("its term, or its configuration, is one that no log has")]
    Unsound,
    /// Entries before it have to be applied and released first.
    #[error("the log in memory has no free place: was it larger before?")]
    Full,
}

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// An entry was found at `index`; with its value when it is a configuration.
    ///
    /// # Errors
    ///
    /// [`FoundError`]; nothing has changed then.
    ///
    /// # Panics
    ///
    /// When outputs of the input before are left.
    pub fn found(
        &mut self,
        index: LogIndex,
        entry: Entry<E>,
        configuration: Option<Configuration<C>>,
    ) -> Result<(), FoundError> {
        self.assert_drained();
        let before = index.prev();
        if index == LogIndex::ZERO || before > self.log.last() {
            return Err(FoundError::Gap);
        }
        if index <= self.commit.index() {
            return Err(FoundError::Committed);
        }
        let after = self.log.term_at(before).is_some_and(|term| term <= entry.term);
        let is_configuration = matches!(entry.payload, Payload::Configuration);
        let sound = configuration.as_ref().map(|value| value.epoch == index && value.is_sound());
        if !after
            || entry.term > self.election.term
            || is_configuration != configuration.is_some()
            || sound == Some(false)
        {
            return Err(FoundError::Unsound);
        }
        if index <= self.log.last() {
            self.cut(index);
        }
        if self.log.room() == 0 {
            return Err(FoundError::Full);
        }
        self.log.push(entry);
        self.disk.found(index);
        if let Some(value) = configuration {
            self.configurations.push(value);
            self.configurations.prune(self.log.base());
            self.reconsider_standing();
        }
        Ok(())
    }

    /// Entries found up to `index` were known to be committed.
    ///
    /// # Panics
    ///
    /// When outputs of the input before are left.
    pub fn found_committed(&mut self, index: LogIndex) {
        self.assert_drained();
        let index = index.min(self.log.last());
        self.commit.hear(index);
        self.commit.verify(index);
        self.advance_commit();
    }
}

#[cfg(test)]
mod tests;
