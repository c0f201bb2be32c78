//! The atomics of the lock-free algorithms. `hovercraft-loom` includes their files, and substitutes loom's types for
//! this module.

pub(crate) use core::sync::atomic::{AtomicU8, AtomicU32, AtomicU64, Ordering, fence};

/// The dimensions of the neighbour table.
pub(crate) mod table {
    /// The number of slots in which an address can be stored.
    pub(crate) const BUCKET: usize = 8;
    /// The base-2 logarithm of the smallest number of buckets.
    pub(crate) const BUCKETS_BITS: u32 = 7;
    /// The maximum number of resolution requests between two polls of the stack. A sender whose request is refused
    /// tries again.
    pub(crate) const ASKED: usize = 16;
}
