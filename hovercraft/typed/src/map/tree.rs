//! The copy-on-write B+tree of a map. A change copies the nodes on its path that a clone shares.
//!
//! Invariants:
//! - B1. Keys ascend, and all leaves have the same depth. A branch has one key between each two children. That key is
//!   above all keys of the left child, and not above any key of the right one.
//! - B2. A node has at most `NODE_LEN` items, which are values or children. It has at least `NODE_LEN_MIN`, unless it
//!   is the last of its level. No leaf is empty, and a branch has at least two children.
//! - B3. A node has room for at most `NODE_LEN` items.
//! - B4. A shared node never changes. A panic in the code of a key or a value therefore leaves every clone intact.

mod range;
mod search;
#[cfg(test)]
mod tests;
mod walk;

use core::borrow::Borrow;
use std::sync::Arc;

pub(super) use self::range::Range;
pub(super) use self::search::Hint;
use self::search::scan;
pub(super) use self::walk::{IntoEntries, RangeMut};
use crate::State;

/// The most items in a node. The first write after a snapshot copies that many.
pub(super) const NODE_LEN: usize = 32;

/// Below half, so that alternating inserts and removals do not split and merge a node each time.
const NODE_LEN_MIN: usize = 12;

#[derive(Clone)]
pub(super) struct Tree<K, V> {
    root: Option<Arc<Node<K, V>>>,
}

#[derive(Clone)]
struct Node<K, V> {
    keys: Vec<K>,
    items: Items<K, V>,
    /// Whether a value in this subtree awaits [`State::commit`].
    is_dirty: bool,
}

#[derive(Clone)]
enum Items<K, V> {
    Values(Vec<V>),
    Children(Vec<Arc<Node<K, V>>>),
}

/// Who calls [`State::commit`] for a changed value.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Commit {
    ByCaller,
    /// [`Tree::commit`] does.
    Later,
}

impl<K: Clone + Ord, V: State> Tree<K, V> {
    pub(super) fn new() -> Self {
        Self { root: None }
    }

    /// Whether a change would copy the root.
    pub(super) fn is_shared(&self) -> bool {
        self.root.as_ref().is_some_and(|root| Arc::strong_count(root) > 1)
    }

    #[inline]
    pub(super) fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Lookup<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let mut hint = Hint::NONE;
        let Some(mut node) = self.root.as_deref() else { return Lookup { entry: None, hint } };
        let mut depth = 0;
        loop {
            match &node.items {
                Items::Children(children) => {
                    let index = scan(&node.keys, |separator| separator.borrow().cmp(key).is_le());
                    hint.record(depth, index);
                    node = &children[index];
                }
                Items::Values(values) => {
                    let index = scan(&node.keys, |stored| stored.borrow().cmp(key).is_lt());
                    hint.record(depth, index);
                    let stored =
                        node.keys.get(index).filter(|&stored| stored.borrow().cmp(key).is_eq());
                    return Lookup { entry: stored.zip(values.get(index)), hint };
                }
            }
            depth += 1;
        }
    }

    #[inline]
    pub(super) fn get_mut<Q: Ord + ?Sized>(
        &mut self,
        key: &Q,
        mut hint: Hint,
        commit: Commit,
    ) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let mut node = self.root.as_mut()?;
        loop {
            let Node { keys, items, .. } = Node::open(node, commit);
            match items {
                Items::Children(children) => {
                    node = &mut children[child_index(keys, key, &mut hint)]
                }
                Items::Values(values) => {
                    return Some(&mut values[entry_index(keys, key, hint).ok()?]);
                }
            }
        }
    }

    /// The place of a key, in a leaf with room for it. This splits each full node on the way.
    pub(super) fn slot(&mut self, key: &K, mut hint: Hint, commit: Commit) -> Slot<'_, K, V> {
        let mut node = self.root.get_or_insert_with(|| {
            Arc::new(Node { keys: Vec::new(), items: Items::Values(Vec::new()), is_dirty: false })
        });
        if node.len() == NODE_LEN {
            let items = Items::Children(vec![Arc::clone(node)]);
            *node = Arc::new(Node { keys: Vec::new(), items, is_dirty: node.is_dirty });
        }
        let mut is_last = true;
        loop {
            let Node { keys, items, .. } = Node::open(node, commit);
            let children = match items {
                Items::Children(children) => children,
                Items::Values(values) => {
                    return Slot { found: entry_index(keys, key, hint), keys, values };
                }
            };
            let mut index = child_index(keys, key, &mut hint);
            if children[index].len() == NODE_LEN {
                // Ascending inserts never return to the left node, so it stays nearly full.
                let appends =
                    is_last && index == keys.len() && children[index].keys.last() < Some(key);
                let left_len = if appends { NODE_LEN - 2 } else { NODE_LEN / 2 };
                split_child(keys, children, index, left_len);
                index += usize::from(keys[index] <= *key);
            }
            is_last &= index == keys.len();
            node = &mut children[index];
        }
    }

    pub(super) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q, hint: Hint) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let root = Arc::make_mut(self.root.as_mut()?);
        let entry = root.remove(key, hint)?;
        match &mut root.items {
            Items::Values(values) if values.is_empty() => self.root = None,
            Items::Children(children) if children.len() == 1 => self.root = children.pop(),
            _ => {}
        }
        Some(entry)
    }

    /// Commits the values that were handed out with [`Commit::Later`].
    #[inline]
    pub(super) fn commit(&mut self) {
        if let Some(root) = &mut self.root
            && root.is_dirty
        {
            Node::commit(root);
        }
    }
}

