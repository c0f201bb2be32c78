//! A small IPv4 and UDP stack for back ends that bypass the kernel. It does no I/O and reads no clock.
//!
//! A [`Stack`] belongs to the receiving thread. [`Stack::take`] turns frames into datagrams. The stack handles ARP,
//! ICMP echo and IGMP itself, and emits their frames from [`Stack::poll`]. Each sending thread, including the receiving
//! one, has an [`Addressing`] that writes the headers of outgoing packets.
//!
//! ```
//! use core::time::Duration;
//! use dataplane::net::{Addressing, DeviceSays, HEADERS_MAX, MacAddress, Offload, Refused, Stack, StackConfig};
//!
//! let stack = |n: u8| {
//!     let own = format!("10.0.0.{n}:8000").parse().unwrap();
//!     Stack::new(StackConfig::new(MacAddress([2, 0, 0, 0, 0, n]), own, 24), Duration::ZERO).unwrap()
//! };
//! let (mut a, mut b, now) = (stack(1), stack(2), Duration::ZERO);
//! let to = "10.0.0.2:8000".parse().unwrap();
//! let mut addressing = a.addressing(Offload::default());
//! let payload = addressing.payload(b"head", b"tail", 1).unwrap();
//! let mut headers = [0; HEADERS_MAX];
//! assert_eq!(addressing.write(to, payload, &mut headers), Err(Refused::Unresolved));
//! assert!(addressing.hold(now, to, b"head", b"tail"));
//! let mut wire: Vec<Vec<u8>> = Vec::new();
//! a.poll(now, &mut |frame| wire.push(frame.to_vec())); // asks who has 10.0.0.2
//! for frame in wire.drain(..) {
//!     assert!(b.take(now, &frame, DeviceSays::default()).is_none());
//! }
//! b.poll(now, &mut |frame| wire.push(frame.to_vec())); // answers
//! for frame in wire.drain(..) {
//!     a.take(now, &frame, DeviceSays::default());
//! }
//! addressing.release(now, &mut |frame| wire.push(frame.to_vec()));
//! assert_eq!(b.take(now, &wire[0], DeviceSays::default()).unwrap().bytes, b"headtail");
//! assert_eq!(addressing.write(to, payload, &mut headers), Ok(42));
//! ```
//!
//! In each loop iteration, a back end does the following:
//!
//! 1. It passes the received frames to [`Stack::take`].
//! 2. It calls [`Stack::poll`].
//! 3. It calls [`Addressing::release`] on each sending thread.
//! 4. For each outgoing payload, it calls [`Addressing::payload`] once and [`Addressing::write`] per destination. It
//!    calls [`Addressing::hold`] if the next hop is unresolved.
//!
//! The stack pads only its own control frames. The device must pad other short frames.
//!
//! A device with a multicast filter must accept the addresses from [`macs_of_groups`]. Without the all-hosts group, the
//! stack receives no queries, and switches forget its membership.
//!
//! The module `ipv6` is the counterpart for IPv6.
//!
//! The stack does not support IP fragments, and sends no ICMP errors. All hosts of the link must use the same MTU.
//! [`StackEvent::Fragment`] counts the fragments of senders that exceed it.
//! [`NarrowPaths`] tells a back end which routed destinations need shorter packets.
//!
//! Invariants:
//! - E1. No input causes a panic, an endless loop or an allocation. Each frame is counted once, by its outcome.
//! - E2. Control traffic is bounded. It passes through a ring of 32 frames, echo replies are rate-limited, and
//!   `neighbours.rs` limits ARP requests.
//! - E3. A received datagram is a slice of its frame, cut to the UDP length. Padding never reaches the application.
//! - E4. Nothing is allocated after [`Stack::new`] and [`Stack::addressing`].

mod addressing;
mod announce;
#[cfg(feature = "xdp")]
pub(crate) mod beside_kernel;
mod bridge;
mod checksum;
mod config;
mod counters;
mod echo;
mod faults;
pub(crate) mod headers;
mod held;
mod igmp;
#[doc(hidden)]
pub mod ipv6;
mod membership;
mod neighbours;
mod outbox;
mod paths;
mod receive;
mod routes;
mod stack;
mod table;
mod template;
mod wire;

pub use addressing::{Addressing, HEADERS_MAX, IPV4_HEADER_LEN, Offload, Payload, Refused};
pub use announce::Duplicate;
pub use bridge::{AGE_MAX, Bridge, LEARNED_MAX, Way, Why};
pub use checksum::Sum;
pub use config::{ConfigError, HOLD_FOR, StackConfig};
pub use counters::{AddressingCounters, AddressingEvent, StackCounters, StackEvent};
pub use faults::{Counts, Cut, Faults, Rule, WayCounts};
pub use hovercraft_address::{MacAddress, NoMacAddress};
pub use igmp::macs_of_groups;
pub use membership::IgmpVersion;
pub use paths::NarrowPaths;
pub use receive::{Checksum, DeviceSays};
pub use routes::{NextHops, Route, Routes, Unrouted};
pub use stack::{Datagram, Stack};
pub use table::NeighbourReader;
#[cfg(feature = "xdp")]
pub(crate) use table::TableReader;

/// The IPv4 and the IPv6 addresses among `peers`.
#[cfg(any(feature = "dpdk", feature = "xdp"))]
pub(crate) fn families(
    peers: &[core::net::SocketAddr],
) -> (impl Iterator<Item = core::net::Ipv4Addr>, impl Iterator<Item = core::net::Ipv6Addr>) {
    use core::net::SocketAddr::{V4, V6};
    (
        peers.iter().filter_map(|peer| if let V4(peer) = peer { Some(*peer.ip()) } else { None }),
        peers.iter().filter_map(|peer| if let V6(peer) = peer { Some(*peer.ip()) } else { None }),
    )
}
