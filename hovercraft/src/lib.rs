//! The replica: Raft inside R2P2 (HovercRaft, EuroSys 2020). It does no I/O. The caller passes in packets and the time,
//! and drains the outputs.
//!
//! A node has two halves. [`replica`] is the network half, and [`application`] is the application half, which wraps a
//! service. The network half sends commands to the application half and gets completions back. The other modules are
//! their components.
#![forbid(unsafe_code)]

pub mod access;
pub mod aggregator;
pub mod application;
mod assembly;
pub mod audit;
pub mod birth;
pub mod command;
mod compat;
mod congestion;
mod copies;
pub mod deputy;
pub mod disk;
pub mod entry;
mod fifo;
mod forwards;
pub mod leader_watch;
mod log_meta;
mod log_time;
pub mod members;
pub mod middlebox;
pub mod outbox;
mod pages;
mod parked;
mod recovery;
pub mod replica;
pub mod replier;
pub mod restore;
pub mod ring;
mod router;
mod service_body;
pub mod snapshot;
pub mod spans;
mod spare;
pub mod store;
pub mod strangers;
pub mod switch;
mod sync;
pub mod table;
pub mod totals;
pub mod trace;
pub mod verdict;
pub mod wire;

pub use hovercraft_types::limits;

/// Initial capacity of a queue, which grows on demand. A queue that was sized for peak load would cycle through all of
/// its memory and miss the cache at each step.
pub(crate) const QUEUE_MIN: usize = 1_024;
