//! Packets in and out, and the time. Knows no protocol.
//!
//! [`backend::Queue`] is what a thread sees of the network; the back ends give it:
//!
//! | back end | what it is | needs |
//! |---|---|---|
//! | [`udp`] | the kernel's UDP sockets, in bursts | Linux |
//! | `xdp` | a card's queues, shared with the kernel (AF_XDP) | Linux, feature `xdp` |
//! | `dpdk` | DPDK's devices, polled, and [`net`] on top | Linux, feature `dpdk`, libdpdk |
//! | [`sim`] | a network in memory, under a seed, in virtual time | nothing |
//!
//! What every back end promises is written at the trait and asked of each of them by `tests/backend_contract.rs`.
#![deny(unsafe_code)]

pub mod backend;
#[cfg(feature = "xdp")]
pub mod bpf;
pub mod capture;
pub mod clock;
pub mod coalesce;
#[cfg(feature = "dpdk")]
pub mod dpdk;
pub mod error;
mod heard;
mod interface;
mod limits;
#[cfg(any(feature = "dpdk", feature = "xdp"))]
mod memlock;
pub mod net;
mod not_before;
pub mod pieces;
pub mod processors;
pub mod sim;
mod sync;
pub mod udp;
#[cfg(feature = "xdp")]
pub mod xdp;
