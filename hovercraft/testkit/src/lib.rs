//! Runs a cluster of any service in a test, and injects faults.
//!
//! [`TestCluster::processes`] takes the program that runs your service as a node. In an integration test that is
//! `env!("CARGO_BIN_EXE_NAME")`. The nodes get unused loopback addresses and a temporary directory. If the test fails,
//! the end of each log is printed.
//!
//! The documentation of `hovercraft_sdk::testing` has examples.
//!
//! Kills and pauses need no privileges. Partitions need [`Builder::namespaces`], and power cuts need
//! [`Builder::simulated_disks`]. Both need root.
//!
//! A method that cannot do its job panics, which fails the test. Only outcomes that a test may expect are an [`Error`].
#![forbid(unsafe_code)]

mod addresses;
pub mod backend;
mod cluster;
pub mod os;
pub mod processes;
mod programs;
pub mod simulated;

pub use backend::{Backend, Error, Reply, Status};
pub use cluster::{Events, PATIENCE, TestCluster};
pub use processes::{Builder, Program};
