//! The leader's part in a restore: it appends the entries, and holds writes while the state is saved (design HC31).
//!
//! Invariants:
//! - L1. While a hold exists in this leader's term, no write follows its index in the log. It is removed before a write
//!   is ordered.
//! - L2. A commit that names a saved index is appended only under a hold at or below that index. The saved state
//!   therefore has every write that precedes the restore.
//! - L3. A hold that is not renewed ends after [`HOLD`], so an interrupted command locks no client out.

use core::time::Duration;

use r2p2::Instant;
use raft_core::ids::{LogIndex, Term};
use thiserror::Error;

use super::Replica;
use crate::entry::{EntryKind, ServiceEntry};
use crate::restore::{CHUNK_MAX, HEAD_LEN, Operation, Restores};
use crate::wire::ONLINE_RESTORES;

/// L3.
const HOLD: Duration = Duration::from_secs(5);

/// A leader's pause of writes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hold {
    upload: u64,
    term: Term,
    /// L1.
    since: LogIndex,
    until: Instant,
}

/// Why a node does not take a step of a restore.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum RestoreRefusal {
    /// Only a leader that has decided all entries of earlier terms takes a step.
    #[error("this node is not the leader, or has only just been elected")]
    NotLeader,
    /// The leader cannot append the entry now.
    #[error("the log is full, or the leadership is being transferred")]
    Busy,
    /// The cluster follows the rules of an earlier release.
    #[error(
        "the cluster follows the rules of an earlier release. Install this release on all members and observers, and \
         run `hovercraft-ctl upgrade`"
    )]
    NotUpgraded,
    /// The backup would use up the space that is reserved for elections.
    #[error("a member's disk is full. Free some space, because the backup goes through the log")]
    DiskFull,
    /// The upload was replaced, cancelled or committed.
    #[error("the cluster does not have this upload")]
    NoUpload,
    /// L2.
    #[error("writes may have followed the saved state")]
    NotHeld,
}

impl Replica {
    /// The cluster's record of restores, as of the last decided entry, whose index comes first.
    #[must_use]
    pub fn restores(&self) -> (LogIndex, &Restores) {
        (self.dispatch.dispatched(), &self.dispatch.table().restores)
    }

    /// The most bytes in an [`Operation::Chunk`].
    #[must_use]
    pub fn restore_chunk_max(&self) -> usize {
        let request_max =
            self.dispatch.limits().request_max.min(self.settings.group.limits.request_max);
        (request_max as usize).saturating_sub(HEAD_LEN).clamp(1, CHUNK_MAX)
    }

    /// Whether this node can take the steps of a restore.
    ///
    /// # Errors
    ///
    /// [`RestoreRefusal::NotLeader`] or [`RestoreRefusal::NotUpgraded`].
    pub fn may_restore(&self) -> Result<(), RestoreRefusal> {
        let is_settled =
            self.core.first_of_term().is_some_and(|it| it <= self.dispatch.dispatched());
        if !self.leads() || !is_settled {
            return Err(RestoreRefusal::NotLeader);
        }
        let is_upgraded = self.dispatch.table().level() >= ONLINE_RESTORES;
        is_upgraded.then_some(()).ok_or(RestoreRefusal::NotUpgraded)
    }

    /// Whether the service has stopped after a panic, or at a backup that it could not load.
    #[must_use]
    pub fn is_service_stopped(&self) -> bool {
        self.dispatch.is_stopped()
    }

    /// The index after which this leader's log has no write, if it holds writes for the current upload (L1).
    #[must_use]
    pub fn writes_held_since(&self) -> Option<LogIndex> {
        let (hold, upload) = (self.hold?, self.dispatch.table().restores.upload.as_ref()?);
        (self.leads() && hold.term == self.core.term() && hold.upload == upload.id)
            .then_some(hold.since)
    }

    /// Takes a step of a restore. Returns the index at which it is in force, unless the leader changes first.
    ///
    /// # Errors
    ///
    /// [`RestoreRefusal`]. Nothing has changed then.
    pub fn request_restore(
        &mut self,
        now: Instant,
        operation: &Operation,
    ) -> Result<LogIndex, RestoreRefusal> {
        self.may_restore()?;
        let (held, upload) = (self.writes_held_since(), &self.dispatch.table().restores.upload);
        let is_current = upload.as_ref().is_some_and(|it| it.id == operation.id());
        match *operation {
            Operation::Begin { .. } | Operation::Chunk { .. } if self.is_any_disk_full() => {
                return Err(RestoreRefusal::DiskFull);
            }
            Operation::Begin { .. } => {}
            _ if !is_current => return Err(RestoreRefusal::NoUpload),
            Operation::Commit { saved: Some(saved), .. }
                if held.is_none_or(|since| since.to_wire() > saved) =>
            {
                return Err(RestoreRefusal::NotHeld); // L2
            }
            _ => {}
        }
        let Some(body) = operation.body() else {
            let (since, term) = (held.unwrap_or(self.core.last_index()), self.core.term());
            self.hold = Some(Hold { upload: operation.id(), term, since, until: now + HOLD });
            return Ok(since);
        };
        let appended = self.append_own(now, &body, ServiceEntry::Restore as u16);
        let index = appended.map_err(|_| RestoreRefusal::Busy)?;
        self.core.end_burst(now);
        self.drain_core(now, now);
        Ok(index)
    }

    /// Whether this leader has a hold that has not run out.
    pub(super) fn holds_writes(&self, now: Instant) -> bool {
        self.hold.is_some_and(|hold| now < hold.until) && self.writes_held_since().is_some()
    }

    /// Whether a request of this kind must wait. Call it before each request is ordered while there is a hold (L1).
    #[cold]
    pub(super) fn is_held(&mut self, now: Instant, kind: EntryKind) -> bool {
        if !self.holds_writes(now) {
            self.hold = None; // L3
        }
        self.hold.is_some() && kind == EntryKind::Write
    }
}
