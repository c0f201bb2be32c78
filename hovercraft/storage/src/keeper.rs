//! Manages log files: preallocates them ahead of the writer, and reuses those that a snapshot covers.
//!
//! Invariants:
//! - K1. The writer gets a file only when its contents and its name are durable. The writer's syncs therefore write no
//!   metadata, and a full disk is detected here first.
//! - K2. The directory is synced after each change, so the file numbers have no gap after a power failure.

use crate::error::StorageError;
use crate::files::{Files, Name};
use crate::ledger::Ledger;

/// Bytes written and synced at a time. A log sync waits for all data that the disk has not flushed.
const ZEROS: usize = 256 << 10;

/// Preallocates, reuses and removes log files.
#[derive(Debug)]
pub struct Keeper<F> {
    pub(crate) files: F,
    pub(crate) ledger: Ledger,
    pub(crate) file_bytes: u64,
}

impl<F: Files> Keeper<F> {
    /// Performs one pending operation if the disk has space for it. Returns whether it did.
    ///
    /// # Errors
    ///
    /// Any I/O error except a full disk. The directory must not be written afterwards.
    pub fn step(&mut self) -> Result<bool, StorageError> {
        let accounts = self.ledger.accounts();
        let (unneeded, wanted) = (accounts.unneeded(), accounts.wants_file());
        let (next, adds) = (Name::Log(accounts.numbers.end), !accounts.has_enough());
        drop(accounts);
        let done = match unneeded {
            Some(oldest) if adds => self.files.rename(Name::Log(oldest), next),
            Some(oldest) => self.files.remove(Name::Log(oldest)),
            None if wanted => self.make(next),
            None => return Ok(false),
        };
        if done.as_ref().is_err_and(StorageError::is_full) {
            self.ledger.accounts().no_file = true;
            return self.files.remove(Name::NewLog).map(|()| false);
        }
        done?;
        self.files.sync_folder()?;
        let mut accounts = self.ledger.accounts();
        accounts.numbers.start += u64::from(unneeded.is_some());
        accounts.numbers.end += u64::from(adds);
        accounts.marks.retain(|mark| Some(mark.file) != unneeded);
        accounts.no_file &= accounts.wants_file();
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
