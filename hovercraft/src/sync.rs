//! The synchronization types of the trace ring. `hovercraft-loom` includes the ring's file with loom's types instead.

pub(crate) use core::sync::atomic::{AtomicU64, Ordering, fence};
