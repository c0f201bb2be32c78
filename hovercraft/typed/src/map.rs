//! An ordered copy-on-write map.
//!
//! Each write of a service runs while a clone of the state exists, which undoes the write if it fails. Changing the
//! shared tree would copy a path of its nodes at every write. A map therefore collects a few changes beside a shared
//! tree. [`State::commit`] moves them into the tree once the clone is gone.
//!
//! Invariants:
//! - M1. The content is `tree`, overridden by `pending`. No result depends on which of them has an entry.
//! - M2. `pending` is sorted, has each key once, and has at most `PENDING_MAX` entries.
//! - M3. `len` counts the content.

mod encoding;
mod iter;
#[cfg(test)]
mod tests;

use core::borrow::Borrow;
use core::fmt;
use core::ops::{Bound, Index, RangeBounds};

pub use self::iter::Iter;
use self::iter::Merge;
use crate::State;

/// The entries in a node of the tree. The first write after a snapshot copies that many.
const NODE_LEN: usize = 32;

/// A write that changes more keys of one map copies the nodes that it touches.
const PENDING_MAX: usize = 32;

type Tree<K, V> = immutable_chunkmap::map::Map<K, V, NODE_LEN>;

/// An ordered map for a replicated state. Its methods are those of `BTreeMap`.
///
/// A clone takes constant time, and shares the entries until one side changes them. A snapshot therefore does not stall
/// the service. A write copies each value that it changes, so keep large parts of a value in a nested `Map` or an `Arc`.
#[derive(Clone)]
pub struct Map<K: State + Ord, V: State> {
    tree: Tree<K, V>,
    pending: Vec<Change<K, V>>,
    len: usize,
}

#[derive(Clone)]
struct Change<K, V> {
    key: K,
    /// `None` if the key is removed.
    value: Option<V>,
    /// Whether `key` replaces an equal key in the tree. Equal keys can differ, for example in their case.
    is_new_key: bool,
}

