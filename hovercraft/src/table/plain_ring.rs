//! A fixed number of plain ids in the order of their stamps, with an index by key.

use super::index::Index;
use super::plain::{PlainId, PlainKey};
use super::slots::Slots;
use crate::pages::Pages;

#[derive(Clone, Debug)]
pub(super) struct Ring {
    /// A ring: the id at a position stands at the position's lowest bits.
    ids: Pages<PlainId, PAGE>,
    /// Places of the ring less one: all bits set.
    mask: u32,
    /// Position of the oldest; positions count on from it, wrapping at [`POSITIONS`].
    first: u32,
    len: usize,
    index: Index,
    seed: u64,
}

/// More than there can be ids at a time.
const POSITIONS: u32 = 1 << 31;

/// Ids of a page.
const PAGE: usize = 512;

impl Ring {
    /// Room for at least `capacity` ids. Unless it is `reserved` now, their memory is allocated page by page when first
    /// used.
    pub(super) fn new(capacity: usize, reserved: bool, seed: u64) -> Self {
        let index = Index::new(capacity);
        let mask = u32::try_from(index.capacity() - 1).unwrap_or(u32::MAX);
        let ids = Pages::with_capacity(if reserved { index.capacity() } else { 0 });
        Self { ids, mask, first: 0, len: 0, index, seed }
    }

    pub(super) fn capacity(&self) -> usize {
        self.index.capacity()
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The last use of an id.
    pub(super) fn find(&self, key: &PlainKey) -> Option<&PlainId> {
        self.position_of(key).map(|position| self.at(position))
    }

    /// Adds an id, or another use of it. The ring must have room.
    pub(super) fn insert(&mut self, id: PlainId) {
        let (hash, position) = (id.key.hash(self.seed), self.position(self.len));
        match self.position_of(&id.key) {
            Some(last) => self.index.replace(hash, last, position),
            None => self.index.insert(hash, position),
        }
        self.put(id);
    }

    fn position_of(&self, key: &PlainKey) -> Option<u32> {
        self.index.find(key.hash(self.seed), |position| self.at(position).key == *key)
    }

    /// Stamp of the id that goes first.
    pub(super) fn oldest_us(&self) -> Option<u64> {
        (self.len > 0).then(|| self.at(self.first).stamp_us)
    }

    /// Forgets the ids whose window is over.
    pub(super) fn expire(&mut self, now_us: u64, window_us: u64, slots: &mut Slots) {
        while self.len > 0 {
            let oldest = *self.at(self.first);
            if now_us.saturating_sub(oldest.stamp_us) <= window_us {
                return;
            }
            // Unless the id was used again.
            if self.position_of(&oldest.key) == Some(self.first) {
                let Self { ids, mask, first, index, seed, .. } = self;
                let hash_of = |position| ids.get(place(position, *mask)).key.hash(*seed);
                index.remove(oldest.key.hash(*seed), *first, hash_of);
            }
            self.first = self.position(1);
            self.len -= 1;
            slots.give_back(oldest.slot);
        }
    }

    /// The ids as they are now, to be read in order: none is found there.
    pub(super) fn freeze(&mut self) -> Self {
        let Self { mask, first, len, seed, .. } = *self;
        Self { ids: self.ids.share(), mask, first, len, index: Index::new(0), seed }
    }

    /// Behind the newest.
    fn put(&mut self, id: PlainId) {
        let place = place(self.position(self.len), self.mask);
        if place == self.ids.len() {
            self.ids.push(id);
        } else {
            *self.ids.at(place) = id;
        }
        self.len += 1;
    }

    /// Position of the id that is `distance` behind the oldest.
    fn position(&self, distance: usize) -> u32 {
        let distance = u32::try_from(distance).unwrap_or(u32::MAX);
        self.first.wrapping_add(distance) % POSITIONS
    }

    /// The id that is `distance` behind the oldest.
    pub(super) fn nth(&self, distance: usize) -> &PlainId {
        self.at(self.position(distance))
    }

    fn at(&self, position: u32) -> &PlainId {
        self.ids.get(place(position, self.mask))
    }
}

/// Where a position stands in a ring.
fn place(position: u32, mask: u32) -> usize {
    usize::try_from(position & mask).unwrap_or(usize::MAX)
}
