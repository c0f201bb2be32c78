//! The fault simulator: whole clusters of the real replicas, both halves of each, with clients, in one thread under a
//! seed (design, section 8). Its only service is a deliberately faulty one.
//!
//! ```text
//!   seed ─► Knobs, Plan ─► Cluster ─► random faults ─► lasting faults ─► calm ─► histories
//!                             │                                            │         │
//!                             └── checks after every step ─────────────────┴─────────┴──► Outcome
//! ```
//!
//! A [`workload::Workload`] supplies the service, its requests and its checks. [`services`] is the workload for any
//! boxed service. [`run`] runs one plan of faults, [`batch`] runs many, and [`shrink`] reduces one that fails.
//!
//! `hovercraft-sim` and `hovercraft-testkit` use this crate. Only the items that they re-export are a stable API.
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
pub mod faults;
pub mod hints;
pub mod kernel;
pub mod knobs;
pub mod lasting;
pub mod node;
pub mod ordered;
pub mod random;
pub mod read_index;
pub mod recoveries;
mod replicas;
pub mod run;
pub mod services;
pub mod shrink;
pub mod steps;
mod stops;
pub mod switch;
mod watches;
pub mod without_multicast;
pub mod workload;
