//! The library that makes an unmodified `redis-server` a deterministic state machine, and the formats that node and door share with it.
//!
//! It is preloaded, to give the server its clock and the seed of its tables, and loaded as a module, to execute entries of the log: it
//! calls the server's own commands, and hears which keys they change. What Redis ties to a TCP connection (watched keys, blocked clients,
//! subscriptions) is kept here instead, so that it is replicated and stands in snapshots. See docs/guide/redis.md.
//!
//! Invariants:
//! - M1. What a write changes follows from the state and its entry alone: not from a clock, chance, or the order inside a table.
//! - M2. A read changes nothing. One that finds something due, such as a key's expiry, is sent back to come again as a write.
//! - M3. A door's write is executed once, and its reply is kept until the door has it.
//! - M4. No element is popped for a blocked client but in an entry of its own door, so none goes to a door that has died before.
//! - M5. Only steps that change nothing are postponed to keep a reply short, so nodes need not agree on where a reply ends.
#![deny(unsafe_code)]
#![allow(unexpected_cfgs, reason = "`preloaded` is set for the shared library alone")]

mod budget;
mod chance;
mod channels;
pub mod codec;
pub mod commands;
pub mod extension;
mod glob;
mod hooks;
mod lexical;
mod machine;
#[doc(hidden)]
pub mod preload;
mod ranked;
pub mod resp;
pub mod rules;
mod server;
pub mod wire;

/// A string of Redis.
type Bytes = Vec<u8>;

/// A key behind one byte, the number of its database.
type Key = Vec<u8>;

/// A client: its door, and the door's number for it.
type Client = (u64, u64);

/// As in Redis by default.
const DATABASES: u8 = 16;

fn key(db: u8, name: &[u8]) -> Key {
    [&[db], name].concat()
}
