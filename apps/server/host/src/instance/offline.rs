//! A copy of a server that has no clients, for a trial restart or an export.

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, syncfs, utimensat};

use super::{Instance, Keep};
use crate::image::Image;
use crate::probe::{PATIENCE, await_listening, trial_origin, watch};
use crate::protocol::{self as p, records};
use crate::tree::{below, walk};
use crate::{Attributes, Error, Exit, Input, Limits, Manifest, Options, Origin, Program, Query};

/// A server that was restored from a [`Checkpoint`](crate::Checkpoint). It logs nothing.
#[derive(Debug)]
pub struct Offline(Instance);

impl Offline {
    /// Like [`Instance::restore`]. Without `may_run`, any CPU for x86-64 will do, and [`Self::stop`] must not be
    /// called.
    ///
    /// # Errors
    ///
    /// As [`Instance::restore`].
    pub fn restore(
        checkpoint: &mut dyn Read,
        options: &Options,
        may_run: bool,
    ) -> Result<Self, Error> {
        let mut instance = Instance::restore_as(may_run, checkpoint, options)?;
        instance.is_trial = true;
        Ok(Self(instance))
    }

    /// Sends the server a signal at this log time, and runs it without real delays. Returns how it has exited
    /// within the grace period, of which at most five minutes count.
    ///
    /// # Errors
    ///
    /// If the runtime has failed, or the server has computed for five minutes.
    pub fn stop(
        &mut self,
        log_time_us: u64,
        signal: u8,
        grace: Duration,
    ) -> Result<Option<Exit>, Error> {
        let _watch = watch(&self.0);
        let is_in_time = |&us: &u64| {
            Duration::from_micros(us.saturating_sub(log_time_us)) <= grace.min(PATIENCE)
        };
        self.0.push(Input::Signal(signal));
        let mut step = self.0.run(log_time_us)?;
        while let Some(next_us) = step.next_us.filter(|us| step.exit.is_none() && is_in_time(us)) {
            step = self.0.run(next_us)?;
        }
        Ok(step.exit)
    }

    /// Removes the server's limits at its next step.
    pub fn lift_limits(&mut self) {
        self.0.push(Input::Limits(Limits::default()));
    }

    /// See [`Instance::changed_files`].
    ///
    /// # Errors
    ///
    /// As that function.
    pub fn changed_files(&mut self, except: &[&str]) -> Result<Vec<String>, Error> {
        self.0.changed_files(except)
    }

    /// See [`Instance::lost_files`].
    ///
    /// # Errors
    ///
    /// As that function.
    pub fn lost_files(
        &mut self,
        kept: &str,
        except: &[&str],
        scratch: &[&str],
    ) -> Result<Vec<String>, Error> {
        self.0.lost_files(kept, except, scratch)
    }

    /// Like [`Manifest::probe`], for a restart on this server's data. The manifest lacks the data directory.
    ///
    /// It also returns the files in the host's data directory that are newer than `since` and differ from the server's.
    ///
    /// # Errors
    ///
    /// As [`Manifest::probe`].
    pub fn probe_restart(
        mut self,
        program: &Program,
        keep: Keep,
        since: SystemTime,
    ) -> Result<(Manifest, Vec<PathBuf>), Error> {
        let origin = trial_origin(Some(Attributes::ALL));
        let layout = self.0.replace_runtime(program, &origin, keep)?;
        let edited =
            program.data.iter().flat_map(|it| edits(it.as_ref(), &self.0.exported(), since));
        let edited = edited.collect();
        self.0.last_lines.clear();
        self.0.relaunch(program, &origin, &layout)?;
        let manifest = Manifest::of_start(self.0, program)?;
        Ok((program.data.iter().fold(manifest, |all, data| all.outside(data)), edited))
    }

    /// Like [`Image::probe`], for a restart on this server's data.
    ///
    /// A server that leaves the host's files needs `discarded`, the paths at or below which files may be lost.
    ///
    /// # Errors
    ///
    /// As [`Image::probe`]. With `discarded`, also if the image lacks another target of a symbolic link in the data.
    pub fn probe_image(
        mut self,
        program: &Program,
        keep: Keep,
        image: &Image,
        discarded: Option<&[String]>,
    ) -> Result<(), Error> {
        let origin = Origin { image: Some(image.clone()), ..trial_origin(Some(Attributes::ALL)) };
        let layout = self.0.replace_runtime(program, &origin, keep)?;
        if let Some(discarded) = discarded {
            check_links(&self.0.exported(), program.data_path().as_ref(), image, discarded)?;
        }
        self.0.last_lines.clear();
        self.0.relaunch(program, &origin, &layout)?;
        await_listening(self.0, program, |_| {})
    }

