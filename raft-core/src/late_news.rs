//! News of a commit that no follower waits for: it goes with the next entries, and so costs no packet.
//!
//! Invariant:
//! - N1. It is only late, as the network could make it: without further entries it leaves at the time that was named.

use core::fmt::Debug;

use crate::Instant;
use crate::election::Role;
use crate::entry::Command;
use crate::ids::LogIndex;
use crate::raft::Raft;

/// No follower waits for the commit of the entries in `(after, last]`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LateNews {
    pub(crate) after: LogIndex,
    pub(crate) last: LogIndex,
    pub(crate) by: Instant,
}

impl LateNews {
    /// Whether a follower that was `told` of a commit may hear of `commit` later.
    pub(crate) fn covers(&self, told: LogIndex, commit: LogIndex) -> bool {
        told >= self.after && commit <= self.last
    }
}

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// No follower waits for the entries that the log has behind `after`: until `by`, news of their commit gets no message of its own.
    pub fn tell_commit_late(&mut self, after: LogIndex, by: Instant) {
        if self.election.role == Role::Leader {
            let continued = self.leading.late.filter(|late| late.last == after);
            let after = continued.map_or(after, |late| late.after);
            self.leading.late = Some(LateNews { after, last: self.log.last(), by });
        }
    }
}
