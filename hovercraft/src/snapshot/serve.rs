//! Serves a snapshot to another node, one window at a time.
//!
//! Invariants:
//! - V1. One snapshot is served at a time. Only one window of it is in memory, whatever its length.
//! - V2. A receiver that makes no progress for [`STALLED_MAX`] loses its transfer, unless it is waiting for this node.
//!   After [`SILENCE_MAX`], another receiver may replace it. Otherwise an unfinished transfer is kept for as long again
//!   as it has taken, so that it can resume.
//! - V3. A replayed request starts no transfer, because an incarnation's stream numbers increase (HC13).

use std::collections::VecDeque;

use r2p2::Instant;
use raft_core::ids::{Member, NodeId};

use super::fetch::WINDOW;
use crate::wire::{CHUNK_LEN, SnapshotRequest};

/// Chunks of a block.
const BLOCK_CHUNKS: u64 = 64;
/// Size of the blocks that the reading thread delivers, in bytes.
pub const BLOCK_LEN: usize = 64 * CHUNK_LEN;
/// Blocks that are held: what the receiver may ask for, and more that is ready.
const BLOCKS: usize = WINDOW / 64 + 2;
/// After this time, a different request from the same member means that it has started over.
const GONE_AFTER: Instant = Instant::from_millis(500);
/// How long a receiver may be silent.
const SILENCE_MAX: Instant = Instant::from_secs(2);

/// How long a receiver may request the same chunks. Building can be slow, and a replayed request can hold a transfer no
/// longer than this.
const STALLED_MAX: Instant = Instant::from_secs(60);
/// Number of incarnations that V3 remembers.
const INCARNATIONS: usize = 2 * NodeId::MAX_NODES as usize;

/// The snapshot that is being given, if any.
#[derive(Clone, Debug, Default)]
pub(crate) struct Serve {
    stream: Option<Stream>,
    /// The last stream of each incarnation, oldest incarnation first (V3).
    begun: VecDeque<(Member, u64)>,
}

#[derive(Clone, Debug)]
struct Stream {
    number: u64,
    to: Member,
    blocks: VecDeque<Vec<u8>>,
    /// Number of the first block held.
    first: u64,
    /// The last block is among those held.
    ended: bool,
    wanted: VecDeque<u64>,
    heard: Instant,
    /// Chunks that the receiver has, and since when.
    have: (u64, Instant),
    began: Instant,
    /// The last chunk was sent.
    is_sent: bool,
}

/// What a request means.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Admitted {
    /// Chunks of the one that is being given.
    Noted,
    /// The same, but the receiver asks again for chunks that are not read yet.
    Pending,
    /// A new one: to be begun, if it can be.
    New,
    /// Another receiver is being served.
    Busy,
}

impl Serve {
    /// The number of the snapshot that is being given.
    pub(crate) fn stream(&self) -> Option<u64> {
        self.stream.as_ref().map(|stream| stream.number)
    }

    /// Who gets it.
    pub(crate) fn receiver(&self) -> Option<NodeId> {
        self.stream.as_ref().map(|stream| stream.to.id)
    }

    pub(crate) fn on_request(
        &mut self,
        now: Instant,
        from: Member,
        request: &SnapshotRequest,
    ) -> Admitted {
        self.expire(now);
        // What was given before is forgotten: no chunk of another snapshot goes under its number.
        let last = self.begun.iter().find(|(life, _)| *life == from);
        let is_new = last.is_none_or(|&(_, last)| request.stream > last);
        let is_first = request.have == 0 && request.first == 0;
        let begins = if is_first && is_new { Admitted::New } else { Admitted::Busy };
        let Some(stream) = &mut self.stream else { return begins };
        if stream.to != from || stream.number != request.stream {
            // A replayed request must not displace an active receiver. A new snapshot is taken only when this one's
            // receiver is gone.
            let gone = now
                >= stream.heard + if stream.to.id == from.id { GONE_AFTER } else { SILENCE_MAX };
            return if gone { begins } else { Admitted::Busy };
        }
        stream.heard = now;
        if request.have > stream.have.0 {
            stream.have = (request.have, now);
        }
        let first_wanted = request.have / BLOCK_CHUNKS;
        while stream.first < first_wanted && stream.blocks.len() > 1 {
            stream.blocks.pop_front();
            stream.first += 1;
        }
        stream.wanted.retain(|&chunk| chunk >= request.have);
        let mut repeats = false;
        for chunk in request.iter() {
            let is_wanted = stream.wanted.contains(&chunk);
            repeats |= is_wanted;
            if stream.wanted.len() < WINDOW && !is_wanted {
                stream.wanted.push_back(chunk);
            }
        }
        let unread = stream.first + stream.blocks.len() as u64;
        let waits = stream.wanted.front().is_some_and(|chunk| chunk / BLOCK_CHUNKS >= unread);
        if repeats && waits && !stream.ended && stream.blocks.len() < BLOCKS {
            stream.have.1 = now;
            return Admitted::Pending;
        }
        Admitted::Noted
    }

