//! An in-memory network with virtual time. One seed determines all faults.
//!
//! A test owns a [`SimNetwork`] and controls its time. Nodes get their packets in one of two ways:
//!
//! - *Stepped*: the test takes each due packet with [`SimNetwork::pop_due`], and passes it to the node.
//! - *As a back end*: the nodes run their normal code on [`SimQueue`]s, and the test only advances the time with
//!   [`SimNetwork::advance_to`].
//! ```
//! use core::time::Duration;
//! use dataplane::sim::{SimNetwork, Weather};
//!
//! let mut network = SimNetwork::new(7, Weather::CALM);
//! let [a, b] = ["10.0.0.1:1", "10.0.0.2:1"].map(|own| network.add_endpoint(own.parse().unwrap(), &[]));
//! network.send(Duration::ZERO, a, "10.0.0.2:1".parse().unwrap(), b"hello");
//! let due = network.next_due().unwrap();
//! let delivery = network.pop_due(due).unwrap();
//! assert_eq!((delivery.to, delivery.arrival().bytes), (b, &b"hello"[..]));
//! network.recycle(delivery);
//! ```
//!
//! Invariants:
//! - S1. A run depends only on the seed and the calls. It uses no real clock, memory address or hash table order. Equal
//!   runs have the same [`SimNetwork::trace`].
//! - S2. Packets are delivered by due time, and in sending order if those are equal.
//! - S3. Each copy of a sent packet is counted as lost, dropped, delivered or in flight.
//! - S4. Memory is bounded by the packets in flight and the inboxes. Buffers are reused.

mod capture;
mod inbox;
mod network;
mod queue;
pub(crate) mod random;
mod weather;

pub use capture::{Event, Fate};
pub use network::{Delivery, EndpointId, SimCounters, SimNetwork};
pub use queue::SimQueue;
pub use random::Random;
pub use weather::Weather;
