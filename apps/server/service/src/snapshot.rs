//! The machine's part of a snapshot (docs/internals/storage-format.md).
//!
//! ```text
//! "HCSERVER" · format 2 · length 8 · proxies and supervisor · the checkpoint, if the server has started
//! ```

use std::io::{self, Cursor, Read};
use std::panic;
use std::sync::Arc;

use app_common::directory::Directory;
use hovercraft_machine::io::SnapshotInput;
use r2p2::service::{RestoreError, Snapshot};
use server_host::{Checkpoint, Instance};
use tracing::error;

use crate::Server;
use crate::proxies::Proxies;
use crate::storage::Own;
use crate::supervisor::{State, Supervisor};
use crate::wire::{Phase, Put, Take};

const MAGIC: [u8; 10] = *b"HCSERVER\x00\x01";

pub(crate) struct Image {
    front: Cursor<Vec<u8>>,
    checkpoint: Option<Result<Checkpoint, server_host::Error>>,
    wants_digest: bool,
    /// The recordings to remove. The thread that reads the snapshot has the time for it.
    obsolete: Option<(Own, u64)>,
    /// The checkpoint may outlive its service.
    _directory: Option<Arc<Directory>>,
}

/// The index up to which no replay needs the recordings.
fn obsolete(server: &Server) -> Option<(Own, u64)> {
    let (own, supervisor) = server.local.storage.own().zip(server.supervisor.as_ref())?;
    let covered = own.covered()?;
    // The files of a restart are recorded when its grace period begins, and are needed at its end.
    let is_settled =
        supervisor.phase() != Phase::Stopping && supervisor.state.agreed_index <= covered;
    is_settled.then(|| (own.clone(), covered))
}

impl Image {
    pub(crate) fn of(server: &Server, version: u16) -> Self {
        let mut state = Vec::new();
        server.proxies.put(version, &mut state);
        state.push(server.supervisor.is_some().into());
        let checkpoint = server.supervisor.as_ref().map(|supervisor| {
            // A backup may continue this snapshot in a second instance. A failure shows at the next step.
            let _ = server.local.replay.borrow_mut().lock();
            supervisor.state.put(version, &mut state);
            supervisor
                .instance
                .borrow_mut()
                .checkpoint()
                .inspect(|it| server.local.pause.set(it.pause()))
        });
        let mut front = MAGIC.to_vec();
        front.put_u64(state.len() as u64);
        front.extend(state);
        let _directory = server.local.directory();
        Self {
            front: Cursor::new(front),
            checkpoint,
            wants_digest: false,
            obsolete: obsolete(server),
            _directory,
        }
    }

    fn next(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some((own, covered)) = self.obsolete.take() {
            own.prune(covered);
        }
        if self.wants_digest
            && let Some(checkpoint) = self.checkpoint.take()
        {
            let digest = checkpoint.and_then(Checkpoint::digest);
            let digest = digest.inspect_err(|error| self.checkpoint = Some(Err(error.clone())))?;
            for hash in [digest.memory, digest.files, digest.output, digest.calls] {
                self.front.get_mut().put_u64(hash);
            }
        }
        match (self.front.read(buffer)?, &mut self.checkpoint) {
            (0, Some(Ok(checkpoint))) => checkpoint.read(buffer),
            (_, Some(Err(error))) => Err(error.clone().into()),
            (len, _) => Ok(len),
        }
    }
}

impl Snapshot for Image {
    /// A failure unwinds the calling thread with the [`io::Error`] as its payload, because `read` cannot return it (S3).
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        self.next(buffer).unwrap_or_else(|error| {
            error!("the server's checkpoint failed: {error}");
            panic::resume_unwind(Box::new(error))
        })
    }

    fn only_compared(&mut self) {
        self.wants_digest = true;
    }
}

pub(crate) fn restore(
    server: &mut Server,
    version: u16,
    snapshot: &mut dyn Snapshot,
) -> Result<(), RestoreError> {
    let mut input = SnapshotInput::new(snapshot);
    let (proxies, state) = read_front(version, &mut input).ok_or_else(|| input.error())?;
    server.local.replay.get_mut().load();
    // The old server's memory is released first.
    (server.supervisor, server.proxies) = (None, proxies);
    if let Some(state) = state {
        let options = server.local.options().map_err(|why| {
            server.local.cannot_restore(why);
            input.error()
        })?;
        match Instance::restore(&mut input, &options) {
            Ok(instance) => server.supervisor = Some(Supervisor::restored(state, instance)),
            // Asking the other nodes again would only cost them checkpoints.
            Err(error) if error.is_incompatible() => {
                let why = format!("this node cannot run the server of the snapshot: {error}");
                server.local.cannot_restore(why);
                return Err(input.error());
            }
            Err(error) if error.is_environmental() && options.is_spare => {
                server.local.cannot_restore(error.to_string());
                return Err(input.error());
            }
            Err(error) => {
                error!("cannot restore the server's checkpoint: {error}");
                return Err(input.error());
            }
        }
    }
    if matches!(input.read(&mut [0]), Ok(0)) { Ok(()) } else { Err(input.error()) }
}

pub(crate) fn read_front(
    version: u16,
    input: &mut SnapshotInput<'_>,
) -> Option<(Proxies, Option<State>)> {
    let (mut head, mut bytes) = ([0; MAGIC.len() + 8], Vec::new());
    input.read_exact(&mut head).ok()?;
    let len = head.strip_prefix(&MAGIC)?.u64()?;
    (input.take(len).read_to_end(&mut bytes).ok()? as u64 == len).then_some(())?;
    let mut from = &bytes[..];
    let proxies = Proxies::take(version, &mut from)?;
    let state = if from.u8()? == 0 { None } else { Some(State::take(version, &mut from)?) };
    from.is_empty().then_some((proxies, state))
}