    /// One is being taken for `to`.
    pub(crate) fn begin(&mut self, now: Instant, to: Member, request: &SnapshotRequest) {
        let stream = Stream {
            number: request.stream,
            to,
            blocks: VecDeque::with_capacity(BLOCKS),
            first: 0,
            ended: false,
            wanted: request.iter().take(WINDOW).collect(),
            heard: now,
            have: (0, now),
            began: now,
            is_sent: false,
        };
        self.stream = Some(stream);
        self.begun.retain(|(life, _)| *life != to);
        if self.begun.len() == INCARNATIONS {
            self.begun.pop_front();
        }
        self.begun.push_back((to, request.stream));
    }

    /// The snapshot for which another block can be buffered.
    pub(crate) fn wants_block(&self) -> Option<u64> {
        let stream = self.stream.as_ref()?;
        (!stream.ended && stream.blocks.len() < BLOCKS).then_some(stream.number)
    }

    /// The next block of it, whole but for the `last`.
    pub(crate) fn block(&mut self, number: u64, bytes: Vec<u8>, last: bool) {
        let Some(stream) = self.stream.as_mut().filter(|stream| stream.number == number) else {
            return;
        };
        assert!(last || bytes.len() == BLOCK_LEN, "blocks are whole but the last");
        stream.blocks.push_back(bytes);
        stream.ended = last;
    }

    /// The next chunk to send that is here: to whom, its number, whether it is the last, its bytes.
    pub(crate) fn poll(&mut self) -> Option<(NodeId, u64, u64, bool, &[u8])> {
        let stream = self.stream.as_mut()?;
        let held = stream.first + stream.blocks.len() as u64;
        loop {
            let chunk = *stream.wanted.front()?;
            let block = chunk / BLOCK_CHUNKS;
            if block >= held && !stream.ended {
                return None; // It is being read.
            }
            stream.wanted.pop_front();
            let place = usize::try_from(block.checked_sub(stream.first)?).ok()?;
            let Some(bytes) = stream.blocks.get(place) else { continue };
            let from = usize::try_from(chunk % BLOCK_CHUNKS).ok()? * CHUNK_LEN;
            let end = bytes.len().min(from + CHUNK_LEN);
            // A stream that ends with a full block is followed by an empty chunk, because the block was not known to be
            // the last.
            if from >= end && !(from == 0 && bytes.is_empty()) {
                continue;
            }
            let last = stream.ended && block + 1 == held && end == bytes.len();
            stream.is_sent |= last;
            let (to, number) = (stream.to.id, stream.number);
            // Once more, for the borrow checker: the same bytes.
            return Some((to, number, chunk, last, &stream.blocks[place][from..end]));
        }
    }

    /// Whether a chunk that is wanted is here.
    pub(crate) fn is_ready(&self) -> bool {
        self.stream.as_ref().is_some_and(|stream| {
            let held = stream.first + stream.blocks.len() as u64;
            let next = stream.wanted.front();
            next.is_some_and(|chunk| stream.ended || chunk / BLOCK_CHUNKS < held)
        })
    }

    /// V2.
    pub(crate) fn expire(&mut self, now: Instant) {
        if self.deadline().is_some_and(|end| now >= end) {
            self.stream = None;
        }
    }

    /// When it ends (V2).
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let stream = self.stream.as_ref()?;
        let invested =
            if stream.is_sent { Instant::ZERO } else { stream.heard.saturating_sub(stream.began) };
        Some((stream.heard + SILENCE_MAX + invested).min(stream.have.1 + STALLED_MAX))
    }
}
