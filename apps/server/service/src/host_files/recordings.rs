//! The recordings in a node's data directory (docs/internals/storage-format.md).

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use server_host::Recording;

use crate::storage::{Own, REJOIN, SUBDIRECTORY, Storage, index, names};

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
    /// The recordings that were saved under this name.
    pub(crate) fn load(&self, name: &str) -> io::Result<Vec<Recording>> {
        let mut all = Vec::new();
        for directory in self.directories() {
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
        self.directories().iter().find_map(find).map_or(Ok(None), |path| open(&path))
    }
}

impl Own {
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
