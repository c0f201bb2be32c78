//! A node with the bundled services, and the tools that operate a cluster: `hovercraft-ctl`, `hovercraft-switch` and `doctor`.
//!
//! **For a service of your own, use the crate `hovercraft-sdk`.** The entry points here keep working as released.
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
//! | `basic-services` | yes | `kv` and `synthetic` (`Services::with_ours`), and `hovercraft-node` |
//! | `services` | yes | also `redis` and `server` |
//! | `ctl` | yes | `hovercraft-ctl`, without its commands `server` and `switch` |
//! | `tools` | yes | all of `hovercraft-ctl`, `hovercraft-switch` and a node's `doctor` command (implies `xdp`) |
//! | `xdp` | yes | `--xdp`, and the BPF offloads `fan_out: tc`, `fast_ack` and `kernel_quorum` |
//! | `dpdk` | no | `--dpdk` |
//!
//! With `default-features = false`, a node runs on kernel UDP and keeps its admin endpoint, metrics and `recover`
//! command. It refuses an option or setting that needs a missing feature, and names the feature.
#![forbid(unsafe_code)]

#[cfg(feature = "basic-services")]
mod bundled;
#[cfg(feature = "tools")]
mod commands;
mod compat;
#[cfg(feature = "ctl")]
pub mod ctl;
#[cfg(feature = "tools")]
mod doctor;
mod profiles;
mod redis_backup;
#[cfg(feature = "tools")]
pub mod switch;
#[cfg(test)]
#[cfg(feature = "ctl")]
#[path = "../../engine/src/testing.rs"]
#[allow(dead_code, reason = "the engine's tests use the rest")]
mod testing;

/// Authentication of commands on the admin endpoint. docs/reference/admin-endpoints.md describes the endpoint.
pub mod admin {
    pub use hovercraft_engine::CHALLENGE_LIFE;
    pub use hovercraft_engine::admin_client::auth::command_mac;
}

#[cfg(feature = "tools")]
pub use commands::commands;
pub use compat::{Node, Services, follow, main, run};
#[cfg(feature = "jemalloc")]
#[doc(hidden)]
pub use hovercraft_engine::Jemalloc;
#[doc(hidden)]
pub use hovercraft_engine::bench;
#[cfg(feature = "jemalloc")]
pub use hovercraft_engine::use_jemalloc;
pub use hovercraft_engine::{
    AskError, DpdkOptions, Handle, Plan, PlanError, ReloadError, StartError, Started, StateReport,
    Wire, stepped,
};
pub use hovercraft_health::report;
