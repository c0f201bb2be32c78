//! Congestion control for what a node fetches from others: snapshots and missing bodies (design HC21a).
//!
//! The receiver asks for chunks, so it holds the window, and the source needs no change. The window follows the
//! queueing delay, as in LEDBAT (RFC 6817): a transfer fills an idle link and adds about [`TARGET`] to the latency of
//! heartbeats and clients on it. Where buffers are too shallow for that, loss shrinks the window.
//!
//! These transfers use the data path and not TCP, because the kernel of a DPDK host may have only a slow management
//! network.

use core::time::Duration;

use r2p2::Instant;
use r2p2::rtt::Rtt;

/// The queueing delay that a transfer may cause, as in `CoDel` (RFC 8289).
const TARGET: Duration = Duration::from_millis(5);

/// Chunks in flight: at least, at first, and at most. A source holds no more than the last for one receiver.
const CHUNKS_MIN: u32 = 8;
const CHUNKS_FIRST: u32 = 32;
const CHUNKS_MAX: u32 = 512;

/// Losing more than one chunk in this many means congestion. Less is taken for random loss.
const TOLERATED: u32 = 16;

/// After such a pause, nothing is known about the path any more.
const IDLE: Duration = Duration::from_secs(1);

/// A congestion window, in chunks.
#[derive(Clone, Debug)]
pub(crate) struct Window {
    pub(crate) rtt: Rtt,
    chunks: u32,
    /// The round trip without a queue of this transfer's.
    base: Duration,
    /// Loss has shown where the limit is, so the window grows slowly.
    is_near_limit: bool,
    round: Round,
}

/// What was seen within one round trip.
#[derive(Clone, Debug)]
struct Round {
    began: Instant,
    least: Duration,
    delivered: u32,
    lost: u32,
    /// The window kept a chunk from being asked for.
    was_full: bool,
}

impl Round {
    fn new(began: Instant) -> Self {
        Self { began, least: Duration::MAX, delivered: 0, lost: 0, was_full: false }
    }
}

impl Window {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            rtt: Rtt::default(),
            chunks: CHUNKS_FIRST,
            base: Duration::MAX,
            is_near_limit: false,
            round: Round::new(now),
        }
    }

    /// How many of `wanted` chunks may be asked for beside those in flight. It waits for a quarter of the window, to
    /// save requests.
    pub(crate) fn admits(&mut self, in_flight: u32, wanted: u32) -> u32 {
        let room = self.chunks.saturating_sub(in_flight);
        self.round.was_full |= room < wanted;
        if room >= wanted.min(self.chunks / 4) { room.min(wanted) } else { 0 }
    }

    /// Forgets the window if nothing was fetched for a while.
    pub(crate) fn restart_if_idle(&mut self, now: Instant) {
        if now >= self.round.began + IDLE + self.rtt.smoothed() {
            *self = Self { rtt: self.rtt, ..Self::new(now) };
        }
    }

    /// A chunk has arrived. `asked` is when it was asked for, unless that was done more than once.
    pub(crate) fn delivered(&mut self, now: Instant, asked: Option<Instant>) {
        self.round.delivered = self.round.delivered.saturating_add(1);
        if let Some(took) = asked.map(|asked| now.saturating_sub(asked)) {
            self.rtt.sample(took);
            self.round.least = self.round.least.min(took);
            self.base = self.base.min(took);
        }
        self.end_round(now);
    }

    /// So many chunks count as lost.
    pub(crate) fn lost(&mut self, now: Instant, chunks: u32) {
        self.round.lost = self.round.lost.saturating_add(chunks);
        self.end_round(now);
    }

    fn end_round(&mut self, now: Instant) {
        if now < self.round.began + self.rtt.smoothed() {
            return;
        }
        let Round { least, delivered, lost, was_full, .. } =
            core::mem::replace(&mut self.round, Round::new(now));
        let (chunks, delay) = (self.chunks, least.saturating_sub(self.base));
        let next = if lost > 1 + delivered / TOLERATED {
            // A silent source says nothing about the path.
            self.is_near_limit |= delivered > 0;
            chunks * 7 / 10
        } else if least == Duration::MAX || (delay <= TARGET && !was_full) {
            chunks
        } else if delay > TARGET {
            if chunks == CHUNKS_MIN {
                self.base = least; // The queue is somebody else's.
            }
            // Half of the way to the target, because the effect shows a round trip later.
            let fitting = u128::from(chunks) * (self.base + TARGET).as_nanos() / least.as_nanos();
            chunks.midpoint(u32::try_from(fitting).unwrap_or(chunks).min(chunks))
        } else if delay < TARGET / 2 && !self.is_near_limit {
            chunks + chunks / 2
        } else {
            chunks + chunks.div_ceil(16)
        };
        self.chunks = next.clamp(CHUNKS_MIN, CHUNKS_MAX);
    }
}
