//! Snapshots on disk. They have the same format as the files of `hovercraft-ctl snapshot save`.
//!
//! Invariant: a snapshot gets its final name only when all its bytes are durable. The previous snapshot is removed only
//! when that name is durable (HC15a).

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use hovercraft::snapshot::{SnapshotError, SnapshotHead};
use planted::Plant;
use r2p2::service::Snapshot;

use crate::error::{Damage, StorageError};
use crate::files::{Files, Name, Point};
use crate::ledger::Ledger;

/// Bytes read or written at a time.
const CHUNK: usize = 256 << 10;

/// Bytes between two syncs. A log sync may have to wait for all unflushed snapshot data.
const SYNC_EVERY: u64 = 1 << 20;

/// Writes snapshots.
#[derive(Debug)]
pub struct Saver<F> {
    pub(crate) files: F,
    pub(crate) ledger: Ledger,
}

/// The result of saving a snapshot.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Saved {
    /// The snapshot is durable and has this many bytes.
    Written(u64),
    /// The snapshot on disk covers at least as much, or the caller cancelled.
    Unwanted,
    /// The disk has no space for the snapshot, or the service's reader unwound with an I/O error.
    NoRoom,
}

impl From<&SnapshotHead> for Point {
    fn from(head: &SnapshotHead) -> Self {
        Self { index: head.point.index, term: head.point.term }
    }
}

impl<F: Files> Saver<F> {
    /// Writes the snapshot that ends with the entry at `point`. Stops early if `go_on` returns false.
    ///
    /// # Errors
    ///
    /// Any I/O error except a full disk. The directory must not be written afterwards.
    ///
    /// # Panics
    ///
    /// If `bytes` panics.
    pub fn save(
        &mut self,
        point: Point,
        bytes: &mut dyn Snapshot,
        go_on: impl Fn() -> bool,
    ) -> Result<Saved, StorageError> {
        let saved = self.save_checked(point, bytes, go_on, |_| true)?;
        Ok(saved.unwrap_or_else(|| resume_unwind(Box::new("the snapshot's reader panicked"))))
    }

    /// Like [`Self::save`], but lets `check` read the written file before it replaces anything. Returns `None` if `check`
    /// returns false or `bytes` panics. The directory then keeps its snapshot and its log.
    ///
    /// A snapshot that the writer waits for is not checked, because the stored log does not lead to its state.
    ///
    /// # Errors
    ///
    /// As [`Self::save`].
    pub fn save_checked(
        &mut self,
        point: Point,
        bytes: &mut dyn Snapshot,
        go_on: impl Fn() -> bool,
        check: impl FnOnce(&mut dyn Snapshot) -> bool,
    ) -> Result<Option<Saved>, StorageError> {
        let (covered, _) = self.ledger.accounts().snapshot.unwrap_or_default();
        self.ledger.accounts().saving = true;
        let saved = if point.index <= covered.index {
            Some(Saved::Unwanted)
        } else {
            match self.write(point, bytes, go_on, check) {
                Err(error) if error.is_full() => Some(Saved::NoRoom),
                saved => saved?,
            }
        };
        if let Some(Saved::Written(len)) = saved {
            self.files.sync_folder()?;
            self.ledger.accounts().snapshot = Some((point, len));
            self.files.remove(Name::Snapshot(covered))?;
            self.files.sync_folder()?;
        } else {
            self.files.remove(Name::NewSnapshot)?;
        }
        let mut accounts = self.ledger.accounts();
        (accounts.saving, accounts.no_snapshot) = (false, saved == Some(Saved::NoRoom));
        accounts.is_unbounded = saved.is_none();
        Ok(saved)
    }

    fn passes(&self, check: impl FnOnce(&mut dyn Snapshot) -> bool) -> Result<bool, StorageError> {
        let mut accounts = self.ledger.accounts();
        if accounts.awaited > accounts.covered() {
            return Ok(true);
        }
        accounts.is_unbounded = true;
        drop(accounts);
        read_file(&self.files, Name::NewSnapshot, |bytes| Ok(check(bytes)))
    }

    fn write(
        &mut self,
        point: Point,
        bytes: &mut dyn Snapshot,
        go_on: impl Fn() -> bool,
        check: impl FnOnce(&mut dyn Snapshot) -> bool,
    ) -> Result<Option<Saved>, StorageError> {
        self.files.create(Name::NewSnapshot)?;
        let (mut piece, mut written, mut synced) = (vec![0; CHUNK], 0, 0);
        loop {
            let len = match catch_unwind(AssertUnwindSafe(|| bytes.read(&mut piece))) {
                Ok(0) => break,
                Ok(len) => len,
                // `Snapshot::read` cannot otherwise report that the service lacks space for its snapshot.
                Err(cause) if cause.is::<std::io::Error>() => return Ok(Some(Saved::NoRoom)),
                Err(_) => return Ok(None),
            };
            if !go_on() {
                return Ok(Some(Saved::Unwanted));
            }
            self.files.write(Name::NewSnapshot, written, &piece[..len])?;
            written += len as u64;
            if written >= synced + SYNC_EVERY {
                self.files.sync(Name::NewSnapshot)?;
                synced = written;
            }
        }
        if !planted::is(Plant::Hc15Rename) {
            self.files.sync(Name::NewSnapshot)?;
        }
        if !self.passes(check)? {
            return Ok(None);
        }
        self.files.rename(Name::NewSnapshot, Name::Snapshot(point))?;
        Ok(Some(Saved::Written(written)))
    }
}

/// The bytes of a file, and the error that ended them, if any.
struct Bytes<F> {
    files: F,
    name: Name,
    /// The number of bytes returned so far.
    offset: u64,
    piece: Vec<u8>,
    unread: core::ops::Range<usize>,
    error: Option<StorageError>,
}

impl<F: Files> Snapshot for Bytes<F> {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        if self.unread.is_empty() {
            let read = self.files.read(self.name, self.offset, &mut self.piece);
            self.unread = 0..read.map_err(|error| self.error = Some(error)).unwrap_or(0);
        }
        let len = self.unread.len().min(buffer.len());
        buffer[..len].copy_from_slice(&self.piece[self.unread.start..][..len]);
        self.unread.start += len;
        self.offset += len as u64;
        len
    }
}

/// Passes the bytes of the snapshot at `point` to `read`, and returns its result.
///
/// # Errors
///
/// [`StorageError::Damaged`] with the offset at which `read` failed, or an I/O error.
pub fn read_snapshot<T>(
    files: &impl Files,
    point: Point,
    read: impl FnOnce(&mut dyn Snapshot) -> Result<T, SnapshotError>,
) -> Result<T, StorageError> {
    read_file(files, Name::Snapshot(point), read)
}

fn read_file<T>(
    files: &impl Files,
    name: Name,
    read: impl FnOnce(&mut dyn Snapshot) -> Result<T, SnapshotError>,
) -> Result<T, StorageError> {
    let mut bytes = Bytes {
        files: files.clone(),
        name,
        offset: 0,
        piece: vec![0; CHUNK],
        unread: 0..0,
        error: None,
    };
    let made = read(&mut bytes);
    match bytes.error {
        Some(error) => Err(error),
        None => made.map_err(|error| Damage::new(name, bytes.offset, error).into()),
    }
}
