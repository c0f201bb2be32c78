//! Reads a range of a tree from both ends, without an allocation.
//!
//! Invariants:
//! - R1. The entries that remain lie between the cursors `front` and `back`, and `front` is never after `back`.

use core::borrow::Borrow;
use core::cmp::Ordering;
use core::ops::Bound;
use core::ptr;

use super::{Items, Node, Tree};

/// By B2, a deeper tree has trillions of entries.
const DEPTH_MAX: usize = 12;

/// The number of keys before a range with this start.
pub(super) fn start_index<K: Borrow<Q>, Q: Ord + ?Sized>(keys: &[K], start: Bound<&Q>) -> usize {
    match start {
        Bound::Included(start) => keys.partition_point(|key| key.borrow().cmp(start).is_lt()),
        Bound::Excluded(start) => keys.partition_point(|key| key.borrow().cmp(start).is_le()),
        Bound::Unbounded => 0,
    }
}

/// The number of keys before or in a range with this end.
pub(super) fn end_index<K: Borrow<Q>, Q: Ord + ?Sized>(keys: &[K], end: Bound<&Q>) -> usize {
    match end {
        Bound::Included(end) => start_index(keys, Bound::Excluded(end)),
        Bound::Excluded(end) => start_index(keys, Bound::Included(end)),
        Bound::Unbounded => keys.len(),
    }
}

/// A position before, between or after the entries of a leaf.
struct Cursor<'a, K, V> {
    root: &'a Node<K, V>,
    /// The index of the child in each branch from the root on.
    path: [usize; DEPTH_MAX],
    leaf: &'a Node<K, V>,
    values: &'a [V],
    index: usize,
}

#[derive(Clone, Copy)]
enum Direction {
    Forward,
    Backward,
}

impl<'a, K, V> Cursor<'a, K, V> {
    /// `choose` gets the depth and the keys of each node, and returns an index up to their number.
    fn descend(root: &'a Node<K, V>, choose: impl Fn(usize, &[K]) -> usize) -> Self {
        let mut path = [0; DEPTH_MAX];
        let mut node = root;
        let mut depth = 0;
        loop {
            let index = choose(depth, &node.keys);
            match &node.items {
                Items::Values(values) => return Self { root, path, leaf: node, values, index },
                Items::Children(children) => node = &children[index],
            }
            path[depth] = index;
            depth += 1;
        }
    }

    /// Moves to the near end of the adjacent leaf, which must exist.
    fn change_leaf(&mut self, direction: Direction) {
        // The two paths part in the deepest branch that has another child in this direction.
        let mut fork = None;
        let mut node = self.root;
        for (depth, &index) in self.path.iter().enumerate() {
            let Items::Children(children) = &node.items else { break };
            match direction {
                Direction::Forward if index + 1 < children.len() => fork = Some((depth, index + 1)),
                Direction::Backward if index > 0 => fork = Some((depth, index - 1)),
                _ => {}
            }
            node = &children[index];
        }
        let Some((fork_depth, fork_index)) = fork else { unreachable!("R1") };
        *self = Self::descend(self.root, |depth, keys| match (depth.cmp(&fork_depth), direction) {
            (Ordering::Less, _) => self.path[depth],
            (Ordering::Equal, _) => fork_index,
            (Ordering::Greater, Direction::Forward) => 0,
            (Ordering::Greater, Direction::Backward) => keys.len(),
        });
    }

    fn is_at(&self, other: &Self) -> bool {
        self.index == other.index && ptr::eq(self.leaf, other.leaf)
    }

    fn entry(&self, index: usize) -> (&'a K, &'a V) {
        (&self.leaf.keys[index], &self.values[index])
    }
}

struct Ends<'a, K, V> {
    front: Cursor<'a, K, V>,
    back: Cursor<'a, K, V>,
}

/// The entries from [`Tree::range`].
pub(in crate::map) struct Range<'a, K, V>(Option<Ends<'a, K, V>>);

impl<K, V> Tree<K, V> {
    /// A range that ends before its start is empty.
    pub(in crate::map) fn range<Q: Ord + ?Sized>(
        &self,
        start: Bound<&Q>,
        end: Bound<&Q>,
    ) -> Range<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let Some(root) = &self.root else { return Range(None) };
        let front = Cursor::descend(root, |_, keys| start_index(keys, start));
        let back = Cursor::descend(root, |_, keys| end_index(keys, end));
        let is_ordered = (&front.path, front.index) < (&back.path, back.index);
        Range(is_ordered.then_some(Ends { front, back }))
    }
}

impl<'a, K, V> Iterator for Range<'a, K, V> {
    type Item = (&'a K, &'a V);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let Ends { front, back } = self.0.as_mut()?;
        while !front.is_at(back) {
            if front.index < front.values.len() {
                front.index += 1;
                return Some(front.entry(front.index - 1));
            }
            front.change_leaf(Direction::Forward);
        }
        None
    }
}

impl<K, V> DoubleEndedIterator for Range<'_, K, V> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        let Ends { front, back } = self.0.as_mut()?;
        while !back.is_at(front) {
            if back.index > 0 {
                back.index -= 1;
                return Some(back.entry(back.index));
            }
            back.change_leaf(Direction::Backward);
        }
        None
    }
}
