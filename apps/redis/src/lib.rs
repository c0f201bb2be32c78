//! `hovercraft-redis`: a proxy between Redis clients (RESP) and a cluster with the service `redis`. See
//! docs/guide/redis.md.
//!
//! One thread serves all clients. A client's pipelined commands form one *job*, and one request carries the jobs of many
//! clients. Reads whose replies do not fit are returned unexecuted and sent again.
//!
//! Invariants:
//! - D1. A client has at most one job in flight. Its commands are therefore executed in order, despite packet loss.
//! - D2. A write keeps its request number until it is answered, across any failover. That number ensures it is executed
//!   exactly once.
//! - D3. If a client's commands have an unknown outcome, or its watches or subscriptions are lost, the proxy closes the
//!   connection. It first answers each command with an error, because libraries send unanswered commands again.
//! - D4. If a restart or a restore removes the login of the user `default`, or all its restrictions, the proxy refuses
//!   all clients. With version 2 of the service it tells the cluster, and all other proxies refuse them too.
//! - D5. While a client needs no password, the proxy refuses those on other hosts that have no TLS certificate, unless
//!   it has `--no-password` (protected mode).
#![forbid(unsafe_code)]

pub mod arguments;
mod clients;
mod compat;
mod connection;
mod control;
mod conversation;
mod door;
mod hello;
mod input;
mod link;
pub mod listener;
mod memory;
pub mod migration;
pub mod rdb;
pub mod sentinel;
mod statistics;
mod stream;
pub mod tls;
pub mod users;
mod wakeups;
mod words;

pub use compat::Settings;
pub use door::Door;
