//! The node's side of one listener: a position in a [`Mirror`] (design HC24b, HC24c).
//!
//! A feed holds no events. A listener that is slow only keeps its position, and gets a gap if the stream drops events
//! behind it.
//!
//! Invariants:
//! - F1. Every number that the position passes was sent, was left out by the filter, or lies in a gap that was sent.
//! - F2. A progress record never names the index of an event that is still to be sent.
//! - F3. A restore reuses the numbers of the events that it discards. A position in the discarded history
//!   ends its feed, and a mirror that has not reached a cursor's index sends no events after it.

use planted::Bug;
use r2p2::signed::KeyId;

use crate::streams::Stream;
use crate::wire::{End, IS_LAST, Position, Record};
use crate::{Listen, Mirror, Start};

/// The most events that one call examines, apart from finishing an entry. A listener with a filter can skip many.
const SCAN_MAX: u64 = 4_096;

/// The state after [`Feed::fill`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Fill {
    /// The listener has everything that the mirror has.
    CaughtUp,
    /// Another call would write more.
    More,
    /// The feed has written [`Record::End`].
    Ended,
}

/// One listener's position.
#[derive(Clone, Debug)]
pub struct Feed {
    listen: Listen,
    key: Option<KeyId>,
    /// Its generation is 0 until the start is resolved.
    position: Position,
    /// Whether the listener has been told where it starts.
    has_begun: bool,
    /// The log index of the history to which the position belongs (F3).
    reached: u64,
}

