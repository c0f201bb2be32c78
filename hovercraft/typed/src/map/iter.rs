//! The iterators of a map.
//!
//! Invariants:
//! - I1. An iterator that only reads merges the tree and the pending changes (M1). The others apply the changes first.
//! - I2. An iterator over a whole map knows its length. One over a range gives no hint, which could reveal the tree.

use core::borrow::Borrow;
use core::cmp::Ordering;
use core::iter::FusedIterator;
use core::ops::{Bound, RangeBounds};

use super::tree::{IntoEntries, Range, RangeMut};
use super::{Change, Map};
use crate::State;

impl<K: State + Ord, V: State> Map<K, V> {
    /// The entries in the order of their keys.
    #[must_use]
    pub fn iter(&self) -> Iter<'_, K, V> {
        let tree = self.tree.range::<K>(Bound::Unbounded, Bound::Unbounded);
        Iter { entries: Merge::new(tree, &self.pending), len: self.len }
    }

    /// The keys in ascending order.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + ExactSizeIterator {
        self.iter().map(|(key, _)| key)
    }

    /// The values in the order of their keys.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + ExactSizeIterator {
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
        let from_start = (range.start_bound(), Bound::Unbounded);
        let to_end = (Bound::Unbounded, range.end_bound());
        let start =
            self.pending.partition_point(|change| !from_start.contains(change.key.borrow()));
        let end = self.pending.partition_point(|change| to_end.contains(change.key.borrow()));
        let tree = self.tree.range(range.start_bound(), range.end_bound());
        Merge::new(tree, self.pending.get(start..end).unwrap_or_default())
    }

    /// The entries, to change their values. In a write, this copies each entry that it visits.
    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        self.apply_pending();
        IterMut {
            entries: self.tree.range_mut::<K>(Bound::Unbounded, Bound::Unbounded),
            len: self.len,
        }
    }

    /// The values, to change them. In a write, this copies each entry that it visits.
    pub fn values_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut V> + ExactSizeIterator {
        self.iter_mut().map(|(_, value)| value)
    }

    /// Like [`Self::range`], to change the values. In a write, this copies each entry that it visits.
    pub fn range_mut<Q: Ord + ?Sized>(
        &mut self,
        range: impl RangeBounds<Q>,
    ) -> impl DoubleEndedIterator<Item = (&K, &mut V)>
    where
        K: Borrow<Q>,
    {
        self.apply_pending();
        self.tree.range_mut(range.start_bound(), range.end_bound())
    }

    /// Takes the keys in ascending order.
    pub fn into_keys(self) -> impl DoubleEndedIterator<Item = K> + ExactSizeIterator {
        self.into_iter().map(|(key, _)| key)
    }

    /// Takes the values in the order of their keys.
    pub fn into_values(self) -> impl DoubleEndedIterator<Item = V> + ExactSizeIterator {
        self.into_iter().map(|(_, value)| value)
    }
}

impl<'a, K: State + Ord, V: State> IntoIterator for &'a Map<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K: State + Ord, V: State> IntoIterator for &'a mut Map<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

impl<K: State + Ord, V: State> IntoIterator for Map<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(mut self) -> Self::IntoIter {
        self.apply_pending();
        IntoIter { entries: self.tree.into_entries(), len: self.len }
    }
}

/// The entries of a [`Map`], in the order of their keys.
pub struct Iter<'a, K: State + Ord, V: State> {
    entries: Merge<'a, K, V>,
    len: usize,
}

/// The entries of a [`Map`] with mutable values, in the order of their keys.
pub struct IterMut<'a, K: State + Ord, V: State> {
    entries: RangeMut<'a, K, V>,
    len: usize,
}

/// The owned entries of a [`Map`], in the order of their keys. It copies those that a clone shares.
pub struct IntoIter<K: State + Ord, V: State> {
    entries: IntoEntries<K, V>,
    len: usize,
}

/// Implements the traits of an iterator for a struct that yields its `entries`, of which `len` remain.
macro_rules! exact_iterator {
    ($name:ident $(<$life:lifetime>)?, $item:ty) => {
        impl<$($life,)? K: State + Ord, V: State> Iterator for $name<$($life,)? K, V> {
            type Item = $item;

            fn next(&mut self) -> Option<Self::Item> {
                self.len = self.len.checked_sub(1)?;
                self.entries.next()
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                (self.len, Some(self.len))
            }
        }

        impl<$($life,)? K: State + Ord, V: State> DoubleEndedIterator for $name<$($life,)? K, V> {
            fn next_back(&mut self) -> Option<Self::Item> {
                self.len = self.len.checked_sub(1)?;
                self.entries.next_back()
            }
        }

        impl<$($life,)? K: State + Ord, V: State> ExactSizeIterator for $name<$($life,)? K, V> {}

        impl<$($life,)? K: State + Ord, V: State> FusedIterator for $name<$($life,)? K, V> {}
    };
}

exact_iterator!(Iter<'a>, (&'a K, &'a V));
exact_iterator!(IterMut<'a>, (&'a K, &'a mut V));
exact_iterator!(IntoIter, (K, V));

/// The entries of a tree, overridden by pending changes.
struct Merge<'a, K, V> {
    tree: Range<'a, K, V>,
    /// Entries that were taken from either end of `tree`, and not yet returned.
    front: Option<(&'a K, &'a V)>,
    back: Option<(&'a K, &'a V)>,
    pending: &'a [Change<K, V>],
}

impl<'a, K, V> Merge<'a, K, V> {
    fn new(tree: Range<'a, K, V>, pending: &'a [Change<K, V>]) -> Self {
        Self { tree, front: None, back: None, pending }
    }
}

impl<'a, K: Ord, V> Iterator for Merge<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let stored =
                self.front.take().or_else(|| self.tree.next()).or_else(|| self.back.take());
            let Some((change, rest)) = self.pending.split_first() else { return stored };
            match stored.map_or(Ordering::Greater, |(key, _)| key.cmp(&change.key)) {
                Ordering::Less => return stored,
                Ordering::Equal => {}
                Ordering::Greater => self.front = stored,
            }
            self.pending = rest;
            if let Some(value) = &change.value {
                return Some((&change.key, value));
            }
        }
    }
}

impl<K: Ord, V> DoubleEndedIterator for Merge<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        loop {
            let stored =
                self.back.take().or_else(|| self.tree.next_back()).or_else(|| self.front.take());
            let Some((change, rest)) = self.pending.split_last() else { return stored };
            match stored.map_or(Ordering::Less, |(key, _)| key.cmp(&change.key)) {
                Ordering::Greater => return stored,
                Ordering::Equal => {}
                Ordering::Less => self.back = stored,
            }
            self.pending = rest;
            if let Some(value) = &change.value {
                return Some((&change.key, value));
            }
        }
    }
}
