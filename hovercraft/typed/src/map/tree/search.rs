//! Finds a key within one node.
//!
//! A write looks a key up, and changes the tree only when it commits. A [`Hint`] saves it the second search.
//!
//! Invariants:
//! - H1. A hint is checked in each node, so a wrong one changes no result.

use super::NODE_LEN;

/// The index that a lookup has found in each node, with that of the root in the lowest bits.
#[derive(Clone, Copy)]
pub(in crate::map) struct Hint(usize);

impl Hint {
    pub(in crate::map) const NONE: Self = Self(0);

    const INDEX_BITS: u32 = NODE_LEN.ilog2() + 1;

    /// Records the index in the node at this depth. That of a very deep node spoils the hint, which H1 allows.
    #[inline]
    pub(super) fn record(&mut self, depth: u32, index: usize) {
        self.0 |= index.wrapping_shl(depth.wrapping_mul(Self::INDEX_BITS));
    }

    /// Like [`scan`], for the next node from the root on.
    #[inline]
    pub(super) fn search<T>(&mut self, items: &[T], is_before: impl Fn(&T) -> bool) -> usize {
        let index = self.0 % (1 << Self::INDEX_BITS);
        self.0 >>= Self::INDEX_BITS;
        let is_right = items.split_at_checked(index).is_some_and(|(before, after)| {
            before.last().is_none_or(&is_before) && !after.first().is_some_and(&is_before)
        });
        if is_right { index } else { scan(items, is_before) }
    }
}

/// Like `partition_point`, but the CPU can overlap the cache misses that a binary search takes in turn.
#[inline]
pub(super) fn scan<T>(items: &[T], is_before: impl Fn(&T) -> bool) -> usize {
    const STRIDE: usize = 6;
    let mut index = 0;
    while items.get(index + (STRIDE - 1)).is_some_and(&is_before) {
        index += STRIDE;
    }
    while items.get(index).is_some_and(&is_before) {
        index += 1;
    }
    index
}
