//! The replicated state of a machine's streams (design HC24a).
//!
//! Invariants:
//! - S1. A stream's events have consecutive numbers from 1, and their log indexes never decrease.
//! - S2. The retained events of a stream never exceed its capacity. `reserved` is the sum of all capacities, plus a
//!   fixed amount per stream.
//! - S3. No two openings have the same generation, so a cursor never applies to a reopened stream.
//! - S4. [`Streams::roll_back`] restores the state of the last [`Streams::commit`].
//! - S5. A new stream's `dropped_index` is at least the index at which its ID was last closed. A listener that starts
//!   before that index therefore gets a gap.

use std::sync::Arc;

use r2p2::signed::KeyId;
use thiserror::Error;

use crate::cow_map::CowMap;
use crate::journal::{Change, Journal};
use crate::open::OpenStreams;
use crate::overrun::Overrun;
use crate::segments::{EVENT_MAX, EVENT_OVERHEAD, KEY_MAX, Segments, Stored};
use crate::{Cursor, Event};

/// The default limit on the capacity of all streams together, in bytes.
pub const STREAM_BYTES_MAX: u64 = 1 << 30;

/// The bytes that an open stream reserves in addition to its capacity. This bounds the number of streams.
const STREAM_OVERHEAD: u64 = 1 << 10;

/// The number of closings that are remembered. IDs with the same remainder share a slot.
pub(crate) const CLOSED_SLOTS: u64 = 4_093;

/// How much a stream retains, and who may listen to it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct StreamOptions {
    pub(crate) capacity: u64,
    pub(crate) drops_oldest: bool,
    /// [`KeyId::session_mask`] of the only key that may listen, or 0.
    pub(crate) listener: u64,
}

impl StreamOptions {
    /// Retains the newest events up to this many bytes. A listener that falls further behind gets a gap.
    #[must_use]
    pub const fn newest(bytes: u64) -> Self {
        Self { capacity: bytes, drops_oldest: true, listener: 0 }
    }

    /// Retains each event until the service acknowledges it. At this many bytes, emitting fails.
    #[must_use]
    pub const fn until_acknowledged(bytes: u64) -> Self {
        Self { capacity: bytes, drops_oldest: false, listener: 0 }
    }

    /// Admits only listeners with this client key. Otherwise every client that may read can listen.
    #[must_use]
    pub fn only_for(self, key: KeyId) -> Self {
        Self { listener: key.session_mask(), ..self }
    }

    pub(crate) fn admits(&self, key: Option<KeyId>) -> bool {
        self.listener == 0 || key.map(KeyId::session_mask) == Some(self.listener)
    }

    pub(crate) fn reservation(&self) -> u64 {
        self.capacity.saturating_add(STREAM_OVERHEAD)
    }
}

/// Why a stream was not opened, or an event not emitted. Every node gets the same error at the same call.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum StreamError {
    /// A stream with this ID is open.
    #[error("the stream is already open")]
    AlreadyOpen,
    /// The capacities of all streams would exceed their limit, or the service runs version 0.
    #[error("no room for another stream")]
    NoRoom,
    /// No stream with this ID is open.
    #[error("the stream is not open")]
    NotOpen,
    /// The stream's unacknowledged events leave no room for this one.
    #[error("the stream is full of unacknowledged events")]
    Full,
    /// The event exceeds the stream's capacity or [`EVENT_MAX`], or its key exceeds [`KEY_MAX`].
    #[error("the event is too long")]
    TooLong,
}

/// The range of a stream's retained events.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Retained {
    pub(crate) first: u64,
    pub(crate) next: u64,
    pub(crate) bytes: u64,
    /// The log index of the event before `first`, or 0.
    pub(crate) dropped_index: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Stream {
    pub(crate) options: StreamOptions,
    pub(crate) generation: u64,
    pub(crate) retained: Retained,
    pub(crate) events: Segments,
    pub(crate) overrun: Overrun,
}

