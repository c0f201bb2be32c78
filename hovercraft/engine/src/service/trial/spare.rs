//! The spare instance of a trial restore, on the thread `hc-trial`.

use std::io::{Cursor, Read as _};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use crossbeam_channel::Receiver;
use hovercraft::snapshot::Beginning;
use hovercraft_config::Group;
use hovercraft_integrity::round_trip::Spare;
use r2p2::service::Snapshot;

use super::NotPassed;
use crate::admin_client::size;
use crate::service::Make;
use crate::service::execution::{AnyService, Watched};
use crate::service::snapshot_faults::caught;

/// Creates an isolated instance. That sets the cell if its restore fails because of this machine.
pub(crate) type MakeIsolated = fn(&Group, Arc<OnceLock<String>>) -> Result<AnyService, String>;

/// The spare instances of a service that starts processes. They share no file or process with the live instance, and
/// never end the node. They can only restore.
pub(crate) struct Isolated {
    pub(crate) make: MakeIsolated,
    pub(crate) group: Group,
    /// Where they unpack a snapshot. The live instance needs space there too.
    pub(crate) directory: PathBuf,
}

/// T2. The instance itself creates a missing directory, or reports it.
pub(super) fn check_space(directory: &Path, needed: u64) -> Result<(), NotPassed> {
    match rustix::fs::statvfs(directory).map(|it| it.f_bavail.saturating_mul(it.f_frsize)) {
        Ok(free) if free < needed => Err(NotPassed::Skipped(format!(
            "a trial must leave {} free in {}, which has {}",
            size(needed),
            directory.display(),
            size(free)
        ))),
        _ => Ok(()),
    }
}

/// Creates a spare instance. `obstacle` is as in [`MakeIsolated`].
pub(super) fn instance(
    make: Option<&Make<AnyService>>,
    isolated: Option<&Isolated>,
    obstacle: &Arc<OnceLock<String>>,
) -> Result<AnyService, NotPassed> {
    let service = match isolated {
        Some(Isolated { make, group, .. }) => make(group, Arc::clone(obstacle)),
        None => make
            .and_then(|make| caught(&**make).ok())
            .ok_or_else(|| "the program cannot create a second instance of the service".to_owned()),
    };
    service.map_err(NotPassed::Skipped)
}

/// Reads the snapshot as `--restore` does.
pub(super) fn restore(
    make: Option<&Make<AnyService>>,
    isolated: Option<&Isolated>,
    mut blocks: Blocks,
) -> Result<Spare, NotPassed> {
    let obstacle = Arc::default();
    let service = Watched::new(instance(make, isolated, &obstacle)?, &Arc::default(), &[]);
    let spare = Spare::new(Box::new(service));
    Beginning::read(spare.clone(), &mut blocks).map(|_| spare).map_err(|error| {
        match obstacle.get() {
            Some(why) => NotPassed::Skipped(why.clone()),
            None => NotPassed::Failed(error.to_string()),
        }
    })
}

/// The snapshot as the spare instance reads it.
pub(super) struct Blocks {
    queue: Receiver<Vec<u8>>,
    block: Cursor<Vec<u8>>,
    /// While it is false, the end of the queue unwinds the reader. An abandoned trial then starts no server.
    may_end: Arc<AtomicBool>,
}

impl Blocks {
    pub(super) fn new(queue: Receiver<Vec<u8>>, may_end: Arc<AtomicBool>) -> Self {
        Self { queue, block: Cursor::default(), may_end }
    }
}

impl Snapshot for Blocks {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        if self.block.position() == self.block.get_ref().len() as u64 {
            let block = self.queue.recv();
            if block.is_err() && !self.may_end.load(Ordering::Acquire) {
                resume_unwind(Box::new("the trial was abandoned"));
            }
            self.block = Cursor::new(block.unwrap_or_default());
        }
        self.block.read(buffer).unwrap_or(0)
    }
}
