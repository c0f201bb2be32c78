//! The network stack of one interface, from bytes that another library (`etherparse`) built, and read back by it; and
//! with Linux at the other end of the wire.
#![deny(unsafe_code)]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod any_bytes;
mod arp;
mod config;
mod crowds;
mod echo;
mod exchange;
#[allow(dead_code, reason = "some namespaces serve other tests")]
#[allow(unsafe_code, reason = "namespaces; see its header")]
#[path = "../backend_contract/ffi.rs"]
mod ffi;
mod frames;
mod igmp;
mod ipv6;
mod kernel;
mod no_alloc;
mod receive;
mod send;

#[global_allocator]
static COUNTING: measure::CountingAllocator = measure::CountingAllocator;
