//! Moves many entries into or out of a map.
//!
//! Invariants:
//! - U1. `split_off` and `append` move the entries of the smaller part, and keep the tree of the larger one.

use core::borrow::Borrow;
use core::iter;
use core::ops::{Bound, RangeBounds};

use super::Map;
use crate::State;

impl<K: State + Ord, V: State> Map<K, V> {
    /// Removes the entries for which `keep` returns `false`.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        for (key, value) in &self.clone() {
            if !keep(key, value) {
                self.remove(key);
            }
        }
    }

    /// Removes and yields the entries in this range for which `extract` returns `true`, in the order of their keys.
    ///
    /// The entries that the iterator has not reached stay. In a write, this copies each entry that it visits.
    pub fn extract_if(
        &mut self,
        range: impl RangeBounds<K>,
        mut extract: impl FnMut(&K, &mut V) -> bool,
    ) -> impl Iterator<Item = (K, V)> {
        let mut start = range.start_bound().cloned();
        iter::from_fn(move || {
            let key = self
                .range_mut((start.as_ref(), range.end_bound()))
                .find_map(|(key, value)| extract(key, value).then(|| key.clone()))?;
            let entry = self.remove_entry(&key);
            start = Bound::Excluded(key);
            entry
        })
        .fuse()
    }

    /// Removes the entries from this key on, and returns them. The cost follows the size of the smaller part.
    pub fn split_off<Q: Ord + ?Sized>(&mut self, key: &Q) -> Self
    where
        K: Borrow<Q>,
    {
        let upper = (Bound::Included(key), Bound::Unbounded);
        let lower = (Bound::Unbounded, Bound::Excluded(key));
        let smaller_len = self.range::<Q>(lower).zip(self.range::<Q>(upper)).count();
        if self.range::<Q>(upper).nth(smaller_len).is_none() {
            let descending = Vec::from_iter(iter::from_fn(|| self.pop_last()).take(smaller_len));
            return descending.into_iter().rev().collect();
        }
        let mut rest = self.take_all();
        self.extend(iter::from_fn(|| rest.pop_first()).take(smaller_len));
        rest
    }

    /// Moves all entries of `other` into this map, like [`Self::insert`]. The cost follows the size of the smaller map.
    pub fn append(&mut self, other: &mut Self) {
        if other.len() <= self.len() {
            return self.extend(other.take_all());
        }
        for (key, value) in core::mem::replace(self, other.take_all()) {
            let value = self.remove(&key).unwrap_or(value);
            self.insert(key, value);
        }
    }

    /// The result can become a nested map, so it is a clone, which keeps no buffer (M4).
    fn take_all(&mut self) -> Self {
        let all = self.clone();
        self.clear();
        all
    }
}

impl<K: State + Ord, V: State> Extend<(K, V)> for Map<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: State + Ord, V: State> FromIterator<(K, V)> for Map<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: State + Ord, V: State, const N: usize> From<[(K, V); N]> for Map<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::from_iter(entries)
    }
}
