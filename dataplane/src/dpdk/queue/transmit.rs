//! The transmit path of one thread. It builds frames and queues them until the flush.
//!
//! Invariants:
//! - T1. No packet is sent twice. Each accepted packet is counted once, as sent or as dropped. A packet that waits for
//!   ARP is counted when it is sent or expires.
//! - T2. A flush terminates. It retries at most [`TRIES`] times without progress.
//! - T3. A buffer has one owner on every code path. Frames that the device does not accept are freed here.

use core::net::{SocketAddr, SocketAddrV4};
use core::time::Duration;
use std::thread;

use rtrb::Producer;

use super::stacks::Writers;
use crate::backend::Instant;
use crate::capture::{Direction, Tap};
use crate::clock::Clock;
use crate::dpdk::packet::{Burst, Mbuf, Payload, Pool};
use crate::dpdk::port::TxQueue;
use crate::net::{
    AddressingCounters, AddressingEvent, HEADERS_MAX, IPV4_HEADER_LEN, Refused, ipv6,
};

/// The retries when a device accepts nothing. They give a NIC a few microseconds to drain, or a few time slices to a
/// ring's consumer on the same CPU.
const TRIES: u32 = 16;

/// The retries before the thread starts to yield between attempts.
const TRIES_SPINNING: u32 = 8;

/// The minimum size of a payload that is shared between destinations instead of copied. Sharing needs multi-segment
/// support. Measured per destination, a header with a reference takes 14 ns. A copy takes 17 to 26 ns for 64 to 512
/// bytes and 35 ns for 1,024 bytes, but uses one NIC descriptor instead of two.
const SHARED_MIN: usize = 512;

/// A bond in mode 802.3ad needs a transmit call at least every 100 ms, or its partner drops the links.
const LACP_INTERVAL: Duration = Duration::from_millis(20);

/// Where frames go.
#[derive(Debug)]
pub(super) enum Outlet {
    /// The thread's own queue on the device.
    Device(TxQueue),
    /// A ring to the network thread, because the device has too few queues.
    Handed(Producer<Mbuf>),
}

/// The arguments of [`Sender::new`].
#[derive(Debug)]
pub(super) struct SenderParts {
    pub(super) outlet: Outlet,
    pub(super) pool: Pool,
    pub(super) writers: Writers,
    /// Whether the IPv4 and UDP checksums are offloaded.
    pub(super) offload: (bool, bool),
    /// Whether the device accepts multi-segment packets.
    pub(super) shares: bool,
    /// Whether this thread must keep calling a bond for LACP.
    pub(super) uses_lacp: bool,
    pub(super) clock: Clock,
}

/// One thread's transmit state.
#[derive(Debug)]
pub(super) struct Sender {
    output: Output,
    writers: Writers,
    offload: (bool, bool),
    shares: bool,
    /// When the device is next called for LACP.
    lacp_at: Option<Instant>,
    /// Frames that wait for the flush.
    burst: Burst,
    clock: Clock,
    sent: u64,
    dropped: u64,
}

/// The resources for sending a complete frame.
#[derive(Debug)]
struct Output {
    outlet: Outlet,
    pool: Pool,
    /// For frames that do not wait for the flush.
    at_once: Burst,
    tap: Option<Tap>,
}

impl Sender {
    pub(super) fn new(parts: SenderParts) -> Self {
        let SenderParts { outlet, pool, writers, offload, shares, uses_lacp, clock } = parts;
        let lacp_at = uses_lacp.then_some(Instant::ZERO);
        let output = Output { outlet, pool, at_once: Burst::default(), tap: None };
        let burst = Burst::default();
        Self { output, writers, offload, shares, lacp_at, burst, clock, sent: 0, dropped: 0 }
    }

