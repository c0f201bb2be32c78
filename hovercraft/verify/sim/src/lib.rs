//! The simulator: whole clusters of the real replicas, both halves of each, with clients, in one thread under a seed (design,
//! section 8).
//!
//! ```text
//!   seed ─► Knobs, Plan ─► Cluster ─► step, step, step … ─► calm ─► histories
//!                             │                               │         │
//!                             └── checks after every step ────┴─────────┴──► Outcome
//! ```
//!
//! [`run::run`] runs one seed; [`shrink`] makes the faults of a failing one fewer; [`plants`] sees that planted bugs are found.
//! [`load`] is no search for faults: it measures what queues do to clients. [`timed`] checks progress where links and CPUs have
//! their costs, and [`experiment`] runs the papers' experiments on it. The binary is `cargo xtask sim`, `plant`, `load` and
//! `progress`, and `hovercraft-sim experiment`. [`machines`] checks timers, session events and service versions.
#![forbid(unsafe_code)]
#![allow(
    clippy::expect_used,
    reason = "each says which invariant of the simulator it holds by: a broken one ends the run as a finding"
)]

pub mod access;
mod applications;
pub mod batch;
pub mod beside;
pub mod checks;
pub mod client;
pub mod clock;
pub mod cluster;
pub mod courier;
pub mod coverage;
pub mod disk;
pub mod experiment;
pub mod faults;
mod hints;
pub mod history;
pub mod kernel;
pub mod knobs;
pub mod load;
pub mod machines;
pub mod node;
pub mod ordered;
mod outputs;
pub mod plants;
pub mod random;
mod replicas;
pub mod report;
pub mod run;
mod scenarios;
pub mod shrink;
mod stops;
pub mod switch;
pub mod timed;
