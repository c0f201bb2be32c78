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
use std::collections::BTreeMap;
use std::sync::Arc;

use prefetch_index::prefetch_index;
use r2p2::Instant;
use r2p2::request_id::{ClientAddress, RequestId};
use raft_core::ids::{LogIndex, NodeId};

use crate::spans::nanoseconds;
use crate::sync::{AtomicU64, Ordering, fence};

/// The writer prefetches the place of the event that comes so much later. The ring is larger than the first-level cache,
/// and a store that misses it holds up all later stores.
const AHEAD: usize = 32;

/// Beside the phase: the event continues in [`Ring::rest`]. Otherwise that place is left as it was.
const LONG: u8 = 0x80;

/// Beside the phase: the record stands for two events, because the request was complete at once.
const WHOLE: u8 = 0x40;

/// Beside the phase: the record stands for a run of entries. It has their count and last index instead of an ID.
const RUN: u8 = 0x20;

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

/// The event with the sequence number `n` is at `n` modulo the length, which is a power of two. A record of several
/// events is at the place of the last one, and the other places stay as they were.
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
        let Some(ring) = self.ring.as_deref() else { return };
        let sequence = ring.begin(1);
        let last = ring.last_word(sequence, phase, index.to_wire(), id, replier, detail);
        ring.finish(sequence, [self.now_ns, id.session, id.number, last]);
    }

    /// Keeps an event for each of the entries after `before`, with its request and its replier.
    #[inline(always)]
    pub(crate) fn record_entries<'a>(
        &mut self,
        phase: Phase,
        before: LogIndex,
        entries: impl ExactSizeIterator<Item = (&'a RequestId, NodeId)>,
    ) {
        let Some(ring) = self.ring.as_deref() else { return };
        let (events, now_ns, count) = (&*ring.events, self.now_ns, entries.len() as u64);
        let (mut sequence, mut index) = (ring.begin(count).wrapping_sub(count), before.to_wire());
        // The highest session whose events need `Ring::rest`.
        let long_up_to = if index.saturating_add(count) >> INDEX_BITS == 0 { 0 } else { u64::MAX };
        assert!(!events.is_empty(), "an enabled trace has a ring");
        for (id, replier) in entries {
            (sequence, index) = (sequence.wrapping_add(1), index.wrapping_add(1));
            let last = if id.session > long_up_to {
                short_word(phase, index, replier)
            } else {
                ring.long_word(sequence, phase, index, id, replier)
            };
            put(events, sequence, [now_ns, id.session, id.number, last]);
        }
        ring.written.store(sequence, Ordering::Release);
    }

    /// Keeps one record for the entries after `before`, up to `last`. A reader takes their requests from the events of
    /// their appending, if the ring still has those.
    #[inline]
    pub(crate) fn record_run(&mut self, phase: Phase, before: LogIndex, last: LogIndex) {
        if let (Some(ring), count @ 1..) = (&self.ring, last.since(before)) {
            let step = phase as u8 | RUN;
            ring.finish(ring.begin(count), [self.now_ns, count, last.to_wire(), step.into()]);
        }
    }

    /// Keeps an event that names no request.
    #[inline(always)]
    pub(crate) fn record_index(&mut self, phase: Phase, index: LogIndex) {
        let Some(ring) = self.ring.as_deref() else { return };
        let step = phase as u8 | RUN;
        ring.finish(ring.begin(1), [self.now_ns, 1, index.to_wire(), step.into()]);
    }

    /// Keeps [`Phase::Received`] and [`Phase::Complete`] for a request of a session.
    #[inline(always)]
    pub(crate) fn record_whole(&mut self, session: u64, number: u64) {
        let Some(ring) = self.ring.as_deref() else { return };
        let step = Phase::Complete as u8 | WHOLE;
        ring.finish(ring.begin(2), [self.now_ns, session, number, step.into()]);
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.ring.is_some()
    }
}

/// The last word of an event that needs no [`Ring::rest`].
#[inline(always)]
fn short_word(phase: Phase, index: u64, replier: NodeId) -> u64 {
    index << (64 - INDEX_BITS) | u64::from(replier.number()) << 8 | phase as u64
}

#[inline(always)]
fn place_of(slots: &[Slot], sequence: u64) -> usize {
    #[expect(clippy::cast_possible_truncation, reason = "the mask keeps fewer bits")]
    let place = sequence as usize;
    place & slots.len().wrapping_sub(1)
}

#[inline(always)]
fn put(slots: &[Slot], sequence: u64, words: [u64; 4]) {
    let place = place_of(slots, sequence);
    if let Some(slot) = slots.get(place) {
        prefetch_index(slots, place.wrapping_add(AHEAD));
        slot.store(words);
    }
}

