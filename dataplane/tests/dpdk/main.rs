//! Tests that are specific to DPDK: the EAL, pools, ports and virtual links. `backend_contract` has the common tests.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, reason = "functions that only tests call")]

mod bonds;
mod cables;
mod eal;
mod faults;
mod host;
mod packets;
mod queues;
mod support;
mod vhost;
