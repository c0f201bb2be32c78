//! A node: the driver around the two pure halves of `hovercraft` (design, section 5).
//!
//! A replicated service of your own is a `r2p2::service::Service` and a `main`:
//!
//! ```no_run
//! # use kv::Kv as Counter;
//! fn main() -> std::process::ExitCode {
//!     hovercraft_node::run("counter", Counter::default)
//! }
//! ```
//!
//! started as `counter -- --config cluster.ron --id 1`, with `service: counter` in the file.
//!
//! | thread | does | file |
//! |---|---|---|
//! | network | packets, consensus, R2P2 | `network.rs` |
//! | application | executes, answers | `application.rs` |
//! | log, files, checkpoint | write the folder, with `durability: disk` | `disk/threads.rs` |
//! | control | signals, logs | `control.rs` |
//! | admin | HTTP for tools | [`admin`] |
//!
//! Beside it, the switch that joins nodes of one machine where no card does: [`switch`]; and nodes without threads, of which
//! one thread takes the turns: [`stepped`].
//!
//! Invariants:
//! - The first two share nothing but a ring, a few numbers and mailboxes (`link.rs`), and never log.
//! - The other two never touch the first two's values: they ask, and get an answer at the end of a turn ([`Handle`]).
#![deny(unsafe_code)]

mod access;
pub mod admin;
mod admin_client;
mod application;
mod backup;
#[doc(hidden)]
pub mod bench;
mod board;
mod cli;
mod commands;
mod companion;
mod control;

pub mod ctl;
mod deputy;
mod disk;
mod divergence;
mod doctor;
#[cfg(feature = "dpdk")]
mod dpdk;
mod ends;
mod execution;
#[allow(unsafe_code, reason = "the one door to libc; see its header")]
mod ffi;
mod halves;
mod handle;
mod health;
mod hex;
mod kernel;
mod keys;
mod leader_watch;
mod limits;
mod link;
mod logs;
mod members;
mod network;
mod nic;
mod node;
mod notify;
mod plan;
mod predecessor;
mod questions;
mod recovery;
mod replay;
pub mod report;
mod services;
mod settings;
mod snapshot_io;
mod snapshots;
mod start_error;
mod starting;
pub mod stepped;
pub mod switch;
mod sync;
#[cfg(test)]
mod testing;
mod threads;
mod traces;
mod turn;
mod words;

pub use commands::commands;
pub use handle::{AskError, Handle, StateReport};
pub use keys::ReloadError;
pub use node::{Node, Wire};
pub use plan::{DpdkOptions, Plan, PlanError};
pub use services::{Services, follow, main, run};
pub use start_error::StartError;
pub use threads::Started;
