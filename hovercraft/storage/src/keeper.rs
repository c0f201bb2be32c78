//! Files of the log come and go: made ahead of the writer, used again when a snapshot covers them.
//!
//! Invariants:
//! - K1. The writer gets a file only when all its bytes and its name are durable: so its syncs have no metadata to write, and a full disk is met
//!   here first.
//! - K2. The folder is synced after each change: whatever a power cut leaves, the numbers have no gap.

use crate::error::StorageError;
use crate::files::{Files, Name};
use crate::ledger::Ledger;

/// Bytes written and synced at a time: a sync of the log waits for all that the disk has not flushed.
const ZEROS: usize = 256 << 10;

/// Who minds the files.
#[derive(Debug)]
pub struct Keeper<F> {
    pub(crate) files: F,
    pub(crate) ledger: Ledger,
    pub(crate) file_bytes: u64,
}

impl<F: Files> Keeper<F> {
    /// Does one thing, if there is one and the disk has room for it; whether it did.
    ///
    /// # Errors
    ///
    /// What the system refuses, but for room. The folder is not to be written any more.
    pub fn step(&mut self) -> Result<bool, StorageError> {
        let books = self.ledger.books();
        let (unneeded, wanted) = (books.unneeded(), books.wants_file());
        let (next, adds) = (Name::Log(books.numbers.end), !books.has_enough());
        drop(books);
        let done = match unneeded {
            Some(oldest) if adds => self.files.rename(Name::Log(oldest), next),
            Some(oldest) => self.files.remove(Name::Log(oldest)),
            None if wanted => self.make(next),
            None => return Ok(false),
        };
        if done.as_ref().is_err_and(StorageError::is_full) {
            self.ledger.books().no_file = true;
            return self.files.remove(Name::NewLog).map(|()| false);
        }
        done?;
        self.files.sync_folder()?;
        let mut books = self.ledger.books();
        books.numbers.start += u64::from(unneeded.is_some());
        books.numbers.end += u64::from(adds);
        books.marks.retain(|mark| Some(mark.0) != unneeded);
        books.no_file &= books.wants_file();
        Ok(true)
    }

    fn make(&mut self, name: Name) -> Result<(), StorageError> {
        self.files.create(Name::NewLog)?;
        let len = usize::try_from(self.file_bytes).unwrap_or(0);
        let zeros = vec![0; len.min(ZEROS)];
        for offset in (0..len).step_by(ZEROS) {
            self.files.write(Name::NewLog, offset as u64, &zeros[..ZEROS.min(len - offset)])?;
            self.files.sync(Name::NewLog)?;
        }
        self.files.rename(Name::NewLog, name)
    }
}
