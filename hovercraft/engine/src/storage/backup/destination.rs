//! The destination of a backup. A new backup replaces only an older one of the same cluster.
//!
//! Invariants:
//! - K1. After any failure, the path holds either its previous content or the complete new snapshot.
//! - K2. A snapshot that the new one does not supersede is kept under an unused name that identifies it. This applies
//!   to another cluster's state, a newer state, a state from before a panic, and an unreadable snapshot. A new snapshot
//!   with skipped entries supersedes none.
//! - K3. A file that is not a snapshot is never changed.
//! - K4. The next save reuses the temporary file of a killed save, so that partial files do not fill the disk.
//! - K5. A snapshot that is known not to restore gets a name of its own, so it replaces no working backup.

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process;

use hovercraft::snapshot::{Front, SnapshotHead, front};

use super::saved::SavedAt;
use super::{Failure, REFUSED, WRONG};
use crate::storage::file_bytes::FileBytes;

/// A backup holds all clients' data, so only its owner may access it.
const OWN: u32 = 0o600;

/// The number of names to try for a kept file.
const NAMES_MAX: u32 = 1_000;

/// A destination that is locked for one save. Dropping it removes the temporary file, unless the save completed.
#[derive(Debug)]
pub struct Destination {
    /// The path, with symbolic links resolved.
    file: PathBuf,
    /// The temporary file. It is in the same directory, so that it can be renamed.
    part: PathBuf,
    /// The open temporary file, locked while this value exists.
    bytes: File,
    is_kept: bool,
    /// The new snapshot lacks writes before its index.
    pub(super) has_skips: bool,
}

/// A previous snapshot that was kept, with its new name.
#[derive(Debug)]
pub struct Kept {
    pub(crate) file: PathBuf,
    /// `None` if the file starts like a snapshot but cannot be read.
    pub(crate) head: Option<Box<SnapshotHead>>,
}

impl Destination {
    /// Locks the destination with this name.
    pub fn hold(name: &Path) -> Result<Self, Failure> {
        let file = resolve_links(name)?;
        identify(&file)?;
        let mut part = file.file_name().unwrap_or_default().to_owned();
        part.push(".part-of-save");
        let part = file.with_file_name(part);
        let bytes = lock(&part)?;
        Ok(Self { file, part, bytes, is_kept: false, has_skips: false })
    }

    /// An unlinked temporary file for a backup to standard output. It leaves nothing behind, however the process ends.
    pub fn unlinked() -> Result<Self, Failure> {
        let part = std::env::temp_dir().join(format!("hovercraft-snapshot-{}", process::id()));
        let bytes = lock(&part)?;
        let removed = fs::remove_file(&part);
        removed.map_err(|error| (REFUSED, format!("{}: {error}", part.display())))?;
        Ok(Self { file: PathBuf::from("-"), part, bytes, is_kept: true, has_skips: false })
    }

    /// Copies the complete backup to standard output.
    pub fn copy_to_stdout(&self) -> Result<(), String> {
        let passed = self.whole().and_then(|mut bytes| io::copy(&mut bytes, &mut io::stdout()));
        passed
            .and_then(|_| io::stdout().flush())
            .map_err(|error| format!("standard output: {error}"))
    }

    /// The written data, positioned at its start.
    pub fn whole(&self) -> io::Result<File> {
        let mut bytes = self.bytes.try_clone()?;
        io::Seek::rewind(&mut bytes)?;
        Ok(bytes)
    }

    /// Truncates the temporary file, and returns it for writing.
    pub fn begin(&mut self) -> io::Result<&mut File> {
        self.bytes.set_len(0)?;
        io::Seek::rewind(&mut self.bytes)?;
        Ok(&mut self.bytes)
    }

    pub fn part(&self) -> &Path {
        &self.part
    }

    /// Records the present time as the date of the complete snapshot, which has this hash.
    #[must_use]
    pub fn record_date(&self, hash: u64) -> SavedAt {
        SavedAt::record(&self.bytes, hash)
    }

    /// Changes the final name to that of a snapshot which does not restore (K5), and returns it.
    pub fn mark_unrestorable(&mut self) -> &Path {
        self.file.as_mut_os_string().push(".unrestorable");
        &self.file
    }

