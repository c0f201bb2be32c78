//! An in-memory data directory with only the guarantees of a real disk, for tests, fuzzers and the simulator.
//!
//! After a power failure, any subset of the unsynced changes remains. Each unsynced sector holds the result of any
//! write, or garbage. Each name change is either applied or lost. A failed sync has the same effect on its file, and
//! the next sync succeeds.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::error::StorageError;
use crate::files::{Files, Name};
use crate::sector::SECTOR;

/// A simulated disk. Clones share the same disk.
#[derive(Clone, Debug)]
pub struct SimulatedDisk(Arc<Mutex<State>>);

#[derive(Clone, Debug, Default)]
struct State {
    files: BTreeMap<u64, File>,
    made: u64,
    names: BTreeMap<Name, u64>,
    synced_names: BTreeMap<Name, u64>,
    unsynced: Vec<Change>,
    /// The number of changes that still succeed.
    changes_left: Option<u64>,
    full: bool,
    sync_fails: bool,
    syncs: u64,
    random: u64,
}

/// Atomically removes one name and adds another.
#[derive(Clone, Copy, Debug)]
struct Change(Option<Name>, Option<(Name, u64)>);

#[derive(Clone, Debug, Default)]
struct File {
    bytes: Vec<u8>,
    synced_len: usize,
    /// The offset and the previous contents of each write since the last sync.
    before: Vec<(usize, Vec<u8>)>,
}

