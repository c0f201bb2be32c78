//! The replica: Raft inside R2P2 (HovercRaft, EuroSys 2020), pure: fed with packets and time, drained of outputs.
//!
//! Two halves, each a value: [`replica`] is the network half, [`application`] the application half around a service; commands go
//! one way, completions the other. Everything else here is a part of them.
#![forbid(unsafe_code)]

pub mod access;
pub mod aggregator;
pub mod application;
mod assembly;
pub mod audit;
pub mod birth;
pub mod command;
mod congestion;
mod copies;
pub mod deputy;
pub mod disk;
pub mod entry;
mod forwards;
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
mod router;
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
pub mod wire;

pub use hovercraft_types::limits;

/// Places of an empty queue. It grows when it must: one made for the worst day would go round through all of its memory, and miss the
/// cache at each step.
pub(crate) const QUEUE_MIN: usize = 1_024;
