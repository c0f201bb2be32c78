//! A connection, and one thread's use of it.
//!
//! Both ends have an inbound and an outbound region with the same layout. The outbound region is the source of all
//! writes, and mirrors the peer's inbound region.
//!
//! ```text
//!   word 0, 1   how far the writer of this region has read the rings of lanes 0 and 1
//!   word 2      the target of lane 1's probes
//!   word 8      the ring of lane 0, and then that of lane 1
//!   at the end  the target of the first probe
//! ```
//!
//! A connection has a queue pair and a ring for each sending thread, so the threads share no lock. A flush posts all
//! messages for a peer as one write.
//!
//! Invariants:
//! - L1. No call blocks. A message that finds the ring or the send queue full is refused.
//! - L2. A connection carries messages only after a write of the largest packet size has succeeded. A smaller write
//!   would also succeed on a path with a smaller MTU than the ports'.
//! - L3. A connection fails if a probe stays unconfirmed for [`ROUNDS`] checks. A NIC's own timeout can be far longer
//!   than the requested one, and than the election timeout. Checks are counted instead of time, so that a pause of this
//!   process fails nothing.

use core::net::SocketAddr;
use core::ops::Range;
use core::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};
use std::sync::Arc;

use super::channel::{Channel, Completion, LANES, Region, WRITES_MAX};
use super::ffi::Exclusive;
use super::ring::{self, CAPACITY, Message, Read, Reader, Writer};
use crate::backend::{Arrival, ArrivedAt, Instant};
use crate::not_before::BURST;

/// The words of a region. The last 4096 bytes are the largest payload of an RDMA packet.
pub(super) const REGION_WORDS: usize = ring_start(LANES) + 512;

/// The number of checks for which a probe may stay unconfirmed.
pub(super) const ROUNDS: u32 = 4;

/// The number of checks after which an idle connection is probed, to notice that the peer is gone.
const IDLE_ROUNDS: u32 = 4 * ROUNDS;

/// The number of checks for which a record may stay partial.
const PARTIAL_ROUNDS: u32 = 4 * ROUNDS;

/// One write in this many reports its completion.
const SIGNAL_EVERY: u64 = 64;

/// The consumed words after which the reader reports its position.
const REPORT_EVERY: u64 = CAPACITY as u64 / 8;

const fn ring_start(lane: usize) -> usize {
    8 + lane * ring::WORDS
}

/// The state of a connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
#[repr(u8)]
pub enum State {
    /// No write has succeeded yet.
    Connecting,
    /// The connection carries messages.
    Up,
    /// The peer did not confirm a write.
    Unreachable,
    /// The peer left a partial or invalid record in a ring.
    Damaged,
    /// A newer connection has replaced it, or it did not come up in time.
    Closed,
}

/// The parts of a connection that all threads share.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) peer: SocketAddr,
    pub(super) channel: Box<dyn Channel>,
    pub(super) inbound: Arc<Region>,
    pub(super) outbound: Arc<Region>,
    /// The salts of the inbound and the outbound rings.
    pub(super) salts: (u64, u64),
    /// Whether this end writes first. The other end was connected before it.
    pub(super) is_initiator: bool,
    /// A time before the peer could write.
    pub(super) created: Instant,
    pub(super) state: AtomicU8,
}

impl Connection {
    pub(super) fn state(&self) -> State {
        use State::{Closed, Connecting, Damaged, Unreachable, Up};
        [Connecting, Up, Unreachable, Damaged, Closed][usize::from(self.state.load(Relaxed))]
    }

    #[inline]
    pub(super) fn has_ended(&self) -> bool {
        self.state.load(Relaxed) > State::Up as u8
    }

    /// Changes the state, unless the connection has ended.
    pub(super) fn set(&self, state: State) {
        let _ended = self
            .state
            .try_update(Relaxed, Relaxed, |old| (old <= State::Up as u8).then_some(state as u8));
    }
}

