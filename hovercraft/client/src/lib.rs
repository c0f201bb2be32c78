//! A UDP client for a HovercRaft cluster. It offers blocking calls, submit/poll with thousands of requests in flight in
//! one session, and futures ([`AsyncClient`]).
//!
//! ```no_run
//! use std::path::Path;
//!
//! use hovercraft_client::{Client, Kind};
//! use hovercraft_config::Cluster;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = Cluster::load(Path::new("cluster.ron"))?;
//! let mut client = Client::builder(&cluster).connect()?;
//!
//! // One at a time:
//! let answer = client.call(Kind::Write, b"a request of your service")?;
//! println!("{} bytes, executed at index {}", answer.body.len(), answer.index);
//!
//! // Many at a time:
//! for tag in 0..1_000 {
//!     client.submit(Kind::Read, b"another one", tag)?;
//! }
//! let mut left = 1_000;
//! while left > 0 {
//!     for completion in client.poll(core::time::Duration::from_secs(1)) {
//!         println!("{}: {:?}", completion.tag, completion.result.map(|answer| answer.index));
//!         left -= 1;
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Routing
//!
//! The group's mode decides where a request goes. In mode `hovercraft` it goes to all nodes, by multicast or as copies.
//! In mode `raft` it goes to one node, preferably the one that replied last. In mode `unreplicated` it goes to the
//! server.
//!
//! cluster.ron provides only the initial members. A client with a session periodically asks the cluster for the current
//! ones, so it keeps working when all nodes in its file are replaced one by one. [`Client`] has no background thread.
//! If the application does not call it during such a replacement, it misses the new members.
//!
//! # Sessions and retries
//!
//! In the replicated modes each client has its own session. The client retries lost requests, and the cluster detects
//! the duplicates. A write is executed at most once, and exactly once if it gets a reply (HC7b). Connecting
//! opens the session, and the client opens a new one if it is lost. A client with
//! [`keep_alive`](ClientBuilder::keep_alive) renews its session while it is idle, and reports the loss instead.
//!
//! Requests that are in flight at the same time may be executed in any order, unless the session is
//! [ordered](ClientBuilder::ordered).
//!
//! A [plain](ClientBuilder::plain) client uses standard R2P2 and never retries. It also works with standard R2P2
//! servers.
//!
//! # Events
//!
//! [`Listener`] and [`AsyncListener`] receive the events that a service emits. [`Reader`] reads at or after a log
//! index. They use TCP, and work with members and observers.
//!
//! # Cargo features
//!
//! - `tc` (default): with `fan_out: tc`, a BPF program copies each request to all nodes. Without this feature, or
//!   without the privileges to load the program, the client sends the copies itself.
//! - `xdp` and `dpdk`: `ClientBuilder::connect_xdp` and `ClientBuilder::connect_dpdk`.
//! - `test-server`: a single-node server for tests.
//!
//! # Invariants
//!
//! - U1. Every accepted request produces one [`Completion`], within its timeout.
//! - U2. An unknown outcome is reported as unknown. A timeout is never reported as "not executed", and neither is a
//!   refusal that may apply to only one of several copies ([`CallError::may_have_been_executed`]).
//! - U3. A submitted request is either rejected at once or sent by the next flush. The client has no hidden queue for
//!   requests that exceed the window.
#![deny(unsafe_code)]

mod asynchronous;
mod builder;
mod client;
mod compat;
mod error;
#[allow(unsafe_code, reason = "the fork handler; see its header")]
mod ffi;
#[allow(clippy::disallowed_methods, reason = "it drives TCP sockets in real time")]
mod listener;
#[doc(hidden)]
pub mod queues;
mod setup;
#[cfg(feature = "test-server")]
pub mod test_server;

pub use asynchronous::AsyncClient;
pub use builder::{ClientBuilder, Retry};
pub use client::{Answer, Client, Completion, Kind};
pub use compat::{Options, SessionOptions};
pub use dataplane::timestamps::{TimestampCounts, Timestamps};
pub use error::{CallError, ConnectError, SessionEnd, SubmitError, UnknownGroup, reason_text};
pub use hovercraft_streams::{Cursor, Event, InvalidCursor, Listen, Notification, Start};
pub use listener::{AsyncListener, ListenError, Listener, Reader, Sources};
pub use r2p2::client::{ClusterAt, ReadIndexCounters, TwoClusters};
pub use r2p2::refusal::Reason;
pub use r2p2::service::Outcome;
