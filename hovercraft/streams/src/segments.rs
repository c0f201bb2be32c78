//! The events of one stream, in segments that clones share.
//!
//! Invariants:
//! - G1. The segments hold consecutive numbers. Only the last one can be empty.
//! - G2. Only the last segment changes. It is never shared, so an append needs no atomic operation.
//! - G3. The last segment is shorter than `segment_len`, which bounds the bytes that a clone copies.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::fields::{Fields, length_field, put_bytes};

/// The longest key of an event, in bytes.
pub const KEY_MAX: usize = u16::MAX as usize;

/// The longest event, in bytes of key and body.
pub const EVENT_MAX: usize = 4 << 20;

/// The bytes that an event occupies in its stream, in addition to its key and body.
pub const EVENT_OVERHEAD: usize = 20;

/// An event in a stream: log index 8 · key length 4 · key · body length 4 · body.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Stored<'a> {
    pub(crate) index: u64,
    pub(crate) key: &'a [u8],
    pub(crate) body: &'a [u8],
}

impl<'a> Stored<'a> {
    #[inline(always)]
    pub(crate) fn write(out: &mut Vec<u8>, index: u64, key: &[u8], body: &[&[u8]]) {
        let mut head = [0; 12];
        head[..8].copy_from_slice(&index.to_be_bytes());
        head[8..].copy_from_slice(&length_field(key.len()));
        out.extend_from_slice(&head);
        out.extend_from_slice(key);
        put_bytes(out, body);
    }

    #[inline]
    pub(crate) fn read(fields: &mut Fields<'a>) -> Option<Self> {
        Some(Self { index: fields.u64()?, key: fields.bytes()?, body: fields.bytes()? })
    }

    pub(crate) fn size(&self) -> u64 {
        (EVENT_OVERHEAD + self.key.len() + self.body.len()) as u64
    }
}

#[derive(Clone, Debug, Default)]
struct Segment {
    /// The number of its first event.
    first: u64,
    offsets: Vec<u32>,
    bytes: Vec<u8>,
}

impl Segment {
    /// The number after its last event.
    #[inline]
    fn end(&self) -> u64 {
        self.first + self.offsets.len() as u64
    }

    /// Removes all events, and keeps their memory. The next event gets the number `first`.
    fn restart_at(&mut self, first: u64) {
        self.first = first;
        self.offsets.clear();
        self.bytes.clear();
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Segments {
    /// The segments before `last`, oldest first.
    full: Arc<VecDeque<Arc<Segment>>>,
    last: Segment,
    /// A freed segment, so that a warm stream does not allocate.
    spare: Option<Arc<Segment>>,
    /// A segment of this many bytes takes no more events.
    segment_len: usize,
}

impl Segments {
    /// Empty segments for a stream that retains `capacity` bytes, and whose next event has the number `first`.
    pub(crate) fn new(capacity: u64, first: u64) -> Self {
        let segment_len = usize::try_from(capacity / 8).unwrap_or(usize::MAX).clamp(256, 64 << 10);
        let last = Segment { first, ..Segment::default() };
        Self { full: Arc::default(), last, spare: None, segment_len }
    }

    /// Appends an event under the next number.
    #[inline(always)]
    pub(crate) fn push(&mut self, index: u64, key: &[u8], body: &[&[u8]]) {
        let last = &mut self.last;
        last.offsets.push(u32::try_from(last.bytes.len()).unwrap_or(u32::MAX));
        Stored::write(&mut last.bytes, index, key, body);
        if last.bytes.len() >= self.segment_len {
            self.begin_segment();
        }
    }

    /// G3.
    #[cold]
    fn begin_segment(&mut self) {
        let mut full =
            self.spare.take().filter(|it| Arc::strong_count(it) == 1).unwrap_or_default();
        let next = Arc::make_mut(&mut full);
        next.restart_at(self.last.end());
        // Growing by steps would copy the events. The margin is for the event that exceeds `segment_len`.
        next.bytes.reserve(self.segment_len + self.segment_len / 8);
        next.offsets.reserve(self.last.offsets.len());
        core::mem::swap(next, &mut self.last);
        Arc::make_mut(&mut self.full).push_back(full);
    }

    #[inline(always)]
    pub(crate) fn get(&self, number: u64) -> Option<Stored<'_>> {
        // Most lookups are for the oldest event or for one of the newest.
        let segment = match self.full.front() {
            _ if number >= self.last.first => &self.last,
            Some(oldest) if number < oldest.end() => oldest,
            _ => self.search(number)?,
        };
        let place = usize::try_from(number.checked_sub(segment.first)?).ok()?;
        Stored::read(&mut Fields(&segment.bytes[*segment.offsets.get(place)? as usize..]))
    }

    /// The first full segment that ends after this number.
    #[inline(never)]
    fn search(&self, number: u64) -> Option<&Segment> {
        self.full.get(self.full.partition_point(|it| it.end() <= number)).map(Arc::as_ref)
    }

    /// Whether all events of the oldest segment are below this number.
    #[inline(always)]
    pub(crate) fn can_free_before(&self, number: u64) -> bool {
        self.full.front().map_or(&self.last, |oldest| oldest).end() <= number
    }

    /// Frees the segments whose events are all below this number.
    pub(crate) fn free_before(&mut self, number: u64) {
        while self.full.front().is_some_and(|oldest| oldest.end() <= number) {
            let freed = Arc::make_mut(&mut self.full).pop_front();
            if freed.as_ref().is_some_and(|it| Arc::strong_count(it) == 1 && self.is_reusable(it)) {
                self.spare = freed;
            }
        }
        let end = self.last.end();
        if end <= number {
            if !self.is_reusable(&self.last) {
                self.last = Segment::default();
            }
            self.last.restart_at(end);
        }
    }

    /// A long event must not leave its memory behind.
    fn is_reusable(&self, segment: &Segment) -> bool {
        segment.bytes.capacity() <= 4 * self.segment_len
    }

    /// Removes the events from this number on.
    pub(crate) fn truncate(&mut self, number: u64) {
        while number < self.last.first {
            let Some(before) = Arc::make_mut(&mut self.full).pop_back() else {
                unreachable!("S4: event {number} was freed before its commit")
            };
            self.last = Arc::unwrap_or_clone(before);
        }
        let count = usize::try_from(number - self.last.first).unwrap_or(usize::MAX);
        if let Some(&offset) = self.last.offsets.get(count) {
            self.last.bytes.truncate(offset as usize);
            self.last.offsets.truncate(count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: [u8; 5_000] = [7; _];

    #[test]
    fn g3_a_clone_shares_a_long_event() {
        let mut segments = Segments::new(0, 1);
        segments.push(1, b"", &[&LONG]);
        let body_of = |it: &Segments| it.get(1).map(|event| event.body.as_ptr());
        assert!(body_of(&segments).is_some());
        assert_eq!(body_of(&segments.clone()), body_of(&segments));
    }

    #[test]
    fn a_long_event_that_was_taken_back_leaves_no_memory_behind() {
        let mut segments = Segments::new(0, 1);
        for number in 1..4 {
            segments.push(number, b"short", &[]);
            segments.push(number, b"", &[&LONG]);
            segments.truncate(number + 1);
        }
        assert_eq!((segments.full.len(), segments.last.offsets.len()), (0, 3));
        segments.free_before(4);
        assert!(segments.last.bytes.capacity() < LONG.len());
        segments.push(9, b"next", &[]);
        assert_eq!((segments.get(3), segments.get(4).map(|it| it.index)), (None, Some(9)));
    }
}