/// One thread's end of a connection. Each sends on its lane, and the thread of lane 0 reads both rings.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) peer: SocketAddr,
    pub(super) connection: Arc<Connection>,
    lane: usize,
    writer: Writer,
    /// This lane's outbound ring. A connection has one link per lane.
    mirror: Exclusive,
    /// The messages that wait for the flush.
    unposted: u64,
    /// The numbers of posted writes, and of those that are known to be complete.
    posted: u64,
    completed: u64,
    /// The number of the unconfirmed probe.
    probe: Option<u64>,
    /// The checks since the last probe.
    rounds: u32,
    inlets: [Inlet; LANES],
}

/// The state of reading one ring.
#[derive(Debug)]
struct Inlet {
    reader: Reader,
    reported: u64,
    /// A lower bound on the arrival time of the next record (D1).
    not_before: Instant,
    /// A position, and a time at which the reader had not passed it.
    mark: (u64, Instant),
    /// The position at which a header was last seen, and the number of checks that have found it there.
    stuck: (u64, u32),
}

/// The numbers of messages that were passed to a device, and that it refused.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Posted {
    pub(super) sent: u64,
    pub(super) dropped: u64,
}

impl Link {
    pub(super) fn new(connection: Arc<Connection>, lane: usize) -> Self {
        let (inbound, outbound) = connection.salts;
        let inlet = |_| Inlet {
            reader: Reader::new(inbound),
            reported: 0,
            not_before: connection.created,
            mark: (0, connection.created),
            stuck: (0, 0),
        };
        Self {
            peer: connection.peer,
            lane,
            writer: Writer::new(outbound),
            mirror: Exclusive::new(
                Arc::clone(&connection.outbound),
                ring_start(lane)..ring_start(lane + 1),
            ),
            unposted: 0,
            posted: 0,
            completed: 0,
            probe: None,
            rounds: IDLE_ROUNDS,
            inlets: core::array::from_fn(inlet),
            connection,
        }
    }

    #[inline]
    pub(super) fn is_up(&self) -> bool {
        self.connection.state.load(Relaxed) == State::Up as u8
    }

    /// Whether a write is not known to be complete.
    pub(super) fn is_pending(&self) -> bool {
        self.posted > self.completed
    }

    /// Queues a message for the flush. Returns false if there is no space (L1).
    #[inline]
    pub(super) fn put(&mut self, message: &Message, totals: &mut Posted) -> bool {
        if !self.can_post() {
            return false;
        }
        if !self.writer.put(self.mirror.words(), &self.connection.inbound[self.lane], message) {
            return false;
        }
        self.unposted += 1;
        if self.writer.must_post() {
            self.flush(totals);
        }
        true
    }

    /// Posts all queued messages as one write.
    #[inline]
    pub(super) fn flush(&mut self, totals: &mut Posted) {
        if self.unposted > 0 {
            self.post_queued(totals);
        }
    }

    #[inline(never)]
    fn post_queued(&mut self, totals: &mut Posted) {
        let start = ring_start(self.lane);
        let words = self.writer.take_unposted().unwrap_or_default();
        let is_sent = self.post(start + words.start..start + words.end, false);
        *(if is_sent { &mut totals.sent } else { &mut totals.dropped }) +=
            core::mem::take(&mut self.unposted);
    }

    /// Whether the send queue has space for a write, and for the flush of the queued messages.
    #[inline]
    fn can_post(&mut self) -> bool {
        let has_space = |link: &Self| link.posted - link.completed + 2 <= WRITES_MAX.into();
        has_space(self) || {
            self.reap();
            has_space(self)
        }
    }

    #[inline]
    fn post(&mut self, words: Range<usize>, is_probe: bool) -> bool {
        self.posted += 1;
        let signal = (is_probe || self.posted.is_multiple_of(SIGNAL_EVERY)).then_some(self.posted);
        let is_posted = self.connection.channel.write(self.lane, words, signal);
        if !is_posted {
            self.connection.set(State::Unreachable);
        }
        is_posted
    }

    fn reap(&mut self) {
        loop {
            match self.connection.channel.poll(self.lane) {
                Completion::None => return,
                Completion::Done(number) => {
                    self.completed = number.clamp(self.completed, self.posted)
                }
                Completion::Failed => return self.connection.set(State::Unreachable),
            }
        }
    }

