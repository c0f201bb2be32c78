//! The engine of a node. It drives the two I/O-free halves of a replica from the crate `hovercraft`, with a service, the
//! queues of a back end, their clock, and a data directory. It depends on no service and no tool. A program
//! describes a service with a profile (`service/profile.rs`). Only a restore follows its name (`service/by_name.rs`).
//!
//! Programs use it through `hovercraft-sdk`, which is the documented and stable interface. The hidden modules are public
//! only for the tools in `hovercraft-node`, and can change in any release.
//!
//! # Parts
//!
//! A part imports only from those above it in this table. `cargo xtask layers` reads the table, and checks that.
//!
//! | part | job |
//! |---|---|
//! | `admin_client` | the admin endpoint's types and client, which gathers the facts about a cluster's health |
//! | `os` | core pinning, signals, standard error, the allocator and the service manager |
//! | `access` | the client access list in force |
//! | `credentials` | the keys and the certificate of the admin port |
//! | `keyring` | the cluster keys that a node stores |
//! | `http` | the HTTP server, with TLS, probes and the format of metrics |
//! | `service` | the boxed service, its profile, version, settings and metrics |
//! | `plan` | a node's settings, and why it cannot start |
//! | `storage` | the data directory, replay, backups and restores |
//! | `gateway` | delivers event streams |
//! | `shipping` | streams the log to observers |
//! | `data_path` | the network half, the application half and their poll loops |
//! | `control_plane` | queries and steers a running node from other threads |
//! | `admin` | the routes of a member's admin endpoint |
//! | `observer` | a replica that follows the log without a vote |
//! | `node` | opens a back end, and starts and supervises the threads |
//! | `program` | the command line and `main`, and a node inside an application |
//! | `compat` | released entry points and their frozen types |
//!
//! # Threads
//!
//! | thread | job | file |
//! |---|---|---|
//! | network | packet I/O, consensus, R2P2 | `data_path/network.rs` |
//! | application | executes requests and sends replies | `data_path/application.rs` |
//! | log, files, checkpoint | write the data directory, with `durability: disk` | `storage/disk/threads.rs` |
//! | control | signals and logging | `node/control.rs` |
//! | status | reports readiness and leadership to an embedding application | `program/embedded.rs` |
//! | stderr | writes the log lines | `os/stderr.rs` |
//! | admin | the HTTP endpoint for tools | `http/accept.rs` |
//! | admin-tls | its connections with TLS, once a client has opened one | `http/handoff.rs` |
//! | gateway | event streams, once a client listens | `gateway/hub.rs` |
//!
//! [`stepped`] provides nodes without these threads, whose event loops the caller drives.
//!
//! Invariants:
//! - The network and application threads share only a ring, a few counters and mailboxes (`data_path/link.rs`). They
//!   never log.
//! - The control and admin threads never access the state of those two. They send a query through a [`Handle`], and
//!   get the reply at the end of an event loop iteration.
#![deny(unsafe_code)]

mod access;
mod admin;
#[doc(hidden)]
pub mod admin_client;
mod compat;
mod control_plane;
mod credentials;
#[doc(hidden)]
pub mod data_path;
mod gateway;
#[doc(hidden)]
pub mod http;
#[doc(hidden)]
pub mod keyring;
#[doc(hidden)]
pub mod node;
mod observer;
#[doc(hidden)]
pub mod os;
#[doc(hidden)]
pub mod plan;
#[doc(hidden)]
pub mod program;
#[doc(hidden)]
pub mod service;
mod shipping;
#[doc(hidden)]
pub mod storage;
#[cfg(test)]
mod testing;

pub use admin::CHALLENGE_LIFE;
pub use admin_client::report;
#[doc(hidden)]
pub use compat::bench;
pub use control_plane::handle::{AskError, Handle, StateReport};
pub use control_plane::keys::ReloadError;
#[doc(hidden)]
pub use node::measured::Measured;
pub use node::{Node, Wire, stepped};
pub use os::threads::Started;
pub use plan::start_error::StartError;
pub use plan::{DpdkOptions, Plan, PlanError};
pub use program::services::{DataDirs, Services};
pub use program::{follow, main};
#[cfg(feature = "jemalloc")]
#[doc(hidden)]
pub use tikv_jemallocator::Jemalloc;
