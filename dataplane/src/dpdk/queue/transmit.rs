//! The transmit path of one thread. It builds frames and queues them until the flush.
//!
//! The thread allocates a burst of buffers at a time, and writes headers and payload directly into them. It caches the
//! IPv4 headers of its destination hosts until the neighbour table changes. A short IPv4 payload for one destination is
//! copied and summed in one pass. Any other is summed once for all its destinations.
//!
//! Invariants:
//! - T1. No packet is sent twice. Each accepted packet is counted once, as sent or as dropped. A packet that waits for
//!   ARP or in the backlog is counted when it is sent or expires. `handed.rs` describes the one exception.
//! - T2. A flush terminates (see `outlet.rs`).
//! - T3. A buffer has one owner on every code path.
//! - T4. A short packet gives the same frame and the same counts on the fast path as on the general path.

use core::net::{SocketAddr, SocketAddrV4};
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use core::time::Duration;
use std::sync::Arc;

use super::outlet::{Backlog, Outlet};
use super::stacks::Writers;
use crate::backend::Instant;
use crate::capture::{Direction, Tap};
use crate::clock::Clock;
use crate::dpdk::packet::{Burst, Mbuf, Payload, Pool};
use crate::net::{
    Addressing, AddressingCounters, AddressingEvent, IPV4_HEADER_LEN, NarrowPaths, Refused,
};

/// The minimum size of a payload that is shared between destinations instead of copied. Sharing needs multi-segment
/// support. Measured per destination, a header with a reference takes 14 ns. A copy takes 17 to 26 ns for 64 to 512
/// bytes and 35 ns for 1,024 bytes, but uses one NIC descriptor instead of two.
const SHARED_MIN: usize = 512;

/// The longest payload for [`Sender::take_short`]. A longer one may be shared, and is summed faster with vectors.
const SHORT_MAX: usize = SHARED_MIN - 1;
const _: () = assert!(SHORT_MAX <= NarrowPaths::ALWAYS_FITS, "a short payload fits every path");

