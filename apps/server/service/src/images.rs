//! The images in the replicated state: those of the server, and the uploads.
//!
//! An image arrives through the log, and is part of each snapshot. Its file in the work directory is only a copy.
//!
//! An upload is a sequence of ordinary writes of at most 256 KiB. Each names the image's hash, its size and an offset,
//! and the reply is the number of stored bytes. A node appends them to a file in `work_dir`, which it does not sync.
//! The log and the snapshots make the image durable.
//!
//! A node hashes the bytes as they come from the log. It can therefore tell a wrong upload, which all nodes discard,
//! from a fault of its own disk, which stops only that node. It also checks the hash whenever it writes or restores a
//! snapshot.
//!
//! Invariants:
//! - G1. An image is used only if its file has the hash that names it.
//! - G2. The state has at most four images: the server's, that of a pending restart, and one upload for each purpose.
//! - G3. A file only grows, so a snapshot can read it while an upload continues.

mod file;

use std::io::{self, Read};
use std::path::Path;

use server_host::image::Image;
use tracing::info;

pub(crate) use self::file::{Header, ImageFile};
use crate::wire::{Hash, ImageNames, Purpose, Put, Space, Take, UploadId};
use crate::{Env, Server, or_exit};

pub(crate) const NEEDS_START: &str =
    "the server has not started. Start it with `hovercraft-ctl server start --image FILE`";

const NEEDS_MOVE: &str = "the server runs on the hosts' files, but its settings have `needs_image`. Use \
                          `hovercraft-ctl server restart --image FILE`";

pub(crate) const HAS_STARTED: &str = "the server has started already. To change its image, use `hovercraft-ctl server \
                                      restart --image FILE`";

const REPLACED: &str = "another start, restart or upload has replaced this upload. Check `hovercraft-ctl server \
                        status`, and repeat the command";

/// The images of a server that has started.
#[derive(Default)]
pub(crate) struct Roots {
    /// It is `None` on the hosts' files.
    pub(crate) running: Option<ImageFile>,
    /// The image that a pending restart has named.
    pub(crate) next: Option<ImageFile>,
}

impl Roots {
    pub(crate) fn image(&self) -> Option<&Image> {
        self.running.as_ref()?.image()
    }
}

/// The uploads since the last start or restart, complete or not, by their [`Purpose`].
#[derive(Default)]
pub(crate) struct Uploads([Option<ImageFile>; 2]);

/// The complete images that a start or a restart names.
#[derive(Default)]
pub(crate) struct Named {
    pub(crate) root: Option<ImageFile>,
    pub(crate) data: Option<Image>,
}

impl Server {
    pub(crate) fn running_image(&self) -> Option<&ImageFile> {
        self.supervisor.as_ref()?.state.roots.running.as_ref()
    }

    /// Whether the server must not start from the hosts' files. An upload shows that an operator is starting it.
    pub(crate) fn needs_image(&self, env: &Env) -> bool {
        let is_uploading = self.supervisor.is_none() && self.uploads.0.iter().any(Option::is_some);
        env.settings().server.needs_image || is_uploading
    }

    /// Finds the images of a start or a restart, or refuses it.
    pub(crate) fn named(&self, env: &Env, names: Option<ImageNames>) -> Result<Named, String> {
        let Some(ImageNames { root, data }) = names else {
            let refusal = if self.supervisor.is_some() { NEEDS_MOVE } else { NEEDS_START };
            let is_refused = self.needs_image(env) && self.running_image().is_none();
            return if is_refused { Err(refusal.to_owned()) } else { Ok(Named::default()) };
        };
        if data.is_some() && self.supervisor.is_some() {
            return Err(HAS_STARTED.to_owned());
        }
        let find = |hash: Hash| {
            let mut all = self.uploads.0.iter().flatten().chain(self.running_image());
            all.find(|it| it.hash() == hash && it.image().is_some()).ok_or(REPLACED)
        };
        let data = data.map(find).transpose()?.and_then(ImageFile::image).cloned();
        Ok(Named { root: Some(find(root)?.clone()), data })
    }

