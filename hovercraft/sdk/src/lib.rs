//! HovercRaft replicates a deterministic request/reply service with Raft. This crate is all that a program needs.
//!
//! | module | to | start with |
//! |---|---|---|
//! | [`typed`] | write a service as a struct and its methods | [`service`](typed::service), [`State`](trait@typed::State) |
//! | [`service`] | write one with its own wire format | [`Service`](service::Service), [`Machine`](service::Machine) |
//! | [`node`] | run it | [`Node`](node::Node) |
//! | [`client`] | call it | [`Client::builder`](client::Client::builder) |
//! | [`testing`] | test it under faults | [`TestCluster`](testing::TestCluster), [`FaultSearch`](testing::FaultSearch) |
//!
//! This counter survives the loss of its leader:
//!
//! ```
//! use hovercraft_sdk::testing::TestCluster;
//! use hovercraft_sdk::typed::{Runtime, State, service};
//!
//! #[derive(Clone, Default, State)]
//! struct Counter(u64);
//!
//! #[service(name = "counter")]
//! impl Counter {
//!     pub fn add(&mut self, amount: u64) -> u64 {
//!         self.0 += amount;
//!         self.0
//!     }
//! }
//!
//! let cluster = TestCluster::simulated(Runtime::<Counter>::default).start();
//! let mut counter = CounterClient::new(cluster.connect());
//! assert_eq!(counter.add(5).wait()?, 5);
//! cluster.kill(cluster.leader());
//! assert_eq!(counter.add(2).wait()?, 7);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Cargo features
//!
//! | feature | default | provides |
//! |---|---|---|
//! | `node` | yes | The modules `service` and `node`. A program that is only a client builds faster without them. |
//! | `testing` | yes | The module `testing`. |
//! | `jemalloc` | no | The macro `node::use_jemalloc!`, for production. Building it needs a C compiler and `make`. |
//! | `uuid`, `rust_decimal` | no | `Uuid` and `Decimal` of those crates in a typed service. |
//! | `xdp` | no | `--xdp`, `connect_xdp`, and the BPF offloads `fan_out: tc`, `fast_ack` and `kernel_quorum`. |
//! | `dpdk` | no | `--dpdk` and `connect_dpdk`. It needs Debian's packages `dpdk libdpdk-dev libclang-dev clang`. |
//!
//! A node refuses an option or a setting that needs a missing feature, and names the feature.
//!
//! # Compatibility
//!
//! What this documentation and the manual show keeps working. A release breaks it only where users gain, and its
//! changelog then gives the upgrade step. Everything else, such as hidden items and the other crates, can change in any
//! release. The stored data of every release opens, and a rolling upgrade from the last release works.
#![forbid(unsafe_code)]

pub mod client;
#[cfg(feature = "node")]
pub mod node;
#[cfg(feature = "node")]
pub mod service;
#[cfg(feature = "testing")]
pub mod testing;
pub mod typed;
