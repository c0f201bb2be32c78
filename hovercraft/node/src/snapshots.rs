//! An operator's snapshots: taken as those for other nodes are and read by whoever asked; and their way back, as the beginning of a
//! cluster.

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

/// How long the application thread may take to come to it: it has everything before it in the ring to do.
const PATIENCE: Duration = Duration::from_secs(10);

/// One moment of the state, and the right to read it: one at a time.
pub(crate) struct Saved<'a> {
    pub(crate) taken: Box<Taken>,
    _one: MutexGuard<'a, ()>,
}

/// Why there is none.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub(crate) enum NotSaved {
    #[error(
        "another one is being saved from this node, or it has too much to do; ask again, or another node"
    )]
    Busy,
    #[error(
        "the service of this node has panicked: if no other node serves, `hovercraft-ctl snapshot save FILE --after-panic` saves what \
         that has left"
    )]
    Panicked,
    #[error(
        "its service panics over its own snapshot, or has just ended; ask again, or another node"
    )]
    NotTaken,
    #[error(
        "this node has applied nothing of a log: ask one that `hovercraft-ctl status` shows as a follower or leader"
    )]
    Behind,
    #[error("the application thread did not come to it within {PATIENCE:?}; ask another node")]
    Late,
    #[error("the state of this node differs from the majority's; ask another node")]
    Diverged,
    #[error(transparent)]
    Ask(#[from] AskError),
}

impl Handle {
    /// The state as it is now, to be read on the caller's thread. What a panic has left only where that is wanted.
    ///
    /// # Errors
    ///
    /// [`NotSaved`].
    pub(crate) fn snapshot(&self, after_panic: bool) -> Result<Saved<'_>, NotSaved> {
        if self.boards().divergence.is_muted() {
            return Err(NotSaved::Diverged);
        }
        let one = match self.saving().try_lock() {
            Ok(one) => one,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return Err(NotSaved::Busy),
        };
        // The application half knows where it goes before the network half says when.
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

/// The bytes of a file, and why they ended.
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

/// The state in a file, for a cluster that is born with this node.
pub(crate) fn origin<S: Service + Send + 'static>(
    file: &Path,
    plan: &Plan,
    service: S,
) -> Result<Beginning, StartError> {
    let refused = |why: String| StartError::Restore { file: file.display().to_string(), why };
    if plan.group.mode == Mode::Unreplicated {
        return Err(refused("mode unreplicated has no birth: leave it out".to_owned()));
    }
    let mut bytes = FileBytes::open(file).map_err(|error| refused(error.to_string()))?;
    if bytes.file.fill_buf().is_ok_and(redis_service::is_rdb) {
        return imported(file, bytes, plan, service).map_err(refused);
    }
    let origin = Beginning::read(service, &mut bytes);
    if let Some(error) = bytes.error {
        return Err(refused(error.to_string()));
    }
    let origin = origin.map_err(|error| {
        refused(format!("{error}; `hovercraft-ctl snapshot show` says what the file holds"))
    })?;
    let head = origin.head();
    info!(
        file = %file.display(),
        origin = format_args!("{:016x}", origin.hash()),
        of_cluster = format_args!("{:016x}", head.cluster_id),
        index = %head.point.index,
        "a cluster that is born with this node begins with this snapshot; in one that lives already it is of no use"
    );
    if let Some(index) = head.panicked {
        warn!(%index, "this snapshot is what a panic of the service has left: half of what the request at this index does may be in it");
    }
    Ok(origin)
}

/// The same of Redis's own file.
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
        |_| "the server does not load this RDB file; `redis-check-rdb` says what it holds",
    )?;
    info!(
        file = %file.display(),
        origin = format_args!("{hash:016x}"),
        "a cluster that is born with this node begins with this RDB file; in one that lives already it is of no use"
    );
    Ok(Beginning::imported(service, hash, plan.replica.group.clone()))
}