    /// Queues one packet for each IPv4 address in `to`, and returns how many were accepted. `from` overrides the source
    /// address.
    pub(super) fn take_as(
        &mut self,
        from: Option<SocketAddrV4>,
        to: &[SocketAddr],
        head: &[u8],
        tail: &[u8],
    ) -> usize {
        let ipv4 = self.writers.ipv4.as_mut();
        let Some(payload) = ipv4.and_then(|ipv4| ipv4.payload(head, tail, to.len())) else {
            self.dropped += to.len() as u64;
            return 0;
        };
        let shared = self.shared(to.len(), head, tail);
        let take = |to: &&SocketAddr| {
            let Some(ipv4) = &mut self.writers.ipv4 else { return false };
            let mut headers = [0; HEADERS_MAX];
            match ipv4.write_as(from, **to, payload, &mut headers) {
                Ok(len) => {
                    let ethernet_len = ipv4.ethernet_len();
                    let mut built = self.build(&headers[..len], shared.as_ref(), head, tail);
                    if let Some(packet) =
                        built.as_mut().filter(|_| self.offload.0 || self.offload.1)
                    {
                        let l2 = u8::try_from(ethernet_len).unwrap_or(u8::MAX);
                        packet.ask_checksums(self.offload, l2, IPV4_HEADER_BYTES);
                    }
                    self.queue(built, shared.as_ref())
                }
                Err(refused) => {
                    let is_held = refused == Refused::Unresolved
                        && ipv4.hold_as(self.clock.now(), (from, **to), head, tail);
                    self.dropped += u64::from(!is_held);
                    is_held
                }
            }
        };
        to.iter().filter(take).count()
    }

    /// Like [`Self::take_as`], for IPv6 addresses.
    pub(super) fn take_ipv6(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        let ipv6 = self.writers.ipv6.as_mut();
        let Some(payload) = ipv6.and_then(|ipv6| ipv6.payload(head, tail, to.len())) else {
            self.dropped += to.len() as u64;
            return 0;
        };
        let shared = self.shared(to.len(), head, tail);
        let take = |to: &&SocketAddr| {
            let (Some(ipv6), &&SocketAddr::V6(to)) = (&mut self.writers.ipv6, to) else {
                return false;
            };
            let mut headers = [0; ipv6::HEADERS_MAX];
            match ipv6.write(to, payload, &mut headers) {
                Ok(len) => self.queue(
                    self.build(&headers[..len], shared.as_ref(), head, tail),
                    shared.as_ref(),
                ),
                Err(refused) => {
                    let is_held = refused == Refused::Unresolved
                        && ipv6.hold(self.clock.now(), to, head, tail);
                    self.dropped += u64::from(!is_held);
                    is_held
                }
            }
        };
        to.iter().filter(take).count()
    }

    /// Queues a frame for the flush, or counts it as dropped if it could not be built.
    #[inline(always)]
    fn queue(&mut self, built: Option<Mbuf>, shared: Option<&Payload>) -> bool {
        let Some(packet) = built else {
            self.dropped += 1;
            return false;
        };
        if let Some(tap) = &mut self.output.tap {
            let behind = shared.map_or(&[][..], Payload::bytes);
            tap.frame(self.clock.now(), Direction::Out, &[packet.first(), behind]);
        }
        if let Err(packet) = self.burst.push(packet) {
            self.flush();
            let pushed = self.burst.push(packet);
            assert!(pushed.is_ok(), "a flush leaves nothing behind");
        }
        true
    }

    /// Builds a frame. Returns `None` if the pool is empty or its buffers are too small.
    #[inline(always)]
    fn build(
        &self,
        headers: &[u8],
        shared: Option<&Payload>,
        head: &[u8],
        tail: &[u8],
    ) -> Option<Mbuf> {
        let mut packet = self.output.pool.take()?;
        if !packet.append(headers) {
            return None;
        }
        match shared {
            Some(shared) => packet.attach(shared),
            None if packet.append(head) && packet.append(tail) => {}
            None => return None,
        }
        Some(packet)
    }

    /// Copies a payload to a buffer that all its packets refer to, if that is cheaper than a copy for each.
    #[inline(always)]
    fn shared(&self, packets: usize, head: &[u8], tail: &[u8]) -> Option<Payload> {
        if !self.shares || packets < 2 || head.len() + tail.len() < SHARED_MIN {
            return None;
        }
        let mut packet = self.output.pool.take()?;
        (packet.append(head) && packet.append(tail)).then(|| packet.share())
    }

    /// Passes all queued frames to the device, and drops those that it does not accept.
    pub(super) fn flush(&mut self) {
        if !self.burst.is_empty() {
            self.sent += transmit(&mut self.output.outlet, &mut self.burst);
            self.dropped += self.burst.clear() as u64;
        }
    }

