//! Verdicts: what the log says about the slow steps of a service that can undo one (design HC29).
//!
//! A verdict travels in the request number of a tick, so it needs no body and no message of its own.
//!
//! ```text
//! verdict:      bit 63: set · 62: aborts · 61: renews sessions · 60 to 48: step · 47: silent · 45 to 0: log index
//! with leases:  bits 63 and 62: 01 · 61 to 46: the lessees · 45 to 0: the last log index that is kept
//! confirmation: bits 63 to 61: 001 · 60 to 48: step · 45 to 0: log index
//! ```
//!
//! Invariants:
//! - V1. A verdict keeps all steps before its position that have none yet. It keeps or aborts the step at its position.
//! - V2. The first verdict that reaches a step decides it. Later ones do not change that.

use core::ops::RangeInclusive;

use raft_core::entry::{Entry, Payload};
use raft_core::ids::{LogIndex, NodeSet};

use crate::entry::{ENTRY_LEN, Request, ServiceEntry};
use crate::wire;

const IS_VERDICT: u64 = 1 << 63;
const ABORTS: u64 = 1 << 62;
const RENEWS: u64 = 1 << 61;
const STEP_SHIFT: u32 = 48;
const IS_SILENT: u64 = 1 << 47;

const HAS_LEASES: u64 = 1 << 62;
const LESSEES_SHIFT: u32 = 46;
const IS_CONFIRMATION: u64 = 1 << 61;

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

    pub(crate) fn step(self) -> u16 {
        self.step
    }

    pub(crate) fn is_end(self) -> bool {
        self.step == Self::LAST_STEP
    }

    fn to_bits(self) -> u64 {
        let index = self.index.to_wire();
        assert!(index >> LESSEES_SHIFT == 0, "a service with steps is never renumbered");
        u64::from(self.step) << STEP_SHIFT | index
    }

    fn from_bits(number: u64) -> Self {
        let [high, low, ..] = number.to_be_bytes();
        let index = LogIndex::from_wire(number % (1 << LESSEES_SHIFT));
        Self::new(index, u16::from_be_bytes([high, low]) & Self::LAST_STEP)
    }
}

/// The entries whose short steps a node may use without a verdict.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Lease {
    pub(crate) after: LogIndex,
    pub(crate) until_us: u64,
}

impl Lease {
    pub(crate) const UNLIMITED: Self = Self { after: LogIndex::ZERO, until_us: u64::MAX };

    /// Whether it covers the entry with this index and timestamp.
    #[must_use]
    pub fn covers(self, index: LogIndex, stamp_us: u64) -> bool {
        index > self.after && stamp_us <= self.until_us
    }
}

/// A tick that says that no node uses this step without a verdict. It decides nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmation(pub(crate) Position);

impl Confirmation {
    pub(crate) fn to_number(self) -> u64 {
        IS_CONFIRMATION | self.0.to_bits()
    }

    pub(crate) fn in_entry(entry: &Entry<Request>) -> Option<Self> {
        let Payload::Command(request) = &entry.payload else { return None };
        let number = tick_number(request)?;
        (number / IS_CONFIRMATION == 1).then(|| Self(Position::from_bits(number)))
    }
}

/// Whether the service does not execute the tick with this number (HC29i).
pub(crate) fn is_silent(number: u64) -> bool {
    number / IS_CONFIRMATION == 1 || Verdict::from_number(number).is_some_and(|it| it.is_silent)
}

fn tick_number(request: &Request) -> Option<u64> {
    (request.service_entry() == Some(ServiceEntry::Tick)).then_some(request.id.number)
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Verdict {
    pub(crate) position: Position,
    pub(crate) aborts: bool,
    /// The entry counts as a request of every open session.
    pub(crate) renews: bool,
    /// The service does not execute the entry, so no timer fires in it.
    pub(crate) is_silent: bool,
    /// The members that get a lease. Such a verdict keeps a whole entry, and renews no session.
    pub(crate) lessees: NodeSet,
}

impl Verdict {
    pub(crate) fn keep(position: Position) -> Self {
        Self { position, aborts: false, renews: false, is_silent: false, lessees: NodeSet::EMPTY }
    }

    pub(crate) fn to_number(self) -> u64 {
        let position = self.position.to_bits();
        let flags = if self.aborts { ABORTS } else { 0 } | if self.renews { RENEWS } else { 0 };
        let flags = flags | if self.is_silent { IS_SILENT } else { 0 };
        if self.lessees.is_empty() {
            return IS_VERDICT | flags | position;
        }
        assert!(flags == 0 && self.position.is_end(), "only an ordinary tick grants leases");
        HAS_LEASES
            | u64::from(self.lessees.to_wire()) << LESSEES_SHIFT
            | self.position.index.to_wire()
    }

    /// The number of another service's tick is its index, which lacks the highest bits.
    pub(crate) fn from_number(number: u64) -> Option<Self> {
        if number & IS_VERDICT != 0 {
            let (aborts, renews) = (number & ABORTS != 0, number & RENEWS != 0);
            let is_silent = number & IS_SILENT != 0;
            return Some(Self {
                aborts,
                renews,
                is_silent,
                ..Self::keep(Position::from_bits(number))
            });
        }
        let [.., high, low] = (number >> LESSEES_SHIFT).to_be_bytes();
        let lessees = NodeSet::from_wire(u16::from_be_bytes([high, low]));
        let position = Position::end_of(LogIndex::from_wire(number % (1 << LESSEES_SHIFT)));
        (number & HAS_LEASES != 0).then_some(Self { lessees, ..Self::keep(position) })
    }

    pub(crate) fn of(request: &Request) -> Option<Self> {
        Self::from_number(tick_number(request)?)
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
        if let Some(verdict) = wire::entries::read(entry).as_ref().and_then(Verdict::in_entry) {
            self.add(verdict);
        }
    }

    pub(crate) fn add(&mut self, Verdict { position, aborts, .. }: Verdict) {
        if position > self.last {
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
