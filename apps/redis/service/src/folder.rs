//! A private temporary directory, used while a server starts or a snapshot is written.

use std::fs::{self, DirBuilder, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::time::Duration;
use std::{env, io, path};

use redis_machine::wire::SOCKET;

const PREFIX: &str = "hovercraft-rdb-";

/// Removed when it is dropped.
#[derive(Debug)]
pub(crate) struct Folder {
    pub(crate) path: PathBuf,
    /// Locked while the owning node runs.
    open: File,
}

impl Folder {
    pub(crate) fn new() -> io::Result<Self> {
        let path = path::absolute(env::temp_dir())?
            .join(format!("{PREFIX}{:016x}", rand::random::<u64>()));
        DirBuilder::new().mode(0o700).create(&path)?;
        let folder = Self { open: File::open(&path)?, path };
        folder.open.lock()?;
        Ok(folder)
    }

    /// A path that is short enough for a Unix socket, wherever the directory is.
    pub(crate) fn socket(&self) -> String {
        format!("/proc/self/fd/{}/{SOCKET}", self.open.as_raw_fd())
    }

    /// Removes the directories that killed nodes left behind.
    pub(crate) fn remove_abandoned() {
        for entry in fs::read_dir(env::temp_dir()).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let number = name.to_str().and_then(|name| name.strip_prefix(PREFIX));
            let is_ours = number.is_some_and(|number| {
                number.len() == 16 && u64::from_str_radix(number, 16).is_ok()
            });
            let age = || {
                entry.metadata().ok().filter(fs::Metadata::is_dir)?.modified().ok()?.elapsed().ok()
            };
            if is_ours
                && age() > Some(Duration::from_secs(60))
                && File::open(entry.path()).is_ok_and(|open| open.try_lock().is_ok())
            {
                let _ = fs::remove_dir_all(entry.path());
            }
        }
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // The server's fork may have removed it already.
        let _ = fs::remove_dir_all(&self.path);
    }
}
