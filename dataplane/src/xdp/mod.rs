//! AF_XDP: a node's datagrams by rings that it shares with the kernel, on a card that stays the kernel's.
//!
//! A BPF program on the interface gives the node what comes to its port; all else, ssh and ARP too, goes on to the kernel. Beside the rings the
//! node has its [`Udp`] sockets: they hold the port, are members of the groups, get what the program leaves alone (fragments, local senders),
//! and send to whoever was not heard by the rings yet. So nothing is lost where the short way is not there, it is only slower, and
//! [`Xdp::details`](Queue::details) says how much went which way.
//!
//! ```no_run
//! use dataplane::backend::Queue;
//! use dataplane::udp::UdpConfig;
//! use dataplane::xdp::{Xdp, XdpConfig};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let sockets = UdpConfig::new("10.0.0.1:8000".parse()?);
//! let mut network = Xdp::open(XdpConfig::new("eth0", sockets))?;
//! let application = network.transmit_queue()?; // for another thread
//! println!("{}", network.description());
//! network.receive(&mut |arrival| println!("{} bytes from {}", arrival.bytes.len(), arrival.from));
//! # drop(application);
//! # Ok(())
//! # }
//! ```
//!
//! Invariants:
//! - X1. `not_before` is never later than a packet's arrival in the ring: a ring that was read to its end was empty.
//! - X2. After [`Xdp::open`] and [`Xdp::transmit_queue`] nothing is allocated.
//! - X3. What the card does not take within 20 ms does not leave later (HC3c): it is lost, as on any network, and the sockets have its
//!   part for a while.

#[allow(unsafe_code, reason = "sockets and rings of the kernel; see its header")]
mod ffi;
mod memory;
mod open;
mod program;

use core::net::{SocketAddr, SocketAddrV4};
use core::time::Duration;
use std::io;
use std::os::fd::AsFd as _;

use rtrb::{Consumer, Producer, RingBuffer};

pub use open::{MTU_MAX, XdpConfig, XdpError, XdpOptions};

use self::ffi::{Done, Frame, Receiver, Sender};
use self::program::Program;
use crate::backend::{Arrival, ArrivedAt, BackendCounters, Instant, Queue};
use crate::clock::Clock;
pub use crate::interface::interface_number;
use crate::net::beside_kernel::{Headers, Heard, parse};
use crate::net::{HEADERS_MAX, MacAddress, NeighbourReader};
use crate::not_before::{BURST, NotBefore, Read};
use crate::pieces::{Joiner, Letter};
use crate::udp::{Memberships, Udp, Waker};

/// How often the kernel's sockets are looked at while packets come by the rings.
const LOOK_EVERY: Duration = Duration::from_micros(100);

/// A loop that has to know when packets came sleeps no longer at a time.
const NAP: Duration = Duration::from_millis(1);

/// How long it has to know after it was last told so.
const STAMPED_FOR: Duration = Duration::from_secs(5);

/// A card that reads packets in place takes them in its own time: no longer than this.
const LATE: Duration = Duration::from_millis(20);

/// How long a card that took nothing is left alone.
const AVOIDED: Duration = Duration::from_millis(200);

/// One thread's queue.
#[derive(Debug)]
pub struct Xdp {
    kernel: Udp,
    /// The kernel has packets to send.
    kernel_owes: bool,
    clock: Clock,
    outlet: Outlet,
    /// None in a queue that only sends.
    network: Option<Box<Network>>,
}

/// A way out by a ring.
#[derive(Debug)]
struct Outlet {
    sender: Sender,
    headers: Headers,
    known: NeighbourReader,
    /// Frames of a thread that only sends, when they were sent.
    back: Option<Consumer<Frame>>,
    clock: Clock,
    /// The kernel copies packets, and so takes them when it is told.
    copies: bool,
    /// Since when the card has not taken what is before this mark.
    late: Option<(u32, Instant)>,
    avoided_until: Option<Instant>,
    /// In the ring, and not flushed.
    waits: bool,
    sent: u64,
    dropped: u64,
}

