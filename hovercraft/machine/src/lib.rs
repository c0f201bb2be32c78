//! Services that act on their own: state machines with timers, event streams, session events, versions and settings.
//!
//! Implement [`Machine`] instead of [`Service`](r2p2::service::Service). [`Runtime`] turns it into a service, which a
//! node runs like any other: `Node::new("lease", Runtime::<Lease>::default).run()`.
//!
//! The documentation of `hovercraft_sdk::service` has an example.
#![forbid(unsafe_code)]

mod calendar;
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
