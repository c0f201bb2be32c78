//! Request tracing: a per-thread ring of 64-byte events with the most recent steps of requests (design, section 5).
//!
//! The two halves write the rings. A [`TraceReader`] can read at any time and on any thread, even while the writer is
//! stuck. If a session's requests take the same step in one burst, they share one cache line. `hovercraft-ctl trace`
//! merges the events of all nodes.
//!
//! Events carry the times that the halves are given. A thread reads the clock once per burst and before each command.
//! So all events of a burst have the same time, and a reply has the time at which its execution began.
//!
//! Invariants:
//! - T1. A ring has one writer. An event that is overwritten while being read is skipped, never torn.
//! - T2. The trace is not protocol state. No decision reads it, and a clone of a replica has tracing disabled.

use core::fmt;
use std::sync::Arc;

use r2p2::Instant;
use r2p2::request_id::{ClientAddress, RequestId};
use raft_core::ids::{LogIndex, NodeId};

use crate::spans::nanoseconds;
use crate::sync::{AtomicU64, Ordering, fence};

/// Eight words of 64 bits.
const WORDS: usize = 8;

/// Beside the phase: the place holds a [`Run`], in the word that has half of an address else.
const RUN: u8 = 0x80;
const RUN_AT: usize = 5;

/// Beside the phase: each request was complete at once.
const WHOLE: u8 = 0x40;

/// As many as a word has repliers for, beside their count.
const RUN_MAX: u64 = 15;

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

/// The place of an event, or of a run: a line of the cache.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Slot([AtomicU64; WORDS]);

// Loom's atomics are larger.
const _: () = assert!(
    size_of::<Slot>() == 64 || size_of::<AtomicU64>() > 8,
    "an event is one line of the cache"
);

/// The requests of the newest place: of one session or of none that is known, numbers and indexes following each other,
/// or zero.
#[derive(Clone, Copy, Default)]
struct Run {
    /// Phase and flags.
    step: u8,
    /// Time, index, session and number of an event that would continue it.
    next: [u64; 4],
    /// Four bits for the count, then four for each one's replier.
    word: u64,
}

/// The writing end, and the time that it is fed.
#[derive(Default)]
pub struct Trace {
    slots: Option<Arc<[Slot]>>,
    written: u64,
    /// The newest one.
    place: usize,
    run: Run,
    now_ns: u64,
    node: u8,
    thread: u8,
}

/// The reading end.
#[derive(Clone)]
pub struct TraceReader(Arc<[Slot]>);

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
        let slots = (0..events.next_power_of_two()).map(|_| Slot::default());
        let slots = (events > 0).then(|| slots.collect());
        Self { slots, node: node.number(), thread, ..Self::default() }
    }

    /// A reader for the ring. `None` if tracing is disabled.
    #[must_use]
    pub fn reader(&self) -> Option<TraceReader> {
        self.slots.as_ref().map(|slots| TraceReader(Arc::clone(slots)))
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
        if self.is_on() {
            self.write(phase as u8, index, id, replier, detail);
        }
    }

    /// Keeps [`Phase::Received`] and [`Phase::Complete`].
    #[inline(always)]
    pub(crate) fn record_whole(&mut self, id: &RequestId) {
        if self.is_on() {
            self.write(Phase::Received as u8 | WHOLE, LogIndex::ZERO, id, NodeId::default(), 0);
            self.written += 1;
        }
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.slots.is_some()
    }

    #[inline(never)]
    fn write(&mut self, step: u8, index: LogIndex, id: &RequestId, replier: NodeId, detail: u16) {
        let Some(slots) = &self.slots else { return };
        self.written += 1;
        let (run, index, replier) = (&mut self.run, index.to_wire(), u64::from(replier.number()));
        let [low, high] = halves(id.client.ip);
        let may_run = low | high | u64::from(id.client.port | detail) == 0;
        let step = if may_run { step | RUN } else { step };
        let next = [self.now_ns, following(index, 1), id.session, following(id.number, 1)];
        let [at_ns, at_index, session, number] = core::mem::replace(&mut run.next, next);
        let follows =
            (at_ns, at_index, session, number) == (self.now_ns, index, id.session, id.number);
        if may_run && follows && run.step == step && run.word % 16 < RUN_MAX {
            run.word += 1;
            run.word |= replier << (4 * (run.word % 16));
            // T1: one word, and all that was read before stays true.
            return slots[self.place].0[RUN_AT].store(run.word, Ordering::Relaxed);
        }
        (run.step, run.word) = (step, replier << 4 | 1);
        let flags = u64::from(id.client.port) << 48
            | u64::from(detail) << 32
            | replier << 24
            | u64::from(self.thread) << 16
            | u64::from(self.node) << 8
            | u64::from(step);
        let low = if may_run { run.word } else { low };
        let event = [self.now_ns, index, id.session, id.number, low, high, flags];
        self.place = (self.place + 1) & (slots.len() - 1);
        let [sequence, words @ ..] = &slots[self.place].0;
        // T1: a reader ignores the following stores until the sequence number is written.
        sequence.store(0, Ordering::Relaxed);
        fence(Ordering::Release);
        for (word, value) in words.iter().zip(event) {
            word.store(value, Ordering::Relaxed);
        }
        sequence.store(self.written, Ordering::Release);
    }
}

