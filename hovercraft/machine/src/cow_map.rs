//! A map whose clone takes microseconds at any size, so that a snapshot does not stall the service.
//!
//! The keys are spread over shards, which clones share. The first change of a shared shard copies that shard.

use std::collections::BTreeMap;
use std::sync::Arc;

/// With a million keys, a shard has about a thousand.
const SHARD_BITS: u32 = 10;

#[derive(Clone, Debug)]
pub(crate) struct CowMap<V> {
    shards: BTreeMap<u64, Arc<BTreeMap<u64, V>>>,
    len: usize,
}

/// Fibonacci hashing, which spreads consecutive keys evenly.
fn shard_of(key: u64) -> u64 {
    key.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - SHARD_BITS)
}

impl<V: Copy> CowMap<V> {
    pub(crate) fn new() -> Self {
        Self { shards: BTreeMap::new(), len: 0 }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: u64) -> Option<V> {
        self.shards.get(&shard_of(key))?.get(&key).copied()
    }

    pub(crate) fn insert(&mut self, key: u64, value: V) -> Option<V> {
        let old = Arc::make_mut(self.shards.entry(shard_of(key)).or_default()).insert(key, value);
        self.len += usize::from(old.is_none());
        old
    }

    pub(crate) fn remove(&mut self, key: u64) -> Option<V> {
        let old = Arc::make_mut(self.shards.get_mut(&shard_of(key))?).remove(&key);
        self.len -= usize::from(old.is_some());
        old
    }

    /// All entries, in the order of `rank`.
    pub(crate) fn sorted_by<K: Ord>(&self, rank: impl Fn(&(u64, V)) -> K) -> Vec<(u64, V)> {
        let entries = self.shards.values().flat_map(|shard| shard.iter());
        let mut entries: Vec<_> = entries.map(|(&key, &value)| (key, value)).collect();
        entries.sort_unstable_by_key(rank);
        entries
    }
}
