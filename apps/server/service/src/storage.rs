//! The service's files in a node's data directory (docs/internals/storage-format.md).

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::replay;

pub(crate) const SUBDIRECTORY: &str = "server";

/// What to do about a data directory whose log cannot be replayed.
pub(crate) const REJOIN: &str = "If a majority of the nodes is running, move this node's data directory aside and \
                                 start the node again. For `recover`, try the directories one at a time";

/// Where the service keeps what a log replay needs besides the log. The default keeps nothing.
#[derive(Clone, Debug, Default)]
pub struct Storage {
    /// The subdirectories that are read, in this order.
    directories: Vec<PathBuf>,
    own: Option<Own>,
}

/// The data directory of the running node.
#[derive(Clone, Debug)]
pub(crate) struct Own {
    pub(crate) data_dir: PathBuf,
    snapshot_index: fn(&str) -> Option<u64>,
}

pub(crate) fn names(directory: &Path) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok())
}

/// The log index in the name of a recording.
pub(crate) fn index(name: &str) -> Option<u64> {
    name.split_once('-').filter(|(digits, _)| digits.len() >= 16)?.0.parse().ok()
}

impl Storage {
    /// For a node with this data directory. `snapshot_index` returns the log index of a complete snapshot from its file
    /// name, and `None` for other names.
    #[must_use]
    pub fn new(data_dir: PathBuf, snapshot_index: fn(&str) -> Option<u64>) -> Self {
        let directories = vec![data_dir.join(SUBDIRECTORY)];
        Self { directories, own: Some(Own { data_dir, snapshot_index }) }
    }

    /// For a recovery from the data directories of one cluster. The one whose log is executed comes first.
    #[must_use]
    pub fn read_only(data_dirs: &[PathBuf]) -> Self {
        Self { directories: data_dirs.iter().map(|it| it.join(SUBDIRECTORY)).collect(), own: None }
    }

    /// Removes the service's files from a data directory whose log is gone. Files that cannot be removed stay.
    pub fn clear(data_dir: &Path) {
        let directory = data_dir.join(SUBDIRECTORY);
        for name in names(&directory).filter(|it| it == replay::FILE || index(it).is_some()) {
            let _ = fs::remove_file(directory.join(name));
        }
        let _ = File::open(directory).and_then(|it| it.sync_all());
    }

    pub(crate) fn directories(&self) -> &[PathBuf] {
        &self.directories
    }

    pub(crate) fn own(&self) -> Option<&Own> {
        self.own.as_ref()
    }
}

impl Own {
    /// Creates the subdirectory if it is missing.
    pub(crate) fn directory(&self) -> io::Result<PathBuf> {
        let path = self.data_dir.join(SUBDIRECTORY);
        match DirBuilder::new().mode(0o700).create(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => created.and_then(|()| File::open(&self.data_dir)?.sync_all())?,
        }
        Ok(path)
    }

    /// The index of the oldest snapshot. No replay begins before it.
    pub(crate) fn covered(&self) -> Option<u64> {
        names(&self.data_dir).filter_map(|name| (self.snapshot_index)(&name)).min()
    }
}