    /// Executes [`Operation::Upload`](crate::wire::Operation::Upload).
    pub(crate) fn upload(
        &mut self,
        id: UploadId,
        offset: u64,
        bytes: &[u8],
    ) -> Result<u64, String> {
        if id.purpose == Purpose::Data && self.supervisor.is_some() {
            return Err(HAS_STARTED.to_owned());
        }
        let is_named = |file: &ImageFile| (file.hash(), file.size()) == (id.hash, id.size);
        if self.running_image().is_some_and(is_named) {
            return Ok(id.size);
        }
        let directory = or_exit(self.local.options()).directory;
        let unwritable = |error| {
            let directory = directory.display();
            format!(
                "cannot store an image in {directory}: {error}. Free some space, or change server.work_dir"
            )
        };
        let slot = &mut self.uploads.0[id.purpose as usize];
        if bytes.is_empty() && !slot.as_ref().is_some_and(is_named) {
            info!(hash = hex::encode(id.hash), bytes = id.size, "an operator uploads an image");
            *slot =
                Some(or_exit(ImageFile::create(&directory, id.hash, id.size).map_err(unwritable)));
        }
        let file = slot.as_mut().filter(|it| is_named(it)).ok_or(REPLACED)?;
        // Two commands may upload the same file.
        if bytes.is_empty() || offset != file.stored() {
            return Ok(file.stored());
        }
        if bytes.len() as u64 > id.size - offset {
            return Err(format!("the upload is longer than the {} bytes of its image", id.size));
        }
        or_exit(file.append(bytes).and_then(|()| file.open_if_complete()).map_err(unwritable));
        slot.take_if(|it| it.stored() == id.size && it.image().is_none()); // G1
        Ok(slot.as_ref().map_or(0, ImageFile::stored))
    }

    /// Answers [`FREE_SPACE`](crate::wire::FREE_SPACE).
    pub(crate) fn space(&self) -> Result<Space, String> {
        let measure = |path: &Path| {
            let directory = path.display().to_string();
            let space = rustix::fs::statvfs(path)
                .map_err(|error| format!("cannot measure {directory}: {error}"))?;
            Ok::<_, String>((space.f_bavail.saturating_mul(space.f_frsize), directory))
        };
        let work = self.local.options()?.directory;
        let mut fullest = measure(work.parent().unwrap_or(&work))?;
        if let Some(own) = self.local.storage.own() {
            fullest = fullest.min(measure(&own.data_dir)?);
        }
        let stored = self.image_files().into_iter().flatten().map(|it| (it.hash(), it.stored()));
        Ok(Space { free: fullest.0, directory: fullest.1, stored: stored.collect() })
    }

    /// The images of a snapshot, in the order of its fields.
    pub(crate) fn image_files(&self) -> [Option<&ImageFile>; 4] {
        let next = self.supervisor.as_ref().and_then(|it| it.state.roots.next.as_ref());
        let [root, data] = self.uploads.0.each_ref().map(Option::as_ref);
        [self.running_image(), next, root, data]
    }
}

/// What a snapshot says about its images. Their bytes follow it in this order.
#[derive(Default)]
pub(crate) struct Headers([Option<Header>; 4]);

impl Headers {
    pub(crate) fn of(files: [Option<&ImageFile>; 4]) -> Self {
        Self(files.map(|file| file.map(ImageFile::header)))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(Option::is_none)
    }

    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        for header in &self.0 {
            to.push(header.is_some().into());
            if let Some(Header { hash, size, stored, checksum }) = *header {
                to.extend(hash);
                to.put_u64(size);
                to.put_u64(stored);
                to.extend(checksum);
            }
        }
    }

    pub(crate) fn take(from: &mut &[u8]) -> Option<Self> {
        let mut headers = Self::default();
        for (place, header) in headers.0.iter_mut().enumerate() {
            if from.u8()? != 0 {
                let (hash, size, stored) = (from.array()?, from.u64()?, from.u64()?);
                // Only an upload can be incomplete.
                (stored == size || (stored < size && place >= 2)).then_some(())?;
                *header = Some(Header { hash, size, stored, checksum: from.array()? });
            }
        }
        Some(headers)
    }

    /// Copies the images from a snapshot to a directory. Returns `None` if the snapshot is damaged.
    pub(crate) fn restore(
        &self,
        snapshot: &mut dyn Read,
        directory: &Path,
    ) -> io::Result<Option<(Roots, Uploads)>> {
        let mut files = [const { None }; 4];
        for (file, header) in files.iter_mut().zip(&self.0) {
            let Some(header) = header else { continue };
            let Some(restored) = ImageFile::restore(header, snapshot, directory)? else {
                return Ok(None);
            };
            *file = Some(restored);
        }
        let [running, next, root, data] = files;
        Ok(Some((Roots { running, next }, Uploads([root, data]))))
    }
}
