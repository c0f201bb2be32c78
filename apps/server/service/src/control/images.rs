//! Uploads images, and starts the server on them.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use app_common::directory::Directory;
use hovercraft_client::{Kind, Sources};
use server_host::image::Image;

use super::{Control, ControlError, Occasion, failed, foreign, result_of};
use crate::images::{HAS_STARTED, NEEDS_START};
use crate::restart::OutsideData;
use crate::wire::{
    FREE_SPACE, ImageNames, Intent, Operation, Phase, Purpose, Request, RestartOptions, Space,
    Take, UploadId,
};

/// The most bytes of one request. The server's clients wait for each, so a larger `request_max` is not used.
const CHUNK_MAX: usize = 256 << 10;

/// The slowest check of a complete upload for which the command waits, in bytes per second.
const CHECK_RATE_MIN: u64 = 5 << 20;

const PREFIX: &str = "hovercraft-data-";

/// A checked image on this machine.
struct Source<'a> {
    path: &'a Path,
    id: UploadId,
}

impl<'a> Source<'a> {
    fn new(purpose: Purpose, path: &'a Path, image: &Image) -> Self {
        Self { path, id: UploadId { purpose, hash: image.hash(), size: image.size() } }
    }
}

/// Describes the symbolic links in `data` whose targets the server will lack. It sees that directory at `path`.
fn broken_links(data: &Image, root: &Image, path: &Path) -> Option<String> {
    let links = data.entries().filter_map(|entry| {
        let target = root.missing_target(path, entry.path, entry.target?)?;
        Some(format!("{} -> {}", entry.path.strip_prefix("/").ok()?.display(), target.display()))
    });
    let links = OutsideData::new(&Vec::from_iter(links)).lines().join("\n  ");
    (!links.is_empty()).then(|| {
        let path = path.display();
        format!("these symbolic links lead out of `data` ({path}), and the image lacks their targets:\n  {links}")
    })
}

/// The free bytes that a node needs for an upload of which it has `stored` bytes.
///
/// One file system usually holds the upload's file, its log entries and two snapshots. The server also gets a copy of
/// each file that it opens, and a start stages another one of `data`.
fn space_for(id: UploadId, stored: u64) -> u64 {
    let at_start = if id.purpose == Purpose::Data { 2 } else { 1 };
    id.size
        .saturating_sub(stored)
        .saturating_mul(4)
        .saturating_add(id.size.saturating_mul(at_start))
}

impl Control {
    /// Uploads the image at `path`, starts the server on it for the first time, and waits until it listens. The
    /// directory `data` of this machine becomes the content of the server's data directory, which is otherwise empty.
    /// An interrupted upload resumes at the next call. Returns warnings.
    ///
    /// # Errors
    ///
    /// The server does not start if a file is unreadable, if a member cannot run it, or if the key may not operate. It
    /// is also an error if it has started before, or if it exits. Without `allows_broken_links`, nothing is uploaded if
    /// a symbolic link leads out of `data` to a target that the image lacks.
    pub fn start_on(
        &mut self,
        path: &Path,
        data: Option<&Path>,
        allows_broken_links: bool,
    ) -> Result<Vec<String>, ControlError> {
        let image = Image::open(path).map_err(failed)?;
        if self.has_started()? {
            return Err(failed(HAS_STARTED));
        }
        let (mut sources, mut warnings) =
            (vec![Source::new(Purpose::Root, path, &image)], Vec::new());
        let (temporary, archive);
        if let Some(data) = data {
            let parent = std::env::temp_dir();
            Directory::remove_abandoned(&parent, PREFIX);
            temporary = Directory::new(&parent, PREFIX).map_err(|error| {
                failed(format!("cannot write to {}: {error}. Set TMPDIR", parent.display()))
            })?;
            archive = temporary.path().join("data");
            let data_path = self.status()?.data_path;
            // Packing can outlast the session.
            self.close();
            let packed = Image::pack(data, &archive).map_err(failed)?;
            match broken_links(&packed, &image, data_path.as_ref()) {
                Some(links) if !allows_broken_links => {
                    return Err(failed(format!(
                        "nothing was uploaded, because {links}\nMove the targets into {}, and make the links relative. \
                         Or add the targets to the image, if the server only reads them. To start without them, add \
                         `--allow-broken-links`",
                        data.display()
                    )));
                }
                links => warnings.extend(links),
            }
            sources.push(Source::new(Purpose::Data, &archive, &packed));
        }
        self.upload(&sources)?;
        let images =
            Some(ImageNames { root: image.hash(), data: sources.get(1).map(|it| it.id.hash) });
        let (token, intent) = (rand::random(), Intent { images, ..Intent::default() });
        let trial = (self.permit_trial(token)?, token);
        let (launch, more) = self.negotiate(trial, Occasion::Start, Some(&intent))?;
        warnings.extend(more);
        self.launch(&Request::launch(None, &launch))?;
        self.await_start(0, Duration::ZERO, None, warnings)
    }

