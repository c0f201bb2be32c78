//! Operator snapshots: saving one as a backup, and bootstrapping a cluster from one.
//!
//! They are taken like the snapshots for other nodes, and are read on the requester's thread.

use core::time::Duration;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read as _, Seek};
use std::path::Path;
use std::sync::{MutexGuard, TryLockError};

use crossbeam::channel::{self, RecvTimeoutError};
use hovercraft::snapshot::{Beginning, Taken};
use hovercraft::wire::NoSnapshot;
use hovercraft_config::Mode;
use r2p2::service::{Service, Snapshot, snapshot_hash};
use thiserror::Error;
use tracing::{info, warn};

use crate::handle::{AskError, Handle};
use crate::plan::Plan;
use crate::questions::{ApplicationQuestion, NetworkQuestion};
use crate::start_error::StartError;

/// Timeout for the application thread to take the snapshot. It must first execute all earlier commands in the ring.
const PATIENCE: Duration = Duration::from_secs(10);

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
    #[error(
        "the service panicked while taking the snapshot, or has just stopped. Try again, or use another node"
    )]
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

/// The bytes of a file, and the error that ended them, if any.
pub(crate) struct FileBytes {
    file: BufReader<File>,
    pub(crate) error: Option<io::Error>,
}

impl FileBytes {
    pub(crate) fn open(file: &Path) -> io::Result<Self> {
        Ok(Self::from(File::open(file)?))
    }

    /// How many bytes were not read.
    pub(crate) fn rest(&mut self) -> io::Result<u64> {
        io::copy(&mut self.file, &mut io::sink())
    }
}

impl From<File> for FileBytes {
    fn from(file: File) -> Self {
        Self { file: BufReader::with_capacity(1 << 20, file), error: None }
    }
}

impl Snapshot for FileBytes {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        self.file.read(buffer).unwrap_or_else(|error| {
            self.error = Some(error);
            0
        })
    }
}

/// Loads the snapshot file that a new cluster bootstraps from.
pub(crate) fn origin<S: Service + Send + 'static>(
    file: &Path,
    plan: &Plan,
    service: S,
) -> Result<Beginning, StartError> {
    let refused = |why: String| StartError::Restore { file: file.display().to_string(), why };
    if plan.group.mode == Mode::Unreplicated {
        return Err(refused("mode unreplicated has no bootstrap. Omit this option".to_owned()));
    }
    let mut bytes = FileBytes::open(file).map_err(|error| refused(error.to_string()))?;
    if bytes.file.fill_buf().is_ok_and(crate::features::is_rdb) {
        return imported(file, bytes, plan, service).map_err(refused);
    }
    let origin = Beginning::read(service, &mut bytes);
    if let Some(error) = bytes.error {
        return Err(refused(error.to_string()));
    }
    let origin = origin.map_err(|error| {
        refused(format!("{error}; `hovercraft-ctl snapshot show` describes the file"))
    })?;
    let head = origin.head();
    info!(
        file = %file.display(),
        origin = format_args!("{:016x}", origin.hash()),
        of_cluster = format_args!("{:016x}", head.cluster_id),
        index = %head.point.index,
        "a new cluster will bootstrap from this snapshot. It is ignored if this node joins an existing cluster"
    );
    if let Some(index) = head.panicked {
        warn!(%index, "this snapshot was saved after a service panic: the request at this index may be partly applied");
    }
    Ok(origin)
}

/// Loads a Redis RDB file that a new cluster bootstraps from.
fn imported<S: Service + Send + 'static>(
    file: &Path,
    mut bytes: FileBytes,
    plan: &Plan,
    mut service: S,
) -> Result<Beginning, String> {
    if plan.group.service != "redis" {
        return Err(format!("an RDB file is for `service: redis`, not {}", plan.group.service));
    }
    let hash = snapshot_hash(&mut bytes);
    bytes.file.rewind().map_err(|error| error.to_string())?;
    let restored = service.restore(&mut bytes);
    if let Some(error) = bytes.error {
        return Err(error.to_string());
    }
    restored.map_err(
        |_| "the Redis server cannot load this RDB file. Check it with `redis-check-rdb`",
    )?;
    info!(
        file = %file.display(),
        origin = format_args!("{hash:016x}"),
        "a new cluster will bootstrap from this RDB file. It is ignored if this node joins an existing cluster"
    );
    Ok(Beginning::imported(service, hash, plan.replica.group.clone()))
}
