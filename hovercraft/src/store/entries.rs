//! The ring of log entries that name a body, and the two cursors that move along it (design HC1d).
//!
//! ```text
//!   released              applied            last
//!       ├── retained bodies ──┼── logged bodies ──┤
//! ```
//!
//! A body's state follows from the last entry that names it. Applying entries therefore only moves a cursor.

use core::time::Duration;

use planted::Plant;
use r2p2::buffer::Pool;
use raft_core::ids::LogIndex;

use super::{BodyRef, Slot, Store};

/// An entry and its body. The slot stays in use for as long as the ring has this entry (S5).
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Bound {
    pub(super) index: LogIndex,
    /// The previous entry that named this body, or zero. A truncation returns to it.
    pub(super) earlier: LogIndex,
    pub(super) body: Option<BodyRef>,
}

impl Slot {
    /// Binds this body, whose handle is `at`, to the entry at `index`.
    #[inline(always)]
    pub(super) fn bind(&mut self, at: BodyRef, index: LogIndex) -> Bound {
        Bound { index, earlier: core::mem::replace(&mut self.last_entry, index), body: Some(at) }
    }
}

impl Store {
    /// The entry at `index`, which is the last one of the log, now names this body (S1, S2).
    #[inline(always)]
    pub fn pin(&mut self, at: BodyRef, index: LogIndex) {
        assert!(index > self.applied, "S1: a new entry is not applied");
        let slots = &mut self.slots[..];
        let slot = &mut slots[at.place()];
        assert!(slot.is_used(), "S1: only a body that is here can be pinned");
        self.entries.push(slot.bind(at, index));
        self.spare.take(&mut slot.again);
        if slot.waiting {
            self.waiting.unlink(slots, at);
        }
    }

    /// Unpins the body of a truncated entry. Call it for the newest entry first. The body waits again with its original
    /// age (HC8), in its old order and ahead of later arrivals.
    pub fn unpin_truncated(&mut self, at: BodyRef) {
        let last = self.entries.pop_back().filter(|it| it.index > self.applied);
        let Some(Bound { earlier, body, .. }) = last else {
            unreachable!("S1: an applied entry is never truncated")
        };
        assert!(body == Some(at), "S1: the newest entry is truncated first");
        let slot = &mut self.slots[at.place()];
        slot.last_entry = earlier;
        if planted::is(Plant::Hc8Age) {
            slot.origin.age_from += Duration::from_secs(3_600);
            slot.origin.age_log_us += 3_600_000_000;
        }
        if earlier > self.applied {
            self.spare.put(&mut slot.again, slot.origin);
        } else {
            self.spare.take(&mut slot.again);
            self.waiting.push_front(&mut self.slots, at);
        }
    }

    /// The entry at `index`, which names this body, is applied. So are all earlier ones.
    pub fn applied(&mut self, at: BodyRef, index: LogIndex) {
        self.applied = self.applied.max(index);
        let slot = &self.slots[at.place()];
        if slot.last_entry == index && slot.again.is_some() {
            self.waiting.wait_again(&mut self.slots, &mut self.spare, at);
        }
    }

    /// Moves the cursor. While [`Self::has_retries`], each body must be passed to [`Self::applied`] instead.
    #[inline(always)]
    pub(crate) fn set_applied(&mut self, index: LogIndex) {
        assert!(index >= self.applied, "entries are applied in order");
        self.applied = index;
    }

    /// Whether a retry waits until its body's entries are applied (HC5).
    #[inline(always)]
    pub(crate) fn has_retries(&self) -> bool {
        self.spare.are_in_use()
    }

    /// Releases the retained bodies up to `up_to`, which every member has acknowledged (HC1d).
    #[inline]
    pub fn release(&mut self, up_to: LogIndex, pool: &mut Pool) {
        let up_to = up_to.min(self.applied);
        if self.entries.get(0).is_some_and(|oldest| oldest.index <= up_to) {
            self.release_due(up_to, pool);
        }
        self.bound_entries(pool);
    }

    #[inline(never)]
    fn release_due(&mut self, up_to: LogIndex, pool: &mut Pool) {
        let Self { slots, free, places, entries, .. } = self;
        let slots = &mut slots[..];
        loop {
            let run = entries.run(0);
            let due = &run[..run.partition_point(|it| it.index <= up_to)];
            for &Bound { index, body, .. } in due {
                if let Some(at) = body.filter(|at| slots[at.place()].ends_with(index)) {
                    Self::let_go_of(&mut slots[at.place()], at, places, free, pool);
                }
            }
            let (count, continues) = (due.len(), due.len() == run.len());
            entries.skip(count);
            if !continues || entries.is_empty() {
                return self.released = up_to;
            }
        }
    }

    /// Evicts the oldest retained body. Returns `false` if there is none.
    #[inline(never)]
    pub fn evict_kept(&mut self, pool: &mut Pool) -> bool {
        let before = self.counters.kept_evicted;
        while self.counters.kept_evicted == before {
            if !self.evict_oldest_entry(pool) {
                return false;
            }
        }
        true
    }

    /// Repeated reads can name one body for ever, so the number of slots does not bound the ring (HC12).
    #[inline(always)]
    pub(crate) fn bound_entries(&mut self, pool: &mut Pool) {
        if self.entries.len() >= self.entries_max {
            self.shorten(pool);
        }
    }

    #[cfg(test)]
    pub(crate) fn entries_len(&self) -> usize {
        self.entries.len()
    }

    #[cold]
    fn shorten(&mut self, pool: &mut Pool) {
        while self.entries.len() >= self.entries_max && self.evict_oldest_entry(pool) {}
    }

    /// Removes the oldest entry if it is applied, and its body unless that is needed later. Returns whether it did.
    fn evict_oldest_entry(&mut self, pool: &mut Pool) -> bool {
        let oldest = self.entries.get(0).filter(|it| it.index <= self.applied);
        let Some(&Bound { index, body, .. }) = oldest else { return false };
        self.entries.skip(1);
        self.released = index;
        if let Some(at) = body.filter(|at| self.slots[at.place()].ends_with(index)) {
            self.let_go(at, pool);
            self.counters.kept_evicted += 1;
        }
        true
    }
}
