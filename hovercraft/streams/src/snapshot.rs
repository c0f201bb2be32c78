//! The streams' part of a snapshot (docs/internals/storage-format.md).
//!
//! ```text
//! limit 8 · last generation 8 · count 8, then for each remembered closing: ID 8 · index 8
//! count 8, then for each stream in ascending order:
//!   ID 8 · generation 8 · capacity 8 · drops the oldest 8 · listener's key 8 · first number 8 · count 8 ·
//!   index of the last dropped event 8, then for each event: index 8 · length 4 · key · length 4 · body
//! ```

use std::sync::Arc;

use planted::Bug;
use r2p2::service::{NextPiece, RestoreError, SnapshotReader};

use crate::fields::put_numbers;
use crate::segments::{EVENT_MAX, Stored};
use crate::streams::{CLOSED_SLOTS, Retained, Stream, StreamOptions, Streams};

/// The length from which a piece takes no more events.
const PIECE_LEN: usize = 64 << 10;

/// No counter of a real cluster comes near this, and none that is below it can overflow.
const NUMBER_MAX: u64 = 1 << 62;

/// Serializes a copy of the streams, on the reader's thread.
#[derive(Debug)]
pub struct StreamPieces {
    unread: Option<Streams>,
    /// The streams that are left to write, with the next one at the end.
    rest: Vec<(u64, Arc<Stream>)>,
    /// The stream being written, and its next number.
    current: Option<(Arc<Stream>, u64)>,
    /// The IDs of the streams that are written without events.
    emptied: &'static [u64],
}

impl StreamPieces {
    /// Writes these streams as if they had dropped all their events. Call it before the first piece.
    pub fn omit_events(&mut self, ids: &'static [u64]) {
        self.emptied = ids;
    }
}

impl NextPiece for StreamPieces {
    fn next_piece(&mut self, piece: &mut Vec<u8>) -> bool {
        if let Some(Streams { open, closed, totals, .. }) = self.unread.take() {
            put_numbers(piece, &[totals.bytes_max, totals.opened, closed.len() as u64]);
            for (_, (id, index)) in closed.sorted_by(|&(slot, _)| slot) {
                put_numbers(piece, &[id, index]);
            }
            put_numbers(piece, &[open.len() as u64]);
            self.rest = open.into_descending();
        }
        while piece.len() < PIECE_LEN {
            if let Some((stream, number)) = &mut self.current
                && let Some(Stored { index, key, body }) = stream.get(*number)
            {
                Stored::write(piece, index, key, &[body]);
                *number += 1;
                continue;
            }
            let Some((id, stream)) = self.rest.pop() else { break };
            let Retained { mut first, next, mut dropped_index, .. } = stream.retained;
            if self.emptied.contains(&id) {
                first = next;
                dropped_index = stream.last_index();
            }
            let first = if Bug::SnapshotWithoutEvents.is_planted() { next } else { first };
            let StreamOptions { capacity, drops_oldest, listener } = stream.options;
            put_numbers(piece, &[id, stream.generation, capacity, drops_oldest.into(), listener]);
            put_numbers(piece, &[first, next - first, dropped_index]);
            self.current = Some((stream, first));
        }
        !piece.is_empty()
    }
}

impl Streams {
    /// Captures the streams for a snapshot.
    #[must_use]
    pub fn pieces(&self) -> StreamPieces {
        StreamPieces { unread: Some(self.clone()), rest: Vec::new(), current: None, emptied: &[] }
    }

    /// Reads what [`Self::pieces`] wrote. Memory grows only with the bytes that were read.
    ///
    /// # Errors
    ///
    /// [`RestoreError`] if the bytes are truncated or inconsistent.
    pub fn read(reader: &mut SnapshotReader<'_>) -> Result<Self, RestoreError> {
        let mut streams = Self::default();
        let [bytes_max, opened, closed] = numbers(reader)?;
        reader.check(opened < NUMBER_MAX)?;
        (streams.totals.bytes_max, streams.totals.opened) = (bytes_max, opened);
        for _ in 0..closed {
            let [id, index] = numbers(reader)?;
            reader.check(streams.closed.insert(id % CLOSED_SLOTS, (id, index)).is_none())?;
        }
        let [count] = numbers(reader)?;
        for _ in 0..count {
            let [id] = numbers(reader)?;
            let stream = read_stream(reader)?;
            let reserved = streams.totals.reserved.checked_add(stream.options.reservation());
            reader.check(reserved.is_some() && (1..=opened).contains(&stream.generation))?;
            streams.totals.reserved = reserved.unwrap_or_default();
            reader.check(!streams.is_open(id))?;
            streams.open.insert(id, stream);
        }
        Ok(streams)
    }
}

fn read_stream(reader: &mut SnapshotReader<'_>) -> Result<Stream, RestoreError> {
    let [generation, capacity, drops, listener, first, count, dropped_index] = numbers(reader)?;
    reader.check(drops <= 1 && (1..NUMBER_MAX).contains(&first))?;
    let options = StreamOptions { capacity, drops_oldest: drops == 1, listener };
    let mut stream = Stream::new(options, generation, first, dropped_index);
    let (mut key, mut body, mut last_index) = (Vec::new(), Vec::new(), dropped_index);
    for _ in 0..count {
        let [index] = numbers(reader)?;
        for part in [&mut key, &mut body] {
            let len = u32::from_be_bytes(reader.array()?) as usize;
            reader.check(len <= EVENT_MAX)?;
            part.resize(len, 0);
            reader.fill(part)?;
        }
        let fits = stream.push(index, &key, &[&body]).is_ok() && stream.retained.first == first;
        reader.check(fits && core::mem::replace(&mut last_index, index) <= index)?;
    }
    Ok(stream)
}

fn numbers<const N: usize>(reader: &mut SnapshotReader<'_>) -> Result<[u64; N], RestoreError> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = u64::from_be_bytes(reader.array()?);
    }
    Ok(numbers)
}
