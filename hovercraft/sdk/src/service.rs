//! The traits that a service implements, and the types in their methods.
//!
//! A service is a deterministic state machine. Every node executes every write in the same order, so the effect and the
//! reply of a write may depend only on the state, the request and the [`Context`] or [`Env`]. It must not read a clock,
//! a file or a random source, or iterate over a `HashMap`. Equal states must give equal snapshots.
//!
//! | implement | for | and run |
//! |---|---|---|
//! | [`Service`] | writes and reads | `YourService::default` |
//! | [`Machine`] | also timers, event streams, session events, settings and versions | `Runtime::<YourMachine>::default` |
//!
//! Choose [`Machine`] for a service that will be upgraded while it runs. A [typed service](crate::typed) is simpler.
//!
//! This lease ends after a second, or with its holder's session:
//!
//! ```
//! use std::time::Duration;
//!
//! use hovercraft_sdk::service::*;
//! use hovercraft_sdk::testing::Harness;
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
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub use hovercraft_machine::io::{ReplyWriter, SnapshotInput};
pub use hovercraft_machine::{
    Caller, CloseReason, Env, Machine, Runtime, Settings, StreamError, StreamOptions, TooManyTimers,
};
pub use hovercraft_machine::{EVENT_MAX, EVENT_OVERHEAD, STREAM_BYTES_MAX, TIMERS_MAX};
pub use r2p2::request_id::ClientAddress;
pub use r2p2::service::{
    ChangesState, Context, Metric, NextPiece, Outcome, Pieces, Reply, RestoreError, Service,
    Snapshot, SnapshotBytes, SnapshotReader, Upcoming,
};
// `Event` would be ambiguous for a program that also imports all of `client`.
pub use r2p2::service::events::{Event as ServiceEvent, MachineInfo, MachineStatus, Support};
pub use r2p2::signed::KeyId;
