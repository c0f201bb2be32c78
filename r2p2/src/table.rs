//! A fixed-size hash table whose entries are also linked into lists. It stores partial messages, long sends and
//! requests in flight.
//!
//! Keys are hashed with a seed, so a peer that does not know the seed cannot choose colliding keys. Every entry is in
//! one list, and lists keep insertion order. A list serves as a queue by age or as a bucket of a timer wheel. All
//! operations except [`Table::new`] take constant time and do not allocate.
//!
//! Invariants:
//! - T1. At most `capacity` entries; each in exactly one list and found by exactly one key.

use alloc::vec;
use alloc::vec::Vec;

use crate::index::Index;

/// No slot.
const NONE: u32 = u32::MAX;

/// What can be a key: eight-byte words that tell keys apart.
pub(crate) trait Key: Copy + Eq {
    /// Folds all that makes the key into `mix`.
    fn mix(&self, mix: &mut Mix);

    /// Where it stands, in a table with this seed.
    fn hash(&self, seed: u64) -> u32 {
        let mut mix = Mix(seed);
        self.mix(&mut mix);
        mix.finish()
    }
}

/// A hash under a seed.
pub(crate) struct Mix(u64);

/// Where an entry is, until it is removed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Place(u32);

impl Place {
    /// A number below the table's capacity.
    pub(crate) fn index(self) -> usize {
        self.0 as usize
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Table<K, V> {
    slots: Vec<Slot<K, V>>,
    index: Index,
    lists: Vec<List>,
    /// First unused slot, chained by `next`.
    free: u32,
    len: usize,
    seed: u64,
}

#[derive(Clone, Debug)]
struct Slot<K, V> {
    entry: Option<(K, V)>,
    list: u32,
    prev: u32,
    next: u32,
}

#[derive(Clone, Copy, Debug)]
struct List {
    head: u32,
    tail: u32,
}

impl Mix {
    /// Folds one word in (a 64 by 64 bit multiplication, halves combined).
    pub(crate) fn word(&mut self, word: u64) {
        let product = u128::from(self.0 ^ word) * 0x9E37_79B9_7F4A_7C15;
        let [a, b, c, d, e, f, g, h, low @ ..] = product.to_be_bytes();
        self.0 = u64::from_be_bytes([a, b, c, d, e, f, g, h]) ^ u64::from_be_bytes(low);
        self.0 = self.0.rotate_left(29).wrapping_add(word);
    }

    fn finish(mut self) -> u32 {
        self.word(0x94D0_49BB_1331_11EB);
        self.word(0xBF58_476D_1CE4_E5B9);
        let [a, b, c, d, ..] = self.0.to_be_bytes();
        u32::from_be_bytes([a, b, c, d])
    }
}

impl<K: Key, V> Table<K, V> {
    /// An empty table of `capacity` entries in `lists` lists.
    ///
    /// # Panics
    ///
    /// When the capacity is 2^30 or more, or there is no list.
    pub(crate) fn new(capacity: usize, lists: usize, seed: u64) -> Self {
        assert!(capacity < 1 << 30 && lists > 0, "capacity {capacity}, {lists} lists");
        let slots = (0..capacity)
            .map(|at| Slot {
                entry: None,
                list: 0,
                prev: NONE,
                next: u32::try_from(at + 1).unwrap_or(NONE),
            })
            .collect::<Vec<_>>();
        let mut table = Self {
            slots,
            index: Index::new(capacity),
            lists: vec![List { head: NONE, tail: NONE }; lists],
            free: if capacity == 0 { NONE } else { 0 },
            len: 0,
            seed,
        };
        if let Some(last) = table.slots.last_mut() {
            last.next = NONE;
        }
        table
    }

    /// Entries.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Whether no entry can be added.
    pub(crate) fn is_full(&self) -> bool {
        self.free == NONE
    }

    /// Where `key` is.
    #[inline]
    pub(crate) fn find(&self, key: &K) -> Option<Place> {
        if self.len == 0 {
            return None;
        }
        self.find_hashed(self.hash(key), key)
    }

    #[inline(always)]
    fn find_hashed(&self, hash: u32, key: &K) -> Option<Place> {
        let holds =
            |at: u32| self.slots[at as usize].entry.as_ref().is_some_and(|(held, _)| held == key);
        self.index.find(hash, holds).map(Place)
    }

    /// Adds an entry at the end of `list`; `None` when the table is full.
    ///
    /// # Panics
    ///
    /// When the key is there already (T1).
    #[inline(always)]
    pub(crate) fn insert(&mut self, key: K, value: V, list: usize) -> Option<Place> {
        self.insert_with(key, || value, list)
    }

    /// [`Self::insert`] of a value that is made where it will stand.
    #[inline(always)]
    pub(crate) fn insert_with(
        &mut self,
        key: K,
        value: impl FnOnce() -> V,
        list: usize,
    ) -> Option<Place> {
        let hash = self.hash(&key);
        assert!(self.len == 0 || self.find_hashed(hash, &key).is_none(), "T1: one entry per key");
        if self.free == NONE {
            return None;
        }
        let place = Place(self.free);
        let slot = self.slot_mut(place);
        slot.entry.get_or_insert_with(|| (key, value()));
        self.free = self.slot(place).next;
        self.len += 1;
        self.index.insert(hash, place.0);
        self.link(place, list);
        Some(place)
    }

    pub(crate) fn capacity(&self) -> usize {
        self.slots.len()
    }

    /// Takes an entry out.
    #[inline(always)]
    pub(crate) fn remove(&mut self, place: Place) -> (K, V) {
        let Some(entry) = self.vacate(place).take() else { panic!("T1: {place:?} holds no entry") };
        entry
    }

    /// Drops an entry where it stands: what was written a moment ago is slow to move.
    #[inline(always)]
    pub(crate) fn discard(&mut self, place: Place) {
        let entry = self.vacate(place);
        assert!(entry.is_some(), "T1: {place:?} holds no entry");
        *entry = None;
    }

    /// Frees a place but for its entry.
    #[inline(always)]
    fn vacate(&mut self, place: Place) -> &mut Option<(K, V)> {
        self.unlink(place);
        self.index.remove(place.0);
        self.len -= 1;
        let free = core::mem::replace(&mut self.free, place.0);
        let slot = self.slot_mut(place);
        slot.next = free;
        &mut slot.entry
    }

    /// Puts an entry at the end of `list`, out of the one where it is.
    pub(crate) fn move_to_end(&mut self, place: Place, list: usize) {
        self.unlink(place);
        self.link(place, list);
    }

    /// The first entry of `list`.
    pub(crate) fn first(&self, list: usize) -> Option<Place> {
        let head = self.lists[list].head;
        (head != NONE).then_some(Place(head))
    }

    /// The entry after `place` in its list.
    pub(crate) fn next(&self, place: Place) -> Option<Place> {
        let next = self.slot(place).next;
        (next != NONE).then_some(Place(next))
    }

    /// The key at `place`.
    pub(crate) fn key(&self, place: Place) -> &K {
        let Some((key, _)) = &self.slot(place).entry else {
            panic!("T1: {place:?} holds no entry")
        };
        key
    }

    /// The value at `place`.
    pub(crate) fn value(&self, place: Place) -> &V {
        let Some((_, value)) = &self.slot(place).entry else {
            panic!("T1: {place:?} holds no entry")
        };
        value
    }

    /// The value at `place`, to change it.
    pub(crate) fn value_mut(&mut self, place: Place) -> &mut V {
        let Some((_, value)) = &mut self.slot_mut(place).entry else {
            panic!("T1: {place:?} holds no entry")
        };
        value
    }

    fn slot(&self, place: Place) -> &Slot<K, V> {
        &self.slots[place.0 as usize]
    }

    fn slot_mut(&mut self, place: Place) -> &mut Slot<K, V> {
        &mut self.slots[place.0 as usize]
    }

    /// The hash of a key under this table's seed.
    pub(crate) fn hash(&self, key: &K) -> u32 {
        key.hash(self.seed)
    }

    #[inline(always)]
    fn link(&mut self, place: Place, list: usize) {
        let tail = self.lists[list].tail;
        let slot = self.slot_mut(place);
        slot.prev = tail;
        slot.next = NONE;
        slot.list = u32::try_from(list).unwrap_or(NONE);
        match tail {
            NONE => self.lists[list].head = place.0,
            tail => self.slot_mut(Place(tail)).next = place.0,
        }
        self.lists[list].tail = place.0;
    }

    #[inline(always)]
    fn unlink(&mut self, place: Place) {
        let Slot { list, prev, next, .. } = *self.slot(place);
        let list = list as usize;
        match prev {
            NONE => self.lists[list].head = next,
            prev => self.slot_mut(Place(prev)).next = next,
        }
        match next {
            NONE => self.lists[list].tail = prev,
            next => self.slot_mut(Place(next)).prev = prev,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    impl Key for u8 {
        /// Four values of a hash: runs and wraps are the rule.
        fn mix(&self, mix: &mut Mix) {
            mix.word(u64::from(*self & 3));
        }
    }

    /// The same by a map, and lists as vectors.
    #[derive(Default)]
    struct Slow {
        entries: BTreeMap<u8, u32>,
        lists: [Vec<u8>; 2],
    }

    fn contents(table: &Table<u8, u32>, list: usize) -> Vec<u8> {
        let mut at = table.first(list);
        let mut keys = Vec::new();
        while let Some(place) = at {
            keys.push(*table.key(place));
            at = table.next(place);
        }
        keys
    }

    proptest! {
        #[test]
        fn does_what_a_map_and_lists_do(
            operations in prop::collection::vec((0..3u8, 0..24u8, 0..2usize, any::<u32>()), 0..200),
            seed: u64,
        ) {
            let mut table = Table::<u8, u32>::new(12, 2, seed);
            let mut slow = Slow::default();
            for (operation, key, list, value) in operations {
                let place = table.find(&key);
                prop_assert_eq!(place.map(|at| *table.value(at)), slow.entries.get(&key).copied());
                match (operation, place) {
                    (0, None) => {
                        let added = table.insert(key, value, list).is_some();
                        prop_assert_eq!(added, slow.entries.len() < 12);
                        if added {
                            slow.entries.insert(key, value);
                            slow.lists[list].push(key);
                        }
                    }
                    (1, Some(place)) => {
                        prop_assert_eq!(table.remove(place), (key, slow.entries.remove(&key).unwrap()));
                        slow.lists.iter_mut().for_each(|keys| keys.retain(|&held| held != key));
                    }
                    (2, Some(place)) => {
                        table.move_to_end(place, list);
                        *table.value_mut(place) = value;
                        slow.entries.insert(key, value);
                        slow.lists.iter_mut().for_each(|keys| keys.retain(|&held| held != key));
                        slow.lists[list].push(key);
                    }
                    _ => {}
                }
                prop_assert_eq!(table.len(), slow.entries.len());
                prop_assert_eq!(table.is_full(), slow.entries.len() == 12);
                for (list, expected) in slow.lists.iter().enumerate() {
                    prop_assert_eq!(&contents(&table, list), expected);
                }
            }
        }
    }
}
