//! The RDMA back end, for InfiniBand and RoCE. It follows APUS (SoCC 2017): a sender writes messages into a ring in the
//! receiver's memory, over a reliable connection, and the receiver polls that ring.
//!
//! [`Rdma`] wraps a kernel UDP queue, which carries everything else: multicast, packets for peers without a connection,
//! and packets that find their ring full. A peer is identified by its UDP address on both paths.
//! [`Queue::details`] counts the packets on each path.
//!
//! A [`Connector`] sets up the connections. libibverbs is loaded at run time, by [`Device::open`].
//!
//! ```no_run
//! use core::time::Duration;
//! use dataplane::rdma::{Device, Rdma};
//! use dataplane::udp::{Udp, UdpConfig};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let ask_peer = |offer| Ok(offer);
//! let udp = Udp::open(UdpConfig::new("10.0.0.1:8000".parse()?))?;
//! let device = Device::open("mlx5_0", udp.own().ip())?;
//! let (queue, connector) = Rdma::new(udp, device, Duration::from_millis(100));
//! connector.connect("10.0.0.2:8000".parse()?, ask_peer)?; // the peer calls `accept`
//! # drop(queue);
//! # Ok(())
//! # }
//! ```
//!
//! Invariants:
//! - R1. Each connection has its own protection domain, so a peer can write only to its own rings.
//! - R2. A slow or dead peer never blocks a sender.
//! - R3. A queue does not allocate, lock or destroy a connection.

mod channel;
mod connector;
#[allow(unsafe_code, reason = "calls libibverbs; see its header")]
mod ffi;
mod layout;
mod link;
mod port;
#[doc(hidden)]
pub mod ring;
mod simulated;
#[cfg(test)]
mod tests;

use core::net::{IpAddr, SocketAddr};
use core::time::Duration;
use std::path::Path;
use std::sync::Arc;

use rtrb::{Consumer, RingBuffer};

pub use channel::{Offer, OfferError};
pub use connector::Connector;
pub use link::State;
pub use port::{Port, RdmaError};
pub use simulated::Fabric;

use self::channel::Provider;
use self::link::{Link, Posted, REGION_WORDS, ROUNDS};
use self::ring::Message;
use crate::backend::{Arrival, BackendCounters, Instant, Queue};

/// The maximum number of connections, including those that have ended and are not released yet.
pub const CONNECTIONS_MAX: usize = 64;

/// The locked memory of one connection in bytes: its two regions, and an allowance for the device's queues.
pub const LOCKED_PER_CONNECTION: usize = 2 * 8 * REGION_WORDS + (256 << 10);

/// The sockets are polled in every iteration for this long after their last packet, and otherwise at the given interval.
const SOCKETS_BUSY: Duration = Duration::from_millis(10);
const POLL_SOCKETS_EVERY: Duration = Duration::from_micros(20);

/// The bounds of a sleep between two polls of the rings. An RDMA write raises no event at its target.
const NAP_MIN: Duration = Duration::from_micros(20);
const NAP_MAX: Duration = Duration::from_millis(1);

/// A port of an RDMA device.
#[derive(Clone, Debug)]
pub struct Device(Arc<dyn Provider>);

impl Device {
    /// Opens `DEVICE`, `DEVICE:PORT` or `DEVICE:PORT:GID_INDEX`. See [`Port::find`] for the defaults. The port may be down.
    ///
    /// # Errors
    ///
    /// [`RdmaError`] names the cause and a remedy.
    pub fn open(choice: &str, own: IpAddr) -> Result<Self, RdmaError> {
        let port = Port::find(Path::new("/"), choice, Some(own))?;
        ffi::Context::open(&port.device)?;
        Ok(Self(Arc::new(ffi::Verbs { choice: choice.to_owned(), own })))
    }
}

/// One thread's queue on the RDMA back end.
#[derive(Debug)]
pub struct Rdma<Q> {
    kernel: Q,
    links: Vec<Link>,
    new_links: Consumer<Link>,
    message: Message,
    /// Whether this queue reads the rings.
    receives: bool,
    /// Present until the transmit queue is created.
    connector: Option<Connector>,
    check_every: Duration,
    check_at: Instant,
    poll_sockets_at: Instant,
    /// When the sockets and the rings last delivered a packet.
    sockets_heard: Instant,
    rings_heard: Instant,
    sockets_need_flush: bool,
    posted: Posted,
    received: u64,
    full: u64,
    ended: u64,
}

impl<Q: Queue> Rdma<Q> {
    /// Adds RDMA to a queue. The device gives up a write after `packet_life`. A connection on which a write stays
    /// unconfirmed for about half of that time ends.
    #[must_use]
    pub fn new(kernel: Q, device: Device, packet_life: Duration) -> (Self, Connector) {
        let (give, take) = RingBuffer::new(CONNECTIONS_MAX);
        let connector = Connector::new(device, packet_life, kernel.now(), give);
        let queue = Self::on(kernel, take, packet_life / (2 * ROUNDS));
        (Self { receives: true, connector: Some(connector.clone()), ..queue }, connector)
    }

    /// Creates the transmit-only queue for another thread. `kernel` is that thread's queue with the same address. Call
    /// this before connecting. Returns `None` if `self` is transmit-only or already has such a queue.
    pub fn transmit_queue(&mut self, kernel: Q) -> Option<Self> {
        let (give, take) = RingBuffer::new(CONNECTIONS_MAX);
        self.connector.take()?.add_queue(give);
        Some(Self::on(kernel, take, self.check_every))
    }

