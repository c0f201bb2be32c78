//! The chunks of one snapshot stream: which to ask for, within a congestion window, and which are lost.

use core::time::Duration;
use std::collections::VecDeque;

use r2p2::Instant;

use super::WINDOW;
use crate::congestion::Window;
use crate::wire::CHUNK_LEN;

/// Chunks that are handed on together, if the stream does not end before.
const PART_CHUNKS: usize = 64;
/// A chunk that a later one has overtaken is lost when its round trip is overdue by at least this.
const REORDERING: Duration = Duration::from_millis(1);
/// All chunks in flight are lost when nothing has arrived for a round trip and at least this. A busy source may stall
/// that long.
const SILENCE: Duration = Duration::from_millis(20);
/// The source hears from the receiver at least this often.
const ALIVE_EVERY: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub(super) struct Chunks {
    /// Chunks below this were handed on.
    pub(super) have: u64,
    /// From `have` on, all that were ever asked for.
    held: VecDeque<Chunk>,
    /// Number of the last one, once known.
    last: Option<u64>,
    window: Window,
    in_flight: u32,
    /// The requests of chunks, in order: when, and which. Those that were answered leave when they reach the front.
    asks: VecDeque<(Instant, u64)>,
    /// Chunks to ask for again.
    lost: VecDeque<u64>,
    /// The latest request that was answered.
    newest: Option<(Instant, u64)>,
    /// When a chunk last arrived, or the silence was this node's own.
    pub(super) heard: Instant,
    /// Silences since then.
    silences: u32,
    pub(super) next_ask: Instant,
}

#[derive(Clone, Debug, Default)]
struct Chunk {
    bytes: Option<Vec<u8>>,
    /// When it was asked for, while it is in flight.
    asked: Option<Instant>,
    was_lost: bool,
}