    /// Whether a record has started to arrive.
    pub(super) fn has_input(&self) -> bool {
        (0..LANES).any(|lane| self.inlets[lane].reader.header(self.ring(lane)).is_some())
    }

    #[inline]
    fn ring(&self, lane: usize) -> &[AtomicU64] {
        &self.connection.inbound[ring_start(lane)..]
    }

    /// Delivers at most one burst from each ring, and returns the number of messages. `now` was read before the call.
    #[inline]
    pub(super) fn receive(
        &mut self,
        now: Instant,
        message: &mut Message,
        take: &mut dyn FnMut(Arrival<'_>),
    ) -> usize {
        let (mut received, mut must_report) = (0, false);
        let inbound: &[AtomicU64] = &self.connection.inbound;
        for (lane, inlet) in self.inlets.iter_mut().enumerate() {
            let ring = &inbound[ring_start(lane)..];
            if inlet.reader.header(ring).is_none() {
                inlet.not_before = now;
                continue;
            }
            let mut left = BURST;
            while left > 0 && inlet.reader.read(ring, message) == Read::Whole {
                take(Arrival {
                    from: self.peer,
                    to: ArrivedAt::Own,
                    not_before: inlet.not_before,
                    bytes: message.bytes(),
                });
                left -= 1;
            }
            let position = inlet.reader.position();
            if left > 0 {
                inlet.not_before = now;
            } else if position >= inlet.mark.0 + CAPACITY as u64 {
                // The writer is never more than one ring ahead, so it wrote all later records after the mark.
                inlet.not_before = inlet.not_before.max(inlet.mark.1);
                inlet.mark = (position, now);
            }
            received += BURST - left;
            must_report |= position - inlet.reported >= REPORT_EVERY;
        }
        if must_report {
            self.report(false);
        }
        received
    }

    /// Tells the peer how far its rings were read. On lane 1, this writes a word that the peer ignores.
    #[cold]
    fn report(&mut self, is_probe: bool) -> bool {
        if !self.can_post() {
            return false;
        }
        if self.lane != 0 {
            return self.post(LANES..LANES + 1, is_probe);
        }
        for (word, inlet) in self.connection.outbound.iter().zip(&mut self.inlets) {
            word.store(inlet.reader.report(), Relaxed);
            inlet.reported = inlet.reader.position();
        }
        self.post(0..LANES, is_probe)
    }

    /// Brings the connection up (L2), and ends it if it does not work (L3). Call this periodically.
    pub(super) fn check(&mut self) {
        self.reap();
        self.rounds = self.rounds.saturating_add(1);
        if let Some(probe) = self.probe {
            if self.completed < probe {
                if self.rounds >= ROUNDS {
                    self.connection.set(State::Unreachable);
                }
                return;
            }
            self.probe = None;
            self.connection.set(State::Up);
        }
        let Connection { is_initiator, inbound, .. } = &*self.connection;
        let is_peer_ready = *is_initiator || ring::reported(inbound[0].load(Relaxed)).is_some();
        let is_idle = self.lane == 0 && is_peer_ready && self.rounds >= IDLE_ROUNDS;
        if is_idle && self.posted == 0 {
            self.post(ring_start(LANES)..REGION_WORDS, false);
        }
        if self.is_pending() || is_idle {
            // A full send queue contains signalled writes, and the oldest of them serves as the probe.
            let probe = if self.report(true) { self.posted } else { self.completed + 1 };
            (self.probe, self.rounds) = (Some(probe), 0);
        }
        if self.lane == 0 {
            (0..LANES).for_each(|lane| self.check_ring(lane));
        }
    }

    /// A record stays partial if its writer died or misbehaves. The records behind it cannot be found.
    fn check_ring(&mut self, lane: usize) {
        let has_header = self.inlets[lane].reader.header(self.ring(lane)).is_some();
        let Inlet { reader, stuck, .. } = &mut self.inlets[lane];
        let rounds = if has_header && stuck.0 == reader.position() { stuck.1 + 1 } else { 0 };
        *stuck = (reader.position(), rounds);
        if rounds >= PARTIAL_ROUNDS {
            self.connection.set(State::Damaged);
        }
    }
}
