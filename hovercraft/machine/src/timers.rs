//! The pending timers (design HC23c).
//!
//! Invariants:
//! - T1. `by_id` and `by_time` hold the same timers, and `next_us` is the time of the first.
//! - T2. Sequence numbers only order timers with equal times. A snapshot keeps that order, but not the numbers.
//! - T3. `undo` restores the timers as they were at the last [`Timers::commit`].

use std::collections::BTreeMap;

use hovercraft_streams::cow_map::CowMap;
use planted::Bug;

/// A timer's time in microseconds, and its sequence number.
pub(crate) type Position = (u64, u64);

#[derive(Clone, Debug)]
pub(crate) struct Timers {
    pub(crate) by_id: CowMap<Position>,
    by_time: BTreeMap<Position, u64>,
    next_us: Option<u64>,
    sequence: u64,
    /// The IDs that the current call has changed, with their earlier positions.
    undo: Vec<(u64, Option<Position>)>,
    pub(crate) max: u32,
}

/// The timers that an entry fires: those that were set before it, and are due at its log time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Round {
    now_us: u64,
    set_before: u64,
    /// No timer of the round lies before this position.
    from: Position,
}

/// A timer whose time has come.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Due {
    pub(crate) due_us: u64,
    pub(crate) id: u64,
}

impl Timers {
    pub(crate) fn new(max: u32) -> Self {
        let (by_time, next_us, sequence, undo) = Default::default();
        Self { by_id: CowMap::default(), by_time, next_us, sequence, undo, max }
    }

    #[inline]
    pub(crate) fn next_us(&self) -> Option<u64> {
        self.next_us
    }

    pub(crate) fn due_us(&self, id: u64) -> Option<u64> {
        self.by_id.get(id).map(|&(due_us, _)| due_us)
    }

    /// Sets or moves a timer. Returns false at the limit.
    pub(crate) fn set(&mut self, id: u64, due_us: u64) -> bool {
        if self.by_id.len() >= self.max as usize && self.by_id.get(id).is_none() {
            return false;
        }
        let old = self.append(id, due_us);
        self.undo.push((id, old));
        true
    }

    /// Puts a timer behind all others with its time, regardless of the limit. Returns its earlier position.
    pub(crate) fn append(&mut self, id: u64, due_us: u64) -> Option<Position> {
        self.sequence += 1;
        self.put(id, Some((due_us, self.sequence)))
    }

    pub(crate) fn cancel(&mut self, id: u64) -> bool {
        if Bug::CancelledTimerFires.is_planted() {
            return self.by_id.get(id).is_some();
        }
        let old = self.put(id, None);
        self.undo.extend(old.map(|old| (id, Some(old))));
        old.is_some()
    }

    /// Keeps the changes of the current call.
    #[inline]
    pub(crate) fn commit(&mut self) {
        self.undo.clear();
    }

    /// T3.
    pub(crate) fn roll_back(&mut self) {
        while let Some((id, old)) = self.undo.pop() {
            self.put(id, old);
        }
    }

    pub(crate) fn begin_round(&self, now_us: u64) -> Round {
        Round { now_us, set_before: self.sequence + 1, from: (0, 0) }
    }

    /// The time and the ID of the round's next timer.
    pub(crate) fn peek(&self, round: &mut Round) -> Option<Due> {
        let mut due = self.by_time.range(round.from..=(round.now_us, u64::MAX));
        let (&position, &id) = due.find(|((_, sequence), _)| *sequence < round.set_before)?;
        round.from = position;
        Some(Due { due_us: position.0, id })
    }

    /// Removes a timer that fires. No call can take that back.
    pub(crate) fn consume(&mut self, id: u64) {
        self.put(id, None);
    }

    fn put(&mut self, id: u64, new: Option<Position>) -> Option<Position> {
        let old = match new {
            Some(position) => self.by_id.insert(id, position),
            None => self.by_id.remove(id),
        };
        if let Some(old) = old {
            self.by_time.remove(&old);
        }
        self.by_time.extend(new.map(|position| (position, id)));
        self.next_us = self.by_time.first_key_value().map(|(&(due_us, _), _)| due_us);
        old
    }
}
