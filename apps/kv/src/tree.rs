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
pub(crate) const SLOTS: usize = 16;

/// Maximum depth. With half-full nodes, this holds 2^16 keys at the smallest `FAN` of 4, and 2^48 keys at 16.
const LEVELS: usize = 16;

/// An ordered map that clones in constant time.
#[derive(Clone)]
pub(crate) struct Tree<const FAN: usize = SLOTS, V = Bytes> {
    root: Arc<Node<FAN, V>>,
    len: usize,
}

/// A tree with values of type `V`.
pub(crate) type Map<V> = Tree<SLOTS, V>;

/// A key on the stack. An index adds a length and a number to the store's keys.
pub(crate) type KeyBuffer = ArrayVec<u8, { crate::KEY_MAX + 10 }>;

type Slots<T, const FAN: usize> = ArrayVec<(Bytes, T), FAN>;

#[derive(Clone)]
enum Node<const FAN: usize, V = Bytes> {
    Leaf(Slots<V, FAN>),
    Inner(Slots<Arc<Node<FAN, V>>, FAN>),
}

/// The position of a key, present or not: the slot in each node from the root down.
type Path = ArrayVec<usize, LEVELS>;

/// A mutable entry of the tree.
pub(crate) enum Entry<'a, const FAN: usize, V> {
    /// The key exists and has this value.
    Held(&'a mut V),
    /// The key does not exist.
    Vacant(Vacant<'a, FAN, V>),
}

/// Where a key can be inserted.
pub(crate) struct Vacant<'a, const FAN: usize, V> {
    tree: &'a mut Tree<FAN, V>,
    path: Path,
}

impl<const FAN: usize, V: Clone> Tree<FAN, V> {
    /// Number of keys.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no keys.
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The value of `key`.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&V> {
        let mut node = &self.root;
        loop {
            match &**node {
                Node::Leaf(slots) => return search(slots, key).ok().map(|at| &slots[at].1),
                Node::Inner(slots) => node = &slots[child(slots, key)].1,
            }
        }
    }

    /// The entry for `key`. A vacant entry copies nothing.
    pub(crate) fn entry(&mut self, key: &[u8]) -> Entry<'_, FAN, V> {
        let (path, held) = self.find(key);
        if held {
            Entry::Held(self.value_mut(&path))
        } else {
            Entry::Vacant(Vacant { tree: self, path })
        }
    }

    /// Sets `key` to `value`, and returns its previous value, if any.
    pub(crate) fn insert(&mut self, key: &[u8], value: V) -> Option<V> {
        match self.entry(key) {
            Entry::Held(old) => return Some(std::mem::replace(old, value)),
            Entry::Vacant(place) => place.insert(key, value),
        }
        None
    }

    /// Removes `key` and returns its value, if any.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<V> {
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

    fn value_mut(&mut self, path: &[usize]) -> &mut V {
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

impl<const FAN: usize, V: Clone> Vacant<'_, FAN, V> {
    /// Inserts `key`, which must be the key that was looked up.
    pub(crate) fn insert(self, key: &[u8], value: V) {
        edit::insert(&mut self.tree.root, &self.path, (Bytes::new(key), value));
        self.tree.len += 1;
    }
}

impl<const FAN: usize, V: Clone> Default for Tree<FAN, V> {
    fn default() -> Self {
        Self { root: Arc::new(Node::Leaf(Slots::new())), len: 0 }
    }
}

impl<const FAN: usize, V: Clone + PartialEq> PartialEq for Tree<FAN, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter_from(b"").eq(other.iter_from(b""))
    }
}

impl<const FAN: usize, V: Clone + Eq> Eq for Tree<FAN, V> {}

impl<const FAN: usize, V: Clone + fmt::Debug> fmt::Debug for Tree<FAN, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter_from(b"")).finish()
    }
}

impl<const FAN: usize, V: Clone> Node<FAN, V> {
    fn len(&self) -> usize {
        match self {
            Self::Leaf(slots) => slots.len(),
            Self::Inner(slots) => slots.len(),
        }
    }
}

/// Concatenates the parts of a key, without allocating.
pub(crate) fn joined(parts: &[&[u8]]) -> KeyBuffer {
    let mut key = KeyBuffer::new();
    for part in parts {
        assert!(key.try_extend_from_slice(part).is_ok(), "K3: a key part of {} bytes", part.len());
    }
    key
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
