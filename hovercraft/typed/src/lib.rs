//! Runs a struct and its methods as a [`Machine`](hovercraft_machine::Machine).
//!
//! Programs use this crate through `hovercraft_sdk::typed`, which also has the macros, the clients and the tests of the
//! whole. The hidden items are public only for the code that the macros generate.
//!
//! | module | job |
//! |---|---|
//! | `state` | the trait [`State`] and the encoding of snapshots |
//! | `map`, `set` | ordered copy-on-write collections |
//! | `since`, `serde_value` | fields of later versions, and values that only have serde's traits |
//! | `message` | the encoding of requests, replies and events |
//! | `rejection` | why a call was not completed |
//! | `interface` | the description of a version, and its comparison with a program |
//! | `service` | what `#[service]` implements |
//! | `context`, `timers` | what a method can see and do |
//! | `machine` | runs each write as a transaction |
//! | `counts` | the metrics of each method |
#![forbid(unsafe_code)]

mod context;
mod counts;
#[doc(hidden)]
pub mod interface;
mod machine;
pub mod map;
#[doc(hidden)]
pub mod message;
mod rejection;
mod serde_value;
#[doc(hidden)]
pub mod service;
mod set;
mod since;
#[doc(hidden)]
pub mod state;
mod timers;

pub use context::{Context, EVENT_STREAM};
pub use hovercraft_types::date::Date;
pub use interface::{Contradiction, Interface};
pub use machine::Typed;
pub use map::Map;
pub use rejection::Rejection;
pub use serde_value::Serde;
pub use service::{OnTimer, TypedService};
pub use set::Set;
pub use since::Since;
pub use state::State;
