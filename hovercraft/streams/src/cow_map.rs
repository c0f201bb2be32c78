//! A map whose clone takes microseconds at any size, so that a snapshot does not stall the service.
//!
//! The keys are spread over shards, which clones share. The first change of a shared shard copies that shard.

use std::collections::BTreeMap;
use std::sync::Arc;

/// With a million keys, a shard has about a thousand.
const SHARD_BITS: u32 = 10;

/// A map from numbers to values.
#[derive(Clone, Debug)]
pub struct CowMap<V> {
    /// Indexed by [`shard_of`]. It is empty until the first insertion.
    shards: Vec<Option<Arc<BTreeMap<u64, V>>>>,
    len: usize,
}

/// Fibonacci hashing, which spreads consecutive keys evenly.
#[inline]
fn shard_of(key: u64) -> usize {
    (key.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - SHARD_BITS)) as usize
}

impl<V> Default for CowMap<V> {
    fn default() -> Self {
        Self { shards: Vec::new(), len: 0 }
    }
}

impl<V: Clone> CowMap<V> {
    /// The number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether it has no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The value of a key.
    #[inline]
    #[must_use]
    pub fn get(&self, key: u64) -> Option<&V> {
        self.shards.get(shard_of(key))?.as_ref()?.get(&key)
    }

    /// The value of a key, to change it.
    pub fn get_mut(&mut self, key: u64) -> Option<&mut V> {
        Arc::make_mut(self.shards.get_mut(shard_of(key))?.as_mut()?).get_mut(&key)
    }

    /// Sets the value of a key, and returns the old one.
    pub fn insert(&mut self, key: u64, value: V) -> Option<V> {
        self.shards.resize(1 << SHARD_BITS, None);
        let shard = self.shards[shard_of(key)].get_or_insert_default();
        let old = Arc::make_mut(shard).insert(key, value);
        self.len += usize::from(old.is_none());
        old
    }

    /// Removes a key, and returns its value.
    pub fn remove(&mut self, key: u64) -> Option<V> {
        let old = Arc::make_mut(self.shards.get_mut(shard_of(key))?.as_mut()?).remove(&key);
        self.len -= usize::from(old.is_some());
        old
    }

    /// All entries, in the order of `rank`.
    pub fn sorted_by<K: Ord>(&self, rank: impl Fn(&(u64, V)) -> K) -> Vec<(u64, V)> {
        let entries = self.shards.iter().flatten().flat_map(|shard| shard.iter());
        let mut entries: Vec<_> = entries.map(|(&key, value)| (key, value.clone())).collect();
        entries.sort_unstable_by_key(rank);
        entries
    }
}
