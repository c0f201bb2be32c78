//! Fetches a snapshot from another member, chunk by chunk.
//!
//! Invariants:
//! - F1. Chunks are delivered in order, each once. At most one window of them is buffered.
//! - F2. Two streams are never mixed. A new source or a new attempt starts at chunk 0.
//! - F3. The leader is asked after the other working nodes, because it is the busiest. Voters that it does not count
//!   come last, because each may cost a timeout.
//! - F4. A source is abandoned only after being silent for as long as the transfer has taken, so an interruption causes
//!   no restart.
//! - F5. A source that would report its preparation gets no longer timeout after failed rounds. If it has said nothing
//!   at all, it cannot be reached.

use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeId, NodeSet};

use crate::wire::SnapshotRequest;

mod chunks;

use chunks::Chunks;

/// Maximum number of chunks in flight or buffered.
pub(crate) const WINDOW: usize = 512;
/// The initial and the maximum timeout for a source. A busy source may need a long time to take a snapshot.
pub(crate) const PATIENCE: Instant = Instant::from_secs(1);
const PATIENCE_MAX: Instant = Instant::from_secs(8);
/// F4: the most that the time already spent adds to that.
const INVESTED_MAX: Instant = Instant::from_secs(30);
/// A source that says it is preparing gets this many times as long.
const PREPARING: u32 = 120;
/// Pause after all members were asked without success.
const PAUSE: Instant = Instant::from_millis(100);

/// Bytes of a snapshot, in order.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Part {
    /// The stream that the bytes belong to. A different stream than in the previous part starts a new snapshot.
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
    /// Doubles each time that all members were asked without success and one of them did not respond.
    patience: Instant,
    /// The last stream requested. Stream numbers increase within an incarnation (V3 of `serve.rs`).
    stream: u64,
    random: u64,
}

#[derive(Clone, Debug)]
enum State {
    Idle,
    /// No member provided a snapshot. The next attempt starts at this time.
    Pausing(Instant),
    Getting(Box<Getting>),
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
    chunks: Chunks,
    began: Instant,
    /// When the source last said that it is preparing.
    pending_at: Instant,
}

impl Getting {
    fn has_answered(&self) -> bool {
        self.chunks.heard.max(self.pending_at) != self.began
    }

    /// When the source is given up (F4).
    fn given_up_at(&self, patience: Instant) -> Instant {
        let heard = self.chunks.heard;
        let alive = heard.max(self.pending_at);
        let invested = alive.saturating_sub(self.began).min(INVESTED_MAX);
        (alive + patience + invested).min(heard + patience * PREPARING)
    }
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

    /// An incarnation with a disk can run several times. Each run's stream numbers are above those of the previous run.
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

    /// A snapshot that covers `needs` suffices, even if an earlier leader has asked for a later one.
    pub(crate) fn accept_from(&mut self, needs: LogIndex) {
        self.needs = self.needs.min(needs);
    }

    /// The log has come that far without.
    pub(crate) fn reached(&mut self, commit: LogIndex) {
        if commit >= self.needs && !matches!(self.state, State::Idle) {
            self.state = State::Idle;
        }
    }

    /// The snapshot is no longer wanted.
    pub(crate) fn cancel(&mut self) {
        self.state = State::Idle;
    }