/// A bond in mode 802.3ad needs a transmit call at least every 100 ms, or its partner drops the links.
const LACP_INTERVAL: Duration = Duration::from_millis(20);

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
    /// How long a frame may wait in the backlog.
    pub(super) hold_for: Duration,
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
    backlog: Backlog,
    /// Whether any packet waits for address resolution, or in the backlog.
    holds_any: bool,
    /// Empty packets, which are allocated a burst at a time.
    spare: Burst,
    /// The length of `spare` at the last flush, for the network thread's metrics.
    spare_count: Arc<AtomicUsize>,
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
        let SenderParts { outlet, pool, writers, offload, shares, uses_lacp, hold_for, clock } =
            parts;
        let lacp_at = uses_lacp.then_some(Instant::ZERO);
        let output = Output { outlet, pool, at_once: Burst::default(), tap: None };
        let (burst, spare, backlog) = (Burst::default(), Burst::default(), Backlog::new(hold_for));
        Self {
            output,
            writers,
            offload,
            shares,
            lacp_at,
            burst,
            backlog,
            holds_any: false,
            spare,
            spare_count: Arc::default(),
            clock,
            sent: 0,
            dropped: 0,
        }
    }

    /// Queues one packet whose payload has at most [`Self::short_max`] bytes. If its destination is not resolved or no
    /// buffer is free, this counts nothing and returns false. The caller then uses [`Self::take_as`] (T4).
    #[inline(never)]
    pub(super) fn take_short(&mut self, to: SocketAddrV4, head: &[u8], tail: &[u8]) -> bool {
        let Some(ipv4) = &mut self.writers.ipv4 else { return false };
        let Some(mut packet) = self.spare.pop_or_allocate(&self.output.pool) else { return false };
        let written = packet.write(
            #[inline(always)]
            |out| ipv4.write_frame(to, [head, tail], out).ok_or(()),
        );
        if written.is_ok() {
            ask_checksums(&mut packet, self.offload, ipv4);
            self.queue(packet, None);
        }
        written.is_ok()
    }

    /// The longest payload for [`Self::take_short`].
    pub(super) fn short_max(&self) -> usize {
        self.writers.ipv4.as_ref().map_or(0, |ipv4| ipv4.payload_max().min(SHORT_MAX))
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
        let copied = if shared.is_some() { [&[][..]; 2] } else { [head, tail] };
        let mut refusals = 0;
        for to in to {
            let spare = self.spare.pop_or_allocate(&self.output.pool);
            let (Some(ipv4), Some(mut packet)) = (&mut self.writers.ipv4, spare) else {
                (self.dropped, refusals) = (self.dropped + 1, refusals + 1);
                continue;
            };
            let built = build(
                &mut packet,
                #[inline(always)]
                |out| ipv4.write_as(from, *to, payload, out),
                copied,
            );
            if let Err(refused) = built {
                let is_held =
                    refused.is_some() && ipv4.hold_as(self.clock.now(), (from, *to), head, tail);
                self.holds_any |= is_held;
                self.dropped += u64::from(!is_held);
                refusals += usize::from(!is_held);
                continue;
            }
            ask_checksums(&mut packet, self.offload, ipv4);
            self.queue(packet, shared.as_ref());
        }
        to.len() - refusals
    }

    /// Like [`Self::take_as`], for IPv6 addresses.
    pub(super) fn take_ipv6(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        let ipv6 = self.writers.ipv6.as_mut();
        let Some(payload) = ipv6.and_then(|ipv6| ipv6.payload(head, tail, to.len())) else {
            self.dropped += to.len() as u64;
            return 0;
        };
        let shared = self.shared(to.len(), head, tail);
        let copied = if shared.is_some() { [&[][..]; 2] } else { [head, tail] };
        let take = |to: &&SocketAddr| {
            let (Some(ipv6), &&SocketAddr::V6(to)) = (&mut self.writers.ipv6, to) else {
                return false;
            };
            let Some(mut packet) = self.spare.pop_or_allocate(&self.output.pool) else {
                self.dropped += 1;
                return false;
            };
            if let Err(refused) = build(&mut packet, |out| ipv6.write(to, payload, out), copied) {
                let is_held = refused.is_some() && ipv6.hold(self.clock.now(), to, head, tail);
                self.holds_any |= is_held;
                self.dropped += u64::from(!is_held);
                return is_held;
            }
            self.queue(packet, shared.as_ref());
            true
        };
        to.iter().filter(take).count()
    }

    /// Queues a frame for the flush.
    #[inline(always)]
    fn queue(&mut self, mut packet: Mbuf, shared: Option<&Payload>) {
        if let Some(shared) = shared {
            packet.attach(shared);
        }
        if self.output.tap.is_some() {
            packet = self.capture(packet, shared);
        }
        if let Err(packet) = self.burst.push(packet) {
            self.transmit_and_queue(packet);
        }
    }

    #[cold]
    fn capture(&mut self, packet: Mbuf, shared: Option<&Payload>) -> Mbuf {
        if let Some(tap) = &mut self.output.tap {
            let behind = shared.map_or(&[][..], Payload::bytes);
            tap.frame(self.clock.now(), Direction::Out, &[packet.first(), behind]);
        }
        packet
    }

    #[cold]
    fn transmit_and_queue(&mut self, packet: Mbuf) {
        self.transmit();
        let pushed = self.burst.push(packet);
        assert!(pushed.is_ok(), "a flush leaves nothing behind");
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

    /// Whether any frame waits for the flush.
    #[inline]
    pub(super) fn has_queued(&self) -> bool {
        !self.burst.is_empty()
    }

    /// Passes all queued frames to the device. Those that it does not accept go to the backlog.
    #[inline]
    pub(super) fn flush(&mut self) {
        if self.has_queued() {
            self.transmit();
        }
    }

    /// Like [`Self::flush`], if a frame is queued.
    pub(super) fn transmit(&mut self) {
        self.spare_count.store(self.spare.len(), Relaxed);
        if self.backlog.is_empty() {
            self.sent += self.output.outlet.offer(&mut self.burst) as u64;
        }
        if self.has_queued() {
            self.backlog.keep(&|| self.clock.now(), &mut self.output.outlet, &mut self.burst);
            self.holds_any |= self.has_backlog();
        }
    }

    /// Returns the spare buffers to the pool.
    pub(super) fn free_spare(&mut self) {
        self.spare.clear();
        self.spare_count.store(0, Relaxed);
    }

    pub(super) fn spare_count(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.spare_count)
    }

    /// Tries to send the backlog, before the queue closes.
    pub(super) fn finish(&mut self) {
        self.free_spare();
        self.backlog.finish(&|| self.clock.now(), &mut self.output.outlet);
    }

    /// Sends the frames that have waited: a bond's LACP frames, the backlog, and held packets whose next hop has been
    /// resolved. Returns at once if there are none.
    #[inline]
    pub(super) fn release(&mut self, now: Instant) {
        if self.may_release() {
            self.release_waiting(now);
        }
    }

    /// Whether [`Self::release`] may have work.
    #[inline]
    pub(super) fn may_release(&self) -> bool {
        self.holds_any || self.lacp_at.is_some()
    }

    fn release_waiting(&mut self, now: Instant) {
        if self.lacp_at.is_some_and(|due| now >= due)
            && let Outlet::Device(queue) = &mut self.output.outlet
        {
            self.lacp_at = Some(now + LACP_INTERVAL);
            queue.transmit_none();
        }
        if self.has_backlog() {
            // The caller's time precedes the processing of a burst.
            self.backlog.retry(self.clock.now(), &mut self.output.outlet);
        }
        let Self { output, writers, sent, dropped, .. } = self;
        writers.release(now, &mut |frame| {
            let is_sent = output.send(now, frame);
            *sent += u64::from(is_sent);
            *dropped += u64::from(!is_sent);
        });
        self.holds_any = self.has_backlog() || self.writers.holds_any();
    }

    /// Whether any packet waits for address resolution, or for the device.
    #[inline]
    pub(super) fn holds_any(&self) -> bool {
        self.holds_any
    }

    #[inline]
    pub(super) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// How long a frame may wait for the device.
    pub(super) fn hold_for(&self) -> Duration {
        self.backlog.hold_for()
    }

    /// The number of frames that the device did not accept at once.
    pub(super) fn deferred(&self) -> u64 {
        self.backlog.deferred
    }

    /// Sends a complete frame at once, without counting it. Returns false if it was dropped.
    pub(super) fn send_frame(&mut self, now: Instant, frame: &[u8]) -> bool {
        self.output.send(now, frame)
    }

    /// Sends as many frames from another thread as the device accepts now. The others stay in the burst.
    pub(super) fn send_handed(&mut self, burst: &mut Burst) -> usize {
        self.output.outlet.offer(burst)
    }

    /// The capture tap, if any.
    #[inline]
    pub(super) fn tap(&mut self) -> &mut Option<Tap> {
        &mut self.output.tap
    }

    /// The numbers of sent and dropped packets.
    pub(super) fn totals(&self) -> (u64, u64) {
        let given_up = self.counters().of(AddressingEvent::HeldExpired);
        (self.sent + self.backlog.sent, self.dropped + self.backlog.dropped + given_up)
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
            hold_for: self.backlog.hold_for(),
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
        let sent = self.outlet.insist(&mut self.at_once);
        self.at_once.clear();
        sent
    }
}

