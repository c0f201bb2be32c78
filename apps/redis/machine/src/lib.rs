//! The library that makes an unmodified `redis-server` a deterministic state machine, and the formats that it shares
//! with the node and the proxy.
//!
//! The library is preloaded to control the server's clock and hash seed. It is also loaded as a module to execute log
//! entries: it calls the server's own commands and observes which keys they change. State that Redis ties to a TCP
//! connection (watched keys, blocked clients, subscriptions) is kept here instead, so that it is replicated and
//! included in snapshots. See docs/reference/redis-servers.md.
//!
//! Invariants:
//! - M1. A write's effect depends only on the state and its entry, never on a clock, randomness or hash table order.
//! - M2. A read changes nothing. If it finds pending work, such as an expired key, the proxy must resend it as a write.
//! - M3. A proxy's write is executed exactly once, and its reply is kept until the proxy has received it.
//! - M4. An element is popped for a blocked client only in an entry from that client's proxy. No element therefore goes
//!   to a proxy that has already died.
//! - M5. Only steps that change nothing are postponed to keep a reply short, so nodes need not agree on where a reply
//!   ends.
//! - M6. A read without a log entry gives no result that depends on the time since the last entry.
#![deny(unsafe_code)]
#![allow(unexpected_cfgs, reason = "`preloaded` is set for the shared library alone")]

mod acl;
pub mod actions;
mod budget;
mod chance;
mod channels;
pub mod codec;
pub mod commands;
pub mod extension;
#[doc(hidden)]
pub mod glob;
mod hooks;
mod lexical;
mod machine;
pub mod memory;
mod meter;
mod paging;
pub mod peers;
mod pending;
#[doc(hidden)]
pub mod preload;
mod ranked;
pub mod resp;
pub mod rules;
mod server;
pub mod setup;
mod siphash;
pub mod statistics;
pub mod tracking;
pub mod users;
pub mod wire;

/// A Redis string.
type Bytes = Vec<u8>;

/// A key, prefixed with its database number in one byte.
type Key = Vec<u8>;

/// A client: its proxy, and the proxy's number for it.
type Client = (u64, u64);

/// As in Redis by default.
const DATABASES: u8 = 16;

fn key(db: u8, name: &[u8]) -> Key {
    [&[db], name].concat()
}
