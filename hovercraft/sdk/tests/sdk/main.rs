//! Tests of the SDK, through its public API.
#![cfg(feature = "testing")]
#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

#[cfg(any(feature = "dpdk", feature = "xdp"))]
mod back_ends;
mod embedded;
mod exports;
mod listeners;
mod support;
mod typed;
mod version;
