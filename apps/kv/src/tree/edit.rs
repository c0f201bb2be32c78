//! Insertion and removal, which split, rebalance and merge nodes (T1).

use std::sync::Arc;

use super::{Node, Slots};
use crate::bytes::Bytes;

/// Inserts a slot at the end of `path`; the tree grows by a level when its root is full.
pub(super) fn insert<const FAN: usize, V: Clone>(
    root: &mut Arc<Node<FAN, V>>,
    path: &[usize],
    slot: (Bytes, V),
) {
    let Some((bound, right)) = insert_below(root, path, slot) else { return };
    let left = (bound.clone(), root.clone());
    *root = Arc::new(Node::Inner(Slots::from_iter([left, (bound, right)])));
}

/// Inserts below `node`. If the node splits, returns its new right neighbour and the bound between them.
fn insert_below<const FAN: usize, V: Clone>(
    node: &mut Arc<Node<FAN, V>>,
    path: &[usize],
    slot: (Bytes, V),
) -> Option<(Bytes, Arc<Node<FAN, V>>)> {
    let at = path[0];
    match Arc::make_mut(node) {
        Node::Leaf(slots) => {
            let (bound, right) = add(slots, at, slot)?;
            Some((bound, Arc::new(Node::Leaf(right))))
        }
        Node::Inner(slots) => {
            let new = insert_below(&mut slots[at].1, &path[1..], slot)?;
            let (bound, right) = add(slots, at + 1, new)?;
            Some((bound, Arc::new(Node::Inner(right))))
        }
    }
}

/// Inserts at `at`. If the node was full, returns the right half and its bound.
fn add<T, const FAN: usize>(
    slots: &mut Slots<T, FAN>,
    at: usize,
    slot: (Bytes, T),
) -> Option<(Bytes, Slots<T, FAN>)> {
    if !slots.is_full() {
        slots.insert(at, slot);
        return None;
    }
    let half = FAN / 2;
    let mut right: Slots<T, FAN> = slots.drain(half..).collect();
    if at <= half {
        slots.insert(at, slot);
    } else {
        right.insert(at - half, slot);
    }
    Some((right[0].0.clone(), right))
}

/// Removes the slot at the end of `path`; the tree loses a level when its root is left with one child.
pub(super) fn remove<const FAN: usize, V: Clone>(
    root: &mut Arc<Node<FAN, V>>,
    path: &[usize],
) -> V {
    let value = remove_below(root, path);
    if let Node::Inner(slots) = &**root
        && let [(_, only)] = slots.as_slice()
    {
        *root = only.clone();
    }
    value
}

fn remove_below<const FAN: usize, V: Clone>(node: &mut Arc<Node<FAN, V>>, path: &[usize]) -> V {
    match Arc::make_mut(node) {
        Node::Leaf(slots) => slots.remove(path[0]).1,
        Node::Inner(slots) => {
            let at = path[0];
            let value = remove_below(&mut slots[at].1, &path[1..]);
            if slots[at].1.len() < FAN / 2 {
                refill(slots, at.max(1));
            }
            value
        }
    }
}

/// Rebalances or merges the child at `right` and its left neighbour.
fn refill<const FAN: usize, V: Clone>(slots: &mut Slots<Arc<Node<FAN, V>>, FAN>, right: usize) {
    let (before, after) = slots.split_at_mut(right);
    let (left, (bound, child)) = (&mut before[right - 1].1, &mut after[0]);
    let first = match (Arc::make_mut(left), Arc::make_mut(child)) {
        (Node::Leaf(left), Node::Leaf(right)) => level(left, right),
        (Node::Inner(left), Node::Inner(right)) => level(left, right),
        _ => panic!("T1: a leaf beside an inner node"),
    };
    match first {
        Some(first) => *bound = first,
        None => drop(slots.remove(right)),
    }
}

/// Moves all slots to the left neighbour if they fit, and otherwise balances the two. Returns the first key of the
/// right neighbour, if it still has one.
fn level<T, const FAN: usize>(
    left: &mut Slots<T, FAN>,
    right: &mut Slots<T, FAN>,
) -> Option<Bytes> {
    if left.len() + right.len() <= FAN {
        left.extend(right.drain(..));
        return None;
    }
    let half = left.len().midpoint(right.len());
    if left.len() < half {
        left.extend(right.drain(..half - left.len()));
    } else {
        let mut moved: Slots<T, FAN> = left.drain(half..).collect();
        moved.extend(right.drain(..));
        *right = moved;
    }
    Some(right[0].0.clone())
}
