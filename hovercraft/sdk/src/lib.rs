//! HovercRaft replicates a deterministic request/reply service with Raft. This crate is all that a program needs.
//!
//! | module | to | start with |
//! |---|---|---|
//! | [`service`] | write a service | [`Service`](service::Service), [`Machine`](service::Machine) |
//! | [`node`] | run it | [`Node`](node::Node) |
//! | [`client`] | call it | [`Client::builder`](client::Client::builder) |
//! | [`testing`] | test it under faults | [`TestCluster`](testing::TestCluster), [`FaultSearch`](testing::FaultSearch) |
//!
//! This counter survives the loss of its leader:
//!
//! ```
//! use hovercraft_sdk::service::*;
//! use hovercraft_sdk::testing::TestCluster;
//!
//! /// A number that each write increments.
//! #[derive(Default)]
//! struct Counter(u64);
//!
//! impl Service for Counter {
//!     fn execute(&mut self, _: &Context, _request: &[u8], reply: &mut Reply<'_>) -> Outcome {
//!         self.0 += 1;
//!         reply.write(self.0.to_string().as_bytes());
//!         Outcome::Done
//!     }
//!
//!     fn snapshot(&self) -> Box<dyn Snapshot> {
//!         Box::new(SnapshotBytes::new(self.0.to_be_bytes().to_vec()))
//!     }
//!
//!     fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
//!         let mut reader = SnapshotReader::new(snapshot);
//!         self.0 = u64::from_be_bytes(reader.array()?);
//!         reader.end()
//!     }
//! }
//!
//! let cluster = TestCluster::simulated(Counter::default).start();
//! assert_eq!(cluster.write("next")?.body, b"1");
//! cluster.kill(cluster.leader());
//! assert_eq!(cluster.write("next")?.body, b"2");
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
//! | `xdp` | no | `--xdp`, and the BPF offloads `fan_out: tc`, `fast_ack` and `kernel_quorum`. |
//! | `dpdk` | no | `--dpdk`. It needs Debian's packages `dpdk libdpdk-dev libclang-dev clang`. |
//!
//! A node refuses an option or a setting that needs a missing feature, and names the feature.
//!
//! # Compatibility
//!
//! A program that uses this crate keeps compiling with every later release.
#![forbid(unsafe_code)]

pub mod client;
#[cfg(feature = "node")]
pub mod node;
#[cfg(feature = "node")]
pub mod service;
#[cfg(feature = "testing")]
pub mod testing;
pub mod typed;
