//! Statistics that a thread publishes about itself. Any thread can read them at any time, even if the publisher is
//! stuck.
//!
//! Invariants:
//! - B1. There is one writer. It uses relaxed stores to its own cache lines, so publishing never blocks.
//! - B2. Each value is one that the thread really had. Two values may come from different updates.
//! - B3. Publishing does not allocate. Names and slots are fixed when the board is created.
//! - B4. Values are at most `STALE_MAX` old, and never older than a reply of the network half. A state that `/status`
//!   or `/members` has reported is therefore also visible in `/readyz` and `/metrics`.

use core::sync::atomic::{AtomicU64, Ordering, fence};
use core::time::Duration;
use std::sync::Arc;

use crossbeam_utils::CachePadded;
use dataplane::backend::{BackendCounters, Instant, Queue};

use super::questions::HalfTotals;

/// Interval between updates.
const PUBLISH_EVERY: Duration = Duration::from_millis(1);

/// Interval between updates of the back end's counters, which cost system calls.
const BACKEND_EVERY: Duration = Duration::from_millis(100);

/// A thread that sleeps often publishes before only one sleep per interval. Its other sleeps last at most this long.
const STALE_MAX: Duration = Duration::from_millis(5);

/// Values per cache line.
const LINE: usize = 16;

/// Reports each back end counter with its name, in a fixed order. These counters come first on every board.
pub fn queue_totals(queue: &impl Queue, tell: &mut dyn FnMut(&'static str, u64)) {
    let BackendCounters { received, sent, dropped_receive, dropped_send } = queue.counters();
    tell("received", received);
    tell("sent", sent);
    tell("dropped_receive", dropped_receive);
    tell("dropped_send", dropped_send);
    queue.details(tell);
}

/// The statistics of one thread.
#[derive(Debug)]
pub struct Board {
    /// Start of the last turn, in nanoseconds of the node's clock.
    beat: CachePadded<AtomicU64>,
    /// The total length of the turns that had work, in nanoseconds. It is published with the other values.
    busy: AtomicU64,
    /// Arrival of the leader's last heartbeat, or zero. Only the network thread sets it, in the turn in which it
    /// changes.
    leader_heard: CachePadded<AtomicU64>,
    /// The number of leading values that belong to the back end.
    backend: usize,
    names: Box<[&'static str]>,
    numbers: Box<[CachePadded<[AtomicU64; LINE]>]>,
}

/// A copy of all values of a board.
#[derive(Clone, Debug)]
pub struct Numbers {
    names: Box<[&'static str]>,
    values: Vec<u64>,
}

impl Board {
    /// Creates a board for a queue's counters and the given names. The first beat is the queue's current time.
    pub fn new(queue: &impl Queue, names: impl Iterator<Item = &'static str>) -> Arc<Self> {
        let mut first = Vec::new();
        queue_totals(queue, &mut |name, _| first.push(name));
        Self::with(first, names, queue.now())
    }

    /// Creates a board for the given names. The back end's names come first.
    pub fn with(
        backend: Vec<&'static str>,
        names: impl Iterator<Item = &'static str>,
        now: Instant,
    ) -> Arc<Self> {
        let first = backend.len();
        let names: Box<[&str]> = backend.into_iter().chain(names).collect();
        let lines = names.len().div_ceil(LINE);
        let board = Self {
            beat: CachePadded::default(),
            busy: AtomicU64::new(0),
            leader_heard: CachePadded::default(),
            backend: first,
            names,
            numbers: (0..lines).map(|_| CachePadded::default()).collect(),
        };
        board.beat(now);
        Arc::new(board)
    }

    /// Records that the thread is running at `now`.
    pub(crate) fn beat(&self, now: Instant) {
        self.beat.store(nanoseconds(now), Ordering::Relaxed);
    }

    /// The start of the thread's last turn.
    pub fn last_beat(&self) -> Instant {
        Duration::from_nanos(self.beat.load(Ordering::Relaxed))
    }

    /// The total time from the start of each turn that had work to the start of the next one. A polling thread uses all
    /// of its core, so only this shows how loaded it is.
    pub(crate) fn busy_time(&self) -> Duration {
        Duration::from_nanos(self.busy.load(Ordering::Relaxed))
    }

    /// When the leader's last heartbeat arrived, while this node follows one and does not suspect it.
    pub(crate) fn leader_heard(&self) -> Option<Instant> {
        Some(Duration::from_nanos(self.leader_heard.load(Ordering::Relaxed)))
            .filter(|at| !at.is_zero())
    }

    /// Copies the current values.
    pub fn read(&self) -> Numbers {
        let values = self.numbers.iter().flat_map(|line| line.iter());
        let values = values.map(|number| number.load(Ordering::Relaxed));
        let values = values.take(self.names.len()).collect();
        // A reader that sees an applied index also sees the events of those entries.
        fence(Ordering::Acquire);
        Numbers { names: self.names.clone(), values }
    }

    /// The current values of a board that has only counters.
    pub(crate) fn totals(&self) -> HalfTotals {
        let mut backend = Vec::from_iter(self.read().iter());
        let totals = backend.split_off(self.backend);
        HalfTotals { totals, backend }
    }

    /// The current value with this name, or 0 if there is none. Unlike [`Self::read`], it copies no other.
    pub(crate) fn get(&self, name: &str) -> u64 {
        let place = self.names.iter().position(|&known| known == name);
        place.map_or(0, |place| self.numbers[place / LINE][place % LINE].load(Ordering::Acquire))
    }

    fn put(&self, from: usize, values: impl Iterator<Item = u64>) {
        fence(Ordering::Release);
        // The values are a long chain of iterators. A `for` loop would walk the chain again for each value.
        values.enumerate().for_each(|(offset, value)| {
            let place = from + offset;
            if let Some(line) = self.numbers.get(place / LINE) {
                line[place % LINE].store(value, Ordering::Relaxed);
            }
        });
    }
}

impl Numbers {
    /// The value with this name, or 0 if there is none.
    pub fn get(&self, name: &str) -> u64 {
        self.iter().find(|(known, _)| *known == name).map_or(0, |(_, value)| value)
    }

    /// All values with their names.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        self.names.iter().copied().zip(self.values.iter().copied())
    }
}

/// The writing end of a board.
#[derive(Debug)]
pub struct Publisher {
    board: Arc<Board>,
    next: Instant,
    next_backend: Instant,
    /// Whether there was activity since the last update.
    stale: bool,
    has_slept: bool,
    /// The start of the last turn if it had work, and the length of all earlier such turns, in nanoseconds.
    busy_since: Option<u64>,
    busy: u64,
    leader_heard: Option<Instant>,
}

impl Publisher {
    pub fn new(board: Arc<Board>) -> Self {
        Self {
            board,
            next: Duration::ZERO,
            next_backend: Duration::ZERO,
            stale: true,
            has_slept: false,
            busy_since: None,
            busy: 0,
            leader_heard: None,
        }
    }

    /// The board that this publisher writes to.
    pub(crate) fn board(&self) -> Arc<Board> {
        Arc::clone(&self.board)
    }

    /// Records that the thread is running, in the middle of a turn.
    pub(crate) fn beat(&self, now: Instant) {
        self.board.beat(now);
    }

    /// Sets [`Board::leader_heard`].
    #[inline]
    pub(crate) fn leader_heard(&mut self, at: Option<Instant>) {
        if at != self.leader_heard {
            self.leader_heard = at;
            self.board.leader_heard.store(at.map_or(0, nanoseconds), Ordering::Relaxed);
        }
    }

    /// Ends a turn that started at `now`. Publishes if an update is due.
    #[inline]
    pub fn turn<I: Iterator<Item = u64>>(
        &mut self,
        now: Instant,
        busy: bool,
        backend: impl FnOnce(&mut dyn FnMut(&'static str, u64)),
        numbers: impl FnOnce() -> I,
    ) {
        let start = nanoseconds(now);
        self.board.beat.store(start, Ordering::Relaxed);
        if let Some(since) = core::mem::replace(&mut self.busy_since, busy.then_some(start)) {
            self.busy = self.busy.wrapping_add(start.saturating_sub(since));
        }
        self.stale |= busy;
        if now >= self.next {
            self.publish(now, backend, numbers);
        }
    }

    #[cold]
    fn publish<I: Iterator<Item = u64>>(
        &mut self,
        now: Instant,
        backend: impl FnOnce(&mut dyn FnMut(&'static str, u64)),
        numbers: impl FnOnce() -> I,
    ) {
        if now >= self.next_backend {
            let mut place = 0;
            backend(&mut |_, value| {
                self.board.put(place, core::iter::once(value));
                place += 1;
            });
            assert!(place == self.board.backend, "a back end's totals are always the same");
            self.next_backend = now + BACKEND_EVERY;
        }
        self.at_once(numbers());
        (self.next, self.stale, self.has_slept) = (now + PUBLISH_EVERY, false, false);
    }

    /// Publishes immediately. Call this before answering a query (B4).
    pub(crate) fn at_once(&self, numbers: impl Iterator<Item = u64>) {
        self.board.busy.store(self.busy, Ordering::Relaxed);
        self.board.put(self.board.backend, numbers);
    }

    /// Publishes pending changes before a sleep, except the back end's counters. Returns the longest allowed sleep.
    pub fn before_sleep<I: Iterator<Item = u64>>(
        &mut self,
        numbers: impl FnOnce() -> I,
    ) -> Duration {
        if self.stale && !self.has_slept {
            self.at_once(numbers());
            (self.stale, self.has_slept) = (false, true);
        }
        if self.stale { STALE_MAX } else { Duration::MAX }
    }
}

/// A node's clock starts with its process, so this wraps after 584 years.
#[inline]
fn nanoseconds(time: Instant) -> u64 {
    time.as_secs().wrapping_mul(1_000_000_000).wrapping_add(time.subsec_nanos().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 40] = ["some"; 40];

    fn board() -> Arc<Board> {
        let names = NAMES.into_iter().take(20).chain(["last"]);
        Board::with(vec!["received", "sent", "dropped_send"], names, Duration::from_nanos(7))
    }

    #[test]
    fn what_is_published_is_read_by_name() {
        let (board, ms) = (board(), Duration::from_millis);
        let mut publisher = Publisher::new(Arc::clone(&board));
        let backend = |received| {
            move |tell: &mut dyn FnMut(&'static str, u64)| {
                tell("received", received);
                tell("sent", 0);
                tell("dropped_send", 4);
            }
        };
        publisher.turn(ms(1), true, backend(1), || 100..121);
        let numbers = board.read();
        assert_eq!(numbers.iter().count(), 24);
        let named = ["received", "dropped_send", "some", "last", "other"];
        assert_eq!(named.map(|name| numbers.get(name)), [1, 4, 100, 120, 0]);
        publisher.turn(ms(100), true, backend(2), || 200..221);
        let numbers = board.read();
        assert_eq!(named.map(|name| numbers.get(name)), [1, 4, 200, 220, 0], "costly: later");
        publisher.turn(ms(101), true, backend(2), || 300..321);
        assert_eq!(board.read().get("received"), 2);
        for name in ["received", "last", "unknown"] {
            assert_eq!(board.get(name), board.read().get(name), "{name}");
        }
    }

    #[test]
    fn a_turn_with_work_counts_as_busy_until_the_next_turn() {
        let (board, ms) =
            (Board::with(Vec::new(), NAMES.into_iter(), Duration::ZERO), Duration::from_millis);
        let mut publisher = Publisher::new(Arc::clone(&board));
        for (at, busy) in [(1, false), (10, true), (12, true), (15, false), (40, true), (41, false)]
        {
            publisher.turn(ms(at), busy, |_| (), core::iter::empty);
        }
        assert_eq!(board.busy_time(), ms(6));
    }

    #[test]
    fn it_is_published_every_millisecond_and_before_a_sleep_when_something_happened() {
        let us = Duration::from_micros;
        let board = Board::with(Vec::new(), NAMES.into_iter(), us(0));
        let mut publisher = Publisher::new(Arc::clone(&board));
        let mut turn = |at, busy, value: u64, sleeps: bool| {
            publisher.turn(us(at), busy, |_| (), || [value].into_iter());
            if sleeps {
                publisher.before_sleep(|| [value].into_iter());
            }
            (board.read().get("some"), board.last_beat())
        };
        assert_eq!(turn(10, true, 1, false), (1, us(10)));
        assert_eq!(turn(1_009, true, 2, false), (1, us(1_009)), "too early");
        assert_eq!(turn(1_009, false, 2, true), (2, us(1_009)));
        assert_eq!(turn(1_009, false, 3, true), (2, us(1_009)), "nothing happened");
        assert_eq!(turn(1_010, false, 4, false), (4, us(1_010)));
        assert_eq!(turn(1_020, true, 5, true).0, 5);
        assert_eq!(turn(1_030, true, 6, true).0, 5, "once in a millisecond");
        assert_eq!(publisher.before_sleep(core::iter::empty), STALE_MAX);
    }
}