    /// Renames the complete snapshot `new` to its final name. Returns the previous file if it had to be kept (K2).
    pub fn keep(mut self, new: &SnapshotHead) -> Result<Option<Kept>, String> {
        let here = |error: io::Error| format!("{}: {error}", self.file.display());
        self.bytes.sync_all().map_err(here)?;
        let kept = match identify(&self.file).map_err(|(_, why)| why)? {
            None => None,
            Some(Front::Snapshot(old)) if !self.has_skips && supersedes(new, &old) => None,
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

impl Drop for Destination {
    fn drop(&mut self) {
        if !self.is_kept {
            // The file may be gone already.
            let _ = fs::remove_file(&self.part);
        }
    }
}

/// Whether the new snapshot supersedes the old one.
fn supersedes(new: &SnapshotHead, old: &SnapshotHead) -> bool {
    let same = new.cluster_id == old.cluster_id;
    same && new.point.index >= old.point.index && (new.panicked.is_none() || old.panicked.is_some())
}

/// Resolves a symbolic link, so that the save replaces its target and the link remains.
fn resolve_links(name: &Path) -> Result<PathBuf, Failure> {
    let wrong = |why: String| Err((WRONG, format!("{}: {why}", name.display())));
    if name.file_name().is_none() || name.is_dir() {
        return wrong("not a file name".to_owned());
    }
    match fs::symlink_metadata(name) {
        Ok(found) if found.is_symlink() => fs::canonicalize(name).or_else(|error| {
            wrong(format!("broken symbolic link ({error}): is a disk not mounted?"))
        }),
        Ok(_) => Ok(name.to_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(name.to_owned()),
        Err(error) => wrong(error.to_string()),
    }
}

/// Identifies the existing file, if there is one (K3).
fn identify(file: &Path) -> Result<Option<Front>, Failure> {
    let wrong = |why: &str| Err((WRONG, format!("{}: {why}", file.display())));
    let found = match fs::metadata(file) {
        Ok(found) => found,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return wrong(&error.to_string()),
    };
    if !found.is_file() {
        return wrong("not a regular file, which an atomic write requires");
    }
    if found.len() == 0 {
        return Ok(None);
    }
    let bytes = FileBytes::open(file);
    let Ok(mut bytes) = bytes else { return wrong("the existing file cannot be read") };
    match front(&mut bytes) {
        Front::Other => wrong(
            "this file is not a snapshot, so it is not replaced. Choose another name, or move the file",
        ),
        front => Ok(Some(front)),
    }
}

/// Opens and locks the temporary file, so that only one save uses it at a time (K4).
fn lock(part: &Path) -> Result<File, Failure> {
    let here = |error: io::Error| (REFUSED, format!("{}: {error}", part.display()));
    loop {
        let mut options = OpenOptions::new();
        let options = options.read(true).write(true).create(true).truncate(false);
        let file = options.mode(OWN).custom_flags(libc::O_NOFOLLOW).open(part).map_err(here)?;
        // Anyone with write access to the directory could have created it.
        file.set_permissions(Permissions::from_mode(OWN)).map_err(here)?;
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            let text = format!("{}: another save is writing it now", part.display());
            return Err((REFUSED, text));
        }
        // The previous holder of the lock may have renamed or removed the file since it was opened.
        let (own, there) = (file.metadata().map_err(here)?, fs::metadata(part));
        if there.is_ok_and(|there| (there.dev(), there.ino()) == (own.dev(), own.ino())) {
            return Ok(file);
        }
    }
}

/// Links the file under an unused name, and returns that name.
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

/// The fallback for a file system without hard links.
fn copy(file: &Path, beside: &Path, no_link: io::Error) -> io::Result<()> {
    if no_link.kind() == io::ErrorKind::AlreadyExists {
        return Err(no_link);
    }
    let mut options = OpenOptions::new();
    let mut to = options.write(true).create_new(true).mode(OWN).open(beside)?;
    let copied = io::copy(&mut File::open(file)?, &mut to).and_then(|_| to.sync_all());
    copied.inspect_err(|_| {
        // A partial copy is useless, and the original is untouched.
        let _ = fs::remove_file(beside);
    })
}

#[cfg(test)]
mod tests;