    /// Sends the frames that have waited: a bond's LACP frames, and held packets whose next hop has been resolved.
    /// Returns at once if there are none.
    pub(super) fn release(&mut self, now: Instant) {
        if self.lacp_at.is_some_and(|due| now >= due)
            && let Outlet::Device(queue) = &mut self.output.outlet
        {
            self.lacp_at = Some(now + LACP_INTERVAL);
            queue.transmit_none();
        }
        if !self.holds_any() {
            return;
        }
        let Self { output, writers, sent, dropped, .. } = self;
        writers.release(now, &mut |frame| {
            let is_sent = output.send(now, frame);
            *sent += u64::from(is_sent);
            *dropped += u64::from(!is_sent);
        });
    }

    /// Whether any packet waits for address resolution.
    #[inline]
    pub(super) fn holds_any(&self) -> bool {
        self.writers.holds_any()
    }

    /// Sends a complete frame at once, without counting it. Returns false if it was dropped.
    pub(super) fn send_frame(&mut self, now: Instant, frame: &[u8]) -> bool {
        self.output.send(now, frame)
    }

    /// Sends as many frames from another thread as the device accepts now. The others stay in the burst.
    pub(super) fn send_handed(&mut self, burst: &mut Burst) -> usize {
        match &mut self.output.outlet {
            Outlet::Device(queue) => queue.transmit(burst),
            Outlet::Handed(ring) => hand(ring, burst),
        }
    }

    /// The capture tap, if any.
    pub(super) fn tap(&mut self) -> &mut Option<Tap> {
        &mut self.output.tap
    }

    /// The numbers of sent and dropped packets.
    pub(super) fn totals(&self) -> (u64, u64) {
        let given_up = self.counters().of(AddressingEvent::HeldExpired);
        (self.sent, self.dropped + given_up)
    }

    /// Whether the IPv4 and UDP checksums are offloaded.
    pub(super) fn offload(&self) -> (bool, bool) {
        self.offload
    }

    /// The counters for outgoing packets.
    pub(super) fn counters(&self) -> AddressingCounters {
        self.writers.counters()
    }

    /// Creates a sender with the same settings for another thread.
    pub(super) fn sibling(&self, outlet: Outlet, writers: Writers) -> Self {
        Self::new(SenderParts {
            outlet,
            pool: self.output.pool.clone(),
            writers,
            offload: self.offload,
            shares: self.shares,
            uses_lacp: false,
            clock: self.clock,
        })
    }
}

impl Output {
    fn send(&mut self, now: Instant, frame: &[u8]) -> bool {
        let Some(mut packet) = self.pool.take() else { return false };
        if !packet.append(frame) || self.at_once.push(packet).is_err() {
            return false;
        }
        if let Some(tap) = &mut self.tap {
            tap.frame(now, Direction::Out, &[frame]);
        }
        let sent = transmit(&mut self.outlet, &mut self.at_once) == 1;
        self.at_once.clear();
        sent
    }
}

/// [`IPV4_HEADER_LEN`] in the type that the offload request uses.
#[allow(clippy::cast_possible_truncation, reason = "20")]
const IPV4_HEADER_BYTES: u8 = IPV4_HEADER_LEN as u8;

/// Transmits a burst with bounded retries (T2), and returns the number of accepted frames.
fn transmit(outlet: &mut Outlet, burst: &mut Burst) -> u64 {
    let (mut taken, mut tries) = (0, 0);
    while !burst.is_empty() && tries <= TRIES {
        let count = match outlet {
            Outlet::Device(queue) => queue.transmit(burst),
            Outlet::Handed(ring) => hand(ring, burst),
        };
        taken += count as u64;
        tries = if count > 0 { 0 } else { tries + 1 };
        if tries > TRIES_SPINNING {
            thread::yield_now();
        }
    }
    taken
}

/// Passes frames to the network thread.
fn hand(ring: &mut Producer<Mbuf>, burst: &mut Burst) -> usize {
    let mut count = 0;
    while ring.slots() > 0 {
        let Some(frame) = burst.pop() else { break };
        let pushed = ring.push(frame);
        assert!(pushed.is_ok(), "the only producer can fill a free slot");
        count += 1;
    }
    count
}
