//! Writes the log. All pending records form one batch, which takes one write and one sync in each file that it touches.
//!
//! [`Writer::flush`] writes one batch at a time. For overlapping writes, call [`Writer::start_write`], perform each
//! write on its own thread, and then call [`Writer::finish_write`] and [`Writer::poll_durable`].
//!
//! Invariants:
//! - W1. Nothing is reported as durable before it was synced, or at any time after a failed sync (HC15c).
//! - W2. A batch that continues after a snapshot waits until that snapshot is durable.
//! - W3. The first batch that starts in a file, and the first batch after a start, repeat all state except the entries.
//! - W4. A write fills a file only if the next file exists. A reader can therefore detect that the newest files are
//!   missing.
//! - W5. Batches are reported as durable in order. All writes in flight lie in one file.

use std::collections::VecDeque;

use hovercraft::disk::{Record, Write};
use raft_core::ids::{LogIndex, Seq};

use crate::error::StorageError;
use crate::files::{Files, Point};
use crate::identity::Identity;
use crate::ledger::{Ledger, Mark};
use crate::log_write::{LogWrite, Performed};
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
    /// Where the next write begins.
    position: u64,
    /// The file in which this process last repeated that state.
    marked: Option<u64>,
    batch: Option<Batch>,
    records: Vec<u8>,
    /// The writes that have started and are not yet reported, oldest first.
    in_flight: VecDeque<InFlight>,
    /// Buffers of finished writes.
    buffers: Vec<Vec<u8>>,
    /// Nothing relies on the contents of the last write.
    sealed: bool,
    failed: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Batch {
    done: Flushed,
    mark: Option<(u64, LogIndex)>,
    behind: LogIndex,
    /// The record bytes whose writes have started. `None` before the first attempt.
    written: Option<usize>,
}

