//! Deferred commit notifications. If no follower waits for a commit, it is piggybacked on the next entries and costs no
//! packet.
//!
//! Invariant:
//! - N1. A notification is only delayed, as the network could delay it. Without further entries, it is sent at the
//!   given deadline.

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
    /// Whether the notification of `commit` can be deferred for a follower that knows the commit index `told`.
    pub(crate) fn covers(&self, told: LogIndex, commit: LogIndex) -> bool {
        told >= self.after && commit <= self.last
    }
}

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// Declares that no follower waits for the log's entries after `after`. Until `by`, their commit gets no separate
    /// message.
    pub fn tell_commit_late(&mut self, after: LogIndex, by: Instant) {
        if self.election.role == Role::Leader {
            let continued = self.leading.late.filter(|late| late.last == after);
            let after = continued.map_or(after, |late| late.after);
            self.leading.late = Some(LateNews { after, last: self.log.last(), by });
        }
    }
}
