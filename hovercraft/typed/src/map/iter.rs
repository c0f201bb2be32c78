//! Iterates over a map's tree and its pending changes together.

use core::cmp::Ordering;

use super::{Change, Tree};
use crate::State;

type WholeTree<'a, K, V> = <&'a Tree<K, V> as IntoIterator>::IntoIter;

/// The entries of a [`Map`](super::Map), in the order of their keys.
pub struct Iter<'a, K: State + Ord, V: State>(pub(super) Merge<'a, K, V, WholeTree<'a, K, V>>);

impl<'a, K: State + Ord, V: State> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next()
    }
}

impl<K: State + Ord, V: State> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.0.next_back()
    }
}

pub(super) struct Merge<'a, K, V, I> {
    tree: I,
    /// Entries that were taken from either end of `tree`, and not yet returned.
    front: Option<(&'a K, &'a V)>,
    back: Option<(&'a K, &'a V)>,
    pending: &'a [Change<K, V>],
}

impl<'a, K, V, I> Merge<'a, K, V, I> {
    pub(super) fn new(tree: I, pending: &'a [Change<K, V>]) -> Self {
        Self { tree, front: None, back: None, pending }
    }
}

impl<'a, K: Ord, V, I: Iterator<Item = (&'a K, &'a V)>> Iterator for Merge<'a, K, V, I> {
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

impl<'a, K: Ord, V, I> DoubleEndedIterator for Merge<'a, K, V, I>
where
    I: DoubleEndedIterator<Item = (&'a K, &'a V)>,
{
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