#[derive(Debug)]
struct InFlight {
    extent: Extent,
    /// The batch that ends with this write.
    ends: Option<Batch>,
    is_synced: bool,
    /// It has found the disk full. No new write starts until it is synced.
    was_refused: bool,
    /// The write itself, until it is tried again.
    retry: Option<LogWrite>,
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
        Self {
            files,
            ledger,
            identity,
            standing,
            position,
            marked: None,
            batch: None,
            records: Vec::new(),
            in_flight: VecDeque::new(),
            buffers: Vec::new(),
            sealed: false,
            failed: false,
        }
    }

    /// Whether [`Self::push`] may be called.
    #[must_use]
    pub fn takes_more(&self) -> bool {
        let is_open = |batch: Batch| batch.written.is_none() && self.records.len() < BATCH_MAX;
        self.batch.is_none_or(is_open) && self.refused().next().is_none()
    }

    /// Whether [`Self::flush`] has something to do.
    #[must_use]
    pub fn has_batch(&self) -> bool {
        self.batch.is_some() || self.refused().next().is_some()
    }

    /// Bytes of records that wait for [`Self::flush`].
    #[must_use]
    pub fn waiting(&self) -> usize {
        let unwritten = |batch: Batch| self.records.len() - batch.written.unwrap_or(0);
        self.batch.map_or(0, unwritten) + self.refused().map(|it| it.extent.len).sum::<usize>()
    }

    fn refused(&self) -> impl Iterator<Item = &InFlight> {
        self.in_flight.iter().filter(|write| write.was_refused && !write.is_synced)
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
        if !self.sealed && self.batch.is_none() && self.in_flight.is_empty() {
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
        loop {
            if let Some(flushed) = self.poll_durable() {
                return Ok(Some(flushed));
            }
            let Some(write) = self.start_write() else { return Ok(None) };
            let performed = write.perform(&mut self.files);
            if !self.finish_write(performed)? {
                return Ok(None);
            }
        }
    }

    /// Returns the next write. The caller performs it, and passes the result to [`Self::finish_write`].
    ///
    /// Returns `None` if there is no batch, or if the batch is waiting for a file, a snapshot or an earlier write.
    pub fn start_write(&mut self) -> Option<LogWrite> {
        if self.failed {
            return None;
        }
        if self.refused().next().is_some() {
            return self.in_flight.iter_mut().find_map(|write| write.retry.take());
        }
        let mut batch = self.batch?;
        let written = batch.written.unwrap_or(0);
        let (name, offset) = self.identity.locate(self.position);
        let room = usize::try_from(self.identity.file_bytes - offset).unwrap_or(0);
        let rest = &self.records[written..];
        let len = rest.len().min(room / SECTOR * PAYLOAD);
        let extent =
            Extent { position: self.position, len, begins: written == 0, ends: len == rest.len() };
        let synced = self.in_flight.front().map_or(self.position, |write| write.extent.position);
        if synced < self.position && (offset == 0 || !extent.can_overlap()) {
            return None; // W5, and S3 of the sectors
        }
        if !self.may_write(batch.behind, &extent) {
            self.batch = Some(Batch { written: Some(written), ..batch });
            return None;
        }
        let mut sectors = self.buffers.pop().unwrap_or_default();
        extent.write(&self.identity, &rest[..len], synced, &mut sectors);
        self.position = extent.end();
        batch.written = Some(written + len);
        batch.done.bytes += extent.bytes() as u64;
        self.batch = (!extent.ends).then_some(batch);
        let ends = extent.ends.then_some(batch);
        self.in_flight.push_back(InFlight {
            extent,
            ends,
            is_synced: false,
            was_refused: false,
            retry: None,
        });
        Some(LogWrite { position: extent.position, name, offset, sectors })
    }

    /// Takes the result of a write, in any order. Returns false if the disk was full. [`Self::start_write`] then returns
    /// that write again.
    ///
    /// # Errors
    ///
    /// The write's I/O error. No write starts or becomes durable afterwards (W1).
    ///
    /// # Panics
    ///
    /// If the write is not from this writer.
    pub fn finish_write(&mut self, performed: Performed) -> Result<bool, StorageError> {
        let Performed { write, result } = performed;
        let is_synced = result.inspect_err(|_| self.failed = true)?;
        let started = self.in_flight.iter_mut().find(|it| it.extent.position == write.position);
        let Some(started) = started else { unreachable!("a write is in flight until it ends") };
        started.is_synced = is_synced;
        if is_synced {
            self.buffers.push(write.sectors);
        } else {
            (started.was_refused, started.retry) = (true, Some(write));
        }
        self.ledger.accounts().no_write = self.refused().next().is_some();
        Ok(is_synced)
    }

    /// Returns the next batch that has become durable, together with all batches before it (W5).
    pub fn poll_durable(&mut self) -> Option<Flushed> {
        while let Some(write) = self.in_flight.pop_front_if(|write| write.is_synced && !self.failed)
        {
            let mut accounts = self.ledger.accounts();
            accounts.position = write.extent.end();
            let padding_before = accounts.padding;
            accounts.padding += write.extent.padding();
            let Some(batch) = write.ends else { continue };
            // A reader begins at a file's first mark.
            if let Some((file, last)) = batch.mark
                && accounts.marks.last().is_none_or(|mark| mark.file < file)
            {
                accounts.marks.push(Mark { file, last, padding_before });
            }
            return Some(batch.done);
        }
        None
    }

    /// Closes the file of the last [`Self::flush`]. An open file would keep its space after it is removed.
    pub(crate) fn close_file(&mut self) {
        self.files = self.files.clone();
    }

    /// W2 and W4.
    fn may_write(&self, behind: LogIndex, extent: &Extent) -> bool {
        let mut accounts = self.ledger.accounts();
        accounts.awaited = behind;
        behind <= accounts.covered()
            && extent.end() / self.identity.file_bytes < accounts.numbers.end
    }
}
