//! Request tracing: a per-thread ring of events with the most recent steps of requests (design, section 5).
//!
//! The two halves write the rings. A [`TraceReader`] can read at any time and on any thread, even while the writer is
//! stuck. `hovercraft-ctl trace` merges the events of all nodes.
//!
//! Events carry the times that the halves are given. A thread reads the clock once per burst and before each command.
//! So all events of a burst have the same time, and a reply has the time at which its execution began.
//!
//! Invariants:
//! - T1. A ring has one writer. An event that is overwritten while being read is skipped, never torn.
//! - T2. The trace is not protocol state. No decision reads it, and a clone of a replica has tracing disabled.

use core::fmt;
use std::sync::Arc;

use prefetch_index::prefetch_index;
use r2p2::Instant;
use r2p2::request_id::{ClientAddress, RequestId};
use raft_core::ids::{LogIndex, NodeId};

use crate::spans::nanoseconds;
use crate::sync::{AtomicU64, Ordering, fence};

/// The writer prefetches the place of the event that comes so much later. The ring is larger than the first-level cache,
/// and a store that misses it holds up all later stores.
const AHEAD: u64 = 32;

/// Beside the phase: the event continues in [`Ring::rest`]. Otherwise that place is left as it was.
const LONG: u8 = 0x80;

/// Beside the phase: the request was complete at once, which counts as a second event.
const WHOLE: u8 = 0x40;

/// Instead of a phase: the place of that second event.
const SECOND: u8 = 0x3f;

/// The last word of an event has the phase, the replier, and so many bits of the index.
const INDEX_BITS: u32 = 48;

/// A step of a request.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[repr(u8)]
pub enum Phase {
    /// Its first packet came from the client.
    Received,
    /// All its packets are here.
    Complete,
    /// A follower passed it on to its leader (mode `raft`).
    Forwarded,
    /// The leader appended it.
    Ordered,
    /// An append named its body, which is not here yet.
    Missed,
    /// Its body was recovered from another node.
    Recovered,
    /// A follower has it in its log, and its body.
    Appended,
    /// The node knows that everything up to the index is committed; names no request.
    Committed,
    /// Dispatched to the application half.
    HandedOver,
    /// Executed as a write.
    Executed,
    /// Executed as a read, or asked outside the log.
    Queried,
    /// Answered to its client.
    Answered,
    /// Refused to its client; the detail is `r2p2::refusal::Reason`'s number.
    Refused,
}

/// One step, as it was kept.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TraceEvent {
    /// The event's sequence number in this ring, from 1 without gaps.
    pub sequence: u64,
    /// The thread's time, in nanoseconds of its node's clock.
    pub at_ns: u64,
    /// Log index; 0 = not known yet, or none.
    pub index: u64,
    /// The request; all zero where the event does not know it.
    pub id: RequestId,
    /// What happened.
    pub phase: Phase,
    /// The node.
    pub node: u8,
    /// The thread: 0 network, 1 application.
    pub thread: u8,
    /// The node chosen to answer, or passed on to; 0 = none.
    pub replier: u8,
    /// More, as the phase says.
    pub detail: u16,
}

/// Half a cache line.
#[derive(Debug, Default)]
#[repr(align(32))]
struct Slot([AtomicU64; 4]);

/// The event with the sequence number `n` is at `n` modulo the length, which is a power of two.
struct Ring {
    /// The sequence number of the newest event that may have been written in part (T1).
    begun: AtomicU64,
    /// The sequence number of the newest complete event.
    written: AtomicU64,
    /// The time, the session, the number and the last word.
    events: Box<[Slot]>,
    /// What most events lack: the client's IP address in two words, the whole index, and the port with the detail.
    rest: Box<[Slot]>,
    node: u8,
    thread: u8,
}

/// The writing end, and the time that it is fed.
#[derive(Default)]
pub struct Trace {
    /// `None` if tracing is disabled.
    ring: Option<Arc<Ring>>,
    now_ns: u64,
}

/// The reading end.
#[derive(Clone)]
pub struct TraceReader(Arc<Ring>);