/// [`IPV4_HEADER_LEN`] in the type that the offload request uses.
#[allow(clippy::cast_possible_truncation, reason = "20")]
const IPV4_HEADER_BYTES: u8 = IPV4_HEADER_LEN as u8;

/// Requests the checksums that are offloaded.
#[inline(always)]
fn ask_checksums(packet: &mut Mbuf, offload: (bool, bool), ipv4: &Addressing) {
    if offload.0 || offload.1 {
        let l2 = u8::try_from(ipv4.ethernet_len()).unwrap_or(u8::MAX);
        packet.ask_checksums(offload, l2, IPV4_HEADER_BYTES);
    }
}

/// Writes a frame into a buffer. `headers` writes the headers, and returns their length.
#[inline(always)]
fn build<const N: usize>(
    packet: &mut Mbuf,
    headers: impl FnOnce(&mut [u8; N]) -> Result<usize, Refused>,
    [head, tail]: [&[u8]; 2],
) -> Result<(), Option<Refused>> {
    packet.write(
        #[inline(always)]
        |room| {
            let start = headers(room.first_chunk_mut().ok_or(None)?)?;
            let (for_head, rest) = room[start..].split_at_mut_checked(head.len()).ok_or(None)?;
            for_head.copy_from_slice(head);
            if !tail.is_empty() {
                rest.get_mut(..tail.len()).ok_or(None)?.copy_from_slice(tail);
            }
            // The parts fit in the buffer, so their sum cannot overflow.
            Ok(start.wrapping_add(head.len()).wrapping_add(tail.len()))
        },
    )
}
