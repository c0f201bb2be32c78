//! `hovercraft-proxy`: holds clients' TCP connections to a cluster with the service `server`. See
//! docs/guide/servers.md.
//!
//! The proxy serves all clients on one thread, and knows no protocol.
//!
//! ```text
//! clients ──► batches, in an ordered session ──► every node's server
//! clients ◄── frames, in replies and events  ◄── one node, or a majority with `check: before`
//! ```
//!
//! Invariants:
//! - X1. A batch is sent until it is answered, and frames are delivered in the order of their numbers. No byte is
//!   therefore lost or doubled, whichever nodes fail.
//! - X2. A connection has at most one window of bytes on its way in each direction. No connection waits for another.
//! - X3. If the proxy cannot keep X1, it resets all connections. A client never mistakes that for the end of the data.
#![forbid(unsafe_code)]

/// Writes a line to standard error.
macro_rules! log {
    ($($arguments:tt)*) => { stdio::eprintln!("hovercraft-proxy: {}", format_args!($($arguments)*)) };
}

pub mod arguments;
mod backlog;
mod clients;
mod compat;
mod confirmations;
mod events;
mod link;
mod proxy;
mod votes;

pub use compat::Settings;
pub use proxy::Proxy;
