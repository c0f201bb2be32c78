//! Verdicts: what the log says about the slow steps of a service that can undo one (design HC29).
//!
//! A verdict travels in the request number of a tick, so it needs no body and no message of its own.
//!
//! ```text
//! bit 63: always set · 62: aborts · 61: renews sessions · 60 to 48: step · 47 to 0: log index
//! ```
//!
//! Invariants:
//! - V1. A verdict keeps all steps before its position that have none yet. It keeps or aborts the step at its position.
//! - V2. The first verdict that reaches a step decides it. Later ones do not change that.

use core::ops::RangeInclusive;

use raft_core::entry::{Entry, Payload};
use raft_core::ids::LogIndex;

use crate::entry::{ENTRY_LEN, Request, ServiceEntry};
use crate::wire;

const IS_VERDICT: u64 = 1 << 63;
const ABORTS: u64 = 1 << 62;
const RENEWS: u64 = 1 << 61;
const INDEX_BITS: u32 = 48;

/// A step of the service. One entry can have several, which count from 0.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Position {
    index: LogIndex,
    step: u16,
}

impl Position {
    /// Stands for all further steps of an entry. They cannot be aborted.
    const LAST_STEP: u16 = (1 << 13) - 1;

    /// The step with this number in the entry at `index`.
    #[must_use]
    pub fn new(index: LogIndex, step: u16) -> Self {
        Self { index, step: step.min(Self::LAST_STEP) }
    }

    /// The position after all steps of an entry.
    #[must_use]
    pub fn end_of(index: LogIndex) -> Self {
        Self::new(index, Self::LAST_STEP)
    }

    /// The step's entry.
    #[must_use]
    pub fn index(self) -> LogIndex {
        self.index
    }

    pub(crate) fn is_end(self) -> bool {
        self.step == Self::LAST_STEP
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Verdict {
    pub(crate) position: Position,
    pub(crate) aborts: bool,
    /// The entry counts as a request of every open session.
    pub(crate) renews: bool,
}

impl Verdict {
    pub(crate) fn keep(position: Position) -> Self {
        Self { position, aborts: false, renews: false }
    }

    pub(crate) fn to_number(self) -> u64 {
        let Position { index, step } = self.position;
        assert!(index.to_wire() >> INDEX_BITS == 0, "a service with steps is never renumbered");
        let flags = if self.aborts { ABORTS } else { 0 } | if self.renews { RENEWS } else { 0 };
        IS_VERDICT | flags | u64::from(step) << INDEX_BITS | index.to_wire()
    }

    /// The number of an ordinary tick is its index, which lacks the highest bit.
    pub(crate) fn of(request: &Request) -> Option<Self> {
        let number = request.id.number;
        let [high, low, ..] = number.to_be_bytes();
        let index = LogIndex::from_wire(number % (1 << INDEX_BITS));
        let position = Position::new(index, u16::from_be_bytes([high, low]) & Position::LAST_STEP);
        (request.service_entry() == Some(ServiceEntry::Tick) && number & IS_VERDICT != 0).then_some(
            Self { position, aborts: number & ABORTS != 0, renews: number & RENEWS != 0 },
        )
    }

    pub(crate) fn in_entry(entry: &Entry<Request>) -> Option<Self> {
        if let Payload::Command(request) = &entry.payload { Self::of(request) } else { None }
    }

    /// Whether it aborts the step, or `None` if it does not reach that (V1).
    pub(crate) fn aborts_step(self, step: Position) -> Option<bool> {
        (step <= self.position).then_some(self.aborts && step == self.position)
    }
}

/// The verdicts on a range of steps.
#[derive(Clone, Debug, Default)]
pub struct Verdicts {
    first: Position,
    last: Position,
    aborted: Vec<Position>,
}

impl Verdicts {
    /// All steps in the range are kept, except for the listed ones.
    #[must_use]
    pub fn new(range: RangeInclusive<Position>, aborted: Vec<Position>) -> Self {
        Self { first: *range.start(), last: *range.end(), aborted }
    }

    /// Adds the verdict of a log's next entry, if it has one (V2).
    pub fn read(&mut self, entry: &[u8; ENTRY_LEN]) {
        let verdict = wire::entries::read(entry).as_ref().and_then(Verdict::in_entry);
        if let Some(Verdict { position, aborts, .. }) = verdict.filter(|it| it.position > self.last)
        {
            self.last = position;
            self.aborted.extend(aborts.then_some(position));
        }
    }

    /// Whether the step is aborted, or `None` if it is outside the range.
    #[must_use]
    pub fn is_aborted(&self, step: Position) -> Option<bool> {
        (self.first..=self.last).contains(&step).then(|| self.aborted.contains(&step))
    }

    /// The last entry whose steps are all decided.
    #[must_use]
    pub fn decided(&self) -> LogIndex {
        let is_whole = self.last.is_end() || self.last.index == LogIndex::ZERO;
        if is_whole { self.last.index } else { self.last.index.prev() }
    }
}