    /// Makes the data directory an ordinary, synced directory at `to`, which must not exist. It must be on the file
    /// system of [`Options::directory`]. Returns the symbolic links that lead out of it.
    ///
    /// # Errors
    ///
    /// If the runtime has failed, or the directory cannot be written. Nothing is at `to` then.
    pub fn export(mut self, to: &Path) -> Result<Vec<PathBuf>, Error> {
        let (attributes, from) = (self.0.export(None)?, self.0.exported());
        let deliver = || {
            let mut links = Vec::new();
            walk(&from, |path, metadata| {
                let is_outward = metadata.is_symlink() && leads_out(path, &below(&from, path));
                links.extend(is_outward.then(|| below(to, path)));
            })?;
            apply(&from, &attributes)?;
            let directory = File::open(&from)?;
            syncfs(&directory)?;
            // A rename alone would replace an empty directory of somebody else.
            fs::create_dir(to)?;
            fs::rename(&from, to).inspect_err(|_| _ = fs::remove_dir(to))?;
            syncfs(&directory)?;
            io::Result::Ok(links)
        };
        deliver().map_err(|error| Error::new(format!("cannot write {}: {error}", to.display())))
    }
}

/// Fails if the image lacks the target of a link in an exported tree, which the server sees at `data`.
fn check_links(top: &Path, data: &Path, image: &Image, discarded: &[String]) -> Result<(), Error> {
    let mut links = Vec::new();
    let walked = walk(top, |path, metadata| {
        links.extend(metadata.is_symlink().then(|| below("".as_ref(), path)));
    });
    let unreadable = |error| Error::new(format!("cannot read {}: {error}", top.display()));
    walked.map_err(unreadable)?;
    let mut broken = Vec::new();
    for link in links {
        let path = link.as_os_str().as_encoded_bytes();
        let target = fs::read_link(below(top, path)).map_err(unreadable)?;
        let missing = image.missing_target(data, &link, &target);
        let lost = missing.filter(|it| !discarded.iter().any(|path| it.starts_with(path)));
        broken
            .extend(lost.map(|it| format!("{} -> {}", below(data, path).display(), it.display())));
    }
    if broken.is_empty() {
        return Ok(());
    }
    Err(Error::new(format!(
        "the image lacks the targets of symbolic links in `data`, {} in all: {}. Make the server move those files into \
         `data`, or add them to the image if it only reads them. To lose them, add `--discard TARGET` for each",
        broken.len(),
        broken[..broken.len().min(20)].join(", ")
    )))
}

/// Gives an exported tree its exact times and permissions. The bits that would run a program as another user stay off.
fn apply(top: &Path, attributes: &[u8]) -> io::Result<()> {
    // A directory comes before its entries, and its mode may lock them.
    for record in Vec::from_iter(records(attributes)).into_iter().rev() {
        let path = below(top, record.bytes);
        // Sockets, pipes and devices are not exported.
        let Ok(metadata) = fs::symlink_metadata(&path) else { continue };
        let time = Timespec::try_from(Duration::from_nanos(record.b)).map_err(io::Error::other)?;
        let times = Timestamps { last_access: time, last_modification: time };
        utimensat(CWD, &path, &times, AtFlags::SYMLINK_NOFOLLOW)?;
        let mode = u32::try_from(record.a & 0o777).map_err(io::Error::other)?;
        // The tree itself must still be moved.
        let mode = if record.bytes.is_empty() { mode | 0o700 } else { mode };
        if !metadata.is_symlink() {
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
    }
    Ok(())
}

/// Whether the target of a symbolic link is absolute or climbs out of the tree in which the link has this path.
fn leads_out(path: &[u8], link: &Path) -> bool {
    let depth = path.iter().filter(|&&byte| byte == b'/').count() - 1;
    let target = fs::read_link(link).unwrap_or_default();
    let end = target.components().try_fold(depth, |depth, component| match component {
        Component::Normal(_) => Some(depth + 1),
        Component::CurDir => Some(depth),
        Component::ParentDir => depth.checked_sub(1),
        _ => None,
    });
    end.is_none()
}

fn edits(host: &Path, current: &Path, since: SystemTime) -> Vec<PathBuf> {
    let hash = |top, path: &[u8]| {
        let query = Query::new(&below(top, path), p::FACT_CONTENT);
        query.read_host().and_then(|answer| query.fact(answer)).ok()
    };
    let mut edited = Vec::new();
    // The host need not have the directory any more.
    let _ = walk(host, |path, metadata| {
        let is_new = metadata.is_file() && metadata.modified().is_ok_and(|time| time > since);
        if is_new && hash(host, path) != hash(current, path) {
            edited.push(below(host, path));
        }
    });
    edited
}
