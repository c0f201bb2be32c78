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
//! - T3. A shared node never changes. A write first copies it, and no node has weak references.

use std::fmt;
use std::sync::Arc;

use arrayvec::ArrayVec;

use crate::bytes::Bytes;

mod edit;
mod probe;
mod walk;

use probe::Probe;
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
pub(crate) enum Entry<'a, V> {
    /// The key exists and has this value.
    Held(&'a mut V),
    /// The key does not exist.
    Vacant(Vacant),
}

/// Where a key can be inserted.
pub(crate) struct Vacant(Path);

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
        let (probe, mut node) = (Probe::new(key), &self.root);
        loop {
            match &**node {
                Node::Leaf(slots) => return probe.search(slots).ok().map(|at| &slots[at].1),
                Node::Inner(slots) => node = &slots[probe.child(slots)].1,
            }
        }
    }

    /// The entry for `key`, found in one descent. It copies the shared nodes on the way, because a write follows.
    #[inline(always)]
    pub(crate) fn entry(&mut self, key: &[u8]) -> Entry<'_, V> {
        let (probe, mut path, mut node) = (Probe::new(key), Path::new(), &mut self.root);
        loop {
            match make_mut(node) {
                Node::Leaf(slots) => match probe.search(slots) {
                    Ok(at) => return Entry::Held(&mut slots[at].1),
                    Err(at) => {
                        path.push(at);
                        return Entry::Vacant(Vacant(path));
                    }
                },
                Node::Inner(slots) => {
                    let at = probe.child(slots);
                    path.push(at);
                    node = &mut slots[at].1;
                }
            }
        }
    }

    /// Inserts `key` at the place that [`Self::entry`] has just found for it.
    #[inline(never)]
    pub(crate) fn insert_at(&mut self, place: &Vacant, key: &[u8], value: V) {
        edit::insert(&mut self.root, &place.0, (Bytes::new(key), value));
        self.len += 1;
    }

    /// Sets `key` to `value`, and returns its previous value, if any.
    pub(crate) fn insert(&mut self, key: &[u8], value: V) -> Option<V> {
        match self.entry(key) {
            Entry::Held(old) => return Some(std::mem::replace(old, value)),
            Entry::Vacant(place) => self.insert_at(&place, key, value),
        }
        None
    }

    /// Removes `key` and returns its value, if any. It copies nothing if there is none.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<V> {
        let path = self.find(key)?;
        self.len -= 1;
        Some(edit::remove(&mut self.root, &path))
    }

    fn find(&self, key: &[u8]) -> Option<Path> {
        let (probe, mut path, mut node) = (Probe::new(key), Path::new(), &self.root);
        loop {
            match &**node {
                Node::Leaf(slots) => {
                    path.push(probe.search(slots).ok()?);
                    return Some(path);
                }
                Node::Inner(slots) => {
                    let at = probe.child(slots);
                    path.push(at);
                    node = &slots[at].1;
                }
            }
        }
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

/// Like [`Arc::make_mut`], which is too large to be inlined.
#[inline(always)]
fn make_mut<T: Clone>(node: &mut Arc<T>) -> &mut T {
    if Arc::strong_count(node) > 1 {
        return Arc::make_mut(node);
    }
    Arc::get_mut(node).unwrap_or_else(|| unreachable!("T3: a node has no weak references"))
}

/// Concatenates the parts of a key, without allocating.
pub(crate) fn joined(parts: &[&[u8]]) -> KeyBuffer {
    let mut key = KeyBuffer::new();
    for part in parts {
        assert!(key.try_extend_from_slice(part).is_ok(), "K3: a key part of {} bytes", part.len());
    }
    key
}

#[cfg(test)]
mod tests;
