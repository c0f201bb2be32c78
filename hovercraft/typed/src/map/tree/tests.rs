//! Checks the invariants of a tree, and how full its nodes are.

use super::*;

/// What [`Tree::check`] has counted.
#[derive(Default)]
pub(in crate::map) struct Shape {
    pub(in crate::map) levels: usize,
    pub(in crate::map) entries: usize,
    /// The number of entries that the leaves have room for.
    pub(in crate::map) capacity: usize,
}

impl<K: Clone + Ord, V: State> Tree<K, V> {
    /// Asserts B1 to B3.
    pub(in crate::map) fn check(&self) -> Shape {
        let mut shape = Shape::default();
        if let Some(root) = &self.root {
            shape.levels = root.check(None, None, &mut shape);
        }
        shape
    }
}

impl<K: Clone + Ord, V: State> Node<K, V> {
    /// Returns the number of levels.
    fn check(&self, start: Option<&K>, end: Option<&K>, shape: &mut Shape) -> usize {
        let keys = &self.keys;
        assert!(keys.is_sorted_by(|left, right| left < right), "B1");
        assert!(!keys.is_empty() && self.len() <= NODE_LEN, "B2");
        assert!(start <= keys.first() && (end.is_none() || keys.last() < end), "B1");
        assert!(end.is_none() || self.len() >= NODE_LEN_MIN, "B2");
        assert!(keys.capacity() <= NODE_LEN, "B3");
        match &self.items {
            Items::Values(values) => {
                assert_eq!(values.len(), keys.len());
                assert!(size_of::<V>() == 0 || values.capacity() <= NODE_LEN, "B3");
                shape.entries += values.len();
                shape.capacity += keys.capacity();
                1
            }
            Items::Children(children) => {
                assert_eq!(children.len(), keys.len() + 1, "B1");
                assert!(children.capacity() <= NODE_LEN, "B3");
                let levels = Vec::from_iter(children.iter().enumerate().map(|(index, child)| {
                    child.check(keys[..index].last().or(start), keys.get(index).or(end), shape)
                }));
                assert!(levels.iter().all(|&level| level == levels[0]), "B1");
                levels[0] + 1
            }
        }
    }
}

fn tree_of(keys: impl Iterator<Item = u32>) -> Tree<u32, u32> {
    let mut tree = Tree::new();
    for key in keys {
        tree.slot(&key, Hint::NONE, Commit::ByCaller).set(key, key);
    }
    tree
}

#[test]
fn ascending_inserts_fill_the_leaves() {
    let shape = tree_of(0..40_000).check();
    assert_eq!((shape.levels, shape.entries), (4, 40_000));
    assert!(shape.capacity < 44_000, "{}", shape.capacity);
}

#[test]
fn b2_descending_inserts_after_a_full_leaf_do_not_make_small_leaves() {
    assert_eq!(tree_of((0..32).chain((32..3_000).rev())).check().entries, 3_000);
}

#[test]
fn removals_give_memory_back() {
    let mut tree = tree_of(0..10_000);
    for step in [10, 100, 1_000, 10_000] {
        for key in (0..10_000).filter(|key| key % step != 0) {
            tree.remove(&key, Hint::NONE);
        }
        let Shape { entries, capacity, .. } = tree.check();
        assert!(capacity <= 3 * entries, "room for {capacity} with {entries} entries");
    }
    assert_eq!(tree.remove(&0, Hint::NONE), Some((0, 0)));
    assert!(tree.root.is_none());
    assert_eq!(tree_of(0..1).check().capacity, 1);
}
