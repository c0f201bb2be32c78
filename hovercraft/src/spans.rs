//! Latency histograms for the stages of a request. Any thread may read them at any time.
//!
//! The two halves record them with the times that they are given, as for [`crate::trace`], so no extra clock reading is
//! needed. Recording a duration costs two additions in cache lines that no other thread writes.
//!
//! | span | from | to | counted |
//! |---|---|---|---|
//! | complete | earliest possible arrival (HC8) | all packets received | multi-packet requests, on each node |
//! | ordered | the same | appended | all requests, on the leader |
//! | committed | in this node's log | known to be committed, and decided | on every node |
//! | answered | in the replier's log (mode `unreplicated`: complete) | executed, reply built | on the replier |
//! | applied | taken by the application half | executed, reply built | where it is executed |
//! | round trip | the leader opens a round (HC9b) | the first reply to it | on the leader, for each member |
//!
//! Invariants:
//! - W1. Each set of histograms has one writer. It uses relaxed stores, and neither allocates nor locks.
//! - W2. Histograms are not protocol state. No decision reads them, and a clone of a half measures nothing.

use core::fmt;
use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;
use std::sync::Arc;

use r2p2::Instant;
use raft_core::ids::NodeId;

/// Number of bucket bounds. One more bucket counts longer durations.
pub const BOUNDS: usize = 2 * (LONGEST - SHORTEST) as usize + 1;

/// Powers of two, in units: the first bound, 128 ns, and the last, 8.6 s.
const SHORTEST: u32 = 1;
const LONGEST: u32 = 27;

/// Nanoseconds of a unit, as a power of two.
const UNIT: u32 = 6;

/// The place, as it is written, of durations up to the first bound; those before are counted there, too, when it is
/// read.
const FIRST: usize = 2 * SHORTEST as usize + 1;

/// Places of a histogram as it is written: two to each power of two of 33 bits.
const PLACES: usize = 66;

/// Spans that are no round trip, and all.
const OWN: usize = 5;
const SPANS: usize = OWN + NodeId::MAX_NODES as usize;

/// A stage of a request. See the module documentation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Span {
    /// Until all packets are here.
    Complete,
    /// Until the leader appended it.
    Ordered,
    /// From log to commit.
    Committed,
    /// From log to answer.
    Answered,
    /// The execution alone.
    Applied,
    /// From this leader to a member and back.
    RoundTrip(NodeId),
}

/// Counts by duration.
#[derive(Debug)]
#[repr(align(64))]
struct Counts {
    places: [AtomicU64; PLACES],
    /// In units.
    sum: AtomicU64,
}

/// The writing end: a histogram for each span. Off by default.
#[derive(Default)]
pub struct Spans {
    counts: Option<Arc<[Counts; SPANS]>>,
    run: Run,
}

/// The reading end.
#[derive(Clone)]
pub struct SpansReader(Arc<[Counts; SPANS]>);

/// Spans that are alike and not yet counted: the requests of a burst often have the same times.
#[derive(Clone, Copy, Default)]
struct Run {
    place: usize,
    since: Instant,
    now_ns: u64,
    times: u32,
}

/// One histogram, as it was read.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Histogram {
    /// The number of durations in each bucket: above the previous [`bound`] and up to its own. The last bucket counts
    /// those above all bounds.
    pub counts: [u64; BOUNDS + 1],
    /// All durations together.
    pub sum: Duration,
}

/// A moment of a thread's time in few bits, for spans of at most four minutes: in units of 64 ns.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment(u32);

impl Span {
    fn place(self) -> usize {
        match self {
            Self::Complete => 0,
            Self::Ordered => 1,
            Self::Committed => 2,
            Self::Answered => 3,
            Self::Applied => 4,
            Self::RoundTrip(node) => OWN + node.place(),
        }
    }
}

impl Spans {
    /// Creates enabled histograms.
    #[must_use]
    pub fn new() -> Self {
        let counts = Arc::new(core::array::from_fn(|_| Counts::default()));
        Self { counts: Some(counts), run: Run::default() }
    }

    /// A reader for the histograms. `None` if they are disabled.
    #[must_use]
    pub fn reader(&self) -> Option<SpansReader> {
        self.counts.as_ref().map(|counts| SpansReader(Arc::clone(counts)))
    }

    /// A span from one moment to another.
    pub(crate) fn record(&self, span: Span, from: Moment, to: Moment) {
        if let Some(counts) = &self.counts {
            counts[span.place()].add(to.0.wrapping_sub(from.0), 1);
        }
    }

    /// A span from each of the moments to the same end. Equal ones are counted together.
    #[inline]
    pub(crate) fn record_each(&self, span: Span, from: &[Moment], to: Moment) {
        let Some(counts) = &self.counts else { return };
        for alike in from.chunk_by(|a, b| a.0 == b.0) {
            let times = u32::try_from(alike.len()).unwrap_or(u32::MAX);
            counts[span.place()].add(to.0.wrapping_sub(alike[0].0), times);
        }
    }

