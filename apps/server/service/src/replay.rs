//! Compares a log replay with the first execution.
//!
//! The hashes of a step cover all earlier steps, so a node stores only those of its last one. It does not sync them.
//! After a power failure, the comparison therefore ends at an earlier step.
//!
//! A node can have several instances of the service, as during a repair or a backup. Only the one that has locked the
//! file writes it. An instance that began beside that one is not a replay, and compares nothing.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use server_host::Step;

use crate::storage::{REJOIN, Storage};
use crate::wire::Take;

pub(crate) const FILE: &str = "last-step";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Mark {
    /// The log index, and the number of earlier steps in that entry.
    position: (u64, u64),
    hashes: [u64; 2],
}

impl Mark {
    fn to_bytes(self) -> [[u8; 8]; 5] {
        let Self { position: (index, step), hashes: [output, calls] } = self;
        [index, step, output, calls, !(index ^ step ^ output ^ calls)].map(u64::to_be_bytes)
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut from = bytes;
        let mark =
            Self { position: (from.u64()?, from.u64()?), hashes: [from.u64()?, from.u64()?] };
        (mark.to_bytes().as_flattened() == bytes).then_some(mark)
    }
}

#[derive(Debug, Default)]
pub(crate) struct ReplayCheck {
    storage: Storage,
    locked: Option<File>,
    /// The steps of earlier processes that this one has not reached, with their files. `None` until they are loaded.
    expected: Option<Vec<(Mark, PathBuf)>>,
    position: Option<(u64, u64)>,
}

impl ReplayCheck {
    pub(crate) fn new(storage: Storage) -> Self {
        Self { storage, ..Self::default() }
    }

    /// Reads the files, once. It creates nothing, because a node restores a backup before it has a data directory.
    pub(crate) fn load(&mut self) {
        if self.expected.is_some() {
            return;
        }
        let expected = self.expected.insert(Vec::new());
        for path in self.storage.directories().iter().map(|it| it.join(FILE)) {
            if self.storage.own().is_some() {
                let file = File::options().write(true).open(&path);
                self.locked = file.ok().filter(|file| file.try_lock().is_ok());
                if self.locked.is_none() {
                    continue;
                }
            }
            let mark = fs::read(&path).ok().and_then(|bytes| Mark::parse(&bytes));
            expected.extend(mark.map(|mark| (mark, path)));
        }
    }

    /// Ends the comparison, because the operator has chosen another history.
    pub(crate) fn abandon(&mut self) {
        self.expected = Some(Vec::new());
    }

    /// Compares or stores a step.
    pub(crate) fn after(&mut self, index: u64, step: Step) -> Result<(), String> {
        self.load();
        let position = (index, self.position.filter(|it| it.0 == index).map_or(0, |it| it.1 + 1));
        let is_first = self.position.replace(position).is_none();
        let mark = Mark { position, hashes: [step.output_hash, step.call_hash] };
        let expected = self.expected.get_or_insert_default();
        for (old, path) in expected.extract_if(.., |(old, _)| old.position <= position) {
            let is_in_snapshot = is_first && old.position.0 < index;
            if old != mark && !is_in_snapshot {
                return Err(format!(
                    "the replay of the log differs from its first execution, at or before entry {}. The server is not \
                     deterministic, a host file has changed of which this node has no copy, or this node stopped \
                     before its last repair was on disk. \
                     {REJOIN}. To accept the different state, which may lack committed writes, delete {}",
                    old.position.0,
                    path.display()
                ));
            }
        }
        if !expected.is_empty() {
            return Ok(());
        }
        self.store(mark)
            .map_err(|error| format!("cannot write server/{FILE} in the data directory: {error}"))
    }

    /// Becomes the writer of the file, unless another instance is.
    pub(crate) fn lock(&mut self) -> io::Result<()> {
        self.load();
        if let Some(own) = self.storage.own().filter(|_| self.locked.is_none()) {
            let path = own.directory()?.join(FILE);
            let file = File::options().write(true).create(true).truncate(false).open(path)?;
            self.locked = file.try_lock().is_ok().then_some(file);
        }
        Ok(())
    }

    fn store(&mut self, mark: Mark) -> io::Result<()> {
        self.lock()?;
        self.locked.as_ref().map_or(Ok(()), |it| it.write_all_at(mark.to_bytes().as_flattened(), 0))
    }
}

#[cfg(test)]
mod tests {
    use app_common::directory::Directory;

    use super::*;

    fn step(call_hash: u64) -> Step {
        let mut step = Step::default();
        step.call_hash = call_hash;
        step
    }

    #[test]
    fn a_backup_after_a_snapshot_install_stores_no_uncommitted_step() {
        let directory = Directory::new(&std::env::temp_dir(), "hovercraft-replay-").unwrap();
        let restore = || {
            let mut check = ReplayCheck::new(Storage::new(directory.path().to_owned(), |_| None));
            check.load();
            check
        };
        let mut old = restore();
        old.after(5, step(1)).unwrap();
        let mut installed = restore();
        drop(old);
        installed.lock().unwrap();
        restore().after(11, step(2)).unwrap();
        drop(installed);
        assert_eq!(restore().after(11, step(3)), Ok(()));
        assert!(restore().after(11, step(4)).is_err());
    }
}
