//! A replicated service as a struct and its methods. docs/guide/typed.md is the guide.
//!
//! ```
//! use std::time::Duration;
//!
//! use hovercraft_sdk::testing::TestCluster;
//! use hovercraft_sdk::typed::{Context, Error, Map, Runtime, State, service};
//!
//! #[derive(Clone, Default, State)]
//! struct Locks {
//!     owners: Map<String, u64>,
//! }
//!
//! #[service(name = "locks")]
//! impl Locks {
//!     /// A method with `&mut self` is a write. An error or a panic undoes it.
//!     pub fn lock(&mut self, context: &mut Context<Self>, name: String, owner: u64) -> Result<(), u64> {
//!         context.set_timer(name.clone(), Duration::from_secs(1));
//!         match self.owners.insert(name, owner) {
//!             Some(other) if other != owner => Err(other),
//!             _ => Ok(()),
//!         }
//!     }
//!
//!     /// A method with `&self` is a read.
//!     pub fn owner(&self, name: &str) -> Option<u64> {
//!         self.owners.get(name).copied()
//!     }
//!
//!     #[timer]
//!     fn expire(&mut self, name: String) {
//!         self.owners.remove(&name);
//!     }
//! }
//!
//! let cluster = TestCluster::simulated(Runtime::<Locks>::default).start();
//! let mut locks = LocksClient::new(cluster.connect());
//! locks.lock("printer".into(), 7).wait()?;
//! assert_eq!(locks.lock("printer".into(), 8).wait(), Err(Error::Service(7)));
//! assert_eq!(locks.owner("printer").wait()?, Some(7));
//!
//! cluster.kill(cluster.leader());
//! cluster.advance(Duration::from_secs(2));
//! assert_eq!(locks.owner("printer").wait()?, None);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # `#[service]`
//!
//! | option | meaning | default |
//! |---|---|---|
//! | `name = "locks"` | `service` in cluster.ron | |
//! | `versions = 1..=2` | the versions that this program can run | `1..=1` |
//! | `events = Type` | what [`Context::emit`] takes | `()` |
//! | `event_bytes = 1 << 20` | how many bytes of events the nodes retain. It must never change. | 16 MiB |
//! | `acknowledged_from = 1` | the first version that keeps its events until [`Context::acknowledge`] | none |
//! | `callers_from = 1` | the first version with [`Caller`], `#[operator]` and `#[session_closed]` | none |
//! | `settings = Type` | the [`Settings`] in cluster.ron | none |
//!
//! Each `pub` method is a call. Its arguments, its value and its error implement serde's traits. A parameter of the type
//! [`Context`] or [`Caller`] is filled in by the node. Other methods are helpers, unless they have an attribute:
//!
//! | attribute | meaning |
//! |---|---|
//! | `#[since(2)]` | The call exists from this version on. |
//! | `#[removed_in(3)]` | The call or the timer is no part of this version. A release without earlier versions can delete it. |
//! | `#[operator]` | The call needs a client key with `may: operate`. |
//! | `#[timer]` | [`Context::set_timer`] and [`Context::set_timer_at`] call it with a key of its argument's type. |
//! | `#[migrate(to = 2)]` | It runs once when that version takes effect, also in a new cluster. |
//! | `#[session_closed]` | It gets the [`Caller`] of each session that ends. |
//! | `#[metrics]` | It gets a `&mut dyn FnMut(Metric)` at each scrape. |
//!
//! For a struct `Locks`, the macro generates three types with one function for each call:
//!
//! | type | wraps | a function returns |
//! |---|---|---|
//! | `LocksClient` | [`Client`](crate::client::Client) | a [`Call`] |
//! | `AsyncLocksClient` | [`AsyncClient`](crate::client::AsyncClient) | an [`AsyncCall`] |
//! | `LocksRequest` | nothing | a [`Request`] |
//!
//! # `#[derive(State)]`
//!
//! It saves every field. A field that a later version adds has the type [`Since`].
//!
//! # The stored interface
//!
//! The cluster stores an [`Interface`] of each version, and refuses a program that contradicts it. [`Interface::check`]
//! makes that comparison in a test.

#[allow(clippy::disallowed_methods, reason = "a deadline is a real time")]
mod call;
#[allow(clippy::disallowed_methods, reason = "a listener waits in real time")]
mod events;
#[cfg(feature = "node")]
mod node;
mod request;

pub use hovercraft_machine::{Caller, Settings};
pub use hovercraft_macros::{State, service};
pub use hovercraft_typed::{
    Context, Contradiction, Date, EVENT_STREAM, Interface, Map, OnTimer, Rejection, Serde, Set,
    Since, State, Typed, TypedService, map,
};
pub use r2p2::service::Metric;

pub use self::call::{AsyncCall, Call};
pub use self::events::{AsyncEvents, Event, EventError, Events, Subscription};
pub use self::request::{Error, Indexed, Request};

/// A typed service as a byte-level service. The test tools take `Runtime::<YourService>::default`, and `machine()`
/// dereferences to your struct.
pub type Runtime<S> = hovercraft_machine::Runtime<Typed<S>>;

/// The items that generated code names. They can change in any release.
#[doc(hidden)]
pub mod macro_support {
    pub use dataplane::backend::Queue;
    pub use dataplane::udp::Udp;
    pub use hovercraft_client::{AsyncClient, Client, Kind};
    pub use hovercraft_typed::interface::{
        Call as DescribedCall, Describer, Field, Shape, Types, Variant, describe_all,
    };
    pub use hovercraft_typed::message::{ByteString, reply_with_result, reply_with_value};
    pub use hovercraft_typed::service::{
        AnyReturnType, EVENT_BYTES, Fallible, Method, Returns, TimerHandler, check,
    };
    pub use hovercraft_typed::state::{Decoder, Encoder, LoadError, first_message, newest};
    pub use hovercraft_typed::{Context, OnTimer, State, TypedService};

    pub use super::call::{async_call, call};
    pub use super::request::{fallible_request, infallible_request};
    pub use super::{AsyncCall, Call, Caller, Metric, Request};
}