/// What only the network thread has.
#[derive(Debug)]
struct Network {
    ports: Vec<Port>,
    /// Own address, then the groups.
    listens: Vec<SocketAddrV4>,
    heard: Heard,
    learns_from: Option<Vec<SocketAddr>>,
    joiner: Joiner,
    answers: Vec<(SocketAddr, Letter)>,
    /// For the other thread, which gets back what is at or behind this place.
    spare: Vec<Frame>,
    back: Option<(u64, Producer<Frame>)>,
    interface: u32,
    look_at: Instant,
    /// Until then naps are short.
    stamped_until: Instant,
    received: u64,
    damaged: u64,
    description: String,
    /// Last: what it gives to is closed before.
    _program: Program,
}

/// One queue of the card.
#[derive(Debug)]
struct Port {
    receiver: Receiver,
    done: Done,
    moments: NotBefore,
}

impl Xdp {
    /// Opens sockets and rings, and has the card's packets for them given to these.
    ///
    /// # Errors
    ///
    /// [`XdpError`]: what the kernel refused, with what to do.
    pub fn open(config: XdpConfig) -> Result<Self, XdpError> {
        Self::open_with(config, XdpOptions::default())
    }

    /// As [`Self::open`], with more options.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    pub fn open_with(config: XdpConfig, options: XdpOptions) -> Result<Self, XdpError> {
        open::open(config, options)
    }

    /// A second queue that sends from the same address and port, for another thread; it receives nothing.
    ///
    /// # Errors
    ///
    /// The process may open no more files; or `self` is itself a queue that only sends, or has one already.
    pub fn transmit_queue(&mut self) -> Result<Self, XdpError> {
        let network = self.network.as_mut().filter(|network| !network.spare.is_empty());
        let network = network.ok_or_else(|| {
            io::Error::other("only the receiving queue can create a transmit queue, and only one")
        })?;
        let spare = core::mem::take(&mut network.spare);
        let (give, back) = RingBuffer::new(spare.len());
        let first = spare.iter().map(Frame::place).min().unwrap_or(u64::MAX);
        network.back = Some((first, give));
        let sender = ffi::sibling(&self.outlet.sender, (network.interface, 0), spare)?;
        let Outlet { headers, clock, copies, .. } = &self.outlet;
        let known = (headers.clone(), network.heard.reader());
        let outlet = Outlet { back: Some(back), ..Outlet::new(sender, known, *clock, *copies) };
        let kernel = self.kernel.transmit_queue()?;
        Ok(Self { kernel, kernel_owes: false, clock: self.clock, outlet, network: None })
    }

    /// See [`Udp::memberships`].
    ///
    /// # Errors
    ///
    /// [`XdpError`] when the process may open no more files.
    pub fn memberships(&self) -> Result<Memberships, XdpError> {
        Ok(self.kernel.memberships()?)
    }

    /// What ends [`Queue::wait`] from another thread.
    #[must_use]
    pub fn waker(&self) -> Waker {
        self.kernel.waker()
    }

    /// The address that packets leave from.
    #[must_use]
    pub fn own(&self) -> SocketAddr {
        self.kernel.own()
    }

    /// The sockets beside the rings.
    #[must_use]
    pub fn kernel(&self) -> &Udp {
        &self.kernel
    }

    /// For the operator: interface, who copies, queues; empty for a queue that only sends.
    #[must_use]
    pub fn description(&self) -> &str {
        self.network.as_ref().map_or("", |network| &network.description)
    }
}

impl Outlet {
    fn new(
        sender: Sender,
        (headers, known): (Headers, NeighbourReader),
        clock: Clock,
        copies: bool,
    ) -> Self {
        Self {
            sender,
            headers,
            known,
            back: None,
            clock,
            copies,
            late: None,
            avoided_until: None,
            waits: false,
            sent: 0,
            dropped: 0,
        }
    }

