//! Where a snapshot is kept: it takes the place of an older one of the same cluster, and of nothing else.
//!
//! Invariants:
//! - K1. Under the file's name stands what stood there, or all of the new snapshot, whatever happens on the way.
//! - K2. What the new snapshot does not go on from is kept beside it, under a name that says whose it is and that nothing had: another
//!   cluster's state, a newer one, one of before a panic, one that cannot be read here.
//! - K3. What is no snapshot stays as it is.
//! - K4. What a save that was killed has left is used again by the next one, so that a disk does not fill with halves.

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process;

use hovercraft::snapshot::{Front, SnapshotHead, front};

use super::{Failure, REFUSED, WRONG};
use crate::snapshots::FileBytes;

/// Rights of what holds everybody's data: its owner's alone.
const OWN: u32 = 0o600;

/// Names that are tried for what is kept.
const NAMES_MAX: u32 = 1_000;

/// A place that is held for one save. What was written and not kept goes with the value.
#[derive(Debug)]
pub(crate) struct Place {
    /// Behind all links.
    file: PathBuf,
    /// Beside it, so that it can take its place.
    part: PathBuf,
    /// The part; locked as long as this lives.
    bytes: File,
    is_kept: bool,
}

/// What stood in the place, and where it is now.
#[derive(Debug)]
pub(crate) struct Kept {
    pub(crate) file: PathBuf,
    /// None: it begins as a snapshot and cannot be read here.
    pub(crate) head: Option<Box<SnapshotHead>>,
}

impl Place {
    /// Holds the place of this name.
    pub(crate) fn hold(name: &Path) -> Result<Self, Failure> {
        let file = behind_links(name)?;
        look(&file)?;
        let mut part = file.file_name().unwrap_or_default().to_owned();
        part.push(".part-of-save");
        let part = file.with_file_name(part);
        let bytes = lock(&part)?;
        Ok(Self { file, part, bytes, is_kept: false })
    }

    /// A place without a name, for bytes that go on to standard output: nothing of them is left, however this ends.
    pub(crate) fn nameless() -> Result<Self, Failure> {
        let part = std::env::temp_dir().join(format!("hovercraft-snapshot-{}", process::id()));
        let bytes = lock(&part)?;
        let removed = fs::remove_file(&part);
        removed.map_err(|error| (REFUSED, format!("{}: {error}", part.display())))?;
        Ok(Self { file: PathBuf::from("-"), part, bytes, is_kept: true })
    }

    /// The bytes are whole: gives them to standard output.
    pub(crate) fn pass_on(&self) -> Result<(), String> {
        let passed = self.whole().and_then(|mut bytes| io::copy(&mut bytes, &mut io::stdout()));
        passed
            .and_then(|_| io::stdout().flush())
            .map_err(|error| format!("standard output: {error}"))
    }

    /// What was written, from its first byte on.
    pub(crate) fn whole(&self) -> io::Result<File> {
        let mut bytes = self.bytes.try_clone()?;
        io::Seek::rewind(&mut bytes)?;
        Ok(bytes)
    }

    /// Where the bytes go, from the first one on.
    pub(crate) fn begin(&mut self) -> io::Result<&mut File> {
        self.bytes.set_len(0)?;
        io::Seek::rewind(&mut self.bytes)?;
        Ok(&mut self.bytes)
    }

    pub(crate) fn part(&self) -> &Path {
        &self.part
    }

    /// The bytes are the whole snapshot of `new`: gives them their name. What had to be kept (K2).
    pub(crate) fn keep(mut self, new: &SnapshotHead) -> Result<Option<Kept>, String> {
        let here = |error: io::Error| format!("{}: {error}", self.file.display());
        self.bytes.sync_all().map_err(here)?;
        let kept = match look(&self.file).map_err(|(_, why)| why)? {
            None => None,
            Some(Front::Snapshot(old)) if goes_on_from(new, &old) => None,
            Some(Front::Snapshot(old)) => Some(Some(old)),
            Some(_) => Some(None),
        };
        let kept = kept.map(|head| {
            let file = set_aside(&self.file, head.as_deref())?;
            Ok(Kept { file, head })
        });
        let kept = kept.transpose().map_err(here)?;
        let directory = self.file.parent().filter(|parent| !parent.as_os_str().is_empty());
        fs::rename(&self.part, &self.file)
            .and_then(|()| File::open(directory.unwrap_or(Path::new(".")))?.sync_all())
            .map_err(here)?;
        self.is_kept = true;
        Ok(kept)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if !self.is_kept {
            // What is not there needs no removal.
            let _ = fs::remove_file(&self.part);
        }
    }
}