impl Chunks {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            have: 0,
            held: VecDeque::with_capacity(WINDOW),
            last: None,
            window: Window::new(now),
            in_flight: 0,
            asks: VecDeque::with_capacity(WINDOW),
            lost: VecDeque::with_capacity(WINDOW),
            newest: None,
            heard: now,
            silences: 0,
            next_ask: now,
        }
    }

    /// The next request that is due: its first chunk and its bitmap. An empty bitmap only shows that the receiver is
    /// alive.
    pub(super) fn ask(&mut self, now: Instant) -> Option<(u64, u64)> {
        if now < self.next_ask {
            return None;
        }
        let timer = self.detect_losses(now);
        if let Some(request) = self.ask_again(now).or_else(|| self.ask_new(now)) {
            return Some(request);
        }
        self.next_ask = timer.unwrap_or(now + ALIVE_EVERY);
        if timer.is_some() {
            return None;
        }
        // What has arrived waits to be built.
        self.heard = now;
        self.last.is_none().then_some((self.have, 0))
    }

    /// Finds the chunks that are lost; when the oldest one in flight will be.
    fn detect_losses(&mut self, now: Instant) -> Option<Instant> {
        let rtt = self.window.rtt;
        let backed_off = (SILENCE * (1 << self.silences.min(3))).min(ALIVE_EVERY);
        let (mut lost, mut timer, mut is_silent) = (0, None, false);
        while let Some(&(asked, number)) = self.asks.front() {
            let is_overtaken = Some((asked, number)) < self.newest;
            let due = if is_overtaken {
                asked + rtt.timeout(REORDERING)
            } else {
                asked.max(self.heard) + rtt.timeout(backed_off)
            };
            if let Some(chunk) = self.chunk(number).filter(|chunk| chunk.asked == Some(asked)) {
                if due > now {
                    timer = Some(due);
                    break;
                }
                (chunk.asked, chunk.was_lost) = (None, true);
                self.lost.push_back(number);
                is_silent |= !is_overtaken;
                lost += 1;
            }
            self.asks.pop_front();
        }
        if lost > 0 {
            self.in_flight -= lost;
            self.silences = self.silences.saturating_add(is_silent.into());
            self.window.lost(now, lost);
        }
        timer
    }

    /// Lost chunks come first, because nothing behind them can be handed on.
    fn ask_again(&mut self, now: Instant) -> Option<(u64, u64)> {
        let (mut first, mut bitmap) = (None, 0);
        while let Some(&number) = self.lost.front() {
            if self.chunk(number).is_some_and(|chunk| chunk.bytes.is_none()) {
                let bit = number.wrapping_sub(*first.get_or_insert(number));
                if bit >= 64 || self.window.admits(self.in_flight, 1) == 0 {
                    break;
                }
                bitmap |= 1 << bit;
                self.note_ask(now, number);
            }
            self.lost.pop_front();
        }
        first.filter(|_| bitmap != 0).map(|first| (first, bitmap))
    }

    fn ask_new(&mut self, now: Instant) -> Option<(u64, u64)> {
        // A source that has sent nothing yet may have nothing to give.
        let most = if self.newest.is_none() { 1 } else { WINDOW };
        let room = u32::try_from(most.saturating_sub(self.held.len()).min(64)).ok()?;
        if self.last.is_some() || room == 0 {
            return None;
        }
        let count = self.window.admits(self.in_flight, room);
        let first = self.have + self.held.len() as u64;
        for number in first..first + u64::from(count) {
            self.held.push_back(Chunk::default());
            self.note_ask(now, number);
        }
        (count > 0).then(|| (first, u64::MAX >> (64 - count)))
    }

    fn note_ask(&mut self, now: Instant, number: u64) {
        if let Some(chunk) = self.chunk(number) {
            chunk.asked = Some(now);
            self.asks.push_back((now, number));
            self.in_flight += 1;
        }
    }

    fn chunk(&mut self, number: u64) -> Option<&mut Chunk> {
        self.held.get_mut(usize::try_from(number.checked_sub(self.have)?).ok()?)
    }

    /// A chunk has arrived; whether it was wanted.
    pub(super) fn receive(&mut self, now: Instant, number: u64, last: bool, bytes: &[u8]) -> bool {
        let Some(chunk) = self.chunk(number).filter(|chunk| chunk.bytes.is_none()) else {
            return false;
        };
        chunk.bytes = Some(bytes.to_vec());
        let (asked, was_lost) = (chunk.asked.take(), chunk.was_lost);
        self.in_flight -= u32::from(asked.is_some());
        // The first chunk also waits for the snapshot to be taken.
        self.window.delivered(now, asked.filter(|_| !was_lost && number > 0));
        // After a silence, the answer to the first request may only have been late.
        let answered = asked.filter(|_| self.silences == 0).unwrap_or_default();
        self.newest = self.newest.max(Some((answered, number)));
        (self.heard, self.silences, self.next_ask) = (now, 0, now);
        if last {
            self.last = Some(number);
            // Those behind it were asked for before the end was known.
            while self.have + self.held.len() as u64 > number + 1 {
                let asked = self.held.pop_back().and_then(|chunk| chunk.asked);
                self.in_flight -= u32::from(asked.is_some());
            }
        }
        true
    }

    /// The bytes that are next in order, and whether the stream ends with them.
    pub(super) fn take(&mut self) -> Option<(Vec<u8>, bool)> {
        let ready = self.held.iter().take(PART_CHUNKS);
        let ready = ready.take_while(|chunk| chunk.bytes.is_some()).count();
        let end = self.have + ready as u64;
        let last = self.last.is_some_and(|last| end == last + 1);
        if ready < PART_CHUNKS && !last {
            return None;
        }
        let mut bytes = Vec::with_capacity(ready * CHUNK_LEN);
        for chunk in self.held.drain(..ready) {
            bytes.extend(chunk.bytes.unwrap_or_default());
        }
        (self.have, self.next_ask) = (end, Instant::ZERO);
        Some((bytes, last))
    }
}