    /// Takes a packet for `to`, if its receiver was heard.
    #[inline]
    fn take(
        &mut self,
        to: SocketAddr,
        payload: crate::net::Payload,
        head: &[u8],
        tail: &[u8],
    ) -> bool {
        let SocketAddr::V4(to) = to else { return false };
        let ip = *to.ip();
        let mac =
            if ip.is_multicast() { Some(MacAddress::of_group(ip)) } else { self.known.find(ip) };
        let Some(mac) = mac.filter(|_| to.port() != 0) else { return false };
        let mut headers = [0; HEADERS_MAX];
        let len = self.headers.write(mac, to, payload, &mut headers);
        let parts = [&headers[..len], head, tail];
        if self.avoided_until.is_some() && !self.may_again() {
            return false;
        }
        if !self.sender.put(parts) {
            self.flush();
            while let Some(Ok(frame)) = self.back.as_mut().map(Consumer::pop) {
                self.sender.take_back(frame);
            }
            if !self.sender.put(parts) {
                return false;
            }
        }
        self.waits = true;
        true
    }

    #[inline]
    fn flush(&mut self) {
        if core::mem::take(&mut self.waits) {
            let (count, left) = self.sender.flush();
            self.sent += u64::from(count);
            if left > 0 && self.copies {
                self.give_up();
            } else if left > 0 && self.late.is_none() {
                self.late = Some((self.sender.mark(), self.clock.now()));
            }
        }
        if self.late.is_some() {
            self.look();
        }
    }

    /// Whether the card goes on.
    fn look(&mut self) {
        let Some((mark, since)) = self.late else { return };
        if self.sender.has_passed(mark) {
            self.late = None;
        } else if self.clock.now() >= since + LATE {
            self.give_up();
        }
    }

    /// X3.
    #[cold]
    fn give_up(&mut self) {
        let lost = u64::from(self.sender.spoil());
        (self.sent, self.dropped) = (self.sent.saturating_sub(lost), self.dropped + lost);
        let until =
            if self.sender.is_unbound() { Instant::MAX } else { self.clock.now() + AVOIDED };
        (self.late, self.avoided_until) = (None, Some(until));
    }

    #[cold]
    fn may_again(&mut self) -> bool {
        self.avoided_until = self.avoided_until.filter(|&until| self.clock.now() < until);
        self.avoided_until.is_none()
    }
}

impl Network {
    /// Frames that were sent go back to whose they are.
    fn reclaim(&mut self, outlet: &mut Outlet) {
        for port in &mut self.ports {
            port.done.each(|frame| match &mut self.back {
                // There is room for all that are its.
                Some((first, back)) if frame.place() >= *first => drop(back.push(frame)),
                _ => outlet.sender.take_back(frame),
            });
        }
    }

    fn receive(&mut self, now: Instant, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        let Self { ports, listens, heard, learns_from, joiner, answers, damaged, .. } = self;
        let mut handed_up = 0;
        for Port { receiver, moments, .. } in ports {
            // The moment of a burst is known when it is counted, which is before its first frame is read.
            let waiting = receiver.waiting().min(BURST);
            let read = if waiting == 0 { Read::Empty } else { Read::Packets(waiting) };
            let not_before = moments.of_burst(now, read);
            receiver.read(waiting, &mut |frame| {
                let Some(came) = parse(frame) else {
                    *damaged += 1;
                    return;
                };
                let to = match listens.iter().position(|&listens| listens == came.to) {
                    Some(0) => ArrivedAt::Own,
                    Some(place) => ArrivedAt::Group(u8::try_from(place - 1).unwrap_or(u8::MAX)),
                    None => return,
                };
                let from = came.from.into();
                if learns_from.as_ref().is_none_or(|direct| direct.contains(&from)) {
                    heard.hear(now, *came.from.ip(), came.mac);
                }
                let arrival = Arrival { from, to, not_before, bytes: came.bytes };
                let whole = joiner.hand_up(now, arrival, take);
                handed_up += whole.whole;
                if let Some(answer) = whole.answer.filter(|_| answers.len() < BURST) {
                    answers.push((from, answer));
                }
            });
        }
        heard.forget(now);
        self.received += handed_up as u64;
        handed_up
    }
}

