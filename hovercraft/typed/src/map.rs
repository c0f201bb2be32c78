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
//! - M4. A commit frees the first buffer that a new or cloned map has for `pending`. A write changes a clone of a
//!   nested map, which therefore keeps none. It changes the original of a top-level map, which reuses its second one.

mod bulk;
mod encoding;
mod entry;
mod iter;
#[cfg(test)]
mod tests;
mod tree;

use core::borrow::Borrow;
use core::ops::Index;
use core::{fmt, mem};

pub use self::entry::{Entry, OccupiedEntry};
pub use self::iter::{IntoIter, Iter, IterMut};
use self::tree::{Commit, Hint, Lookup, Tree};
use crate::State;

/// A write that changes more keys of one map copies the nodes that it touches.
const PENDING_MAX: usize = 32;

/// An ordered map for a replicated state. Its methods are those of `BTreeMap`.
///
/// A clone takes constant time, and shares the entries until one side changes them. A snapshot therefore does not stall
/// the service. A write copies each value that it changes, so keep large parts of a value in a nested `Map` or `Arc`.
pub struct Map<K: State + Ord, V: State> {
    tree: Tree<K, V>,
    pending: Vec<Change<K, V>>,
    len: usize,
    /// Whether a commit keeps the buffer of `pending` (M4).
    keeps_buffer: bool,
}

#[derive(Clone)]
struct Change<K, V> {
    key: K,
    /// `None` if the key is removed.
    value: Option<V>,
    /// Whether `key` replaces an equal key in the tree. Equal keys can differ, for example in their case.
    is_new_key: bool,
    hint: Hint,
}

/// The place of a key in `pending`.
#[derive(Clone, Copy)]
enum Place {
    Pending(usize),
    /// Neither `pending` nor the tree has the key.
    Vacant {
        index: usize,
        hint: Hint,
    },
}

impl<K: State + Ord, V: State> Map<K, V> {
    /// An empty map. It does not allocate.
    #[must_use]
    pub fn new() -> Self {
        Self { tree: Tree::new(), pending: Vec::new(), len: 0, keeps_buffer: false }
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
        self.get_key_value(key).map(|(_, value)| value)
    }