impl<K: State + Ord, V: State> Map<K, V> {
    /// An empty map. It does not allocate.
    #[must_use]
    pub fn new() -> Self {
        Self { tree: Tree::new(), pending: Vec::new(), len: 0 }
    }

    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the map has no entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        match self.find_pending(key) {
            Ok(place) => self.pending[place].value.as_ref(),
            Err(_) => self.tree.get(key),
        }
    }

    /// Whether the map has this key.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// The value of a key, to change it.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        if self.defers_changes() {
            self.pending_value(key)?.as_mut()
        } else {
            self.tree.get_mut_cow(key)
        }
    }

    /// Sets the value of a key, and returns the old one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        // As in a `BTreeMap`, a key that is present stays.
        if let Some(stored) = self.get_mut(&key) {
            return Some(core::mem::replace(stored, value));
        }
        if self.defers_changes() {
            self.pending_or_insert(key, || value);
        } else {
            self.tree.insert_cow(key, value);
            self.len += 1;
        }
        None
    }

    /// Removes a key, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let old = if self.defers_changes() {
            self.pending_value(key)?.take()
        } else {
            self.tree.remove_cow(key)
        };
        self.len -= usize::from(old.is_some());
        old
    }

    /// The place of a key, to insert a value if it has none.
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        Entry { map: self, key }
    }

    /// The entry with the lowest key.
    #[must_use]
    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    /// The entry with the highest key.
    #[must_use]
    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next_back()
    }

    /// Removes the entry with the lowest key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        let key = self.first_key_value()?.0.clone();
        self.remove(&key).map(|value| (key, value))
    }

    /// Removes the entry with the highest key.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let key = self.last_key_value()?.0.clone();
        self.remove(&key).map(|value| (key, value))
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    /// Removes the entries for which `keep` returns `false`.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        for (key, value) in &self.clone() {
            if !keep(key, value) {
                self.remove(key);
            }
        }
    }

    /// The entries in the order of their keys.
    #[must_use]
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter(Merge::new(self.tree.range(..), &self.pending))
    }

    /// The keys in ascending order.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// The values in the order of their keys.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// The entries whose keys are in this range. A range that ends before its start is empty.
    pub fn range<'a, Q: Ord + ?Sized + 'a>(
        &'a self,
        range: impl RangeBounds<Q> + 'a,
    ) -> impl DoubleEndedIterator<Item = (&'a K, &'a V)>
    where
        K: Borrow<Q>,
    {
        let (from_start, to_end) =
            ((range.start_bound(), Bound::Unbounded), (Bound::Unbounded, range.end_bound()));
        let start = self.pending.partition_point(|it| !from_start.contains(it.key.borrow()));
        let end = self.pending.partition_point(|it| to_end.contains(it.key.borrow()));
        Merge::new(self.tree.range(range), self.pending.get(start..end).unwrap_or_default())
    }

    /// The entries, to change their values. In a write, this copies each entry that it visits.
    pub fn iter_mut(&mut self) -> impl DoubleEndedIterator<Item = (&K, &mut V)> {
        self.apply_pending();
        self.tree.iter_mut_cow()
    }

    /// The values, to change them. In a write, this copies each entry that it visits.
    pub fn values_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }

    fn find_pending<Q: Ord + ?Sized>(&self, key: &Q) -> Result<usize, usize>
    where
        K: Borrow<Q>,
    {
        self.pending.binary_search_by(|change| change.key.borrow().cmp(key))
    }

    /// Whether the next change goes to `pending`. Otherwise that is empty afterwards.
    fn defers_changes(&mut self) -> bool {
        let defers = self.tree.strong_count() > 1 && self.pending.len() < PENDING_MAX;
        if !defers {
            self.apply_pending();
        }
        defers
    }

    /// The pending value of a key, which starts as a copy from the tree. `None` if neither has the key.
    fn pending_value<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut Option<V>>
    where
        K: Borrow<Q>,
    {
        let place = match self.find_pending(key) {
            Ok(place) => place,
            Err(place) => {
                let (key, value) = self.tree.get_full(key)?;
                let (key, value) = (key.clone(), Some(value.clone()));
                self.pending.insert(place, Change { key, value, is_new_key: false });
                place
            }
        };
        Some(&mut self.pending[place].value)
    }

    /// Like [`Self::pending_value`], but adds a missing key.
    fn pending_or_insert(&mut self, key: K, make: impl FnOnce() -> V) -> &mut V {
        let is_present = self.pending_value(&key).is_some_and(|value| value.is_some());
        let found = self.find_pending(&key);
        if !is_present {
            let change = Change { key, value: Some(make()), is_new_key: true };
            match found {
                Ok(place) => self.pending[place] = change,
                Err(place) => self.pending.insert(place, change),
            }
            self.len += 1;
        }
        let (Ok(place) | Err(place)) = found;
        let Some(value) = &mut self.pending[place].value else {
            unreachable!("the key is present")
        };
        value
    }

    #[inline]
    fn apply_pending(&mut self) {
        while let Some(change) = self.pending.pop() {
            self.apply(change);
        }
        debug_assert_eq!(self.len, self.tree.len(), "M3");
    }

    fn apply(&mut self, Change { key, value, is_new_key }: Change<K, V>) {
        let Some(mut value) = value else { return drop(self.tree.remove_cow(&key)) };
        if !is_new_key && let Some(slot) = self.tree.get_mut_cow(&key) {
            // The old value shares the trees of nested maps, so it is dropped first.
            *slot = value;
            slot.commit();
        } else {
            value.commit();
            self.tree.insert_cow(key, value);
        }
    }
}

/// The place of a key, from [`Map::entry`].
#[must_use]
pub struct Entry<'a, K: State + Ord, V: State> {
    map: &'a mut Map<K, V>,
    key: K,
}

impl<'a, K: State + Ord, V: State> Entry<'a, K, V> {
    /// The key's value, which is the result of `make` if it had none.
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'a mut V {
        let Self { map, key } = self;
        if map.defers_changes() {
            return map.pending_or_insert(key, make);
        }
        let mut is_new = false;
        let value = map.tree.get_or_insert_cow(key, || {
            is_new = true;
            make()
        });
        map.len += usize::from(is_new);
        value
    }

    /// The key's value, which is `value` if it had none.
    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    /// The key's value, which is the default if it had none.
    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}

impl<K: State + Ord, V: State> Default for Map<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: State + Ord + fmt::Debug, V: State + fmt::Debug> fmt::Debug for Map<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: State + Ord, V: State + PartialEq> PartialEq for Map<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other)
    }
}

impl<K: State + Ord, V: State + Eq> Eq for Map<K, V> {}

impl<K: State + Ord + Borrow<Q>, V: State, Q: Ord + ?Sized> Index<&Q> for Map<K, V> {
    type Output = V;

    #[track_caller]
    fn index(&self, key: &Q) -> &V {
        let Some(value) = self.get(key) else { panic!("the map has no entry with this key") };
        value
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

impl<'a, K: State + Ord, V: State> IntoIterator for &'a Map<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