    /// So many spans and one more, which took this time together: `evenly`, or else one of them nearly all of it.
    pub(crate) fn record_run(
        &self,
        span: Span,
        (from, to): (Moment, Moment),
        others: u32,
        evenly: bool,
    ) {
        if let Some(counts) = &self.counts {
            let all = to.0.wrapping_sub(from.0);
            let each = if evenly { all / (others + 1) } else { 0 };
            counts[span.place()].add(each, others);
            counts[span.place()].add(all - each * others, 1);
        }
    }

    /// A span from a time to another one in nanoseconds; counted by [`Self::flush`] at the latest.
    #[inline]
    pub(crate) fn took(&mut self, span: Span, since: Instant, now_ns: u64) {
        self.took_each(span, since, now_ns, 1);
    }

    /// [`Self::took`] for `count` equal spans.
    #[inline(always)]
    pub(crate) fn took_each(&mut self, span: Span, since: Instant, now_ns: u64, count: usize) {
        let (place, times) = (span.place(), u32::try_from(count).unwrap_or(u32::MAX));
        if self.run.place != place || self.run.now_ns != now_ns || self.run.since != since {
            self.flush();
        }
        self.run = Run { place, since, now_ns, times: self.run.times.wrapping_add(times) };
    }

    /// Counts what waits to be counted.
    #[inline(always)]
    pub(crate) fn flush(&mut self) {
        if self.run.times > 0 {
            self.count_run();
        }
    }

    #[inline(never)]
    fn count_run(&mut self) {
        let Run { place, since, now_ns, times } = self.run;
        self.run.times = 0;
        if let Some(counts) = &self.counts {
            let span = Moment::of_ns(now_ns).0.wrapping_sub(Moment::of(since).0);
            counts[place].add(span, times);
        }
    }
}

impl Clone for Spans {
    /// Off: a histogram has one writer (W1, W2).
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl fmt::Debug for Spans {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.counts.is_some() { "Spans(on)" } else { "Spans(off)" })
    }
}

impl SpansReader {
    /// What was counted for a span.
    #[must_use]
    pub fn read(&self, span: Span) -> Histogram {
        let Counts { places, sum } = &self.0[span.place()];
        let mut counts = [0; BOUNDS + 1];
        for (place, written) in places.iter().enumerate() {
            counts[place.saturating_sub(FIRST).min(BOUNDS)] += written.load(Ordering::Relaxed);
        }
        let sum = Duration::from_nanos(sum.load(Ordering::Relaxed) << UNIT);
        Histogram { counts, sum }
    }
}

impl fmt::Debug for SpansReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SpansReader")
    }
}

impl Histogram {
    /// How many durations were counted.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of two histograms.
    #[must_use]
    pub fn and(&self, other: &Self) -> Self {
        let counts = core::array::from_fn(|place| self.counts[place] + other.counts[place]);
        Self { counts, sum: self.sum + other.sum }
    }
}

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: [0; BOUNDS + 1], sum: Duration::ZERO }
    }
}

/// The upper bound of the bucket at `place`.
#[must_use]
pub const fn bound(place: usize) -> Duration {
    assert!(place < BOUNDS, "what is longer than all bounds has none");
    let octave = 1 << (SHORTEST as usize + place / 2);
    let half = if place.is_multiple_of(2) { 0 } else { octave / 2 };
    Duration::from_nanos((octave + half) << UNIT)
}

/// Where a duration of so many units is counted: below the next bound, to within a unit.
fn place_of(units: u32) -> usize {
    let halves = u64::from(units) << 1 | 1;
    let octave = halves.ilog2();
    let is_upper = halves << 1 >> octave & 1;
    2 * octave as usize + usize::from(is_upper == 1)
}

impl Counts {
    fn add(&self, units: u32, times: u32) {
        let add = |to: &AtomicU64, more| {
            // W1: no other thread writes between the load and the store.
            to.store(to.load(Ordering::Relaxed).wrapping_add(more), Ordering::Relaxed);
        };
        let times = u64::from(times);
        add(&self.places[place_of(units)], times);
        add(&self.sum, u64::from(units).wrapping_mul(times));
    }
}

impl Default for Counts {
    fn default() -> Self {
        Self { places: [const { AtomicU64::new(0) }; PLACES], sum: AtomicU64::new(0) }
    }
}

impl Moment {
    pub(crate) fn ns_since(self, before: Self) -> u64 {
        u64::from(self.0.wrapping_sub(before.0)) << UNIT
    }

    /// Of a time.
    pub(crate) fn of(time: Instant) -> Self {
        Self::of_ns(nanoseconds(time))
    }

    /// Of a time in nanoseconds.
    pub(crate) fn of_ns(ns: u64) -> Self {
        #[expect(clippy::cast_possible_truncation, reason = "it goes round")]
        let units = (ns >> UNIT) as u32;
        Self(units)
    }
}

/// A time as a number; a node's clock does not run for centuries.
pub(crate) fn nanoseconds(time: Instant) -> u64 {
    time.as_secs().wrapping_mul(1_000_000_000).wrapping_add(time.subsec_nanos().into())
}

#[cfg(test)]
mod tests;
