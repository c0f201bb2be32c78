//! A data directory in the file system, locked by one process.
//!
//! The log is written with `O_DIRECT` if the file system supports it, and through the page cache otherwise. The bytes
//! and the syncs are the same in both cases.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{Advice, OFlags};

use crate::error::StorageError;
use crate::files::{Files, Name};
use crate::sector::BLOCK;

/// A data directory. It stays locked until the last clone is dropped or the process exits.
#[derive(Debug)]
pub struct Folder {
    shared: Arc<Shared>,
    /// The most recently used file.
    open: Option<(Name, Use, File)>,
    /// A buffer for direct I/O, which must be page-aligned.
    aligned: Vec<u8>,
}

#[derive(Debug)]
struct Shared {
    path: PathBuf,
    directory: File,
    direct: AtomicBool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Use {
    Read,
    Write,
    WriteDirectly,
}

impl Folder {
    /// Opens and locks the directory for a node. A missing directory is created, accessible only to this user.
    ///
    /// # Errors
    ///
    /// [`StorageError::Taken`], or an I/O error.
    pub fn take(path: &Path) -> Result<Self, StorageError> {
        let made = std::path::absolute(path).and_then(|path| make(&path));
        made.map_err(StorageError::io("make", None))?;
        Self::lock(path, File::try_lock)
    }

    /// Opens the directory for reading. No node may be running on it.
    ///
    /// # Errors
    ///
    /// [`StorageError::Taken`], or an I/O error.
    pub fn look_at(path: &Path) -> Result<Self, StorageError> {
        Self::lock(path, File::try_lock_shared)
    }

    fn lock(
        path: &Path,
        lock: fn(&File) -> Result<(), TryLockError>,
    ) -> Result<Self, StorageError> {
        let directory =
            OpenOptions::new().read(true).custom_flags(flag(OFlags::DIRECTORY)).open(path);
        let directory = directory.map_err(StorageError::io("open", None))?;
        lock(&directory).map_err(|error| match error {
            TryLockError::WouldBlock => StorageError::Taken,
            TryLockError::Error(cause) => StorageError::io("lock", None)(cause),
        })?;
        let shared = Shared { path: path.to_owned(), directory, direct: AtomicBool::new(true) };
        Ok(Self { shared: Arc::new(shared), open: None, aligned: Vec::new() })
    }

    /// Whether log writes bypass the page cache.
    #[must_use]
    pub fn is_direct(&self) -> bool {
        self.shared.direct.load(Ordering::Relaxed)
    }

    /// Makes later log writes use the page cache.
    pub fn use_page_cache(&self) {
        self.shared.direct.store(false, Ordering::Relaxed);
    }

    /// Whether the file system is in memory, so that a power failure loses all data.
    #[must_use]
    pub fn is_volatile(&self) -> bool {
        const TMPFS: i128 = 0x0102_1994;
        const RAMFS: i128 = 0x8584_58f6;
        let about = rustix::fs::fstatfs(&self.shared.directory);
        about.is_ok_and(|about| [TMPFS, RAMFS].contains(&about.f_type.into()))
    }

    /// Drops the files from the page cache, so that the next read comes from the disk.
    ///
    /// # Errors
    ///
    /// An I/O error.
    pub fn drop_cached(&mut self) -> Result<(), StorageError> {
        for (name, _) in self.list()? {
            let failed = StorageError::io("read", Some(name));
            let file = self.file(name, Use::Read).map_err(&failed)?;
            rustix::fs::fadvise(file, 0, None, Advice::DontNeed)
                .map_err(|error| failed(error.into()))?;
        }
        Ok(())
    }

    /// The free space, in bytes.
    ///
    /// # Errors
    ///
    /// The directory no longer exists.
    pub fn free(&self) -> Result<u64, StorageError> {
        // Query by path: writes to an open file still succeed after the directory has been deleted.
        let about = rustix::fs::statvfs(self.path(Name::Identity)).map_err(io::Error::from);
        let about = about.map_err(StorageError::io("find", Some(Name::Identity)))?;
        Ok(about.f_bavail.saturating_mul(about.f_frsize))
    }

    fn path(&self, name: Name) -> PathBuf {
        self.shared.path.join(name.to_string())
    }

