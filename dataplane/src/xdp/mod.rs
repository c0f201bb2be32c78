//! The AF_XDP back end. It exchanges datagrams through rings that it shares with the kernel, and the kernel keeps
//! control of the NIC.
//!
//! An XDP program redirects the packets for the node's port to the rings. All other traffic, including SSH and ARP,
//! goes to the kernel.
//!
//! The node also has its [`Udp`] sockets. They reserve the port, join the groups, and receive the packets that the
//! program does not redirect, such as IP fragments and local traffic. They also send to peers from which the rings have
//! received nothing yet, and the datagrams that are too long for their path. So a packet that cannot use the rings is
//! slower, but is not lost.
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
mod outlet;
mod program;
mod too_big;

use core::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use core::time::Duration;
use std::io;
use std::os::fd::AsFd as _;

use rtrb::{Producer, RingBuffer};

pub use open::{MTU_MAX, XdpConfig, XdpError, XdpOptions};

use self::ffi::{Done, Frame, Receiver};
use self::outlet::Outlet;
use self::program::Program;
use self::too_big::TooBig;
use crate::backend::{Arrival, ArrivedAt, BackendCounters, Instant, Queue};
use crate::clock::Clock;
pub use crate::interface::interface_number;
use crate::net::beside_kernel::{LearnedMacs, parse, parse_ipv6};
use crate::net::ipv6::is_ipv6;
use crate::net::{NarrowPaths, families};
use crate::not_before::{BURST, NotBefore, Read};
use crate::pieces::{Probe, Reassembler};
use crate::udp::{Memberships, Udp, Waker};

/// The interval at which the kernel's sockets are polled while the loop is busy with the rings.
const POLL_SOCKETS_EVERY: Duration = Duration::from_micros(100);

/// The longest sleep of a loop that needs precise arrival times.
const NAP: Duration = Duration::from_millis(1);

/// How long a request for precise arrival times stays in effect.
const STAMPED_FOR: Duration = Duration::from_secs(5);

/// One thread's queue on the AF_XDP back end.
#[derive(Debug)]
pub struct Xdp {
    kernel: Udp,
    /// The UDP sockets have packets to flush.
    sockets_need_flush: bool,
    clock: Clock,
    outlet: Outlet,
    paths: NarrowPaths,
    /// `None` in a transmit-only queue.
    network: Option<Box<Network>>,
}

/// The state that only the network thread has.
#[derive(Debug)]
struct Network {
    ports: Vec<Port>,
    listens: Listens,
    heard: Heard,
    learns_from: Option<Vec<SocketAddr>>,
    too_big: TooBig,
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

/// The node's addresses and groups in each family.
type Listens = (Vec<(SocketAddrV4, ArrivedAt)>, Vec<(SocketAddrV6, ArrivedAt)>);

/// The MAC addresses of IPv4 peers, and of IPv6 peers if the node has an IPv6 address.
type Heard = (LearnedMacs<Ipv4Addr>, Option<LearnedMacs<Ipv6Addr>>);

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
        let outlet = self.outlet.sibling(sender, back);
        let kernel = self.kernel.transmit_queue()?;
        let (clock, paths) = (self.clock, self.paths.clone());
        Ok(Self { kernel, sockets_need_flush: false, clock, outlet, paths, network: None })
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
                let learns =
                    |from| learns_from.as_ref().is_none_or(|direct| direct.contains(&from));
                let (from, to, bytes) =
                    if let Some(heard) = heard.1.as_mut().filter(|_| is_ipv6(frame)) {
                        let Some(came) = parse_ipv6(frame) else { return *damaged += 1 };
                        let Some(to) = listener(&listens.1, came.to) else { return };
                        if learns(came.from.into()) {
                            heard.learn(now, *came.from.ip(), came.mac);
                        }
                        (came.from.into(), to, came.bytes)
                    } else {
                        let Some(came) = parse(frame) else { return *damaged += 1 };
                        let Some(to) = listener(&listens.0, came.to) else { return };
                        if learns(came.from.into()) {
                            heard.0.learn(now, *came.from.ip(), came.mac);
                        }
                        (came.from.into(), to, came.bytes)
                    };
                let arrival = Arrival { from, to, not_before, bytes };
                let whole = reassembler.hand_up(now, arrival, take);
                handed_up += whole.whole;
                if let Some(answer) = whole.answer.filter(|_| answers.len() < BURST) {
                    answers.push((from, answer));
                }
            });
        }
        heard.0.forget(now);
        heard.1.iter_mut().for_each(|heard| heard.forget(now));
        self.received += handed_up as u64;
        handed_up
    }
}

#[inline]
fn listener<S: Copy + Eq>(listens: &[(S, ArrivedAt)], to: S) -> Option<ArrivedAt> {
    listens.iter().find(|(address, _)| *address == to).map(|&(_, at)| at)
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
        let is_due = now >= network.look_at;
        if is_due {
            // Before the rings, which may hold the retry for a reply that was too big.
            network.too_big.poll(now, &self.paths);
        }
        let mut received = network.receive(now, take);
        if is_due {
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
        let Self { outlet, kernel, paths, clock, .. } = self;
        let payload = outlet.payload(head, tail).filter(|_| !kernel.is_long(head, tail));
        let Some(payload) = payload else {
            self.sockets_need_flush = true;
            return kernel.send_all(to, head, tail);
        };
        let (mut taken, len) = (0, head.len() + tail.len());
        for &to in to {
            let is_too_big = paths.may_limit(len)
                && paths.payload_max(clock.now(), to.ip()).is_some_and(|max| len > max);
            let by_ring = !is_too_big && outlet.take(to, payload, head, tail);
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
        let for_at_most = if self.outlet.is_late() { for_at_most.min(NAP) } else { for_at_most }; // X3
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

    fn pin_peers(&mut self, peers: &[SocketAddr]) {
        let Some(network) = &mut self.network else { return };
        let (ipv4, ipv6) = families(peers);
        network.heard.0.pin(ipv4);
        if let Some(heard) = &mut network.heard.1 {
            heard.pin(ipv6);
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
            report("too_long_on_way", network.too_big.received);
        }
    }
}
