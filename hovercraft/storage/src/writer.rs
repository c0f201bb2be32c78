//! Writes the log. All pending records form one batch, which takes one write and one sync in each file that it touches.
//!
//! Invariants:
//! - W1. Nothing is reported as durable before it was synced, or at any time after a failed sync (HC15c).
//! - W2. A batch that continues after a snapshot waits until that snapshot is durable.
//! - W3. The first batch that starts in a file, and the first batch after a start, repeat all state except the entries.
//! - W4. A write fills a file only if the next file exists. A reader can therefore detect that the newest files are
//!   missing.

use hovercraft::disk::{Record, Write};
use planted::Plant;
use raft_core::ids::{LogIndex, Seq};

use crate::error::StorageError;
use crate::files::{Files, Point};
use crate::identity::Identity;
use crate::ledger::Ledger;
use crate::record::{FoundEntry, Standing, Stored};
use crate::sector::{Extent, PAYLOAD, SECTOR};

/// A batch accepts no more records once it has this many bytes.
const BATCH_MAX: usize = 4 << 20;

/// Writes the log.
#[derive(Debug)]
pub struct Writer<F> {
    files: F,
    ledger: Ledger,
    identity: Identity,
    /// The state after all pushed records.
    standing: Standing,
    position: u64,
    /// The file in which this process last repeated that state.
    marked: Option<u64>,
    batch: Option<Batch>,
    records: Vec<u8>,
    sectors: Vec<u8>,
    /// Nothing relies on the contents of the last write.
    sealed: bool,
    failed: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Batch {
    done: Flushed,
    mark: Option<(u64, LogIndex)>,
    behind: LogIndex,
    /// The record bytes that are on disk. `None` before the first attempt.
    written: Option<usize>,
}

/// A batch that is durable.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Flushed {
    /// The highest sequence number in the batch, or zero if there is none.
    pub seq: Seq,
    /// The number of entries in the batch.
    pub entries: u64,
    /// The batch's size on disk.
    pub bytes: u64,
}

impl<F: Files> Writer<F> {
    pub(crate) fn new(files: F, ledger: Ledger, identity: Identity, standing: Standing) -> Self {
        let position = ledger.accounts().position;
        let (records, sectors, sealed, failed) = (Vec::new(), Vec::new(), false, false);
        Self {
            files,
            ledger,
            identity,
            standing,
            position,
            marked: None,
            batch: None,
            records,
            sectors,
            sealed,
            failed,
        }
    }

    /// Whether [`Self::push`] may be called.
    #[must_use]
    pub fn takes_more(&self) -> bool {
        self.batch.is_none_or(|batch| batch.written.is_none() && self.records.len() < BATCH_MAX)
    }

    /// Whether [`Self::flush`] has something to do.
    #[must_use]
    pub fn has_batch(&self) -> bool {
        self.batch.is_some()
    }

    /// Bytes of records that wait for [`Self::flush`].
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.batch.map_or(0, |batch| self.records.len() - batch.written.unwrap_or(0))
    }

    /// Adds a record to the batch.
    ///
    /// # Panics
    ///
    /// If the batch accepts no more records, or the record is invalid at this point in the log.
    pub fn push(&mut self, write: &Write) {
        assert!(self.takes_more(), "a batch that is being written is closed");
        let membership;
        let record = match write.what {
            Record::Membership(ref one) => {
                membership = one.to_bytes();
                Stored::Membership(&membership)
            }
            Record::Vote { term, vote } => Stored::Vote(term, vote),
            Record::Committed(index) => Stored::Committed(index),
            Record::Entry { index, ref entry, ref bytes } => {
                Stored::Entry(FoundEntry { index, entry, bytes })
            }
            Record::Behind { index, term } => Stored::Behind(Point { index, term }),
        };
        let batch = self.begin();
        batch.done.seq = batch.done.seq.max(write.seq);
        match record {
            Stored::Entry(_) => batch.done.entries += 1,
            Stored::Behind(point) => batch.behind = point.index,
            _ => {}
        }
        assert_eq!(self.standing.follow(&record), Ok(()), "what is written can be read");
        record.write(&mut self.records);
        self.sealed = false;
    }

    /// Appends a write with no new data, unless the last write is one. Corruption of the earlier writes can then no
    /// longer be mistaken for a torn write.
    pub fn seal(&mut self) {
        if !self.sealed && self.batch.is_none() {
            self.begin();
            self.sealed = true;
        }
    }

    fn begin(&mut self) -> &mut Batch {
        self.batch.get_or_insert_with(|| {
            self.records.clear();
            let file = self.position / self.identity.file_bytes;
            let is_first = self.marked.replace(file) != Some(file);
            if is_first {
                self.standing.restate(&mut self.records); // W3
            }
            Batch { mark: is_first.then_some((file, self.standing.last.index)), ..Batch::default() }
        })
    }

    /// Makes the batch durable.
    ///
    /// Returns `None` if there is no batch, or if the batch is waiting for a file, a snapshot or free space. Call it
    /// again later in that case.
    ///
    /// # Errors
    ///
    /// Any I/O error except a full disk.
    ///
    /// # Panics
    ///
    /// If an earlier call failed (W1).
    pub fn flush(&mut self) -> Result<Option<Flushed>, StorageError> {
        assert!(!self.failed, "W1: a write that failed is not tried again");
        let Some(mut batch) = self.batch.take() else { return Ok(None) };
        if !self.write(&mut batch).inspect_err(|_| self.failed = true)? {
            self.batch = Some(batch);
            return Ok(None);
        }
        if let Some(mark) = batch.mark {
            let marks = &mut self.ledger.accounts().marks;
            // A reader begins at a file's first mark.
            if marks.last().is_none_or(|last| last.0 < mark.0) {
                marks.push(mark);
            }
        }
        Ok(Some(batch.done))
    }

    /// Writes as much of the batch as possible. Returns whether it is complete.
    fn write(&mut self, batch: &mut Batch) -> Result<bool, StorageError> {
        let written = batch.written.get_or_insert(0);
        while self.may_write(batch.behind) {
            let (name, offset) = self.identity.locate(self.position);
            let room = usize::try_from(self.identity.file_bytes - offset).unwrap_or(0);
            let rest = &self.records[*written..];
            let len = rest.len().min(room / SECTOR * PAYLOAD);
            let extent = Extent {
                position: self.position,
                len,
                begins: *written == 0,
                ends: len == rest.len(),
            };
            if extent.end() / self.identity.file_bytes >= self.ledger.accounts().numbers.end {
                return Ok(false); // W4
            }
            extent.write(&self.identity, &rest[..len], &mut self.sectors);
            match self.files.write(name, offset, &self.sectors) {
                // A copy-on-write file system cannot reserve space.
                Err(error) if error.is_full() => {
                    self.ledger.accounts().no_write = true;
                    return Ok(false);
                }
                written => written?,
            }
            match self.files.sync(name) {
                Err(_) if planted::is(Plant::Hc15Again) => self.files.sync(name)?,
                synced => synced?,
            }
            (self.position, *written) = (extent.end(), *written + len);
            batch.done.bytes += extent.bytes() as u64;
            let mut accounts = self.ledger.accounts();
            (accounts.position, accounts.no_write) = (self.position, false);
            if extent.ends {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn may_write(&self, behind: LogIndex) -> bool {
        let mut accounts = self.ledger.accounts();
        accounts.awaited = behind;
        behind <= accounts.covered()
            && self.position / self.identity.file_bytes < accounts.numbers.end
    }
}
