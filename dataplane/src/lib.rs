//! Packet I/O and the monotonic clock.
//!
//! Each thread accesses the network through a [`backend::Queue`]. These back ends implement it:
//!
//! | Back end | Description | Requirements |
//! |---|---|---|
//! | [`udp`] | Kernel UDP sockets, with batched system calls | Linux |
//! | `xdp` | AF_XDP on a NIC that the kernel keeps using | Linux, feature `xdp` |
//! | `dpdk` | Polled DPDK devices, with the network stack in [`net`] | Linux, feature `dpdk`, libdpdk |
//! | [`rdma`] | One-sided RDMA writes to connected peers, beside kernel UDP | Linux, libibverbs at run time |
//! | [`sim`] | A deterministic in-memory network with virtual time | None |
//!
//! [`backend`] documents the guarantees of all back ends, and `tests/backend_contract` checks them.
//!
//! The crate does not depend on the R2P2 or Raft crates, and does not interpret requests. Two modules do know the start
//! of the R2P2 header: [`coalesce`] packs several packets into one datagram, and [`pieces`] splits a datagram that
//! exceeds the path MTU. Both write R2P2-style headers, and both leave packets for standard R2P2 programs unchanged.
//!
//! A queue has one address, and optionally a second in the other family. It sends each packet from the address in the
//! destination's family. The modules that face the kernel form layers: `xdp` uses `udp`, which uses `bpf`, which uses
//! `interface`, which uses `net`.
#![deny(unsafe_code)]

pub mod backend;
#[cfg(feature = "xdp")]
pub mod bpf;
pub mod capture;
pub mod clock;
pub mod coalesce;
#[cfg(feature = "dpdk")]
pub mod dpdk;
#[doc(hidden)]
pub mod dpdk_build;
pub mod error;
mod interface;
mod limits;
#[cfg(any(feature = "dpdk", feature = "xdp"))]
mod memlock;
pub mod net;
pub mod nic;
mod not_before;
mod peer_cache;
pub mod pieces;
pub mod processors;
pub mod rdma;
pub mod sim;
mod sync;
pub mod timestamps;
pub mod udp;
#[cfg(feature = "xdp")]
pub mod xdp;
