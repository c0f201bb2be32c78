//! The AF_XDP back end. It exchanges datagrams through rings that it shares with the kernel, and the kernel keeps
//! control of the NIC.
//!
//! An XDP program redirects the packets for the node's port to the rings. All other traffic, including SSH and ARP,
//! goes to the kernel.
//!
//! The node also has its [`Udp`] sockets. They reserve the port, join the groups, and receive the packets that the
//! program does not redirect, such as IP fragments and local traffic. They also send to peers from which the rings have
//! received nothing yet. So a packet that cannot use the rings is slower, but is not lost.
//! [`Xdp::details`](Queue::details) counts the packets on each path.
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
//! - X1. `not_before` is never later than a packet's arrival in the ring. A ring that was read to its end was empty.
//! - X2. Nothing is allocated after [`Xdp::open`] and [`Xdp::transmit_queue`].
//! - X3. A frame that the NIC does not consume within 20 ms is dropped and never arrives later (HC3c). The sockets then
//!   take over sending for a while.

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
use crate::net::beside_kernel::{Headers, LearnedMacs, parse};
use crate::net::{HEADERS_MAX, MacAddress, NeighbourReader};
use crate::not_before::{BURST, NotBefore, Read};
use crate::pieces::{Probe, Reassembler};
use crate::udp::{Memberships, Udp, Waker};

/// The interval at which the kernel's sockets are polled while the loop is busy with the rings.
const POLL_SOCKETS_EVERY: Duration = Duration::from_micros(100);

/// The longest sleep of a loop that needs precise arrival times.
const NAP: Duration = Duration::from_millis(1);

/// How long a request for precise arrival times stays in effect.
const STAMPED_FOR: Duration = Duration::from_secs(5);

/// The time limit for a zero-copy NIC, which consumes frames asynchronously.
const LATE: Duration = Duration::from_millis(20);

/// How long the sockets take over after the NIC has stalled.
const AVOIDED: Duration = Duration::from_millis(200);

/// One thread's queue on the AF_XDP back end.
#[derive(Debug)]
pub struct Xdp {
    kernel: Udp,
    /// The UDP sockets have packets to flush.
    sockets_need_flush: bool,
    clock: Clock,
    outlet: Outlet,
    /// `None` in a transmit-only queue.
    network: Option<Box<Network>>,
}

/// The transmit path through a ring.
#[derive(Debug)]
struct Outlet {
    sender: Sender,
    headers: Headers,
    known: NeighbourReader,
    /// Returns sent frames to a transmit-only thread.
    back: Option<Consumer<Frame>>,
    clock: Clock,
    /// Copy mode, in which the kernel consumes frames during the system call.
    copies: bool,
    /// A ring position that the NIC has not reached, and the time at which that was first seen.
    late: Option<(u32, Instant)>,
    avoided_until: Option<Instant>,
    /// The ring has frames that are not flushed yet.
    waits: bool,
    sent: u64,
    dropped: u64,
}

/// The state that only the network thread has.
#[derive(Debug)]
struct Network {
    ports: Vec<Port>,
    /// The node's address, followed by the groups.
    listens: Vec<SocketAddrV4>,
    heard: LearnedMacs,
    learns_from: Option<Vec<SocketAddr>>,
    reassembler: Reassembler,
    answers: Vec<(SocketAddr, Probe)>,
    /// The frames for the other thread. `back` returns the frames at or above its offset to that thread.
    spare: Vec<Frame>,
    back: Option<(u64, Producer<Frame>)>,
    interface: u32,
    look_at: Instant,
    /// Sleeps are short until this time.
    stamped_until: Instant,
    received: u64,
    damaged: u64,
    description: String,
    /// Declared last, so that the sockets are closed before the program is detached.
    _program: Program,
}

/// One NIC queue.
#[derive(Debug)]
struct Port {
    receiver: Receiver,
    done: Done,
    arrival_bound: NotBefore,
}

