//! The service's files in a node's data directory (docs/internals/storage-format.md).

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use server_host::Recording;

use crate::replay;

const SUBDIRECTORY: &str = "server";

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
    data_dir: PathBuf,
    snapshot_index: fn(&str) -> Option<u64>,
}

fn names(directory: &Path) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok())
}

/// The log index in the name of a recording.
fn index(name: &str) -> Option<u64> {
    name.split_once('-').filter(|(digits, _)| digits.len() >= 16)?.0.parse().ok()
}

fn open(path: &Path) -> io::Result<Option<Recording>> {
    match Recording::open(path) {
        Ok(recording) => Ok(Some(recording)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io::Error::other(format!("{}: {error}. {REJOIN}", path.display()))),
    }
}

/// A recording that disappears when it is dropped.
pub(crate) fn temporary(directory: &Path) -> io::Result<Recording> {
    let Draft { recording, path } = Draft::new(directory, 0)?;
    fs::remove_file(path).map(|()| recording)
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

    /// The recordings that were saved under this name.
    pub(crate) fn load(&self, name: &str) -> io::Result<Vec<Recording>> {
        let mut all = Vec::new();
        for directory in &self.directories {
            for number in 0_u64.. {
                let Some(one) = open(&directory.join(format!("{name}.{number}")))? else { break };
                all.push(one);
            }
        }
        Ok(all)
    }

    /// A recording whose name contains this text.
    pub(crate) fn find(&self, text: &str) -> io::Result<Option<Recording>> {
        let find = |it: &PathBuf| Some(it.join(names(it).find(|name| name.contains(text))?));
        self.directories.iter().find_map(find).map_or(Ok(None), |path| open(&path))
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

    /// Removes the recordings up to a result of [`Self::covered`]. After a failure, the next call removes them.
    pub(crate) fn prune(&self, covered: u64) {
        let directory = self.data_dir.join(SUBDIRECTORY);
        let is_old = |name: &String| index(name).is_some_and(|index| index <= covered);
        let old: Vec<_> = names(&directory).filter(is_old).collect();
        // The snapshot's name must be durable first.
        if !old.is_empty() && File::open(&self.data_dir).and_then(|it| it.sync_all()).is_ok() {
            for name in old {
                let _ = fs::remove_file(directory.join(name));
            }
        }
    }
}

/// A recording that no replay uses yet.
#[derive(Debug)]
pub(crate) struct Draft {
    pub(crate) recording: Recording,
    path: PathBuf,
}

impl Draft {
    pub(crate) fn new(directory: &Path, index: u64) -> io::Result<Self> {
        let path = directory.join(format!("{index:016}-{:016x}.part", rand::random::<u64>()));
        Ok(Self { recording: Recording::create(&path)?, path })
    }

    pub(crate) fn discard(self) {
        let _ = fs::remove_file(self.path);
    }

    /// Makes it durable. The name begins with a log index and a hyphen, and gets the first free number.
    pub(crate) fn save(self, name: &str) -> io::Result<Recording> {
        if let Err(error) = self.recording.finish() {
            self.discard();
            return Err(error);
        }
        let (path, mut number) = (|it| self.path.with_file_name(format!("{name}.{it}")), 0_u64);
        while path(number).try_exists()? {
            number += 1;
        }
        fs::rename(&self.path, path(number))?;
        File::open(self.path.with_file_name("."))?.sync_all()?;
        Ok(self.recording)
    }
}