    /// The entry of a key.
    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        match self.find_pending(key) {
            Ok(index) => {
                let change = &self.pending[index];
                Some((&change.key, change.value.as_ref()?))
            }
            Err(_) => self.tree.find(key).entry,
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
            let Place::Pending(index) = self.copy_to_pending(key) else { return None };
            self.pending[index].value.as_mut()
        } else {
            self.tree.get_mut(key, Hint::NONE, Commit::Later)
        }
    }

    /// Sets the value of a key, and returns the old one. A key that is present stays.
    pub fn insert(&mut self, key: K, mut value: V) -> Option<V> {
        if self.defers_changes() {
            let place = self.copy_to_pending(&key);
            if let Place::Pending(index) = place
                && let Some(stored) = &mut self.pending[index].value
            {
                return Some(mem::replace(stored, value));
            }
            self.add_pending(place, key, value);
        } else {
            value.commit();
            match self.tree.slot(&key, Hint::NONE, Commit::ByCaller).into_value() {
                Ok(stored) => return Some(mem::replace(stored, value)),
                Err(slot) => slot.set(key, value),
            };
            self.len += 1;
        }
        None
    }

    /// Removes a key, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let value = if self.defers_changes() {
            let Place::Pending(index) = self.copy_to_pending(key) else { return None };
            self.pending[index].value.take()?
        } else {
            self.tree.remove(key, Hint::NONE)?.1
        };
        self.len -= 1;
        Some(value)
    }

    /// Removes a key, and returns its entry.
    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let stored = self.get_key_value(key)?.0.clone();
        Some((stored, self.remove(key)?))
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
        self.first_entry().map(OccupiedEntry::remove_entry)
    }

    /// Removes the entry with the highest key.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        self.last_entry().map(OccupiedEntry::remove_entry)
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    fn find_pending<Q: Ord + ?Sized>(&self, key: &Q) -> Result<usize, usize>
    where
        K: Borrow<Q>,
    {
        self.pending.binary_search_by(|change| change.key.borrow().cmp(key))
    }

    /// Whether the next change goes to `pending`. Otherwise that is empty afterwards.
    #[inline]
    fn defers_changes(&mut self) -> bool {
        let defers = self.tree.is_shared() && self.pending.len() < PENDING_MAX;
        if !defers {
            self.apply_pending();
        }
        defers
    }

    /// Finds a key in `pending`, after copying its entry there if only the tree has it.
    #[inline(always)]
    fn copy_to_pending<Q: Ord + ?Sized>(&mut self, key: &Q) -> Place
    where
        K: Borrow<Q>,
    {
        let index = match self.find_pending(key) {
            Ok(index) => return Place::Pending(index),
            Err(index) => index,
        };
        let Lookup { entry, hint } = self.tree.find(key);
        let Some((key, value)) = entry else { return Place::Vacant { index, hint } };
        let change =
            Change { key: key.clone(), value: Some(value.clone()), is_new_key: false, hint };
        self.pending.insert(index, change);
        Place::Pending(index)
    }

    /// Adds a key that the map lacks, and returns its index in `pending`.
    fn add_pending(&mut self, place: Place, key: K, value: V) -> usize {
        let change = |hint| Change { key, value: Some(value), is_new_key: true, hint };
        self.len += 1;
        match place {
            Place::Pending(index) => {
                self.pending[index] = change(self.pending[index].hint);
                index
            }
            Place::Vacant { index, hint } => {
                self.pending.insert(index, change(hint));
                index
            }
        }
    }

    fn get_or_insert(&mut self, key: K, make: impl FnOnce(&K) -> V) -> &mut V {
        if !self.defers_changes() {
            return self.tree.slot(&key, Hint::NONE, Commit::Later).into_value().unwrap_or_else(
                |slot| {
                    let value = make(&key);
                    self.len += 1;
                    slot.set(key, value)
                },
            );
        }
        let index = match self.copy_to_pending(&key) {
            Place::Pending(index) if self.pending[index].value.is_some() => index,
            place => {
                let value = make(&key);
                self.add_pending(place, key, value)
            }
        };
        let Some(value) = &mut self.pending[index].value else {
            unreachable!("the key is present")
        };
        value
    }

    #[inline(always)]
    fn finish_write(&mut self) {
        self.apply_pending();
        self.tree.commit();
        if !self.keeps_buffer && self.pending.capacity() > 0 {
            self.pending = Vec::new();
            self.keeps_buffer = true;
        }
    }

    #[inline]
    fn apply_pending(&mut self) {
        if self.pending.len() > 1 {
            // Changes apply in ascending order, so that appended keys fill their leaves.
            self.pending.reverse();
        }
        while let Some(change) = self.pending.pop() {
            self.apply(change);
        }
    }

    #[inline]
    fn apply(&mut self, Change { key, value, is_new_key, hint }: Change<K, V>) {
        let Some(value) = value else { return drop(self.tree.remove(&key, hint)) };
        // The old value shares the trees of nested maps, so it is dropped before the commit.
        if !is_new_key && let Some(stored) = self.tree.get_mut(&key, hint, Commit::ByCaller) {
            *stored = value;
            stored.commit();
        } else {
            self.tree.slot(&key, hint, Commit::ByCaller).set(key, value).commit();
        }
    }
}

impl<K: State + Ord, V: State> Clone for Map<K, V> {
    #[inline]
    fn clone(&self) -> Self {
        let pending = if self.pending.is_empty() { Vec::new() } else { self.pending.clone() };
        Self { tree: self.tree.clone(), pending, len: self.len, keeps_buffer: false }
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