impl Clone for Trace {
    /// Off: a ring has one writer (T1, T2).
    fn clone(&self) -> Self {
        Self { node: self.node, thread: self.thread, ..Self::default() }
    }
}

impl fmt::Debug for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Trace({} written)", self.written)
    }
}

impl fmt::Debug for TraceReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TraceReader({} events)", self.0.len())
    }
}

impl TraceReader {
    /// What the ring holds now, oldest first.
    #[must_use]
    pub fn read(&self) -> Vec<TraceEvent> {
        let mut places: Vec<_> = self.0.iter().filter_map(read_slot).collect();
        places.sort_unstable_by_key(|&(sequence, _)| sequence);
        let all = places.into_iter().flat_map(events_of);
        let mut events: Vec<_> = all.rev().take(self.0.len()).collect();
        events.reverse();
        events
    }
}

/// The contents of a slot, unless it is empty or being written.
fn read_slot(slot: &Slot) -> Option<(u64, [u64; WORDS - 1])> {
    let [sequence, words @ ..] = &slot.0;
    let before = sequence.load(Ordering::Acquire);
    let event: [u64; WORDS - 1] = core::array::from_fn(|word| words[word].load(Ordering::Relaxed));
    fence(Ordering::Acquire);
    (before != 0 && sequence.load(Ordering::Relaxed) == before).then_some((before, event))
}

fn events_of(
    (sequence, words): (u64, [u64; WORDS - 1]),
) -> impl DoubleEndedIterator<Item = TraceEvent> {
    let [at_ns, index, session, number, low, high, flags] = words;
    let [step, node, thread, replier, d0, d1, p0, p1] = flags.to_le_bytes();
    let (run, low) = if step & RUN == 0 { (u64::from(replier) << 4 | 1, low) } else { (low, 0) };
    let ip = (u128::from(high) << 64 | u128::from(low)).to_le_bytes();
    let client = ClientAddress { ip, port: u16::from_le_bytes([p0, p1]) };
    let steps = if step & WHOLE == 0 { 1 } else { 2 };
    (0..run % 16 * steps).filter_map(move |event| {
        let request = event / steps;
        let first = *Phase::ALL.get(usize::from(step & !(RUN | WHOLE)))?;
        Some(TraceEvent {
            sequence: sequence + event,
            at_ns,
            index: following(index, request),
            id: RequestId { session, number: following(number, request), client },
            phase: if event % steps == 0 { first } else { Phase::Complete },
            node,
            thread,
            replier: (run >> (4 * (request + 1))).to_le_bytes()[0] % 16,
            detail: u16::from_le_bytes([d0, d1]),
        })
    })
}

/// Zero stands for none, and is followed by none.
fn following(number: u64, by: u64) -> u64 {
    if number == 0 { 0 } else { number.saturating_add(by) }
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
