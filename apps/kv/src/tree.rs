//! A copy-on-write B+tree.
//!
//! Leaves hold keys and values. Inner nodes hold children, each with a separator key (its bound). A clone shares the
//! root, so cloning takes constant time. A write copies the shared nodes on its path: at most [`LEVELS`] nodes and
//! their neighbours. It copies references to values, never the values. Without a clone nothing is copied, and
//! overwriting does not allocate. A node is freed with its last reference. A writer frees only nodes that it has just
//! copied, never a whole subtree.
//!
//! Invariants:
//! - T1. All leaves have the same depth. A node has at most `FAN` slots. Every node except the root has at least half
//!   as many, and an inner root has at least two.
//! - T2. Keys ascend within a leaf. An inner slot's bound is greater than every key to its left, and not greater than
//!   any key in it or to its right. The bound of slot 0 is the node's own bound in its parent, or arbitrary on the left
//!   edge. Searches ignore it.
//! - T3. A shared node never changes. All writes go through [`Arc::make_mut`].

use std::fmt;
use std::sync::Arc;

use arrayvec::ArrayVec;

use crate::bytes::Bytes;

mod edit;
mod walk;

pub(crate) use walk::Drain;

/// Slots per node. This trades the cost of copying a shared node against the depth of the tree.
const SLOTS: usize = 16;

/// Maximum depth. With half-full nodes, this holds 2^16 keys at the smallest `FAN` of 4, and 2^48 keys at 16.
const LEVELS: usize = 16;

/// An ordered map that clones in constant time.
#[derive(Clone)]
pub(crate) struct Tree<const FAN: usize = SLOTS> {
    root: Arc<Node<FAN>>,
    len: usize,
}

type Slots<T, const FAN: usize> = ArrayVec<(Bytes, T), FAN>;

#[derive(Clone)]
enum Node<const FAN: usize> {
    Leaf(Slots<Bytes, FAN>),
    Inner(Slots<Arc<Node<FAN>>, FAN>),
}

/// The position of a key, present or not: the slot in each node from the root down.
type Path = ArrayVec<usize, LEVELS>;

/// A mutable entry of the tree.
pub(crate) enum Entry<'a, const FAN: usize> {
    /// The key exists and has this value.
    Held(&'a mut Bytes),
    /// The key does not exist.
    Vacant(Vacant<'a, FAN>),
}

/// Where a key can be inserted.
pub(crate) struct Vacant<'a, const FAN: usize> {
    tree: &'a mut Tree<FAN>,
    path: Path,
}

impl<const FAN: usize> Tree<FAN> {
    /// Number of keys.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no keys.
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The value of `key`.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Bytes> {
        let mut node = &self.root;
        loop {
            match &**node {
                Node::Leaf(slots) => return search(slots, key).ok().map(|at| &slots[at].1),
                Node::Inner(slots) => node = &slots[child(slots, key)].1,
            }
        }
    }

    /// The entry for `key`. A vacant entry copies nothing.
    pub(crate) fn entry(&mut self, key: &[u8]) -> Entry<'_, FAN> {
        let (path, held) = self.find(key);
        if held {
            Entry::Held(self.value_mut(&path))
        } else {
            Entry::Vacant(Vacant { tree: self, path })
        }
    }

    /// Removes `key` and returns its value, if any.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Bytes> {
        let (path, held) = self.find(key);
        held.then(|| {
            self.len -= 1;
            edit::remove(&mut self.root, &path)
        })
    }

    fn find(&self, key: &[u8]) -> (Path, bool) {
        let mut path = Path::new();
        let mut node = &self.root;
        loop {
            match &**node {
                Node::Leaf(slots) => {
                    let found = search(slots, key);
                    path.push(found.unwrap_or_else(|at| at));
                    return (path, found.is_ok());
                }
                Node::Inner(slots) => {
                    let at = child(slots, key);
                    path.push(at);
                    node = &slots[at].1;
                }
            }
        }
    }

    fn value_mut(&mut self, path: &[usize]) -> &mut Bytes {
        let mut node = &mut self.root;
        for &at in path {
            match Arc::make_mut(node) {
                Node::Leaf(slots) => return &mut slots[at].1,
                Node::Inner(slots) => node = &mut slots[at].1,
            }
        }
        panic!("T1: a path that ends above the leaves");
    }
}

impl<const FAN: usize> Vacant<'_, FAN> {
    /// Inserts `key`, which must be the key that was looked up.
    pub(crate) fn insert(self, key: &[u8], value: Bytes) {
        edit::insert(&mut self.tree.root, &self.path, (Bytes::new(key), value));
        self.tree.len += 1;
    }
}

impl<const FAN: usize> Default for Tree<FAN> {
    fn default() -> Self {
        Self { root: Arc::new(Node::Leaf(Slots::new())), len: 0 }
    }
}

impl<const FAN: usize> PartialEq for Tree<FAN> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter_from(b"").eq(other.iter_from(b""))
    }
}

impl<const FAN: usize> Eq for Tree<FAN> {}

impl<const FAN: usize> fmt::Debug for Tree<FAN> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter_from(b"")).finish()
    }
}

impl<const FAN: usize> Node<FAN> {
    fn len(&self) -> usize {
        match self {
            Self::Leaf(slots) => slots.len(),
            Self::Inner(slots) => slots.len(),
        }
    }
}

/// The child below which `key` is, or would be (T2).
fn child<T>(slots: &[(Bytes, T)], key: &[u8]) -> usize {
    slots[1..].partition_point(|(bound, _)| **bound <= *key)
}

/// The slot of `key`, or where it would be.
fn search<T>(slots: &[(Bytes, T)], key: &[u8]) -> Result<usize, usize> {
    slots.binary_search_by(|(held, _)| (**held).cmp(key))
}

#[cfg(test)]
mod tests;
