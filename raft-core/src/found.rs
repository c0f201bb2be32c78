//! Recovery of the state that an earlier run left on stable storage (design HC11d). It precedes all other input.
//!
//! Pass term and vote to [`Raft::new`], and the snapshot, if any, to [`Raft::install`]. Then replay the later entries
//! in the order in which they were written. Report the known commit index from time to time, so that applied entries
//! free log slots for the rest.
//!
//! Invariants:
//! - E1. An entry that is replayed at an occupied index truncates the log from there, as it did when it was first
//!   written.
//! - E2. No entry known to be committed is truncated, and no entry has a term above the node's. A data directory that
//!   violates this is corrupt.

use core::fmt::Debug;

use crate::entry::{Command, Configuration, Entry, Payload};
use crate::ids::LogIndex;
use crate::raft::Raft;

/// Why a recovered entry is rejected.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum FoundError {
    /// The previous entry is missing.
    #[error("the previous entry is missing")]
    Gap,
    /// It would overwrite a committed entry (E2).
    #[error("it would overwrite a committed entry")]
    Committed,
    /// Its term violates E2, or its configuration is invalid.
    #[error("its term or its configuration is invalid")]
    Unsound,
    /// Entries before it have to be applied and released first.
    #[error("the in-memory log is full (was its capacity larger before?)")]
    Full,
}

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// Replays the recovered entry at `index`. If it is a configuration, pass its value too.
    ///
    /// # Errors
    ///
    /// [`FoundError`]. The state is unchanged in that case.
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained.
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

    /// Reports that the recovered entries up to `index` were known to be committed.
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained.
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