impl SimulatedDisk {
    /// Creates an empty disk. `seed` determines the effects of power failures.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State { random: seed, ..State::default() })))
    }

    /// Creates an independent disk with the same contents. Power failures affect the two disks differently.
    #[must_use]
    pub fn copy(&self) -> Self {
        draw(&mut self.state().random, 1);
        Self(Arc::new(Mutex::new(self.state().clone())))
    }

    /// Simulates a process exit: after this many writes, syncs and name changes, all further ones fail. `None` disables
    /// this.
    pub fn end_after(&self, changes: Option<u64>) {
        self.state().changes_left = changes;
    }

    /// Sets whether the disk is full, so that no file can grow.
    pub fn set_full(&self, full: bool) {
        self.state().full = full;
    }

    /// Whether the disk is full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.state().full
    }

    /// Sets whether the next sync of a file fails.
    pub fn fail_sync(&self, fails: bool) {
        self.state().sync_fails = fails;
    }

    /// The number of times that a file was synced.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.state().syncs
    }

    /// Simulates a power failure and a restart.
    pub fn cut_power(&self) {
        let state = &mut *self.state();
        for change in state.unsynced.drain(..) {
            if draw(&mut state.random, 2) == 0 {
                change.apply(&mut state.synced_names);
            }
        }
        state.names = state.synced_names.clone();
        state.files.values_mut().for_each(|file| file.tear(&mut state.random));
        state.changes_left = None;
    }

    /// Corrupts a file, if it exists, by changing its bytes directly.
    pub fn spoil(&self, name: Name, spoil: impl FnOnce(&mut Vec<u8>)) {
        if let Ok(file) = self.state().file(name) {
            spoil(&mut file.bytes);
            file.settle();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(
        &self,
        doing: &'static str,
        name: Option<Name>,
        change: impl FnOnce(&mut State) -> Result<(), ErrorKind>,
    ) -> Result<(), StorageError> {
        let state = &mut *self.state();
        let done =
            if state.changes_left == Some(0) { Err(ErrorKind::Interrupted) } else { change(state) };
        state.changes_left = state.changes_left.map(|left| left.saturating_sub(1));
        done.map_err(|kind| StorageError::io(doing, name)(kind.into()))
    }
}

/// A number below `bound`.
fn draw(random: &mut u64, bound: usize) -> usize {
    *random =
        random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    (*random >> 33) as usize % bound
}

impl Change {
    fn apply(self, names: &mut BTreeMap<Name, u64>) {
        names.retain(|name, _| Some(*name) != self.0);
        names.extend(self.1);
    }
}

impl State {
    fn file(&mut self, name: Name) -> Result<&mut File, ErrorKind> {
        self.names.get(&name).and_then(|file| self.files.get_mut(file)).ok_or(ErrorKind::NotFound)
    }

    fn name(&mut self, change: Change) -> Result<(), ErrorKind> {
        change.apply(&mut self.names);
        self.unsynced.push(change);
        Ok(())
    }
}

impl File {
    fn settle(&mut self) {
        self.before.clear();
        self.synced_len = self.bytes.len();
    }

    fn tear(&mut self, random: &mut u64) {
        while let Some((offset, before)) = self.before.pop() {
            let percent = [0, 10, 50, 90, 100][draw(random, 5)];
            for (sector, old) in self.bytes[offset..].chunks_mut(SECTOR).zip(before.chunks(SECTOR))
            {
                if draw(random, 100) < percent {
                    let from = if draw(random, 20) == 0 { draw(random, old.len()) } else { 0 };
                    sector[from..old.len()].copy_from_slice(&old[from..]);
                }
            }
        }
        if draw(random, 2) == 0 {
            self.bytes.truncate(self.synced_len);
        }
        self.settle();
    }
}

impl Files for SimulatedDisk {
    fn list(&mut self) -> Result<Vec<(Name, u64)>, StorageError> {
        let state = self.state();
        Ok(state
            .names
            .iter()
            .map(|(name, file)| (*name, state.files[file].bytes.len() as u64))
            .collect())
    }

    fn read(&mut self, name: Name, offset: u64, buffer: &mut [u8]) -> Result<usize, StorageError> {
        let mut state = self.state();
        let file =
            state.file(name).map_err(|kind| StorageError::io("read", Some(name))(kind.into()))?;
        let rest = usize::try_from(offset)
            .ok()
            .and_then(|from| file.bytes.get(from..))
            .unwrap_or_default();
        let len = rest.len().min(buffer.len());
        buffer[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }

    fn create(&mut self, name: Name) -> Result<(), StorageError> {
        self.change("make", Some(name), |state| {
            state.made += 1;
            state.files.insert(state.made, File::default());
            state.name(Change(None, Some((name, state.made))))
        })
    }

    fn write(&mut self, name: Name, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        self.change("write", Some(name), |state| {
            let (full, from) =
                (state.full, usize::try_from(offset).map_err(|_| ErrorKind::FileTooLarge)?);
            let (file, to) = (state.file(name)?, from + bytes.len());
            let more = to.saturating_sub(file.bytes.len());
            if full && more > 0 {
                return Err(ErrorKind::StorageFull);
            }
            file.bytes.append(&mut vec![0; more]);
            file.before.push((from, file.bytes[from..to].to_vec()));
            file.bytes[from..to].copy_from_slice(bytes);
            Ok(())
        })
    }

    fn sync(&mut self, name: Name) -> Result<(), StorageError> {
        self.change("sync", Some(name), |state| {
            if core::mem::take(&mut state.sync_fails) {
                let mut random = state.random;
                state.file(name)?.tear(&mut random);
                return Err(ErrorKind::Other);
            }
            state.syncs += 1;
            state.file(name).map(File::settle)
        })
    }

    fn rename(&mut self, from: Name, to: Name) -> Result<(), StorageError> {
        self.change("rename", Some(from), |state| {
            let file = *state.names.get(&from).ok_or(ErrorKind::NotFound)?;
            state.name(Change(Some(from), Some((to, file))))
        })
    }

    fn remove(&mut self, name: Name) -> Result<(), StorageError> {
        self.change("remove", Some(name), |state| state.name(Change(Some(name), None)))
    }

    fn sync_folder(&mut self) -> Result<(), StorageError> {
        self.change("sync", None, |state| {
            state.unsynced.clear();
            state.synced_names = state.names.clone();
            state.files.retain(|file, _| state.names.values().any(|named| named == file));
            Ok(())
        })
    }
}