impl Stream {
    /// An empty stream, whose next event has the number `first`.
    pub(crate) fn new(
        options: StreamOptions,
        generation: u64,
        first: u64,
        dropped_index: u64,
    ) -> Self {
        let retained = Retained { first, next: first, bytes: 0, dropped_index };
        let (events, overrun) = (Segments::new(options.capacity, first), Overrun::default());
        Self { options, generation, retained, events, overrun }
    }

    /// The retained event with this number.
    pub(crate) fn get(&self, number: u64) -> Option<Stored<'_>> {
        self.events.get(number).filter(|_| number >= self.retained.first)
    }

    /// The number of the first retained event after this log index, or else that of the next event.
    pub(crate) fn first_after(&self, index: u64) -> u64 {
        let (mut low, mut high) = (self.retained.first, self.retained.next);
        while low < high {
            let middle = low.midpoint(high);
            if self.get(middle).is_some_and(|event| event.index <= index) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// The log index of the last event, retained or not, or 0.
    pub(crate) fn last_index(&self) -> u64 {
        self.get(self.retained.next - 1).map_or(self.retained.dropped_index, |event| event.index)
    }

    /// Appends an event, and returns its number.
    #[inline(always)]
    pub(crate) fn push(
        &mut self,
        index: u64,
        key: &[u8],
        body: &[&[u8]],
    ) -> Result<u64, StreamError> {
        let len = key.len() + body.iter().map(|part| part.len()).sum::<usize>();
        let size = (EVENT_OVERHEAD + len) as u64;
        let room = self.options.capacity.checked_sub(size);
        let room = room.filter(|_| len <= EVENT_MAX && key.len() <= KEY_MAX);
        let room = room.ok_or(StreamError::TooLong)?;
        if self.retained.bytes > room {
            self.shrink_to(room, index)?;
        }
        let number = self.retained.next;
        self.events.push(index, key, body);
        (self.retained.next, self.retained.bytes) = (number + 1, self.retained.bytes + size);
        Ok(number)
    }

    /// Drops the oldest events for the entry at `index`, until at most `bytes` are retained.
    #[inline(never)]
    fn shrink_to(&mut self, bytes: u64, index: u64) -> Result<(), StreamError> {
        if !self.options.drops_oldest {
            return Err(StreamError::Full);
        }
        while self.retained.bytes > bytes && self.drop_oldest(Some(index)) {}
        Ok(())
    }

    /// Returns false if there is no event. Its memory stays until the commit (S4).
    #[inline(always)]
    fn drop_oldest(&mut self, emitting: Option<u64>) -> bool {
        let Some(oldest) = self.events.get(self.retained.first) else { return false };
        let retained = &mut self.retained;
        self.overrun.record(retained.first, &oldest, emitting);
        (retained.first, retained.dropped_index) = (retained.first + 1, oldest.index);
        retained.bytes -= oldest.size();
        true
    }
}

/// The totals that opening and closing change.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Totals {
    /// The generation of the last opening.
    pub(crate) opened: u64,
    pub(crate) reserved: u64,
    pub(crate) bytes_max: u64,
}

const EMPTY: Totals = Totals { opened: 0, reserved: 0, bytes_max: STREAM_BYTES_MAX };

/// An earlier value, for [`Streams::roll_back`].
#[derive(Clone, Debug)]
enum Undo {
    Retained(u64, Retained),
    Stream(u64, Option<Arc<Stream>>),
    Totals(Totals),
    Closed(u64, Option<(u64, u64)>),
}

/// Saves a stream's range before a change (S4).
#[inline(always)]
fn save_retained(undo: &mut Vec<Undo>, id: u64, stream: &Stream) {
    if !matches!(undo.last(), Some(Undo::Retained(last, _)) if *last == id) {
        // `push` would build the value on the stack, and stall on copying it.
        undo.extend(core::iter::once_with(|| Undo::Retained(id, stream.retained)));
    }
}

/// Lists a changed stream if the commit can free some of its memory.
#[inline(always)]
fn note_freeable(to_free: &mut Vec<u64>, id: u64, stream: &Stream) {
    if stream.events.can_free_before(stream.retained.first) && to_free.last() != Some(&id) {
        to_free.push(id);
    }
}

