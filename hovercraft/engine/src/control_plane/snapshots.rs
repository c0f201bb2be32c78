//! Operator snapshots: taking one for a backup.
//!
//! They are taken like the snapshots for other nodes, and are read on the requester's thread.

use core::time::Duration;
use std::sync::{MutexGuard, TryLockError};

use crossbeam_channel::{self as channel, RecvTimeoutError};
use hovercraft::snapshot::Taken;
use hovercraft::wire::NoSnapshot;
use thiserror::Error;

use super::handle::{AskError, Handle};
use crate::data_path::questions::{ApplicationQuestion, NetworkQuestion};

/// Timeout for the application thread to take the snapshot. It must first execute all earlier commands in the ring.
const PATIENCE: Duration = Duration::from_secs(60);

/// A snapshot and the exclusive right to read it. Only one exists at a time.
pub(crate) struct Saved<'a> {
    pub(crate) taken: Box<Taken>,
    _one: MutexGuard<'a, ()>,
}

/// Why no snapshot was taken.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub(crate) enum NotSaved {
    #[error(
        "another snapshot is being saved from this node, or the node is overloaded. Try again, or use another node"
    )]
    Busy,
    #[error(
        "the service on this node has panicked. If no other node is serving, save the remaining state with \
         `hovercraft-ctl snapshot save FILE --after-panic`"
    )]
    Panicked,
    #[error("the service has just stopped. Try again, or use another node")]
    NotTaken,
    #[error(
        "this node has not applied any log entry. Use a node that `hovercraft-ctl status` shows as a follower or leader"
    )]
    Behind,
    #[error(
        "the application thread did not take the snapshot within {PATIENCE:?}. Use another node"
    )]
    Late,
    #[error("the state of this node differs from the majority's. Use another node")]
    Diverged,
    #[error(transparent)]
    Ask(#[from] AskError),
}

impl Handle {
    /// Takes a snapshot, to be read on the caller's thread. A state left by a panic is returned only with
    /// `after_panic`.
    ///
    /// # Errors
    ///
    /// [`NotSaved`].
    pub(crate) fn snapshot(&self, after_panic: bool) -> Result<Saved<'_>, NotSaved> {
        if self.boards().divergence.is_muted() {
            return Err(NotSaved::Diverged);
        }
        self.untrusted_snapshot(after_panic)
    }

    /// Like [`Self::snapshot`], also for a state that differs from the majority's.
    pub(crate) fn untrusted_snapshot(&self, after_panic: bool) -> Result<Saved<'_>, NotSaved> {
        let one = match self.saving().try_lock() {
            Ok(one) => one,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return Err(NotSaved::Busy),
        };
        // Give the application half the destination before the network half schedules the snapshot.
        let (to, taken) = channel::bounded(1);
        self.ask_application(|answer| ApplicationQuestion::Snapshot(to, answer))?;
        match self.ask_network(NetworkQuestion::Snapshot)? {
            Ok(()) => {}
            Err(NoSnapshot::Busy) => return Err(NotSaved::Busy),
            Err(NoSnapshot::Behind) => return Err(NotSaved::Behind),
        }
        let taken = taken.recv_timeout(PATIENCE).map_err(|error| match error {
            RecvTimeoutError::Timeout => NotSaved::Late,
            RecvTimeoutError::Disconnected => NotSaved::NotTaken,
        })?;
        if taken.head().panicked.is_some() && !after_panic {
            return Err(NotSaved::Panicked);
        }
        Ok(Saved { taken, _one: one })
    }
}
