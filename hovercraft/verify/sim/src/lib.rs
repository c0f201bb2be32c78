//! The simulations of this project's services and protocol, on the fault simulator of `hovercraft-sim-core`.
//!
//! | workload | service | what it adds |
//! |---|---|---|
//! | [`run`] | `Kv` | all kinds of clients, the history checker, and the bugs in [`plants`] |
//! | [`store`] | `Runtime<Store>` | leases, locks, watches and transactions against a model |
//! | [`machines`] | a probe | timers, session events and streams against a model |
//!
//! [`timed`] is no search for faults. It checks progress where links and CPUs have their costs. [`load`] measures what
//! queues do to clients there, and [`experiment`] runs the papers' experiments.
//!
//! The binary is `cargo xtask sim`, `plant`, `load` and `progress`, and `hovercraft-sim experiment`.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![allow(
    clippy::expect_used,
    reason = "each says which invariant of the simulator it holds by: a broken one ends the run as a finding"
)]

mod compat;
pub mod experiment;
pub mod history;
mod keys;
pub mod load;
pub mod machines;

pub mod plants;
pub mod report;
mod scenarios;
pub mod store;
pub mod timed;

pub use compat::{batch, client, cluster, courier, node, run, shrink};
pub use hovercraft_sim_core::{
    access, beside, checks, clock, coverage, disk, faults, kernel, knobs, ordered, random,
    read_index, switch,
};
pub use keys::Keys;
