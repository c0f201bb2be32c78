//! Runs a replicated service as a node of a cluster.
//!
//! Implement `r2p2::service::Service`, and pass a constructor to [`run`]:
//!
//! ```no_run
//! # use kv::Kv as Counter;
//! # #[cfg(feature = "jemalloc")]
//! hovercraft_node::use_jemalloc!();
//!
//! fn main() -> std::process::ExitCode {
//!     hovercraft_node::run("counter", Counter::default)
//! }
//! ```
//!
//! Set `service: counter` in cluster.ron, and start the program as `counter -- --config cluster.ron --id 1`. For timers,
//! session events, versions and settings, see the crate `hovercraft-machine`.
//!
//! # Allocator
//!
//! `use_jemalloc!()` makes jemalloc the program's global allocator. With glibc's malloc, a node's memory grows with
//! each burst of large requests, and the node logs a warning when it starts. Omit the line if your program defines its
//! own global allocator.
//!
//! # Features
//!
//! | feature | default | provides |
//! |---|---|---|
//! | `jemalloc` | yes | the macro `use_jemalloc!` |
//! | `services` | yes | `kv`, `synthetic`, `redis` and `server` (`Services::with_ours`), and `hovercraft-node` |
//! | `tools` | yes | `hovercraft-ctl`, `hovercraft-switch` and a node's `doctor` command (implies `xdp`) |
//! | `xdp` | yes | `--xdp`, and the BPF offloads `fan_out: tc`, `fast_ack` and `kernel_quorum` |
//! | `dpdk` | no | `--dpdk` |
//!
//! With `default-features = false`, a node runs on kernel UDP and keeps its admin endpoint, metrics and `recover`
//! command. It refuses an option or setting that needs a missing feature, and names the feature.
//!
//! # Threads
//!
//! This crate drives the two I/O-free halves of a replica from the crate `hovercraft` (design, section 5).
//!
//! | thread | job | file |
//! |---|---|---|
//! | network | packet I/O, consensus, R2P2 | `network.rs` |
//! | application | executes requests and sends replies | `application.rs` |
//! | log, files, checkpoint | write the data directory, with `durability: disk` | `disk/threads.rs` |
//! | control | signals and logging | `control.rs` |
//! | admin | the HTTP endpoint for tools | [`admin`] |
//! | gateway | event streams, once a client listens | `gateway/hub.rs` |
//!
//! [`stepped`] provides nodes without these threads, whose event loops the caller drives. The module `switch` is a
//! software switch that connects the nodes of one machine without a NIC.
//!
//! Invariants:
//! - The network and application threads share only a ring, a few counters and mailboxes (`link.rs`). They never log.
//! - The control and admin threads never access the state of those two. They send a query through a [`Handle`], and
//!   get the reply at the end of an event loop iteration.
#![deny(unsafe_code)]
#![cfg_attr(
    not(feature = "tools"),
    allow(
        dead_code,
        unreachable_pub,
        reason = "the tools use and re-export items of the node; the default build checks these lints"
    )
)]

mod access;
pub mod admin;
mod admin_client;
mod allocator;
mod application;
mod backup;
#[doc(hidden)]
pub mod bench;
mod board;
mod cli;
#[cfg(feature = "tools")]
mod commands;
mod companion;
mod control;
#[cfg(feature = "tools")]
pub mod ctl;
#[cfg(feature = "xdp")]
mod deputy;
mod disk;
mod divergence;
#[cfg(feature = "tools")]
mod doctor;
#[cfg(feature = "dpdk")]
mod dpdk;
mod ends;
mod execution;
mod features;
#[allow(unsafe_code, reason = "calls libc: see the header of the module")]
mod ffi;
mod gateway;
mod halves;
mod handle;
mod health;
mod hex;
#[cfg(feature = "xdp")]
mod kernel;
mod keys;
mod leader_watch;
mod limits;
mod link;
mod logs;
mod machine;
mod members;
mod network;
mod nic;
mod node;
mod notify;
mod observer;
mod plan;
mod predecessor;
mod questions;
mod rdma;
mod recovery;
mod replay;
mod replay_check;
pub mod report;
mod restore;
mod services;
mod settings;
mod shipping;
mod snapshot_io;
mod snapshots;
mod start_error;
mod starting;
pub mod stepped;
#[cfg(feature = "tools")]
pub mod switch;
mod switch_failures;
mod sync;
#[cfg(test)]
mod testing;
mod threads;
mod traces;
mod turn;
#[cfg(not(feature = "xdp"))]
mod without_xdp;
mod words;

#[cfg(feature = "tools")]
pub use commands::commands;
pub use handle::{AskError, Handle, StateReport};
pub use keys::ReloadError;
pub use node::{Node, Wire};
pub use plan::{DpdkOptions, Plan, PlanError};
pub use services::{Services, follow, main, run};
pub use start_error::StartError;
pub use threads::Started;
#[cfg(feature = "jemalloc")]
#[doc(hidden)]
pub use tikv_jemallocator::Jemalloc;
#[cfg(not(feature = "xdp"))]
use without_xdp::{deputy, kernel};