/// The result of [`Tree::find`].
pub(super) struct Lookup<'a, K, V> {
    pub(super) entry: Option<(&'a K, &'a V)>,
    pub(super) hint: Hint,
}

/// The place of a key, from [`Tree::slot`].
pub(super) struct Slot<'a, K, V> {
    keys: &'a mut Vec<K>,
    values: &'a mut Vec<V>,
    found: Result<usize, usize>,
}

impl<'a, K, V> Slot<'a, K, V> {
    /// The value of the key, or the slot again if it is vacant.
    pub(super) fn into_value(self) -> Result<&'a mut V, Self> {
        match self.found {
            Ok(index) => Ok(&mut self.values[index]),
            Err(_) => Err(self),
        }
    }

    /// Stores an entry. It replaces both the key and the value of a present one.
    pub(super) fn set(self, key: K, value: V) -> &'a mut V {
        match self.found {
            Ok(index) => {
                self.keys[index] = key;
                self.values[index] = value;
                &mut self.values[index]
            }
            Err(index) => {
                insert_item(self.keys, index, key);
                insert_item(self.values, index, value);
                &mut self.values[index]
            }
        }
    }
}

impl<K: Clone + Ord, V: State> Node<K, V> {
    fn len(&self) -> usize {
        match &self.items {
            Items::Values(values) => values.len(),
            Items::Children(children) => children.len(),
        }
    }

    #[inline]
    fn open(node: &mut Arc<Self>, commit: Commit) -> &mut Self {
        let node = Arc::make_mut(node);
        node.is_dirty |= commit == Commit::Later;
        node
    }

    /// It skips shared nodes, because a commit is only an optimization, and a copy would cost more.
    fn commit(node: &mut Arc<Self>) {
        let Some(node) = Arc::get_mut(node) else { return };
        node.is_dirty = false;
        match &mut node.items {
            Items::Values(values) => values.iter_mut().for_each(State::commit),
            Items::Children(children) => {
                children.iter_mut().filter(|child| child.is_dirty).for_each(Self::commit);
            }
        }
    }

    /// The caller restores B2 for this node.
    fn remove<Q: Ord + ?Sized>(&mut self, key: &Q, mut hint: Hint) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let keys = &mut self.keys;
        match &mut self.items {
            Items::Values(values) => {
                let index = entry_index(keys, key, hint).ok()?;
                Some((remove_item(keys, index), remove_item(values, index)))
            }
            Items::Children(children) => {
                let index = child_index(keys, key, &mut hint);
                let entry = Arc::make_mut(&mut children[index]).remove(key, hint)?;
                if children[index].len() < NODE_LEN_MIN {
                    merge_children(keys, children, index.saturating_sub(1));
                }
                Some(entry)
            }
        }
    }
}