impl Feed {
    /// Accepts a listener with this client key, on a node of this cluster.
    ///
    /// # Errors
    ///
    /// The record that refuses it.
    pub fn new(listen: Listen, cluster: u64, key: Option<KeyId>) -> Result<Self, Record<'static>> {
        let position = match listen.start {
            // The new cluster may use the same numbers for other events.
            Start::After(cursor)
                if cursor.cluster != cluster && !Bug::CursorAcrossRestore.is_planted() =>
            {
                return Err(Record::End(End::OtherCluster, ""));
            }
            Start::After(cursor) if cursor.generation == 0 || cursor.number == u64::MAX => {
                return Err(Record::End(End::Unsupported, "no node has issued this cursor"));
            }
            Start::After(it) => Position { generation: it.generation, number: it.number },
            _ => Position::default(),
        };
        let reached = if let Start::After(cursor) = listen.start { cursor.index } else { 0 };
        Ok(Self { listen, key, position, has_begun: false, reached })
    }

    /// The ID of its stream.
    #[must_use]
    pub fn stream(&self) -> u64 {
        self.listen.stream
    }

    /// Appends the next records to `out`, until that has `limit` bytes.
    pub fn fill(&mut self, mirror: &Mirror, limit: usize, out: &mut Vec<u8>) -> Fill {
        let end = |end, text, out: &mut Vec<u8>| {
            Record::End(end, text).write(out);
            Fill::Ended
        };
        if self.listen.start == Start::Next {
            self.listen.start = Start::AfterIndex(mirror.applied);
        }
        let (stream, generation) = (self.open_stream(mirror), self.position.generation);
        let reached = self.reached;
        let is_behind =
            mirror.applied < reached && stream.is_none_or(|it| it.last_index() < reached);
        self.reached = reached.max(mirror.applied);
        match stream {
            Some(stream) if !stream.options.admits(self.key) => {
                return end(End::Forbidden, "the stream is only for another client key", out);
            }
            _ if generation > 0 && mirror.streams.is_skipped(reached) => {
                return end(End::Closed, "", out); // F3
            }
            _ if is_behind => {} // F3
            Some(stream) if generation == 0 => self.resolve(mirror, stream, out),
            // Otherwise this node has not applied the opening yet.
            None if (1..=mirror.streams.totals.opened).contains(&generation) => {
                return end(End::Closed, "", out);
            }
            None if generation == 0 => {
                if let Start::AfterIndex(index) = &mut self.listen.start {
                    if mirror.streams.was_closed_after(self.listen.stream, *index) {
                        return end(End::Closed, "", out);
                    }
                    *index = mirror.applied.max(*index);
                }
            }
            _ => {}
        }
        let stream = stream.filter(|_| self.position.generation > 0 && !is_behind);
        if let Some(stream) = stream {
            self.skip_dropped(stream, out);
        }
        if !core::mem::replace(&mut self.has_begun, true) || self.position.generation != generation
        {
            self.write_progress(mirror, out);
        }
        stream.map_or(Fill::CaughtUp, |stream| self.write_events(stream, limit, out))
    }

    /// Appends a progress record. Call it after [`Self::fill`] with the same mirror.
    pub fn write_progress(&self, mirror: &Mirror, out: &mut Vec<u8>) {
        let stream = self.open_stream(mirror).filter(|_| self.position.generation > 0);
        let unsent = stream.and_then(|stream| stream.get(self.position.number + 1));
        let unsent = unsent.filter(|_| !Bug::ProgressAheadOfEvents.is_planted());
        // F2. A cursor with a skipped index would end the next feed (F3).
        let index = unsent
            .map_or(mirror.applied, |it| mirror.streams.last_up_to(it.index.saturating_sub(1)));
        Record::Progress(self.position, index.min(mirror.applied)).write(out);
    }

    /// The stream, unless the listener may want another opening of it. That is so if its position belongs to another
    /// one, or if the mirror has not reached its start.
    fn open_stream<'a>(&self, mirror: &'a Mirror) -> Option<&'a Stream> {
        let stream = mirror.streams.open.get(self.listen.stream)?;
        let is_wanted = match (self.position.generation, self.listen.start) {
            // Before a closing, the events can be ahead of the mirror's index.
            (0, Start::AfterIndex(index)) => mirror.applied >= index || stream.last_index() > index,
            (generation, _) => [0, stream.generation].contains(&generation),
        };
        is_wanted.then_some(stream)
    }

    /// Finds the first position.
    fn resolve(&mut self, mirror: &Mirror, stream: &Stream, out: &mut Vec<u8>) {
        let before = |first| Position { generation: stream.generation, number: first - 1 };
        let Start::AfterIndex(index) = self.listen.start else {
            return self.position = before(stream.retained.first);
        };
        self.position = before(stream.first_after(index));
        if stream.retained.dropped_index > index || mirror.streams.is_skipped(index) {
            Record::Gap(self.position, None).write(out);
        }
    }

    fn skip_dropped(&mut self, stream: &Stream, out: &mut Vec<u8>) {
        let dropped = stream.retained.first - 1;
        if let Some(missed @ 1..) = dropped.checked_sub(self.position.number) {
            let numbers = self.position.number + 1..dropped + 1;
            self.position.number = dropped;
            if !stream.overrun.excludes(&numbers, &self.listen) {
                Record::Gap(self.position, Some(missed)).write(out);
            }
        }
    }

    fn write_events(&mut self, stream: &Stream, limit: usize, out: &mut Vec<u8>) -> Fill {
        let scan_end = self.position.number.saturating_add(SCAN_MAX);
        // The index and offset of the last record, while a later event of its entry may still match.
        let mut last: Option<(u64, usize)> = None;
        while let Some(event) = stream.get(self.position.number + 1) {
            last = last.filter(|&(index, _)| index == event.index);
            let matches = self.listen.matches(event.key);
            if let Some((_, offset)) = last.take_if(|_| matches) {
                out[offset + IS_LAST] = 0;
            }
            if last.is_none() && (out.len() >= limit || self.position.number >= scan_end) {
                return Fill::More;
            }
            self.position.number += 1;
            if matches {
                let (position, index) = (self.position, event.index);
                last = Some((index, out.len()));
                Record::Event { is_last: true, position, index, key: event.key, body: event.body }
                    .write(out);
            }
        }
        Fill::CaughtUp
    }
}