/// All streams of a machine. A clone takes microseconds, because it shares all but the newest events.
#[derive(Clone, Debug)]
pub struct Streams {
    pub(crate) open: OpenStreams,
    /// The ID and the log index of each slot's last closing.
    pub(crate) closed: CowMap<(u64, u64)>,
    pub(crate) totals: Totals,
    pub(crate) journal: Journal,
    undo: Vec<Undo>,
    /// The streams in which the commit frees memory.
    to_free: Vec<u64>,
}

impl Default for Streams {
    fn default() -> Self {
        let (open, closed, journal, undo, to_free) = Default::default();
        Self { open, closed, totals: EMPTY, journal, undo, to_free }
    }
}

impl Streams {
    /// The number of open streams.
    #[must_use]
    pub fn count(&self) -> usize {
        self.open.len()
    }

    /// The bytes that the open streams have reserved.
    #[must_use]
    pub fn reserved(&self) -> u64 {
        self.totals.reserved
    }

    /// Whether no stream was ever opened, and the limit is the default.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.totals == EMPTY
    }

    /// Whether a stream with this ID is open.
    #[must_use]
    pub fn is_open(&self, id: u64) -> bool {
        self.open.get(id).is_some()
    }

    /// Replaces the limit [`STREAM_BYTES_MAX`]. Open streams are kept.
    pub fn set_bytes_max(&mut self, bytes: u64) {
        self.undo.push(Undo::Totals(self.totals));
        self.totals.bytes_max = bytes;
    }

    /// Opens a stream, and reserves its capacity.
    ///
    /// # Errors
    ///
    /// [`StreamError::AlreadyOpen`] or [`StreamError::NoRoom`].
    pub fn open(&mut self, id: u64, options: StreamOptions) -> Result<(), StreamError> {
        if self.is_open(id) {
            return Err(StreamError::AlreadyOpen);
        }
        let reserved = self.totals.reserved.checked_add(options.reservation());
        let reserved = reserved.filter(|&it| it <= self.totals.bytes_max);
        let reserved = reserved.ok_or(StreamError::NoRoom)?;
        self.undo.extend([Undo::Totals(self.totals), Undo::Stream(id, None)]);
        (self.totals.opened, self.totals.reserved) = (self.totals.opened + 1, reserved);
        let dropped_index = self.closed.get(id % CLOSED_SLOTS).map_or(0, |it| it.1); // S5
        self.open.insert(id, Stream::new(options, self.totals.opened, 1, dropped_index));
        self.journal.record(id, &Change::Open(options));
        Ok(())
    }

    /// Whether this ID is known to have been closed after this log index.
    pub(crate) fn was_closed_after(&self, id: u64, index: u64) -> bool {
        self.closed.get(id % CLOSED_SLOTS).is_some_and(|&(closed, at)| closed == id && at > index)
    }

    /// Closes a stream in the entry at `index`, and drops its events. Returns whether it was open.
    pub fn close(&mut self, id: u64, index: u64) -> bool {
        let Some(stream) = self.open.remove(id) else { return false };
        self.undo.push(Undo::Totals(self.totals));
        self.totals.reserved -= stream.options.reservation();
        self.undo.push(Undo::Stream(id, Some(stream)));
        let slot = id % CLOSED_SLOTS;
        self.undo.push(Undo::Closed(slot, self.closed.insert(slot, (id, index))));
        self.journal.record(id, &Change::Close(index));
        true
    }

    /// The most bytes of key and body that the next event may have. It is 0 if the stream is not open.
    #[must_use]
    pub fn room(&self, id: u64) -> usize {
        let Some(stream) = self.open.get(id) else { return 0 };
        let used = if stream.options.drops_oldest { 0 } else { stream.retained.bytes };
        let free = usize::try_from(stream.options.capacity - used).unwrap_or(usize::MAX);
        free.saturating_sub(EVENT_OVERHEAD).min(EVENT_MAX)
    }

    /// The bytes of a stream's retained events, each with its [`EVENT_OVERHEAD`].
    #[must_use]
    pub fn retained_bytes(&self, id: u64) -> u64 {
        self.open.get(id).map_or(0, |stream| stream.retained.bytes)
    }

    /// Appends an event of the entry at `index`, and returns its number. Its body is the concatenation of `body`.
    ///
    /// # Errors
    ///
    /// [`StreamError::NotOpen`], [`StreamError::Full`] or [`StreamError::TooLong`].
    #[inline(always)]
    pub fn emit(
        &mut self,
        id: u64,
        index: u64,
        key: &[u8],
        body: &[&[u8]],
    ) -> Result<u64, StreamError> {
        let stream = self.open.get_mut(id).ok_or(StreamError::NotOpen)?;
        save_retained(&mut self.undo, id, stream);
        let first = stream.retained.first;
        let number = stream.push(index, key, body)?;
        if stream.retained.first != first {
            note_freeable(&mut self.to_free, id, stream);
        }
        if self.journal.is_recording() {
            self.journal.record_last_event(id, stream);
        }
        Ok(number)
    }

    /// Drops the events up to this number.
    pub fn acknowledge(&mut self, id: u64, number: u64) {
        if let Some(stream) = self.open.get_mut(id) {
            save_retained(&mut self.undo, id, stream);
            while stream.retained.first <= number && stream.drop_oldest(None) {}
            note_freeable(&mut self.to_free, id, stream);
        }
        self.journal.record(id, &Change::Acknowledge(number));
    }

    /// Drops the oldest events until at most this many bytes are retained.
    pub fn shrink(&mut self, id: u64, bytes: u64) {
        while let Some(stream) = self.open.get(id).filter(|stream| stream.retained.bytes > bytes) {
            self.acknowledge(id, stream.retained.first);
        }
    }

    /// Drops the events of the entries before this log index.
    pub fn drop_before(&mut self, id: u64, index: u64) {
        if let Some(stream) = self.open.get(id) {
            self.acknowledge(id, stream.first_after(index.saturating_sub(1)) - 1);
        }
    }

    /// Keeps the changes of the current call.
    #[inline]
    pub fn commit(&mut self) {
        if !self.undo.is_empty() {
            self.undo.clear();
            self.journal.commit();
            if !self.to_free.is_empty() {
                self.free_dropped();
            }
        }
    }

    #[inline(never)]
    fn free_dropped(&mut self) {
        while let Some(id) = self.to_free.pop() {
            if let Some(stream) = self.open.get_mut(id) {
                stream.events.free_before(stream.retained.first);
            }
        }
    }

    /// Takes back the changes of the current call.
    pub fn roll_back(&mut self) {
        while let Some(undo) = self.undo.pop() {
            match undo {
                Undo::Retained(id, retained) => {
                    if let Some(stream) = self.open.get_mut(id) {
                        (stream.retained, stream.overrun) = (retained, Overrun::default());
                        stream.events.truncate(retained.next);
                    }
                }
                Undo::Stream(id, Some(stream)) => {
                    self.open.insert(id, Arc::unwrap_or_clone(stream))
                }
                Undo::Stream(id, None) => _ = self.open.remove(id),
                Undo::Closed(slot, Some(closing)) => _ = self.closed.insert(slot, closing),
                Undo::Closed(slot, None) => _ = self.closed.remove(slot),
                Undo::Totals(totals) => self.totals = totals,
            }
        }
        self.to_free.clear();
        self.journal.roll_back();
    }

    /// Copies the retained events of a stream, for tests. Their cursors name this cluster.
    #[must_use]
    pub fn events(&self, cluster: u64, id: u64) -> Vec<Event> {
        let Some(stream) = self.open.get(id) else { return Vec::new() };
        let event = |number| {
            let Stored { index, key, body } = stream.get(number)?;
            let is_last = stream.get(number + 1).is_none_or(|next| next.index != index);
            let cursor =
                Cursor { cluster, stream: id, generation: stream.generation, number, index };
            Some(Event { cursor, index, is_last, key: key.to_vec(), body: body.to_vec() })
        };
        (stream.retained.first..stream.retained.next).filter_map(event).collect()
    }
}
