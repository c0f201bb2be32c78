//! Getting a snapshot: asking, chunk by chunk, whoever has one to give.
//!
//! Invariants:
//! - F1. Chunks go on in order, each once; at most a window of them is held.
//! - F2. Of two streams nothing is put together: another source, or another try, begins with chunk 0.
//! - F3. The leader is asked last: it has enough to do.

use std::collections::VecDeque;

use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeId, NodeSet};

use crate::wire::{CHUNK_LEN, SnapshotRequest};

/// Chunks under way or held.
pub(crate) const WINDOW: usize = 512;
/// Chunks that are handed on together, if the stream does not end before.
const PART_CHUNKS: usize = 64;
/// A chunk that later ones have overtaken is asked for again after this, once.
const OVERTAKEN: Instant = Instant::from_millis(2);
/// Any chunk is after this, when nothing came since: while a slow source gives what was asked, in order, more words only add to it.
const AGAIN: Instant = Instant::from_millis(20);
/// How long a source may give nothing: at first, and at most. It may take its time to take a snapshot, the longer the more it has to do.
const PATIENCE: Instant = Instant::from_secs(1);
const PATIENCE_MAX: Instant = Instant::from_secs(8);
/// How often a source hears from one who has no room for more.
const ALIVE_EVERY: Instant = Instant::from_millis(100);
/// Pause after everybody was asked in vain.
const PAUSE: Instant = Instant::from_millis(100);

/// Bytes of a snapshot, in order.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Part {
    /// Of which stream: another one than that of the part before begins from nothing.
    pub stream: u64,
    /// The bytes that follow.
    pub bytes: Vec<u8>,
    /// Nothing follows.
    pub last: bool,
}

/// The snapshot that is being fetched, if any.
#[derive(Clone, Debug)]
pub(crate) struct Fetch {
    needs: LogIndex,
    state: State,
    /// Twice as long after each time that everybody was asked in vain, and somebody said nothing.
    patience: Instant,
    /// The last stream asked for. Numbers rise within a life (V3 of `serve.rs`).
    stream: u64,
    random: u64,
}

#[derive(Clone, Debug)]
enum State {
    Idle,
    /// Nobody gave one; the next try comes then.
    Pausing(Instant),
    Getting(Getting),
    /// All of it has come and is being built.
    Building(u64),
}

#[derive(Clone, Debug)]
struct Getting {
    stream: u64,
    from: NodeId,
    tried: NodeSet,
    /// It said no.
    refused: bool,
    /// One of those tried said nothing.
    silent: bool,
    /// Chunks below this were handed on.
    have: u64,
    /// From `have` on.
    chunks: VecDeque<Chunk>,
    /// Number of the last one, once known.
    last: Option<u64>,
    /// The highest one that came, plus one.
    seen: u64,
    heard: Instant,
    next_ask: Instant,
}

#[derive(Clone, Debug, Default)]
struct Chunk {
    bytes: Option<Vec<u8>>,
    asked: Option<Instant>,
    again: bool,
}

impl Fetch {
    pub(crate) fn new(seed: u64) -> Self {
        let mut new = Self {
            needs: LogIndex::ZERO,
            state: State::Idle,
            patience: PATIENCE,
            stream: 0,
            random: seed ^ 0x736e_6170,
        };
        new.stream = new.draw() >> 1;
        new
    }

    /// A life with a disk has several runs: the numbers of each lie above those of the one before.
    pub(crate) fn count_from(&mut self, starts: u64) {
        self.stream = (starts << 36 | self.draw() >> 29) & u64::MAX >> 1;
    }

    /// The state cannot be had from the log: a snapshot that covers at least `needs` is wanted.
    pub(crate) fn want(&mut self, now: Instant, needs: LogIndex) {
        if matches!(self.state, State::Idle) {
            (self.needs, self.patience) = (needs, PATIENCE);
            self.state = State::Pausing(now);
        }
    }

    /// The log has come that far without.
    pub(crate) fn reached(&mut self, commit: LogIndex) {
        if commit >= self.needs && !matches!(self.state, State::Idle) {
            self.state = State::Idle;
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle)
    }

    /// Chunks that have come of the stream under way.
    pub(crate) fn progress(&self) -> u64 {
        match &self.state {
            State::Getting(getting) => getting.have,
            _ => 0,
        }
    }