    fn file(&mut self, name: Name, wanted: Use) -> io::Result<&File> {
        let open = match self.open.take().filter(|open| (open.0, open.1) == (name, wanted)) {
            Some(open) => open,
            None => {
                let flags = if wanted == Use::WriteDirectly { flag(OFlags::DIRECT) } else { 0 };
                let mut options = OpenOptions::new();
                options.read(true).write(wanted != Use::Read).custom_flags(flags);
                (name, wanted, options.open(self.path(name))?)
            }
        };
        Ok(&self.open.insert(open).2)
    }

    fn write_directly(&mut self, name: Name, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut room = core::mem::take(&mut self.aligned);
        room.resize(room.len().max(bytes.len() + BLOCK), 0);
        let from = room.as_ptr().align_offset(BLOCK);
        let aligned = &mut room[from..from + bytes.len()];
        aligned.copy_from_slice(bytes);
        let written =
            self.file(name, Use::WriteDirectly).and_then(|file| file.write_all_at(aligned, offset));
        self.aligned = room;
        written
    }
}

fn flag(flag: OFlags) -> i32 {
    flag.bits().cast_signed()
}

/// Creates the directory and its ancestors, and syncs the parent of each.
fn make(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| !path.exists()) else { return Ok(()) };
    make(parent)?;
    // Recursive mode tolerates another process creating the directory at the same time.
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    File::open(parent)?.sync_all()
}

impl Clone for Folder {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), open: None, aligned: Vec::new() }
    }
}

impl Files for Folder {
    fn list(&mut self) -> Result<Vec<(Name, u64)>, StorageError> {
        let mut all = Vec::new();
        for entry in fs::read_dir(&self.shared.path).map_err(StorageError::io("list", None))? {
            let entry = entry.map_err(StorageError::io("list", None))?;
            if let Some(name) = entry.file_name().to_str().and_then(Name::parse) {
                let about =
                    fs::metadata(entry.path()).map_err(StorageError::io("read", Some(name)))?;
                all.push((name, about.len()));
            }
        }
        all.sort_unstable();
        Ok(all)
    }

    fn read(&mut self, name: Name, offset: u64, buffer: &mut [u8]) -> Result<usize, StorageError> {
        let failed = StorageError::io("read", Some(name));
        let file = self.file(name, Use::Read).map_err(&failed)?;
        let mut filled = 0;
        while filled < buffer.len() {
            match file.read_at(&mut buffer[filled..], offset + filled as u64).map_err(&failed)? {
                0 => break,
                len => filled += len,
            }
        }
        Ok(filled)
    }

    fn create(&mut self, name: Name) -> Result<(), StorageError> {
        self.remove(name)?;
        let created =
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(self.path(name));
        created.map(drop).map_err(StorageError::io("make", Some(name)))
    }

    fn write(&mut self, name: Name, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        let failed = StorageError::io("write", Some(name));
        if matches!(name, Name::Log(_) | Name::NewLog) && self.is_direct() {
            match self.write_directly(name, offset, bytes) {
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => self.use_page_cache(),
                written => return written.map_err(failed),
            }
        }
        self.file(name, Use::Write)
            .and_then(|file| file.write_all_at(bytes, offset))
            .map_err(failed)
    }

    fn sync(&mut self, name: Name) -> Result<(), StorageError> {
        let failed = StorageError::io("sync", Some(name));
        // Sync the descriptor that wrote. Only that one is sure to receive a write-back error.
        let wrote = self.open.as_ref().filter(|open| open.0 == name).map(|open| open.1);
        let file = self.file(name, wrote.unwrap_or(Use::Write)).map_err(&failed)?;
        file.sync_data().map_err(|cause| {
            // Linux marks the failed pages as clean. Drop them, so that the next start reads what is on the disk.
            let _ = rustix::fs::fadvise(file, 0, None, Advice::DontNeed);
            failed(cause)
        })
    }

    fn rename(&mut self, from: Name, to: Name) -> Result<(), StorageError> {
        self.open = None;
        fs::rename(self.path(from), self.path(to)).map_err(StorageError::io("rename", Some(from)))
    }

    fn remove(&mut self, name: Name) -> Result<(), StorageError> {
        self.open = None;
        match fs::remove_file(self.path(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(StorageError::io("remove", Some(name))),
        }
    }

    fn sync_folder(&mut self) -> Result<(), StorageError> {
        self.shared.directory.sync_all().map_err(StorageError::io("sync", None))
    }
}