impl Phase {
    /// All phases, in the order in which a request passes them.
    pub const ALL: [Self; 13] = [
        Self::Received,
        Self::Complete,
        Self::Forwarded,
        Self::Ordered,
        Self::Missed,
        Self::Recovered,
        Self::Appended,
        Self::Committed,
        Self::HandedOver,
        Self::Executed,
        Self::Queried,
        Self::Answered,
        Self::Refused,
    ];

    /// As tools print it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Received => "received",
            Self::Complete => "complete",
            Self::Forwarded => "forwarded",
            Self::Ordered => "ordered",
            Self::Missed => "missed",
            Self::Recovered => "recovered",
            Self::Appended => "appended",
            Self::Committed => "committed",
            Self::HandedOver => "handed_over",
            Self::Executed => "executed",
            Self::Queried => "queried",
            Self::Answered => "answered",
            Self::Refused => "refused",
        }
    }
}

impl Trace {
    /// Creates a ring of `events`, rounded to a power of two, for one thread of a node (0 network, 1 application). An
    /// `events` of 0 disables tracing.
    #[must_use]
    pub fn new(events: usize, node: NodeId, thread: u8) -> Self {
        let slots = || (0..events.next_power_of_two()).map(|_| Slot::default()).collect();
        let ring = (events > 0).then(|| {
            let (begun, written, node) = (AtomicU64::new(0), AtomicU64::new(0), node.number());
            Arc::new(Ring { begun, written, events: slots(), rest: slots(), node, thread })
        });
        Self { ring, now_ns: 0 }
    }

    /// A reader for the ring. `None` if tracing is disabled.
    #[must_use]
    pub fn reader(&self) -> Option<TraceReader> {
        self.ring.clone().map(TraceReader)
    }

    /// The time of the events that follow.
    pub(crate) fn at(&mut self, now: Instant) {
        self.now_ns = nanoseconds(now);
    }

    /// The time that was told last, in nanoseconds.
    pub(crate) fn now_ns(&self) -> u64 {
        self.now_ns
    }

    /// Keeps one event.
    #[inline(always)]
    pub(crate) fn record(&mut self, phase: Phase, index: LogIndex, id: &RequestId) {
        self.record_more(phase, index, id, NodeId::default(), 0);
    }

    /// Keeps one event, with a node and a number that belong to it.
    #[inline(always)]
    pub(crate) fn record_more(
        &mut self,
        phase: Phase,
        index: LogIndex,
        id: &RequestId,
        replier: NodeId,
        detail: u16,
    ) {
        let Some(ring) = &self.ring else { return };
        let index = index.to_wire();
        let last = index << (64 - INDEX_BITS) | u64::from(replier.number()) << 8 | phase as u64;
        let has_address = id.session == 0 && id.client != ClientAddress::default();
        let sequence = ring.begin(1);
        let is_long = has_address || detail != 0 || index >> INDEX_BITS != 0;
        if is_long {
            ring.put_rest(sequence, index, has_address.then_some(id.client), detail);
        }
        let last = last | u64::from(if is_long { LONG } else { 0 });
        ring.put(sequence, [self.now_ns, id.session, id.number, last]);
        ring.written.store(sequence, Ordering::Release);
    }

    /// Keeps [`Phase::Received`] and [`Phase::Complete`] for a request of a session.
    #[inline(always)]
    pub(crate) fn record_whole(&mut self, session: u64, number: u64) {
        let Some(ring) = &self.ring else { return };
        let sequence = ring.begin(2);
        let first = [self.now_ns, session, number, (Phase::Received as u8 | WHOLE).into()];
        ring.put(sequence.wrapping_sub(1), first);
        if let Some(Slot([.., last])) = ring.events.get(ring.place_of(sequence)) {
            last.store(SECOND.into(), Ordering::Relaxed);
        }
        ring.written.store(sequence, Ordering::Release);
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.ring.is_some()
    }
}

impl Ring {
    #[inline(always)]
    fn place_of(&self, sequence: u64) -> usize {
        #[expect(clippy::cast_possible_truncation, reason = "the mask keeps fewer bits")]
        let place = sequence as usize;
        place & self.events.len().wrapping_sub(1)
    }

