//! The machine's part of a snapshot (docs/internals/storage-format.md).
//!
//! ```text
//! "HCSERVER" · format 2 · length 8 · proxies, supervisor and image headers · images · the checkpoint, if any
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
use crate::images::{Headers, Roots, Uploads};
use crate::proxies::Proxies;
use crate::storage::Own;
use crate::supervisor::{State, Supervisor};
use crate::wire::{IMAGES_FROM, Phase, Put, Take};

const MAGIC: [u8; 10] = *b"HCSERVER\x00\x01";

pub(crate) struct Image {
    front: Cursor<Vec<u8>>,
    /// The bytes of the server's images. A comparison needs only their hashes, which `front` has.
    images: Box<dyn Read + Send>,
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
        let (files, mut images) =
            (server.image_files(), Box::new(io::empty()) as Box<dyn Read + Send>);
        if version >= IMAGES_FROM {
            Headers::of(files).put(&mut state);
        }
        for file in files.into_iter().flatten() {
            images = Box::new(images.chain(file.reader()));
        }
        let mut front = MAGIC.to_vec();
        front.put_u64(state.len() as u64);
        front.extend(state);
        let _directory = server.local.directory();
        Self {
            front: Cursor::new(front),
            images,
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
        let len = match self.front.read(buffer)? {
            0 if !self.wants_digest => self.images.read(buffer)?,
            len => len,
        };
        match (len, &mut self.checkpoint) {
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
    let (proxies, state, images) = read_front(version, &mut input).ok_or_else(|| input.error())?;
    server.local.replay.get_mut().load();
    // The old server's memory is released first.
    (server.supervisor, server.proxies) = (None, proxies);
    server.uploads = Uploads::default();
    let roots = restore_images(server, &images, &mut input).ok_or_else(|| input.error())?;
    if let Some(mut state) = state {
        let mut options = server.local.options().map_err(|why| {
            server.local.cannot_restore(why);
            input.error()
        })?;
        roots.image().into_iter().for_each(|image| options.use_image(image));
        state.roots = roots;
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

/// Restores the uploads, and returns the server's images.
fn restore_images(server: &mut Server, images: &Headers, input: &mut dyn Read) -> Option<Roots> {
    if images.is_empty() {
        return Some(Roots::default());
    }
    let local = &server.local;
    let options = local.options().map_err(|why| local.cannot_restore(why)).ok()?;
    match images.restore(input, &options.directory) {
        Ok(Some((roots, uploads))) => {
            server.uploads = uploads;
            return Some(roots);
        }
        Ok(None) => error!("cannot restore the server's image: it is incomplete or damaged"),
        Err(error) => {
            let why = format!("cannot store an image in {}: {error}", options.directory.display());
            if options.is_spare { local.cannot_restore(why) } else { error!("{why}") }
        }
    }
    None
}

pub(crate) fn read_front(
    version: u16,
    input: &mut SnapshotInput<'_>,
) -> Option<(Proxies, Option<State>, Headers)> {
    let (mut head, mut bytes) = ([0; MAGIC.len() + 8], Vec::new());
    input.read_exact(&mut head).ok()?;
    let len = head.strip_prefix(&MAGIC)?.u64()?;
    (input.take(len).read_to_end(&mut bytes).ok()? as u64 == len).then_some(())?;
    let mut from = &bytes[..];
    let proxies = Proxies::take(version, &mut from)?;
    let state = if from.u8()? == 0 { None } else { Some(State::take(version, &mut from)?) };
    let images =
        if version >= IMAGES_FROM { Headers::take(&mut from)? } else { Headers::default() };
    from.is_empty().then_some((proxies, state, images))
}