impl Queue for Xdp {
    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        let Self { network, outlet, kernel, .. } = self;
        let Some(network) = network else { return 0 };
        let now = self.clock.now();
        network.reclaim(outlet);
        let mut received = network.receive(now, take);
        if now >= network.look_at {
            network.look_at = now + LOOK_EVERY;
            received += kernel.receive(take);
        }
        while let Some((to, answer)) = network.answers.pop() {
            kernel.send(to, &answer, &[]);
            kernel.flush();
        }
        received
    }

    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        self.send_all(&[to], head, tail) == 1
    }

    fn send_all(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        let Self { outlet, kernel, .. } = self;
        let payload = outlet.headers.payload(head, tail).filter(|_| !kernel.is_long(head, tail));
        let Some(payload) = payload else {
            self.kernel_owes = true;
            return kernel.send_all(to, head, tail);
        };
        let mut taken = 0;
        for &to in to {
            let by_ring = outlet.take(to, payload, head, tail);
            if !by_ring {
                self.kernel_owes = true;
            }
            taken += usize::from(by_ring || kernel.send(to, head, tail));
        }
        taken
    }

    fn flush(&mut self) {
        self.outlet.flush();
        if core::mem::take(&mut self.kernel_owes) {
            self.kernel.flush();
        }
    }

    fn wait(&mut self, for_at_most: Duration) {
        let for_at_most =
            if self.outlet.late.is_some() { for_at_most.min(NAP) } else { for_at_most }; // X3
        let Some(network) = &mut self.network else {
            return self.kernel.wait(for_at_most);
        };
        let end = self.clock.now().saturating_add(for_at_most);
        loop {
            let before = self.clock.now();
            let left = end.saturating_sub(before);
            let nap = if before < network.stamped_until { left.min(NAP) } else { left };
            let rings = network.ports.iter().map(|port| port.receiver.as_fd());
            let only_rings = self.kernel.wait_beside(rings, nap);
            if !only_rings {
                network.look_at = Instant::ZERO;
                return;
            }
            let mut came = false;
            for port in &mut network.ports {
                if port.receiver.waiting() == 0 {
                    port.moments.of_burst(before, Read::Empty);
                } else {
                    came = true;
                }
            }
            if came || nap == left {
                return;
            }
        }
    }

    /// A ring says of no packet when it came: a loop that has to know sleeps in short naps.
    fn stamp_arrivals(&mut self) {
        self.kernel.stamp_arrivals();
        if let Some(network) = &mut self.network {
            network.stamped_until = self.clock.now() + STAMPED_FOR;
        }
    }

    fn counters(&self) -> BackendCounters {
        let mut counters = self.kernel.counters();
        counters.sent += self.outlet.sent;
        counters.dropped_send += self.outlet.dropped;
        if let Some(network) = &self.network {
            counters.received += network.received;
            let lost: u64 = network.ports.iter().map(|port| port.receiver.lost()).sum();
            counters.dropped_receive += lost + network.damaged;
        }
        counters
    }

    /// How much went which way.
    fn details(&self, tell: &mut dyn FnMut(&'static str, u64)) {
        let by_kernel = self.kernel.counters();
        tell("rings_sent", self.outlet.sent);
        tell("rings_dropped", self.outlet.dropped);
        tell("sockets_sent", by_kernel.sent);
        if let Some(network) = &self.network {
            tell("rings_received", network.received);
            tell("sockets_received", by_kernel.received);
        }
    }
}
