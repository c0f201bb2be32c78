//! Checks the contract of `dataplane::backend` on every back end that this machine supports.
//!
//! A [`labs::Lab`] creates peers on one back end's network. The checks in [`promises`] are written once against that
//! trait. If a requirement is missing, such as root for namespaces, the test reports the reason on standard error.
#![deny(unsafe_code)]
#![allow(clippy::unwrap_used, reason = "functions that only tests call")]

#[cfg(feature = "dpdk")]
mod ages;
mod changes;
#[cfg(feature = "xdp")]
mod copies;
#[cfg(feature = "dpdk")]
mod dpdk;
#[cfg(feature = "dpdk")]
#[path = "../dpdk/support.rs"]
mod dpdk_support;
#[allow(unsafe_code, reason = "namespaces; see its header")]
mod ffi;
mod ipv6;
mod labs;
mod long;
mod meshed;
#[cfg(feature = "dpdk")]
mod mixed;
mod namespaces;
mod no_alloc;
mod promises;
mod rdma;
#[cfg(any(feature = "dpdk", feature = "xdp"))]
mod routed;
#[cfg(feature = "xdp")]
mod tc;
mod udp;
#[cfg(feature = "xdp")]
mod xdp;

use labs::{Lab, Loopback, Simulated};
use namespaces::Bridged;

#[global_allocator]
static COUNTING: measure::CountingAllocator = measure::CountingAllocator;

/// Runs all checks on one back end.
fn keeps_every_promise(lab: &mut dyn Lab) {
    for (name, promise) in promises::ALL {
        println!("{}: {name}", lab.name());
        promise(lab);
    }
}

#[test]
fn udp_on_loopback_keeps_every_promise() {
    keeps_every_promise(&mut Loopback::new());
}

#[test]
fn sim_keeps_every_promise() {
    keeps_every_promise(&mut Simulated::new());
}

#[cfg(feature = "dpdk")]
#[test]
fn dpdk_on_cables_keeps_every_promise() {
    keeps_every_promise(&mut dpdk::Cabled::new());
}

#[cfg(feature = "dpdk")]
#[test]
fn dpdk_on_vhost_keeps_every_promise() {
    keeps_every_promise(&mut dpdk::Switched::new());
}

#[cfg(feature = "dpdk")]
#[test]
fn dpdk_on_af_packet_keeps_every_promise() {
    match dpdk::Bridged::new() {
        Ok(mut lab) => keeps_every_promise(&mut lab),
        Err(why) => skipped("dpdk_on_af_packet_keeps_every_promise", &why),
    }
}

#[test]
fn udp_between_namespaces_keeps_every_promise() {
    match Bridged::new(6) {
        Ok(mut lab) => keeps_every_promise(&mut lab),
        Err(why) => skipped("udp_between_namespaces_keeps_every_promise", &why),
    }
}

#[cfg(feature = "xdp")]
#[test]
fn xdp_between_namespaces_keeps_every_promise() {
    match xdp::Rings::new(6) {
        Ok(mut lab) => keeps_every_promise(&mut lab),
        Err(why) => skipped("xdp_between_namespaces_keeps_every_promise", &why),
    }
}

/// Reports that a test was skipped.
fn skipped(test: &str, why: &std::io::Error) {
    testing::skip(format_args!("{test}: no network namespaces here: {why}"));
}

/// Reports that one part of a test was skipped.
fn not_checked(what: &str, why: &str) {
    testing::skip(format_args!("{what}: {why}"));
}
