//! Services that act on their own: state machines with timers, event streams, session events, versions and settings.
//!
//! Implement [`Machine`] instead of [`Service`](r2p2::service::Service). [`Runtime`] turns it into a service, which a
//! node runs like any other: `hovercraft_node::run("lease", Runtime::<Lease>::default)`.
//!
//! This lease ends after a second, or with its holder's session:
//!
//! ```
//! use std::time::Duration;
//!
//! use hovercraft_machine::harness::Harness;
//! use hovercraft_machine::{Caller, CloseReason, Env, Machine, Runtime};
//! use r2p2::service::{Outcome, Reply, RestoreError, Snapshot, SnapshotBytes, SnapshotReader};
//!
//! #[derive(Default)]
//! struct Lease {
//!     /// The holder's session, or 0.
//!     holder: u64,
//! }
//!
//! const EXPIRY: u64 = 1;
//!
//! impl Machine for Lease {
//!     type Settings = ();
//!
//!     fn execute(&mut self, env: &mut Env, _: &[u8], _: &mut Reply<'_>) -> Outcome {
//!         let Some(session) = env.caller().and_then(|caller| caller.session()) else { return Outcome::Failed };
//!         if ![0, session].contains(&self.holder) || env.set_timer(EXPIRY, env.log_time_us() + 1_000_000).is_err() {
//!             return Outcome::Failed;
//!         }
//!         self.holder = session;
//!         Outcome::Done
//!     }
//!
//!     fn on_timer(&mut self, _: &mut Env, _id: u64) {
//!         self.holder = 0;
//!     }
//!
//!     fn on_session_close(&mut self, env: &mut Env, caller: Caller, _: CloseReason) {
//!         if caller.session() == Some(self.holder) {
//!             env.cancel_timer(EXPIRY);
//!             self.holder = 0;
//!         }
//!     }
//!
//!     fn snapshot(&self, _version: u16) -> Box<dyn Snapshot> {
//!         Box::new(SnapshotBytes::new(self.holder.to_be_bytes().to_vec()))
//!     }
//!
//!     fn restore(&mut self, _version: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
//!         let mut reader = SnapshotReader::new(snapshot);
//!         self.holder = u64::from_be_bytes(reader.array()?);
//!         reader.end()
//!     }
//! }
//!
//! let mut cluster = Harness::new(Runtime::<Lease>::default, 1);
//! cluster.configure(1, "")?;
//! let (first, second) = (cluster.open_session()?, cluster.open_session()?);
//! assert!(!cluster.write(first, b"")?.is_failed());
//! assert!(cluster.write(second, b"")?.is_failed());
//! cluster.advance(Duration::from_secs(1))?;
//! assert!(!cluster.write(second, b"")?.is_failed());
//! # Ok::<(), hovercraft_machine::harness::Failure>(())
//! ```
#![forbid(unsafe_code)]

mod env;
pub mod harness;
pub mod io;
mod machine;
mod runtime;
mod snapshot;
#[cfg(test)]
mod tests;
mod timers;

pub use env::{Env, TIMERS_MAX, TooManyTimers};
pub use hovercraft_streams::{
    EVENT_MAX, EVENT_OVERHEAD, Event, STREAM_BYTES_MAX, StreamError, StreamOptions,
};
pub use machine::{CloseReason, Machine, Settings};
pub use r2p2::service::events::Caller;
pub use runtime::Runtime;