    /// The next request that is due, and to whom. `leader` is asked last (F3).
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        peers: NodeSet,
        leader: Option<NodeId>,
    ) -> Option<(NodeId, SnapshotRequest)> {
        let (tried, silent) = match &self.state {
            State::Pausing(until) if *until <= now => (NodeSet::EMPTY, false),
            State::Getting(getting) if getting.refused => (getting.tried, getting.silent),
            State::Getting(getting) if now >= getting.heard + self.patience => {
                (getting.tried, true)
            }
            State::Getting(_) => return self.ask(now),
            State::Idle | State::Pausing(_) | State::Building(_) => return None,
        };
        self.try_next(now, tried, silent, peers, leader);
        self.ask(now)
    }

    fn try_next(
        &mut self,
        now: Instant,
        tried: NodeSet,
        silent: bool,
        peers: NodeSet,
        leader: Option<NodeId>,
    ) {
        let open = |id: &NodeId| !tried.contains(*id);
        let count = u64::from(peers.len().max(1));
        let turn = usize::try_from(self.draw() % count).unwrap_or_default();
        let rotated = || peers.iter().skip(turn).chain(peers.iter().take(turn));
        let others = rotated().filter(open).find(|id| Some(*id) != leader);
        let next = others.or_else(|| rotated().find(open));
        let Some(from) = next else {
            if silent {
                self.patience = (self.patience * 2).min(PATIENCE_MAX);
            }
            self.state = State::Pausing(now + PAUSE);
            return;
        };
        let mut tried = tried;
        tried.insert(from);
        self.stream += 1;
        self.state = State::Getting(Getting {
            stream: self.stream,
            from,
            tried,
            refused: false,
            silent,
            have: 0,
            chunks: VecDeque::with_capacity(WINDOW),
            last: None,
            seen: 0,
            heard: now,
            next_ask: now,
        });
    }

    /// Up to 64 chunks that were never asked for, or long ago.
    fn ask(&mut self, now: Instant) -> Option<(NodeId, SnapshotRequest)> {
        let needs = self.needs;
        let State::Getting(getting) = &mut self.state else { return None };
        if now < getting.next_ask {
            return None;
        }
        let seen = getting.seen;
        // Whoever has said nothing yet may have nothing to give.
        let window = if seen == 0 { 1 } else { WINDOW as u64 };
        let end = getting.last.map_or(u64::MAX, |last| last + 1).min(getting.have + window);
        let (mut first, mut bitmap) = (None, 0_u64);
        for number in getting.have..end {
            let place = usize::try_from(number - getting.have).unwrap_or(usize::MAX);
            if getting.chunks.len() <= place {
                getting.chunks.push_back(Chunk::default());
            }
            let chunk = &mut getting.chunks[place];
            let overtaken = number + 64 < seen && !chunk.again;
            let due = chunk.asked.is_none_or(|asked| {
                let silent = now >= asked.max(getting.heard) + AGAIN;
                silent || (overtaken && now >= asked + OVERTAKEN)
            });
            if chunk.bytes.is_some() || !due {
                continue;
            }
            let first = *first.get_or_insert(number);
            if number - first >= 64 {
                break;
            }
            bitmap |= 1 << (number - first);
            chunk.again = chunk.asked.is_some();
            chunk.asked = Some(now);
        }
        let (stream, have) = (getting.stream, getting.have);
        let Some(first) = first else {
            let full = getting.chunks.len() as u64 == end - have;
            if full && getting.chunks.iter().all(|chunk| chunk.bytes.is_some()) {
                // What has come waits to be built: the silence is this node's own.
                (getting.heard, getting.next_ask) = (now, now + ALIVE_EVERY);
                if getting.last.is_some_and(|last| end == last + 1) {
                    return None; // All of it is here.
                }
                let request = SnapshotRequest { stream, needs, have, first: have, bitmap: 0 };
                return Some((getting.from, request));
            }
            getting.next_ask = now + OVERTAKEN;
            return None;
        };
        Some((getting.from, SnapshotRequest { stream, needs, have, first, bitmap }))
    }

    /// A chunk came; whether it was wanted.
    pub(crate) fn chunk(
        &mut self,
        now: Instant,
        from: NodeId,
        stream: u64,
        number: u64,
        last: bool,
        bytes: &[u8],
    ) -> bool {
        let State::Getting(getting) = &mut self.state else { return false };
        let Some(place) = number.checked_sub(getting.have) else { return false };
        let place = usize::try_from(place).unwrap_or(usize::MAX);
        if getting.stream != stream || getting.from != from || place >= getting.chunks.len() {
            return false;
        }
        getting.heard = now;
        getting.seen = getting.seen.max(number + 1);
        let chunk = &mut getting.chunks[place];
        let fresh = chunk.bytes.is_none();
        if fresh {
            chunk.bytes = Some(bytes.to_vec());
            if last {
                getting.last = Some(number);
                // Those behind it were asked for before anybody knew.
                getting.chunks.truncate(place + 1);
            }
        }
        // More may be asked for with the next burst.
        getting.next_ask = getting.next_ask.min(now);
        fresh
    }

    /// A source said no.
    pub(crate) fn refused(&mut self, now: Instant, from: NodeId, stream: u64) {
        if let State::Getting(getting) = &mut self.state
            && getting.stream == stream
            && getting.from == from
        {
            getting.refused = true;
            getting.next_ask = now;
        }
    }

    /// Bytes that are to be built into a state; F1. Asked for whenever there is room for them.
    pub(crate) fn take_part(&mut self) -> Option<Part> {
        let State::Getting(getting) = &mut self.state else { return None };
        let ready = getting.chunks.iter().take(PART_CHUNKS);
        let ready = ready.take_while(|chunk| chunk.bytes.is_some()).count();
        let end = getting.have + ready as u64;
        let last = getting.last.is_some_and(|last| end == last + 1);
        if ready < PART_CHUNKS && !last {
            return None;
        }
        let mut bytes = Vec::with_capacity(ready * CHUNK_LEN);
        for chunk in getting.chunks.drain(..ready) {
            bytes.extend(chunk.bytes.unwrap_or_default());
        }
        getting.have = end;
        let stream = getting.stream;
        if last {
            self.state = State::Building(stream);
        }
        Some(Part { stream, bytes, last })
    }

    /// The stream whose parts are being built.
    pub(crate) fn stream(&self) -> Option<u64> {
        match &self.state {
            State::Getting(getting) => Some(getting.stream),
            State::Building(stream) => Some(*stream),
            State::Idle | State::Pausing(_) => None,
        }
    }

    /// What was built of a stream is taken over, or of no use: if it is still needed, from the beginning.
    pub(crate) fn ended(&mut self, now: Instant, stream: u64) {
        if self.stream() == Some(stream) {
            self.state = State::Pausing(now + PAUSE);
        }
    }

    /// When [`Self::poll`] next has something to do.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match &self.state {
            State::Idle | State::Building(_) => None,
            State::Pausing(until) => Some(*until),
            State::Getting(getting) => Some(getting.next_ask.min(getting.heard + self.patience)),
        }
    }

    /// splitmix64.
    fn draw(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.random;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }
}
