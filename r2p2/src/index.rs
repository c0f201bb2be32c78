//! A hash index of numbered slots whose bucket count follows the number of entries (linear hashing, Litwin 1980).
//!
//! Tables are sized for peak load but usually hold few entries. With buckets for the peak, every lookup would miss the
//! cache. Here buckets are split and merged one at a time, so a busy table stays within a few kilobytes. The table is
//! never rehashed at once. All operations except [`Index::new`] take constant time and do not allocate.
//!
//! Invariants:
//! - X1. `low <= used < 2 * low`, `low` a power of two: a hash belongs to the bucket that its bits below `2 * low`
//!   name, or, where that is not in use, to the one that those below `low` name.
//! - X2. There are as many buckets as entries, or more.

use alloc::vec;
use alloc::vec::Vec;

/// Buckets of an empty table: a line of the cache.
const FEWEST: u32 = 16;

/// Maps hashes to slots. Slots are numbers below the capacity, and the caller stores their keys.
#[derive(Clone, Debug)]
pub struct Index {
    /// First link of each bucket's chain: a slot and one, zero for none, so that memory is touched when it is first
    /// needed.
    heads: Vec<u32>,
    /// By slot.
    links: Vec<Link>,
    low: u32,
    used: u32,
    len: u32,
}

#[derive(Clone, Copy, Debug, Default)]
struct Link {
    hash: u32,
    /// As in `heads`.
    next: u32,
}

impl Index {
    /// An empty one for slots below `capacity`.
    ///
    /// # Panics
    ///
    /// When the capacity is 2^30 or more.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        assert!(capacity < 1 << 30, "an index of {capacity} slots");
        let buckets = (2 * capacity).next_power_of_two().max(2 * FEWEST as usize);
        let links = vec![Link::default(); capacity];
        Self { heads: vec![0; buckets], links, low: FEWEST, used: FEWEST, len: 0 }
    }

    /// The slot with this hash for which `is_it` returns true.
    #[inline(always)]
    pub fn find(&self, hash: u32, is_it: impl Fn(u32) -> bool) -> Option<u32> {
        let mut link = self.heads[self.bucket(hash)];
        while link != 0 {
            let slot = link - 1;
            let Link { hash: found, next } = self.links[slot as usize];
            if found == hash && is_it(slot) {
                return Some(slot);
            }
            link = next;
        }
        None
    }

    /// Adds `slot` under `hash`. The slot must not be in the index.
    #[inline(always)]
    pub fn insert(&mut self, hash: u32, slot: u32) {
        self.len += 1;
        if self.len > self.used / 2 && (self.used as usize) < self.heads.len() {
            self.split();
        }
        self.put(hash, slot);
    }

    /// Removes `slot`, which must be in the index.
    #[inline(always)]
    pub fn remove(&mut self, slot: u32) {
        let Link { hash, next } = self.links[slot as usize];
        let bucket = self.bucket(hash);
        let mut link = self.heads[bucket];
        if link == slot + 1 {
            self.heads[bucket] = next;
        } else {
            while self.links[link as usize - 1].next != slot + 1 {
                link = self.links[link as usize - 1].next;
            }
            self.links[link as usize - 1].next = next;
        }
        self.len -= 1;
        // Far from where `insert` splits: a table that stays as it is does neither.
        if self.used > FEWEST && 8 * u64::from(self.len) < self.used.into() {
            self.join();
        }
    }

    #[inline]
    fn bucket(&self, hash: u32) -> usize {
        let bucket = hash & (self.low << 1).wrapping_sub(1);
        (if bucket < self.used { bucket } else { bucket ^ self.low }) as usize
    }

    #[inline]
    fn put(&mut self, hash: u32, slot: u32) {
        let bucket = self.bucket(hash);
        let next = core::mem::replace(&mut self.heads[bucket], slot + 1);
        self.links[slot as usize] = Link { hash, next };
    }

    /// One bucket more: it gets its part of the one that had its hashes.
    #[cold]
    fn split(&mut self) {
        let from = self.used - self.low;
        let chain = core::mem::take(&mut self.heads[from as usize]);
        self.used += 1;
        if self.used == 2 * self.low {
            self.low = self.used;
        }
        self.put_chain(chain);
    }

    /// One bucket less: what is in the last goes where it was before.
    #[cold]
    fn join(&mut self) {
        if self.used == self.low {
            self.low /= 2;
        }
        self.used -= 1;
        let chain = core::mem::take(&mut self.heads[self.used as usize]);
        self.put_chain(chain);
    }

    fn put_chain(&mut self, mut link: u32) {
        while link != 0 {
            let Link { hash, next } = self.links[link as usize - 1];
            self.put(hash, link - 1);
            link = next;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    const SLOTS: u32 = 300;

    /// X1, X2, and a chain holds only what belongs there.
    fn check(index: &Index) {
        let Index { heads, links, low, used, len } = index;
        assert!(low.is_power_of_two() && low <= used && *used < 2 * low, "{low}, {used}");
        assert!(*used as usize == heads.len() || *used >= (*len).max(FEWEST), "{used} for {len}");
        assert!(heads[*used as usize..].iter().all(|&link| link == 0));
        let mut found = 0;
        for (bucket, &head) in heads.iter().enumerate() {
            let mut link = head;
            while link != 0 {
                assert_eq!(index.bucket(links[link as usize - 1].hash), bucket);
                link = links[link as usize - 1].next;
                found += 1;
            }
        }
        assert_eq!(found, *len);
    }

    proptest! {
        /// Hashes are few, so that chains are long.
        #[test]
        fn finds_what_a_map_does(
            turns in prop::collection::vec((0..SLOTS, 0..2_000u32, 0..6u8), 1..40),
        ) {
            let mut index = Index::new(SLOTS as usize);
            let mut map = BTreeMap::new();
            for (first, hashes, step) in turns {
                // Runs of insertions, then of removals: it grows and shrinks by much.
                for slot in (first..SLOTS).step_by(1 + usize::from(step)) {
                    let hash = slot.wrapping_mul(0x9E37_79B9) % (hashes + 1);
                    if hashes % 2 == 0 && !map.contains_key(&slot) {
                        index.insert(hash, slot);
                        map.insert(slot, hash);
                    } else if hashes % 2 == 1 && map.remove(&slot).is_some() {
                        index.remove(slot);
                    }
                }
                check(&index);
                for slot in 0..SLOTS {
                    let hash = map.get(&slot).copied();
                    let found = index.find(hash.unwrap_or(slot), |found| found == slot);
                    prop_assert_eq!(found, hash.map(|_| slot));
                }
            }
        }
    }

    #[test]
    fn a_full_one_has_all_its_buckets_and_an_emptied_one_the_fewest() {
        let mut index = Index::new(1_024);
        (0..1_024_u32).for_each(|slot| index.insert(slot.wrapping_mul(0x9E37_79B9), slot));
        check(&index);
        assert!(index.used >= 1_024);
        (0..1_024).for_each(|slot| index.remove(slot));
        check(&index);
        // One bucket at a time.
        for _ in 0..2_048 {
            index.insert(7, 7);
            index.remove(7);
        }
        assert_eq!((index.used, index.len), (FEWEST, 0));
        check(&index);
    }
}