impl Xdp {
    /// Opens the sockets and rings, and attaches the XDP program that redirects packets to them.
    ///
    /// # Errors
    ///
    /// [`XdpError`] names the step that failed, and a remedy.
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

    /// Creates a transmit-only queue for another thread, with the same source address and port.
    ///
    /// # Errors
    ///
    /// Fails if the process cannot open more files, if `self` is transmit-only, or if it already has such a queue.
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
        Ok(Self { kernel, sockets_need_flush: false, clock: self.clock, outlet, network: None })
    }

    /// See [`Udp::memberships`].
    ///
    /// # Errors
    ///
    /// Fails if the process cannot open more files.
    pub fn memberships(&self) -> Result<Memberships, XdpError> {
        Ok(self.kernel.memberships()?)
    }

    /// Returns a handle that interrupts [`Queue::wait`] from another thread.
    #[must_use]
    pub fn waker(&self) -> Waker {
        self.kernel.waker()
    }

    /// The source address of sent packets.
    #[must_use]
    pub fn own(&self) -> SocketAddr {
        self.kernel.own()
    }

    /// The kernel UDP sockets that accompany the rings.
    #[must_use]
    pub fn kernel(&self) -> &Udp {
        &self.kernel
    }

    /// Describes the interface, the copy mode and the queues for the operator. Empty for a transmit-only queue.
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

    /// Queues a packet in the ring, if the MAC address for `to` is known.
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

    /// Checks whether the NIC makes progress.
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
        let lost = u64::from(self.sender.cancel());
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
    /// Returns sent frames to the threads that own them.
    fn reclaim(&mut self, outlet: &mut Outlet) {
        for port in &mut self.ports {
            port.done.each(|frame| match &mut self.back {
                // The ring has a slot for each of that thread's frames.
                Some((first, back)) if frame.place() >= *first => drop(back.push(frame)),
                _ => outlet.sender.take_back(frame),
            });
        }
    }

    fn receive(&mut self, now: Instant, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        let Self { ports, listens, heard, learns_from, reassembler, answers, damaged, .. } = self;
        let mut handed_up = 0;
        for Port { receiver, arrival_bound, .. } in ports {
            // The arrival bound depends on the burst's size, so count the frames before reading them.
            let waiting = receiver.waiting().min(BURST);
            let read = if waiting == 0 { Read::Empty } else { Read::Packets(waiting) };
            let not_before = arrival_bound.of_burst(now, read);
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
                    heard.learn(now, *came.from.ip(), came.mac);
                }
                let arrival = Arrival { from, to, not_before, bytes: came.bytes };
                let whole = reassembler.hand_up(now, arrival, take);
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
            network.look_at = now + POLL_SOCKETS_EVERY;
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
            self.sockets_need_flush = true;
            return kernel.send_all(to, head, tail);
        };
        let mut taken = 0;
        for &to in to {
            let by_ring = outlet.take(to, payload, head, tail);
            if !by_ring {
                self.sockets_need_flush = true;
            }
            taken += usize::from(by_ring || kernel.send(to, head, tail));
        }
        taken
    }

    fn flush(&mut self) {
        self.outlet.flush();
        if core::mem::take(&mut self.sockets_need_flush) {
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
                    port.arrival_bound.of_burst(before, Read::Empty);
                } else {
                    came = true;
                }
            }
            if came || nap == left {
                return;
            }
        }
    }

    /// Rings have no timestamps, so the loop gets precise arrival times by sleeping only briefly.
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

    /// Reports the packet counts of the rings and of the sockets.
    fn details(&self, report: &mut dyn FnMut(&'static str, u64)) {
        let by_kernel = self.kernel.counters();
        report("rings_sent", self.outlet.sent);
        report("rings_dropped", self.outlet.dropped);
        report("sockets_sent", by_kernel.sent);
        if let Some(network) = &self.network {
            report("rings_received", network.received);
            report("sockets_received", by_kernel.received);
        }
    }
}