impl Ring {
    /// Gives up the oldest `count` events (T1). Returns the sequence number of the last new one.
    #[inline(always)]
    fn begin(&self, count: u64) -> u64 {
        let sequence = self.begun.load(Ordering::Relaxed).wrapping_add(count);
        self.begun.store(sequence, Ordering::Relaxed);
        fence(Ordering::Release);
        sequence
    }

    /// Writes the newest record, and publishes it.
    #[inline(always)]
    fn finish(&self, sequence: u64, words: [u64; 4]) {
        put(&self.events, sequence, words);
        self.written.store(sequence, Ordering::Release);
    }

    /// The last word of an event. What does not fit is written to [`Self::rest`].
    #[inline(always)]
    fn last_word(
        &self,
        sequence: u64,
        phase: Phase,
        index: u64,
        id: &RequestId,
        replier: NodeId,
        detail: u16,
    ) -> u64 {
        let last = short_word(phase, index, replier);
        let has_address = id.session == 0 && id.client != ClientAddress::default();
        if has_address || detail != 0 || index >> INDEX_BITS != 0 {
            self.put_rest(sequence, index, has_address.then_some(id.client), detail);
            return last | u64::from(LONG);
        }
        last
    }

    /// [`Self::last_word`] for an entry's event that is unlikely to fit.
    #[cold]
    #[inline(never)]
    fn long_word(&self, at: u64, phase: Phase, index: u64, id: &RequestId, replier: NodeId) -> u64 {
        self.last_word(at, phase, index, id, replier, 0)
    }

    #[cold]
    fn put_rest(&self, sequence: u64, index: u64, client: Option<ClientAddress>, detail: u16) {
        let ClientAddress { ip, port } = client.unwrap_or_default();
        let [low, high] = halves(ip);
        put(&self.rest, sequence, [low, high, index, u64::from(detail) << 16 | u64::from(port)]);
    }

    /// The record that ends at `sequence` as an event, and its flags. `None` if it has been overwritten (T1).
    fn record_at(&self, sequence: u64) -> Option<(TraceEvent, u8)> {
        let place = place_of(&self.events, sequence);
        let [at_ns, session, number, last] = self.events[place].load();
        let [step, replier, ..] = last.to_le_bytes();
        let [low, high, index, last] = match step & LONG {
            0 => [0, 0, last >> (64 - INDEX_BITS), 0],
            _ => self.rest[place].load(),
        };
        fence(Ordering::Acquire);
        if self.begun.load(Ordering::Relaxed) >= sequence + self.events.len() as u64 {
            return None;
        }
        let [p0, p1, d0, d1, ..] = last.to_le_bytes();
        let ip = (u128::from(high) << 64 | u128::from(low)).to_le_bytes();
        let client = ClientAddress { ip, port: u16::from_le_bytes([p0, p1]) };
        let event = TraceEvent {
            sequence,
            at_ns,
            index,
            id: RequestId { session, number, client },
            phase: *Phase::ALL.get(usize::from(step & !(LONG | WHOLE | RUN)))?,
            node: self.node,
            thread: self.thread,
            replier,
            detail: u16::from_le_bytes([d0, d1]),
        };
        Some((event, step & (WHOLE | RUN)))
    }
}

impl Slot {
    #[inline(always)]
    fn store(&self, words: [u64; 4]) {
        self.0[0].store(words[0], Ordering::Relaxed);
        self.0[1].store(words[1], Ordering::Relaxed);
        self.0[2].store(words[2], Ordering::Relaxed);
        self.0[3].store(words[3], Ordering::Relaxed);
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
        let written = ring.written.load(Ordering::Acquire);
        // Newest first, because the writer overwrites the oldest first.
        while events.len() < ring.events.len()
            && let sequence @ 1.. = written - events.len() as u64
            && let Some((last, flags)) = ring.record_at(sequence)
        {
            match flags {
                WHOLE => {
                    let first =
                        TraceEvent { sequence: sequence - 1, phase: Phase::Received, ..last };
                    events.extend([last, first]);
                }
                RUN => {
                    let RequestId { session: count, number: last_index, .. } = last.id;
                    events.extend((0..count).map(|back| TraceEvent {
                        sequence: sequence - back,
                        index: last_index - back,
                        id: RequestId::default(),
                        ..last
                    }));
                }
                _ => events.push(last),
            }
        }
        events.truncate(ring.events.len());
        events.reverse();
        name_requests(&mut events);
        events
    }
}

/// Gives the events of runs the request and the replier that were last appended at their index.
fn name_requests(events: &mut [TraceEvent]) {
    let mut appended = BTreeMap::new();
    for event in events {
        if matches!(event.phase, Phase::Ordered | Phase::Appended) {
            appended.insert(event.index, (event.id, event.replier));
        } else if event.phase == Phase::HandedOver
            && event.id == RequestId::default()
            && let Some(entry) = appended.remove(&event.index)
        {
            (event.id, event.replier) = entry;
        }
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