    fn on(kernel: Q, new_links: Consumer<Link>, check_every: Duration) -> Self {
        Self {
            kernel,
            links: Vec::with_capacity(CONNECTIONS_MAX),
            new_links,
            message: Message::default(),
            receives: false,
            connector: None,
            check_every,
            check_at: Instant::ZERO,
            poll_sockets_at: Instant::ZERO,
            sockets_heard: Instant::ZERO,
            rings_heard: Instant::ZERO,
            sockets_need_flush: false,
            posted: Posted::default(),
            received: 0,
            full: 0,
            ended: 0,
        }
    }

    #[inline]
    fn check_if_due(&mut self, now: Instant) {
        if now >= self.check_at {
            self.check(now);
        }
    }

    /// Adopts new connections, checks all, and drops those that have ended.
    #[cold]
    fn check(&mut self, now: Instant) {
        self.adopt();
        let before = self.links.len();
        self.links.retain_mut(|link| {
            link.flush(&mut self.posted);
            link.check();
            !link.connection.has_ended()
        });
        self.ended += (before - self.links.len()) as u64;
        // The clock is read again, so that a pause during this check does not shorten the next interval.
        self.check_at = self.kernel.now().max(now) + self.check_every;
    }

    #[cold]
    fn adopt(&mut self) {
        while let Ok(link) = self.new_links.pop() {
            self.links.push(link);
        }
    }
}

impl<Q: Queue> Queue for Rdma<Q> {
    fn now(&self) -> Instant {
        self.kernel.now()
    }

    /// Reads the sockets first, because an append in a ring may refer to requests that were multicast.
    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        if !self.receives {
            return 0;
        }
        let (now, mut by_sockets, mut by_rings) = (self.kernel.now(), 0, 0);
        if now >= self.poll_sockets_at {
            by_sockets = self.kernel.receive(take);
            if by_sockets > 0 {
                self.sockets_heard = now;
            } else if now > self.sockets_heard + SOCKETS_BUSY {
                self.poll_sockets_at = now + POLL_SOCKETS_EVERY;
            }
        }
        for link in &mut self.links {
            by_rings += link.receive(now, &mut self.message, take);
        }
        if by_rings > 0 {
            (self.rings_heard, self.received) = (now, self.received + by_rings as u64);
        }
        self.check_if_due(now);
        by_sockets + by_rings
    }

    #[inline]
    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        self.send_all(&[to], head, tail) == 1
    }

    fn send_all(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        if !self.new_links.is_empty() {
            self.adopt();
        }
        let (mut fits, mut taken) = (None, 0);
        for to in to {
            if let Some(link) = self.links.iter_mut().find(|link| link.peer == *to && link.is_up())
                && *fits.get_or_insert_with(|| self.message.set(head, tail))
            {
                if link.put(&self.message, &mut self.posted) {
                    taken += 1;
                    continue;
                }
                self.full += 1;
            }
            self.sockets_need_flush = true;
            taken += usize::from(self.kernel.send(*to, head, tail));
        }
        taken
    }

    fn flush(&mut self) {
        for link in &mut self.links {
            link.flush(&mut self.posted);
        }
        if core::mem::take(&mut self.sockets_need_flush) {
            self.kernel.flush();
        }
        let has_links = !(self.links.is_empty() && self.new_links.is_empty());
        if has_links && !self.receives {
            self.check_if_due(self.kernel.now());
        }
    }

    /// May return early. A sleep lasts a quarter of the time since the last message, from 20 µs to 1 ms.
    fn wait(&mut self, for_at_most: Duration) {
        let now = self.kernel.now();
        let nap = if !self.receives {
            self.check_if_due(now);
            if self.links.iter().any(Link::is_pending) { self.check_every } else { for_at_most }
        } else if self.links.is_empty() {
            self.check_every
        } else if self.links.iter().any(Link::has_input) {
            NAP_MIN
        } else {
            (now.saturating_sub(self.rings_heard.max(self.sockets_heard)) / 4)
                .clamp(NAP_MIN, NAP_MAX)
        };
        self.kernel.wait(nap.min(for_at_most));
        self.poll_sockets_at = Instant::ZERO;
    }

    fn stamp_arrivals(&mut self) {
        self.kernel.stamp_arrivals();
    }

    fn pin_peers(&mut self, peers: &[SocketAddr]) {
        self.kernel.pin_peers(peers);
    }

    fn counters(&self) -> BackendCounters {
        let mut counters = self.kernel.counters();
        counters.received += self.received;
        counters.sent += self.posted.sent;
        counters.dropped_send += self.posted.dropped;
        counters
    }

    /// Reports the packet counts of the rings and of the sockets.
    fn details(&self, report: &mut dyn FnMut(&'static str, u64)) {
        let by_kernel = self.kernel.counters();
        report("rdma_sent", self.posted.sent);
        report("rdma_full", self.full);
        report("sockets_sent", by_kernel.sent);
        if self.receives {
            report("rdma_received", self.received);
            report("rdma_connections_ended", self.ended);
            report("sockets_received", by_kernel.received);
        }
    }
}
