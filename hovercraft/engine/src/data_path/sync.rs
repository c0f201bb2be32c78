//! The synchronization types that a node's threads use. `hovercraft-loom` compiles `link.rs` with loom's types instead.

pub(crate) use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};

pub(crate) use crossbeam_channel as channel;