/// Whether the new one has all that the old one had.
fn goes_on_from(new: &SnapshotHead, old: &SnapshotHead) -> bool {
    let same = new.cluster_id == old.cluster_id;
    same && new.point.index >= old.point.index && (new.panicked.is_none() || old.panicked.is_some())
}

/// The file itself, where the name is a link: a link stays one.
fn behind_links(name: &Path) -> Result<PathBuf, Failure> {
    let wrong = |why: String| Err((WRONG, format!("{}: {why}", name.display())));
    if name.file_name().is_none() || name.is_dir() {
        return wrong("no name of a file".to_owned());
    }
    match fs::symlink_metadata(name) {
        Ok(found) if found.is_symlink() => fs::canonicalize(name).or_else(|error| {
            wrong(format!("this link leads nowhere ({error}): is a disk not mounted?"))
        }),
        Ok(_) => Ok(name.to_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(name.to_owned()),
        Err(error) => wrong(error.to_string()),
    }
}

/// What stands there, if anything; K3.
fn look(file: &Path) -> Result<Option<Front>, Failure> {
    let wrong = |why: &str| Err((WRONG, format!("{}: {why}", file.display())));
    let found = match fs::metadata(file) {
        Ok(found) => found,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return wrong(&error.to_string()),
    };
    if !found.is_file() {
        return wrong("no file: a snapshot is written whole or not at all, which needs one");
    }
    if found.len() == 0 {
        return Ok(None);
    }
    let bytes = FileBytes::open(file);
    let Ok(mut bytes) = bytes else { return wrong("what stands there cannot be read") };
    match front(&mut bytes) {
        Front::Other => wrong(
            "this file is no snapshot, so it is not replaced: choose another name, or move it",
        ),
        front => Ok(Some(front)),
    }
}

/// Opens the part, for one save at a time (K4). It holds everybody's data: nobody else reads it.
fn lock(part: &Path) -> Result<File, Failure> {
    let here = |error: io::Error| (REFUSED, format!("{}: {error}", part.display()));
    loop {
        let mut options = OpenOptions::new();
        let options = options.read(true).write(true).create(true).truncate(false);
        let file = options.mode(OWN).custom_flags(libc::O_NOFOLLOW).open(part).map_err(here)?;
        // Whoever may write to the folder could have made it.
        file.set_permissions(Permissions::from_mode(OWN)).map_err(here)?;
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            let text = format!("{}: another save is writing it now", part.display());
            return Err((REFUSED, text));
        }
        // Whoever had it may have given it its name, or removed it, since it was opened.
        let (own, there) = (file.metadata().map_err(here)?, fs::metadata(part));
        if there.is_ok_and(|there| (there.dev(), there.ino()) == (own.dev(), own.ino())) {
            return Ok(file);
        }
    }
}

/// Gives a file one more name, which nothing had; which.
fn set_aside(file: &Path, head: Option<&SnapshotHead>) -> io::Result<PathBuf> {
    let whose = head.map_or_else(
        || ".unreadable".to_owned(),
        |head| format!(".cluster-{:016x}-index-{}", head.cluster_id, head.point.index.to_wire()),
    );
    for number in 1..NAMES_MAX {
        let mut name = file.file_name().unwrap_or_default().to_owned();
        name.push(&whose);
        if number > 1 {
            name.push(format!("-{number}"));
        }
        let beside = file.with_file_name(name);
        match fs::hard_link(file, &beside).or_else(|error| copy(file, &beside, error)) {
            Ok(()) => return Ok(beside),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::ErrorKind::AlreadyExists.into())
}

/// For a file system on which a file has one name only.
fn copy(file: &Path, beside: &Path, no_link: io::Error) -> io::Result<()> {
    if no_link.kind() == io::ErrorKind::AlreadyExists {
        return Err(no_link);
    }
    let mut options = OpenOptions::new();
    let mut to = options.write(true).create_new(true).mode(OWN).open(beside)?;
    let copied = io::copy(&mut File::open(file)?, &mut to).and_then(|_| to.sync_all());
    copied.inspect_err(|_| {
        // Half a copy is of no use; the file itself is where it was.
        let _ = fs::remove_file(beside);
    })
}

#[cfg(test)]
mod tests;
