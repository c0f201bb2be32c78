//! Raw bindings to DPDK 22.11 or later. bindgen generates them from the installed headers, and the crate links DPDK's
//! shared libraries.
//!
//! With the feature `bindings`, which the feature `dpdk` of `dataplane` enables, the build needs the Debian packages
//! `dpdk libdpdk-dev libclang-dev clang`. If they are missing, the build fails at once and names them. Without the
//! feature the crate is empty, so the workspace also builds on a machine without DPDK.
//!
//! - Static inline functions, and structures that differ between DPDK releases, are wrapped by `shim.c`.
//! - `struct rte_mbuf` is opaque. The constants `SHIM_AT_*` are the offsets of its fields.
//! - [`rx_burst`] and [`tx_burst`] call through `rte_eth_fp_ops`, as DPDK's own inline functions do.
//!
//! `dataplane::dpdk` is the safe interface to these bindings.
//!
//! The burst functions bypass DPDK's packet capture, so use `dataplane::capture` instead. The build never detects DPDK
//! silently, because CI could then pass without it.
#![cfg_attr(not(feature = "bindings"), forbid(unsafe_code))]

#[cfg(feature = "bindings")]
#[allow(unsafe_code, reason = "bindings to C")]
mod ffi;

#[cfg(feature = "bindings")]
pub use ffi::*;