    /// Uploads the image at `path`, and then acts like [`Self::restart_with`] with that image. The old server may run
    /// on another image or on the hosts' files. It keeps serving during the upload.
    ///
    /// # Errors
    ///
    /// As [`Self::restart_with`], and if the file is not an image or the server has not started.
    pub fn restart_on(
        &mut self,
        path: &Path,
        grace: Duration,
        options: &RestartOptions,
        prepare: impl FnOnce() -> Result<(), String>,
    ) -> Result<Vec<String>, ControlError> {
        let image = Image::open(path).map_err(failed)?;
        if !self.has_started()? {
            return Err(failed(NEEDS_START));
        }
        self.upload(&[Source::new(Purpose::Root, path, &image)])?;
        let names = ImageNames { root: image.hash(), data: None };
        let warnings = self.restart_naming(Some(names), grace, options, prepare)?;
        let replaced = "another restart has replaced this one, and the server does not run on this image. See \
                        `hovercraft-ctl server status`";
        (self.status()?.image == Some(names.root))
            .then_some(warnings)
            .ok_or_else(|| failed(replaced))
    }

    /// It fails unless the service has images.
    fn has_started(&mut self) -> Result<bool, ControlError> {
        let status = self.status()?;
        let too_old =
            || failed("an image needs version 4 of the service. Run `hovercraft-ctl upgrade`");
        status.needs_image.map(|_| status.phase != Phase::NotStarted).ok_or_else(too_old)
    }

    fn upload(&mut self, sources: &[Source<'_>]) -> Result<(), ControlError> {
        let total: u64 = sources.iter().map(|it| it.id.size).sum();
        self.check_space(sources)?;
        self.close();
        self.slack = Duration::from_secs(total / CHECK_RATE_MIN);
        sources.iter().try_for_each(|source| self.send(source))
    }

    /// A full disk would stop every node at the same entry. A member that does not answer is not checked.
    fn check_space(&mut self, sources: &[Source<'_>]) -> Result<(), ControlError> {
        self.members.refresh(0);
        let impatient =
            self.builder.clone().request_timeout(self.builder.get_request_timeout() / 5);
        for admin in self.members.addresses().iter().copied() {
            let reader = impatient.reader(&Sources::only(vec![admin]));
            let Ok(answer) = reader.and_then(|mut it| it.read_at_least(0, FREE_SPACE)) else {
                continue;
            };
            let node = self.members.name(admin);
            let body =
                result_of(&answer.body).map_err(|error| failed(format!("{node} {error}")))?;
            let Space { free, directory, stored } =
                body.and_then(|mut it| Space::take(&mut it)).ok_or_else(foreign)?;
            let needs = sources.iter().map(|Source { id, .. }| {
                let same = stored.iter().filter(|(hash, _)| *hash == id.hash);
                space_for(*id, same.map(|&(_, bytes)| bytes).max().unwrap_or(0))
            });
            let needed = needs.fold(0, u64::saturating_add);
            if free < needed {
                return Err(failed(format!(
                    "nothing was uploaded. {node} has {} MiB free in {directory}, and needs {} MiB for the \
                     upload and its copies in the log and in snapshots. Free some space there",
                    free >> 20,
                    needed.div_ceil(1 << 20)
                )));
            }
        }
        Ok(())
    }

    /// Sends what the cluster lacks of one image. Each request waits for the reply to the last one.
    fn send(&mut self, &Source { path, id }: &Source<'_>) -> Result<(), ControlError> {
        let unreadable = |error| failed(format!("cannot read {}: {error}", path.display()));
        let request = |offset, bytes: &[u8]| Operation::Upload { id, offset, bytes }.to_request();
        let chunk_max = self.request_max().min(CHUNK_MAX).saturating_sub(request(0, &[]).len());
        if chunk_max == 0 {
            return Err(failed("limits.request_max is too small for an upload. Raise it"));
        }
        let (file, mut buffer) = (File::open(path).map_err(unreadable)?, vec![0; chunk_max]);
        let mut stored = self.send_part(&request(0, &[]))?;
        while stored < id.size {
            let rest = usize::try_from(id.size - stored).unwrap_or(usize::MAX);
            let chunk = &mut buffer[..rest.min(chunk_max)];
            file.read_exact_at(chunk, stored).map_err(unreadable)?;
            stored = self.send_part(&request(stored, chunk))?;
            if stored == 0 {
                return Err(failed(format!(
                    "the cluster has discarded the upload, because its bytes do not have the hash of {}. Repeat the \
                     command, and do not change that file meanwhile",
                    path.display()
                )));
            }
        }
        Ok(())
    }

    /// Returns the number of bytes that the cluster has.
    fn send_part(&mut self, request: &[u8]) -> Result<u64, ControlError> {
        let answer = self.client()?.call(Kind::Write, request).map_err(|error| {
            failed(format!("the upload was interrupted: {error}. Repeat the command to resume it"))
        })?;
        result_of(&answer.body)?.and_then(|mut body| body.u64()).ok_or_else(foreign)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upload_needs_space_for_the_copies_that_a_node_lacks() {
        let needs = |purpose| {
            [0, 50, 100]
                .map(|stored| space_for(UploadId { purpose, hash: [0; 32], size: 100 }, stored))
        };
        assert_eq!(needs(Purpose::Root), [500, 300, 100]);
        assert_eq!(needs(Purpose::Data), [600, 400, 200]);
    }
}
