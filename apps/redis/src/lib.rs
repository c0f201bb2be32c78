//! `hovercraft-redis`: Redis clients speak RESP to it, and it speaks to a cluster with the service `redis`. See docs/guide/redis.md.
//!
//! One thread. What a client has sent is one *job*, however long its pipeline; the jobs of many clients are one request.
//! Reads whose replies do not fit come back unexecuted, and are sent again.
//!
//! Invariants:
//! - D1. A client has one job under way at most: so its commands are executed in their order, whichever packets are lost.
//! - D2. A write keeps its number until it is answered, through any fail-over, and is executed once by that number.
//! - D3. A client whose commands have an unknown outcome, or whose watches or subscriptions are lost, is told so and closed.
#![forbid(unsafe_code)]

pub mod arguments;
mod connection;
mod conversation;
mod door;
mod input;
mod link;
pub mod rdb;

pub use door::{Door, Settings};
