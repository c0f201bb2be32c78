//! Changes or takes the entries of a tree, from both ends.
//!
//! Invariants:
//! - W1. `parts` holds the entries that remain, in the order of their keys.
//! - W2. A shared node is copied only when an end reaches it, or if a bound of the range lies in it.

use core::borrow::Borrow;
use core::iter::Zip;
use core::ops::Bound;
use core::slice;
use std::collections::VecDeque;
use std::sync::Arc;
use std::vec;

use super::range::{end_index, start_index};
use super::{Commit, Items, Node, Tree};
use crate::State;

/// The entries from [`Tree::range_mut`].
pub(in crate::map) struct RangeMut<'a, K, V>(Walk<&'a mut Arc<Node<K, V>>, LeafMut<'a, K, V>>);

/// The entries from [`Tree::into_entries`].
pub(in crate::map) struct IntoEntries<K, V>(Walk<Arc<Node<K, V>>, OwnedLeaf<K, V>>);

type LeafMut<'a, K, V> = Zip<slice::Iter<'a, K>, slice::IterMut<'a, V>>;
type OwnedLeaf<K, V> = Zip<vec::IntoIter<K>, vec::IntoIter<V>>;

struct Walk<S, L> {
    parts: VecDeque<Part<S, L>>,
}

enum Part<S, L> {
    Subtree(S),
    Leaf(L),
}

/// A borrowed or an owned node.
trait Subtree: Sized {
    type Leaf: DoubleEndedIterator;

    fn open(self) -> Opened<impl DoubleEndedIterator<Item = Self>, Self::Leaf>;
}

enum Opened<C, L> {
    Children(C),
    Leaf(L),
}

impl<'a, K: Clone + Ord, V: State> Subtree for &'a mut Arc<Node<K, V>> {
    type Leaf = LeafMut<'a, K, V>;

    fn open(self) -> Opened<impl DoubleEndedIterator<Item = Self>, Self::Leaf> {
        let Node { keys, items, .. } = Node::open(self, Commit::Later);
        match items {
            Items::Children(children) => Opened::Children(children.iter_mut()),
            Items::Values(values) => Opened::Leaf(keys.iter().zip(values)),
        }
    }
}

impl<K: Clone, V: Clone> Subtree for Arc<Node<K, V>> {
    type Leaf = OwnedLeaf<K, V>;

    fn open(self) -> Opened<impl DoubleEndedIterator<Item = Self>, Self::Leaf> {
        let Node { keys, items, .. } = Arc::unwrap_or_clone(self);
        match items {
            Items::Children(children) => Opened::Children(children.into_iter()),
            Items::Values(values) => Opened::Leaf(keys.into_iter().zip(values)),
        }
    }
}

impl<S: Subtree<Leaf = L>, L: DoubleEndedIterator> Walk<S, L> {
    fn next(&mut self) -> Option<L::Item> {
        loop {
            if let Part::Leaf(leaf) = self.parts.front_mut()?
                && let Some(entry) = leaf.next()
            {
                return Some(entry);
            }
            let Part::Subtree(subtree) = self.parts.pop_front()? else { continue };
            match subtree.open() {
                Opened::Leaf(leaf) => self.parts.push_front(Part::Leaf(leaf)),
                Opened::Children(children) => {
                    children.rev().for_each(|child| self.parts.push_front(Part::Subtree(child)));
                }
            }
        }
    }

    fn next_back(&mut self) -> Option<L::Item> {
        loop {
            if let Part::Leaf(leaf) = self.parts.back_mut()?
                && let Some(entry) = leaf.next_back()
            {
                return Some(entry);
            }
            let Part::Subtree(subtree) = self.parts.pop_back()? else { continue };
            match subtree.open() {
                Opened::Leaf(leaf) => self.parts.push_back(Part::Leaf(leaf)),
                Opened::Children(children) => self.parts.extend(children.map(Part::Subtree)),
            }
        }
    }
}

impl<K: Clone + Ord, V: State> Tree<K, V> {
    /// A range that ends before its start is empty.
    pub(in crate::map) fn range_mut<Q: Ord + ?Sized>(
        &mut self,
        start: Bound<&Q>,
        end: Bound<&Q>,
    ) -> RangeMut<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let mut range = RangeMut(Walk { parts: VecDeque::new() });
        if let Some(root) = &mut self.root {
            range.push(root, start, end);
        }
        range
    }

    pub(in crate::map) fn into_entries(self) -> IntoEntries<K, V> {
        IntoEntries(Walk { parts: self.root.into_iter().map(Part::Subtree).collect() })
    }
}

impl<'a, K: Clone + Ord, V: State> RangeMut<'a, K, V> {
    /// Appends the entries of a subtree that are within the bounds.
    fn push<Q: Ord + ?Sized>(
        &mut self,
        node: &'a mut Arc<Node<K, V>>,
        start: Bound<&Q>,
        end: Bound<&Q>,
    ) where
        K: Borrow<Q>,
    {
        if let (Bound::Unbounded, Bound::Unbounded) = (start, end) {
            return self.0.parts.push_back(Part::Subtree(node));
        }
        let first = start_index(&node.keys, start);
        let last = end_index(&node.keys, end);
        if first > last || (first == last && matches!(node.items, Items::Values(_))) {
            return;
        }
        let Node { keys, items, .. } = Node::open(node, Commit::Later);
        match items {
            Items::Values(values) => {
                let leaf = keys[first..last].iter().zip(&mut values[first..last]);
                self.0.parts.push_back(Part::Leaf(leaf));
            }
            Items::Children(children) => {
                for (child, index) in children[first..=last].iter_mut().zip(first..) {
                    let start = if index == first { start } else { Bound::Unbounded };
                    let end = if index == last { end } else { Bound::Unbounded };
                    self.push(child, start, end);
                }
            }
        }
    }
}

impl<'a, K: Clone + Ord, V: State> Iterator for RangeMut<'a, K, V> {
    type Item = (&'a K, &'a mut V);

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next()
    }
}

impl<K: Clone + Ord, V: State> DoubleEndedIterator for RangeMut<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.0.next_back()
    }
}

impl<K: Clone, V: Clone> Iterator for IntoEntries<K, V> {
    type Item = (K, V);

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next()
    }
}

impl<K: Clone, V: Clone> DoubleEndedIterator for IntoEntries<K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.0.next_back()
    }
}
