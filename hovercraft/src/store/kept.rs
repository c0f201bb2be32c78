//! Applied bodies that are retained for lagging nodes, oldest first (design HC1d).

use r2p2::buffer::Pool;
use raft_core::ids::LogIndex;

use super::{BodyRef, Store};

/// A body that was retained when the entry at `index` was applied. Its slot may have been used again since.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Kept {
    pub(super) index: LogIndex,
    pub(super) body: Option<BodyRef>,
}

impl Store {
    /// The entry at `index` that named this body is applied: kept from now on, until released.
    pub fn applied(&mut self, at: BodyRef, index: LogIndex) {
        self.applied_run(index, [Some(at)].into_iter());
    }

    /// [`Self::applied`] for the bodies of the entries from `first` on. Returns the number of entries that it has
    /// taken, which is at least one.
    #[inline(always)]
    pub(crate) fn applied_run(
        &mut self,
        first: LogIndex,
        bodies: impl ExactSizeIterator<Item = Option<BodyRef>>,
    ) -> usize {
        self.bound_kept();
        let (slots, places) = (&mut self.slots[..], self.kept.free_run());
        let (count, mut written) = (bodies.len().min(places.len()), 0);
        let mut next = first.to_wire();
        for body in bodies.take(count) {
            let index = LogIndex::from_wire(next);
            next = next.wrapping_add(1);
            let Some(at) = body else { continue };
            let slot = &mut slots[at.place()];
            assert!(slot.pins > 0, "S1: every entry of the log pins its body");
            slot.pins -= 1;
            if slot.pins == 0 {
                slot.kept_at = index;
                if slot.again.is_none() || !self.waiting.wait_again(slots, &mut self.spare, at) {
                    places[written] = Kept { index, body };
                    written += 1;
                }
            }
        }
        self.kept.advance(written);
        count
    }

    /// Releases the retained bodies up to `up_to`, which every member has acknowledged (HC1d).
    #[inline]
    pub fn release(&mut self, up_to: LogIndex, pool: &mut Pool) {
        if self.kept.get(0).is_some_and(|oldest| oldest.index <= up_to) {
            self.release_due(up_to, pool);
        }
    }

    #[inline(never)]
    fn release_due(&mut self, up_to: LogIndex, pool: &mut Pool) {
        let Self { slots, free, places, kept, .. } = self;
        let slots = &mut slots[..];
        loop {
            let run = kept.run(0);
            let mut count = 0;
            for &Kept { index, body } in run.iter().take_while(|it| it.index <= up_to) {
                count = usize::wrapping_add(count, 1);
                if let Some(at) = body.filter(|at| slots[at.place()].is_kept_at(index)) {
                    Self::let_go_of(&mut slots[at.place()], at, places, free, pool);
                }
            }
            let continues = count == run.len() && count < kept.len();
            kept.skip(count);
            if !continues {
                return;
            }
        }
    }

    /// Evicts the oldest retained body. Returns `false` if there is none.
    #[inline(never)]
    pub fn evict_kept(&mut self, pool: &mut Pool) -> bool {
        while let Some(Kept { index, body }) = self.kept.pop_front() {
            if let Some(at) = body.filter(|at| self.slots[at.place()].is_kept_at(index)) {
                self.let_go(at, pool);
                self.counters.kept_evicted += 1;
                return true;
            }
        }
        false
    }

    pub(super) fn keep(&mut self, index: LogIndex, at: BodyRef) {
        self.bound_kept();
        self.kept.push(Kept { index, body: Some(at) });
    }

    #[inline(always)]
    fn bound_kept(&mut self) {
        if self.kept.len() >= self.kept_max {
            self.remove_stale_kept();
        }
    }

    /// A body that repeated reads have named many times is in the queue as often. Only its last place counts.
    #[cold]
    fn remove_stale_kept(&mut self) {
        let slots = &self.slots;
        self.kept.retain(|it| it.body.is_some_and(|at| slots[at.place()].is_kept_at(it.index)));
    }
}
