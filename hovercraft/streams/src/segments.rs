//! The events of one stream, in segments that clones share.
//!
//! Invariants:
//! - G1. The segments hold consecutive numbers, and none is empty.
//! - G2. Only the last segment changes, so a clone makes the writer copy at most that one.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::fields::{Fields, put_bytes, put_numbers};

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
    pub(crate) fn write(out: &mut Vec<u8>, index: u64, key: &[u8], body: &[&[u8]]) {
        put_numbers(out, &[index]);
        put_bytes(out, &[key]);
        put_bytes(out, body);
    }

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
    fn end(&self) -> u64 {
        self.first + self.offsets.len() as u64
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Segments {
    segments: VecDeque<Arc<Segment>>,
    /// An empty segment, so that a warm stream does not allocate.
    spare: Option<Arc<Segment>>,
    /// A segment of this many bytes takes no more events.
    segment_len: usize,
}

impl Segments {
    /// Empty segments for a stream that retains `capacity` bytes.
    pub(crate) fn new(capacity: u64) -> Self {
        let segment_len = usize::try_from(capacity / 8).unwrap_or(usize::MAX).clamp(256, 64 << 10);
        Self { segments: VecDeque::new(), spare: None, segment_len }
    }

    /// Appends the event with this number, which must follow the last one.
    pub(crate) fn push(&mut self, number: u64, index: u64, key: &[u8], body: &[&[u8]]) {
        if self.segments.back().is_none_or(|last| last.bytes.len() >= self.segment_len) {
            let mut segment = self.spare.take().unwrap_or_default();
            Arc::make_mut(&mut segment).first = number;
            self.segments.push_back(segment);
        }
        let Some(last) = self.segments.back_mut().map(Arc::make_mut) else { return };
        last.offsets.push(u32::try_from(last.bytes.len()).unwrap_or(u32::MAX));
        Stored::write(&mut last.bytes, index, key, body);
    }

    pub(crate) fn get(&self, number: u64) -> Option<Stored<'_>> {
        // Most lookups are for the oldest event or for one of the newest.
        let segment = match (self.segments.front()?, self.segments.back()?) {
            (first, _) if number < first.end() => first,
            (_, last) if number >= last.first => last,
            _ => self.segments.get(self.segments.partition_point(|it| it.end() <= number))?,
        };
        let place = usize::try_from(number.checked_sub(segment.first)?).ok()?;
        Stored::read(&mut Fields(&segment.bytes[*segment.offsets.get(place)? as usize..]))
    }

    /// Whether [`Self::free_before`] would free a segment.
    pub(crate) fn can_free_before(&self, number: u64) -> bool {
        self.segments.front().is_some_and(|first| first.end() <= number)
    }

    /// Frees the segments whose events are all below this number.
    pub(crate) fn free_before(&mut self, number: u64) {
        while let Some(mut freed) = self.segments.pop_front_if(|first| first.end() <= number) {
            let fits = |segment: &&mut Segment| segment.bytes.capacity() <= 4 * self.segment_len;
            if let Some(segment) = Arc::get_mut(&mut freed).filter(fits) {
                segment.offsets.clear();
                segment.bytes.clear();
                self.spare = Some(freed);
            }
        }
    }

    /// Removes the events from this number on.
    pub(crate) fn truncate(&mut self, number: u64) {
        while self.segments.pop_back_if(|last| last.first >= number).is_some() {}
        if let Some(last) = self.segments.back_mut().filter(|last| last.end() > number) {
            let last = Arc::make_mut(last);
            let count = usize::try_from(number - last.first).unwrap_or(usize::MAX);
            last.bytes.truncate(last.offsets[count] as usize);
            last.offsets.truncate(count);
        }
    }
}
