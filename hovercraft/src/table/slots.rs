//! Slots for stored replies.

use raft_core::ids::LogIndex;

use super::free_slots::FreeSlots;
use crate::pages::Pages;

/// Where the application half keeps one reply.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Slot(u32);

/// All slots that were ever used. The lowest free slot is reused first, because only low slots store replies.
#[derive(Clone, Debug)]
pub(super) struct Slots {
    /// Log index of the entry whose reply is there, zero = free; and the [`fingerprint`] of its body, zero = not known.
    indexes: Pages<(LogIndex, u64), PAGE>,
    free: FreeSlots,
}

/// Slots of a page: with as many as the default limits allow there are a thousand pages.
const PAGE: usize = 4_096;

/// What a slot keeps of a body's hash. It is never 0 or 1, which have other meanings in a snapshot.
#[inline(always)]
pub(super) fn fingerprint(hash: u64) -> u64 {
    hash | 2
}

impl Slot {
    /// Its place in an array.
    #[must_use]
    pub fn place(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }

    pub(super) fn to_u32(self) -> u32 {
        self.0
    }

    pub(crate) fn from_u32(number: u32) -> Self {
        Self(number)
    }
}

impl Slots {
    /// A slot for the entry at `index`.
    #[inline(always)]
    pub(super) fn take(&mut self, index: LogIndex, fingerprint: u64) -> Slot {
        assert!(index != LogIndex::ZERO, "an entry has an index");
        if let Some(slot) = self.free.take() {
            *self.indexes.at(slot.place()) = (index, fingerprint);
            return slot;
        }
        self.add(index, fingerprint)
    }

    /// Gives back `released`, and takes a slot. That is often the same one.
    #[inline(always)]
    pub(super) fn exchange(
        &mut self,
        released: Option<Slot>,
        index: LogIndex,
        fingerprint: u64,
    ) -> Slot {
        match released {
            Some(slot) if self.free.has_none_below(slot) => {
                let held = self.indexes.at(slot.place());
                assert!(held.0 != LogIndex::ZERO, "T4: the slot was free");
                assert!(index != LogIndex::ZERO, "an entry has an index");
                *held = (index, fingerprint);
                return slot;
            }
            Some(slot) => self.give_back(slot),
            None => {}
        }
        self.take(index, fingerprint)
    }

    #[cold]
    fn add(&mut self, index: LogIndex, fingerprint: u64) -> Slot {
        let number = u32::try_from(self.indexes.len());
        let slot = Slot(number.unwrap_or_else(|_| panic!("limits allow fewer than 2^32 slots")));
        self.indexes.push((index, fingerprint));
        // Giving slots back never allocates.
        self.free.make_space(self.indexes.len());
        slot
    }

    #[inline(always)]
    pub(super) fn give_back(&mut self, slot: Slot) {
        let index = core::mem::replace(&mut self.indexes.at(slot.place()).0, LogIndex::ZERO);
        assert!(index != LogIndex::ZERO, "T4: the slot was free");
        self.free.put(slot);
    }

    #[inline(always)]
    pub(super) fn give_back_any(&mut self, slot: Option<Slot>) {
        if let Some(slot) = slot {
            self.give_back(slot);
        }
    }

    pub(super) fn index(&self, slot: Slot) -> LogIndex {
        self.indexes.get(slot.place()).0
    }

    pub(super) fn fingerprint(&self, slot: Slot) -> u64 {
        self.indexes.get(slot.place()).1
    }

    pub(super) fn set_fingerprint(&mut self, slot: Slot, fingerprint: u64) {
        self.indexes.at(slot.place()).1 = fingerprint;
    }

    /// In use and free.
    pub(super) fn len(&self) -> usize {
        self.indexes.len()
    }

    pub(super) fn indexes(&self) -> impl Iterator<Item = LogIndex> {
        self.indexes.iter().map(|(index, _)| *index)
    }

    /// As [`Self::indexes`] were.
    pub(super) fn restore(indexes: impl Iterator<Item = LogIndex>) -> Self {
        let mut slots = Self::default();
        for (index, number) in indexes.zip(0..) {
            slots.indexes.push((index, 0));
            slots.free.make_space(slots.len());
            if index == LogIndex::ZERO {
                slots.free.put(Slot(number));
            }
        }
        slots
    }

    /// The indexes as they are now: nothing is taken or given back there.
    pub(super) fn freeze(&mut self) -> Self {
        Self { indexes: self.indexes.share(), free: FreeSlots::default() }
    }
}

impl Default for Slots {
    fn default() -> Self {
        Self { indexes: Pages::with_capacity(0), free: FreeSlots::default() }
    }
}
