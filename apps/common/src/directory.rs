//! A private directory that does not outlive its process for long, even after `kill -9`.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::{self, Path, PathBuf};
use std::time::Duration;

/// A younger directory may not be locked yet, if it is empty.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// A directory that is removed when it is dropped.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    /// Locked while the owner runs.
    open: File,
}

impl Directory {
    /// Creates a directory in `parent`, whose name is `prefix` and 16 random digits.
    ///
    /// # Errors
    ///
    /// It cannot be created or locked.
    pub fn new(parent: &Path, prefix: &str) -> io::Result<Self> {
        let path = path::absolute(parent)?.join(format!("{prefix}{:016x}", rand::random::<u64>()));
        DirBuilder::new().mode(0o700).create(&path)?;
        let directory = Self { open: File::open(&path)?, path };
        directory.open.lock()?;
        Ok(directory)
    }

    /// Its absolute path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// A path to `name` that is short enough for a Unix socket, wherever the directory is.
    #[must_use]
    pub fn short_path(&self, name: &str) -> String {
        format!("/proc/self/fd/{}/{name}", self.open.as_raw_fd())
    }

    /// Removes the directories that killed processes left behind.
    pub fn remove_abandoned(parent: &Path, prefix: &str) {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let number = name.to_str().and_then(|name| name.strip_prefix(prefix));
            let is_ours = number.is_some_and(|number| {
                number.len() == 16 && u64::from_str_radix(number, 16).is_ok()
            });
            let age = || {
                entry.metadata().ok().filter(fs::Metadata::is_dir)?.modified().ok()?.elapsed().ok()
            };
            let is_used = || fs::read_dir(entry.path()).is_ok_and(|mut it| it.next().is_some());
            if is_ours
                && age().is_some_and(|age| age > ABANDONED_AFTER || is_used())
                && File::open(entry.path()).is_ok_and(|open| open.try_lock().is_ok())
            {
                let _ = fs::remove_dir_all(entry.path());
            }
        }
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // A child process may have removed it already.
        let _ = fs::remove_dir_all(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_young_directory_is_removed_if_it_has_files_and_no_owner() {
        let parent = Directory::new(&std::env::temp_dir(), "directory-test-").unwrap();
        let owned = Directory::new(parent.path(), "a-").unwrap();
        let [left, new] = [1, 2].map(|it| parent.path().join(format!("a-{it:016x}")));
        for path in [&left.join("files"), &owned.path().join("files"), &new] {
            fs::create_dir_all(path).unwrap();
        }
        Directory::remove_abandoned(parent.path(), "a-");
        assert_eq!([owned.path(), &left, &new].map(Path::exists), [true, false, true]);
    }
}