/// Moves all but the first `left_len` items of a child to a new child after it.
fn split_child<K: Clone, V: Clone>(
    keys: &mut Vec<K>,
    children: &mut Vec<Arc<Node<K, V>>>,
    index: usize,
    left_len: usize,
) {
    let left = Arc::make_mut(&mut children[index]);
    let separator;
    let right = match &mut left.items {
        Items::Values(values) => {
            separator = left.keys[left_len].clone();
            let items = Items::Values(split_items(values, left_len));
            Node { keys: split_items(&mut left.keys, left_len), items, is_dirty: left.is_dirty }
        }
        Items::Children(children) => {
            separator = left.keys.remove(left_len - 1);
            let items = Items::Children(split_items(children, left_len));
            Node { keys: split_items(&mut left.keys, left_len - 1), items, is_dirty: left.is_dirty }
        }
    };
    insert_item(keys, index, separator);
    insert_item(children, index + 1, Arc::new(right));
}

/// Joins a child with the next one. If their items do not fit one node, each gets half of them.
fn merge_children<K: Clone + Ord, V: State>(
    keys: &mut Vec<K>,
    children: &mut Vec<Arc<Node<K, V>>>,
    index: usize,
) {
    let right = Arc::unwrap_or_clone(remove_item(children, index + 1));
    let separator = remove_item(keys, index);
    let left = Arc::make_mut(&mut children[index]);
    match (&mut left.items, right.items) {
        (Items::Values(values), Items::Values(more)) => append_items(values, more),
        (Items::Children(children), Items::Children(more)) => {
            insert_item(&mut left.keys, children.len() - 1, separator);
            append_items(children, more);
        }
        _ => unreachable!("B1: all leaves have the same depth"),
    }
    append_items(&mut left.keys, right.keys);
    left.is_dirty |= right.is_dirty;
    let len = left.len();
    if len > NODE_LEN {
        split_child(keys, children, index, len / 2);
    }
}

#[inline]
fn child_index<K: Borrow<Q>, Q: Ord + ?Sized>(keys: &[K], key: &Q, hint: &mut Hint) -> usize {
    hint.search(keys, |separator| separator.borrow().cmp(key).is_le())
}

/// The index of a key in a leaf, or else the index at which it belongs.
#[inline]
fn entry_index<K: Borrow<Q>, Q: Ord + ?Sized>(
    keys: &[K],
    key: &Q,
    mut hint: Hint,
) -> Result<usize, usize> {
    let index = hint.search(keys, |stored| stored.borrow().cmp(key).is_lt());
    let is_present = keys.get(index).is_some_and(|stored| stored.borrow().cmp(key).is_eq());
    if is_present { Ok(index) } else { Err(index) }
}

/// The capacity doubles from one item, so that a small map is compact.
fn insert_item<T>(items: &mut Vec<T>, index: usize, item: T) {
    let len = items.len();
    if len == items.capacity() {
        items.reserve_exact(len.min(NODE_LEN.saturating_sub(len)).max(1));
    }
    items.insert(index, item);
}

fn remove_item<T>(items: &mut Vec<T>, index: usize) -> T {
    let item = items.remove(index);
    if items.len() * 3 <= items.capacity() {
        items.shrink_to(items.len() * 2);
    }
    item
}

fn append_items<T>(items: &mut Vec<T>, mut more: Vec<T>) {
    items.reserve_exact(more.len());
    items.append(&mut more);
}

fn split_items<T>(items: &mut Vec<T>, left_len: usize) -> Vec<T> {
    let mut right = Vec::with_capacity(NODE_LEN);
    right.extend(items.drain(left_len..));
    items.shrink_to(NODE_LEN);
    right
}