    /// Gives up the oldest `count` events (T1). Returns the sequence number of the last new one.
    #[inline(always)]
    fn begin(&self, count: u64) -> u64 {
        let sequence = self.begun.load(Ordering::Relaxed).wrapping_add(count);
        self.begun.store(sequence, Ordering::Relaxed);
        fence(Ordering::Release);
        prefetch_index(&self.events, self.place_of(sequence.wrapping_add(AHEAD)));
        sequence
    }

    #[inline(always)]
    fn put(&self, sequence: u64, words: [u64; 4]) {
        if let Some(slot) = self.events.get(self.place_of(sequence)) {
            slot.store(words);
        }
    }

    #[inline(never)]
    fn put_rest(&self, sequence: u64, index: u64, client: Option<ClientAddress>, detail: u16) {
        let ClientAddress { ip, port } = client.unwrap_or_default();
        let [low, high] = halves(ip);
        prefetch_index(&self.rest, self.place_of(sequence.wrapping_add(AHEAD)));
        let last = u64::from(detail) << 16 | u64::from(port);
        self.rest[self.place_of(sequence)].store([low, high, index, last]);
    }

    /// The events at the place of `sequence`. The caller must check afterwards that they were not overwritten.
    fn events_at(&self, sequence: u64) -> impl Iterator<Item = TraceEvent> {
        let [at_ns, session, number, last] = self.events[self.place_of(sequence)].load();
        let [step, replier, ..] = last.to_le_bytes();
        let [low, high, index, last] = match step & LONG {
            0 => [0, 0, last >> (64 - INDEX_BITS), 0],
            _ => self.rest[self.place_of(sequence)].load(),
        };
        let [p0, p1, d0, d1, ..] = last.to_le_bytes();
        let ip = (u128::from(high) << 64 | u128::from(low)).to_le_bytes();
        let client = ClientAddress { ip, port: u16::from_le_bytes([p0, p1]) };
        let first = Phase::ALL.get(usize::from(step & !(LONG | WHOLE))).copied();
        let phases = first.into_iter().chain((step & WHOLE != 0).then_some(Phase::Complete));
        phases.zip(sequence..).map(move |(phase, sequence)| TraceEvent {
            sequence,
            at_ns,
            index,
            id: RequestId { session, number, client },
            phase,
            node: self.node,
            thread: self.thread,
            replier,
            detail: u16::from_le_bytes([d0, d1]),
        })
    }
}

impl Slot {
    #[inline(always)]
    fn store(&self, words: [u64; 4]) {
        self.0.iter().zip(words).for_each(|(word, value)| word.store(value, Ordering::Relaxed));
    }

    fn load(&self) -> [u64; 4] {
        self.0.each_ref().map(|word| word.load(Ordering::Relaxed))
    }
}

impl Clone for Trace {
    /// Off: a ring has one writer (T1, T2).
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl fmt::Debug for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let written = self.ring.as_ref().map_or(0, |ring| ring.written.load(Ordering::Relaxed));
        write!(f, "Trace({written} written)")
    }
}

impl fmt::Debug for TraceReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TraceReader({} events)", self.0.events.len())
    }
}

impl TraceReader {
    /// What the ring holds now, oldest first.
    #[must_use]
    pub fn read(&self) -> Vec<TraceEvent> {
        let (ring, mut events) = (&*self.0, Vec::with_capacity(self.0.events.len()));
        let len = ring.events.len() as u64;
        let written = ring.written.load(Ordering::Acquire);
        // Newest first, because the writer overwrites the oldest first.
        for sequence in (written.saturating_sub(len) + 1..=written).rev() {
            let before = events.len();
            events.extend(ring.events_at(sequence));
            fence(Ordering::Acquire);
            if ring.begun.load(Ordering::Relaxed) >= sequence + len {
                events.truncate(before);
                break;
            }
            events[before..].reverse();
        }
        events.reverse();
        events
    }
}

fn halves(ip: [u8; 16]) -> [u64; 2] {
    let both = u128::from_le_bytes(ip);
    #[expect(clippy::cast_possible_truncation, reason = "the two halves")]
    let halves = [both as u64, (both >> 64) as u64];
    halves
}

#[cfg(test)]
#[path = "trace/tests.rs"]
mod tests;
