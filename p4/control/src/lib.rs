//! The control plane of the P4 switch: the program's constants, generated from the protocol crates, and its table
//! entries.
#![forbid(unsafe_code)]

pub mod bmv2;
pub mod cluster;
pub mod constants;
pub mod counters;
pub mod plan;
pub mod program;
pub mod tofino;