    pub(crate) fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle)
    }

    /// Chunks received of the current stream.
    pub(crate) fn progress(&self) -> u64 {
        match &self.state {
            State::Getting(getting) => getting.chunks.have,
            _ => 0,
        }
    }

    /// Whether a source has begun to prepare or to send its snapshot.
    pub(crate) fn has_source(&self) -> bool {
        match &self.state {
            State::Getting(getting) => getting.has_answered() && !getting.refused,
            State::Building(_) => true,
            State::Idle | State::Pausing(_) => false,
        }
    }

    /// The next request that is due, and to whom. The `uncounted` peers are asked after the `leader` (F3).
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        peers: NodeSet,
        (leader, uncounted): (Option<NodeId>, NodeSet),
    ) -> Option<(NodeId, SnapshotRequest)> {
        let (tried, silent) = match &self.state {
            State::Pausing(until) if *until <= now => (NodeSet::EMPTY, false),
            State::Getting(getting) if getting.refused => (getting.tried, getting.silent),
            State::Getting(getting) if now >= getting.given_up_at(self.patience) => {
                (getting.tried, true)
            }
            State::Getting(_) => return self.ask(now),
            State::Idle | State::Pausing(_) | State::Building(_) => return None,
        };
        self.try_next(now, tried, silent, peers, (leader, uncounted));
        self.ask(now)
    }

    fn try_next(
        &mut self,
        now: Instant,
        tried: NodeSet,
        silent: bool,
        peers: NodeSet,
        (leader, uncounted): (Option<NodeId>, NodeSet),
    ) {
        let open = |id: &NodeId| !tried.contains(*id);
        let count = u64::from(peers.len().max(1));
        let turn = usize::try_from(self.draw() % count).unwrap_or_default();
        let rotated = || peers.iter().skip(turn).chain(peers.iter().take(turn));
        let rank = |id: &NodeId| (uncounted.contains(*id), Some(*id) == leader);
        let next = rotated().filter(open).min_by_key(rank);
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
        self.state = State::Getting(Box::new(Getting {
            stream: self.stream,
            from,
            tried,
            refused: false,
            silent,
            chunks: Chunks::new(now),
            began: now,
            pending_at: now,
        }));
    }

    fn ask(&mut self, now: Instant) -> Option<(NodeId, SnapshotRequest)> {
        let needs = self.needs;
        let State::Getting(getting) = &mut self.state else { return None };
        let (first, bitmap) = getting.chunks.ask(now)?;
        let (stream, have) = (getting.stream, getting.chunks.have);
        Some((getting.from, SnapshotRequest { stream, needs, have, first, bitmap }))
    }

    fn getting(&mut self, from: NodeId, stream: u64) -> Option<&mut Getting> {
        let State::Getting(getting) = &mut self.state else { return None };
        (getting.stream == stream && getting.from == from).then_some(getting)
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
        let getting = self.getting(from, stream);
        getting.is_some_and(|getting| getting.chunks.receive(now, number, last, bytes))
    }

    /// A source says that it is still preparing; whether it is the present one.
    pub(crate) fn pending(&mut self, now: Instant, from: NodeId, stream: u64) -> bool {
        let getting = self.getting(from, stream);
        getting.map(|getting| getting.pending_at = now).is_some()
    }

    /// Whether all of it has arrived, and its state is being built.
    pub(crate) fn is_building(&self) -> bool {
        matches!(self.state, State::Building(_))
    }

    /// F5. `answers_within` is the time that a source may need for its first answer, if it reports its preparation.
    pub(crate) fn skip_unreachable(
        &mut self,
        now: Instant,
        answers_within: impl Fn(NodeId) -> Option<Instant>,
    ) {
        if let State::Getting(getting) = &mut self.state
            && !getting.has_answered()
        {
            let time = answers_within(getting.from);
            getting.refused |= time.is_some_and(|time| now >= getting.began + time);
        }
    }

    /// A source said no.
    pub(crate) fn refused(&mut self, now: Instant, from: NodeId, stream: u64) {
        if let Some(getting) = self.getting(from, stream) {
            getting.refused = true;
            getting.chunks.next_ask = now;
        }
    }

    /// The next bytes to build the state from (F1). It is called whenever the builder can accept more.
    pub(crate) fn take_part(&mut self) -> Option<Part> {
        let State::Getting(getting) = &mut self.state else { return None };
        let (bytes, last) = getting.chunks.take()?;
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
            State::Getting(getting) => {
                Some(getting.chunks.next_ask.min(getting.given_up_at(self.patience)))
            }
        }
    }

    fn draw(&mut self) -> u64 {
        hovercraft_splitmix::next(&mut self.random)
    }
}
