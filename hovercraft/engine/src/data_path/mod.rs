//! The request path: the two halves of a node, the ring between them, and the loops that run them.
//!
//! Nothing here allocates, locks or logs for a request. Other threads send queries to the halves (`questions.rs`), or
//! read what the halves publish (`board.rs`).

pub(crate) mod application;
pub mod board;
#[cfg(feature = "xdp")]
pub(crate) mod deputy;
mod destinations;
pub(crate) mod ends;
pub(crate) mod idling;
#[cfg(feature = "xdp")]
pub mod kernel;
pub(crate) mod link;
pub(crate) mod network;
pub(crate) mod progress;
pub(crate) mod questions;
pub(crate) mod snapshot_io;
pub(crate) mod sync;
pub(crate) mod turn;
#[cfg(not(feature = "xdp"))]
mod without_xdp;

#[cfg(not(feature = "xdp"))]
pub(crate) use without_xdp::{deputy, kernel};
