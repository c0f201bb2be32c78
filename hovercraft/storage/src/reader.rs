//! Reads the log's complete batches in order, and classifies what follows the last one (HC15b).
//!
//! Invariants:
//! - R1. An incomplete write is corrupt if a sector of a later write shows that it was synced. Otherwise it is torn,
//!   and so are all later writes: none of them was reported as durable.
//! - R2. A batch is atomic. An unfinished batch is dropped when the next one starts.

use core::ops::Range;

use planted::Plant;

use crate::error::{Damage, StorageError};
use crate::files::Files;
use crate::identity::Identity;
use crate::sector::{Extent, PAYLOAD, SECTOR};

/// Bytes read at a time. Also the number of bytes checked in each file that the log has not reached.
const WINDOW: usize = 128 << 10;

/// Reads the log from the start of a file.
pub(crate) struct Reader<'a, F> {
    files: F,
    identity: &'a Identity,
    /// Where the next write begins, and where the last file ends.
    pub(crate) position: u64,
    end: u64,
    /// The first invalid sector of the last write.
    stopped_at: u64,
    window: Vec<u8>,
    held: Range<u64>,
    batch: Vec<u8>,
}

impl<'a, F: Files> Reader<'a, F> {
    /// Creates a reader for the files with these numbers.
    pub(crate) fn new(files: F, identity: &'a Identity, numbers: &Range<u64>) -> Self {
        let (position, end) =
            (numbers.start * identity.file_bytes, numbers.end * identity.file_bytes);
        let (window, batch) = (vec![0; WINDOW], Vec::new());
        Self { files, identity, position, end, stopped_at: position, window, held: 0..0, batch }
    }

    /// The records of the next batch, and where it begins.
    pub(crate) fn next_batch(&mut self) -> Result<Option<(u64, &[u8])>, StorageError> {
        let mut began = None;
        while let Some(write) = self.next_write()? {
            began = if write.begins { Some(write.position) } else { began };
            if let Some(began) = began.filter(|_| write.ends) {
                return Ok(Some((began, &self.batch)));
            }
        }
        Ok(None)
    }

    fn next_write(&mut self) -> Result<Option<Extent>, StorageError> {
        let position = self.position;
        self.stopped_at = position;
        let Some((write, _)) =
            self.sector(position)?.filter(|(write, _)| write.position == position)
        else {
            return Ok(None);
        };
        if write.begins {
            self.batch.clear(); // R2
        }
        let mut left = write.len;
        for at in (position..write.end()).step_by(SECTOR) {
            self.stopped_at = at;
            let Some((_, from)) = self.sector(at)?.filter(|(of, _)| *of == write) else {
                return Ok(None);
            };
            let len = left.min(PAYLOAD);
            self.batch.extend_from_slice(&self.window[from..from + len]);
            left -= len;
        }
        self.position = write.end();
        Ok(Some(write))
    }

    /// The write that the sector at a position belongs to, and the sector's offset in the window.
    fn sector(&mut self, at: u64) -> Result<Option<(Extent, usize)>, StorageError> {
        if at >= self.end {
            return Ok(None);
        }
        if !self.held.contains(&at) {
            let (name, offset) = self.identity.locate(at);
            let len = self.files.read(name, offset, &mut self.window)?;
            if len < SECTOR {
                return Err(Damage::new(name, offset, "the file is truncated").into());
            }
            self.held = at..at + (len - len % SECTOR) as u64;
        }
        let from = usize::try_from(at - self.held.start).unwrap_or(0);
        Ok(Extent::of(self.identity, at, &self.window[from..from + SECTOR])
            .map(|write| (write, from)))
    }

    /// The size of the torn writes after the last batch, or zero if there are none (R1).
    pub(crate) fn torn(&mut self) -> Result<usize, StorageError> {
        let file_bytes = self.identity.file_bytes;
        let next_file = (self.position / file_bytes + 1) * file_bytes;
        let fronts =
            (next_file / file_bytes..self.end / file_bytes).map(|number| number * file_bytes);
        let fronts = fronts.map(|front| front..front + file_bytes.min(WINDOW as u64));
        let ranges = core::iter::once(self.position..next_file).chain(fronts);
        let mut torn = 0;
        for at in ranges.flat_map(|range| range.step_by(SECTOR)) {
            let Some((write, from)) = self.sector(at)? else { continue };
            let synced = write.synced_before(at, &self.window[from..from + SECTOR]);
            let was_in_flight = (self.position..next_file).contains(&write.position)
                && synced.is_none_or(|synced| synced <= self.position);
            if was_in_flight && !planted::is(Plant::Hc15Torn) {
                torn = usize::try_from(write.end() - self.position).unwrap_or(0).max(torn);
            } else if !planted::is(Plant::Hc15Damage) {
                let (name, offset) = self.identity.locate(self.stopped_at);
                let what = "this sector has changed since it was synced, and later writes follow";
                return Err(Damage::new(name, offset, what).into());
            }
        }
        Ok(torn)
    }
}
