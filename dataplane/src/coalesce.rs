//! Coalesces packets for the same address into one datagram, if the peer supports that (docs/internals/wire.md).
//!
//! [`Coalescing`] wraps any back end. Servers and clients use it. A switch, which counts the packets that pass it, does
//! not use it and therefore never receives coalesced datagrams. Only packets that are already queued at a flush are
//! coalesced, so no packet waits for another.
//!
//! ```no_run
//! use dataplane::backend::Queue;
//! use dataplane::coalesce::Coalescing;
//! use dataplane::udp::{Udp, UdpConfig};
//!
//! # fn main() -> Result<(), dataplane::error::BackendError> {
//! let server = "10.0.0.1:8000".parse().unwrap();
//! let mut queue = Coalescing::new(Udp::open(UdpConfig::new("10.0.0.9:0".parse().unwrap()))?);
//! queue.ask(queue.now(), None, &[server]); // in each loop iteration
//! queue.send(server, &[0xCC, 32], b"one");
//! queue.send(server, &[0xCC, 32], b"two"); // shares the datagram once the server has confirmed support
//! queue.flush();
//! # Ok(())
//! # }
//! ```
//!
//! Invariants:
//! - S1. Packets are coalesced only for a peer that has confirmed support in a handshake. The handshake uses datagrams
//!   of the maximum size, so it also tests the path. Packets to a multicast group are coalesced when every member has
//!   confirmed support.
//! - S2. Only the owner of an address can confirm support, because it must echo a cookie that was sent to that address.
//! - S3. Packets that a standard R2P2 program may receive are never coalesced. Long packets are coalesced only into
//!   jumbo datagrams (`coalesce/jumbo.rs`).
//! - S4. A reply is longer than its probe only if that echoes a cookie. Each handshake with a peer starts at most ten
//!   times per second.

use core::net::SocketAddr;
use core::time::Duration;

use crate::backend::{Arrival, ArrivedAt, BackendCounters, Instant, Queue};
use crate::peer_cache::PeerCache;
use crate::pieces::is_standard_r2p2;
use crate::timestamps::{Timestamp, Timestamps};

mod jumbo;
mod probes;
mod shared;

use jumbo::Jumbo;
use probes::{Probe, Probes, Size};
use shared::{Filling, PACKET_MIN, Shared, is_shared, packets};

/// The maximum size of a coalesced datagram. A probe of this size must arrive before coalescing starts.
const DATAGRAM_MAX: usize = 1_200;

/// The longest packet that is coalesced. Two such packets fit in one datagram.
const SHORT_MAX: usize = DATAGRAM_MAX / 2 - 4;

/// The longest packet of R2P2, and between nodes.
const PACKET_MAX: usize = 1_472;

/// The maximum size of a jumbo datagram, in bytes. It holds six full packets, and fits an MTU of 8,896 on IPv6.
pub const JUMBO_MAX: usize = 4 + 6 * (2 + PACKET_MAX);

/// The maximum number of probes that are handled per burst.
const PROBES_MAX: usize = 32;

/// The seconds after which a peer is probed again, and after which its confirmation expires.
const ASK_AGAIN: u64 = 20;
const FORGET: u64 = 60;

/// The intervals between checks for confirmations: while one is missing, and otherwise.
const CHECK_SOON: Duration = Duration::from_millis(5);
const CHECK_LATER: Duration = Duration::from_secs(1);

/// The pause between the first two probes. It doubles up to [`ASK_AGAIN`].
const ASK_SOON: Duration = Duration::from_millis(100);

/// A back end that coalesces packets. See the [module documentation](self).
#[derive(Debug)]
pub struct Coalescing<Q> {
    queue: Q,
    /// The peers that accept coalesced datagrams.
    takes: PeerCache,
    probes: Probes,
    unpacking: Unpacking,
    filling: Filling<DATAGRAM_MAX>,
    /// `None` unless the back end has jumbo frames.
    jumbo: Option<Box<Jumbo>>,
    /// The current time, read at most once between two flushes.
    now: Option<Instant>,
    asking: Asking,
    /// Packets delivered to the caller.
    received: u64,
}

/// The state of the receive path.
#[derive(Debug)]
struct Unpacking {
    /// The probes that are handled after the burst.
    came: Vec<(SocketAddr, Probe)>,
    /// The packets that the current burst has delivered.
    packets: usize,
    /// All packets that were not the first in their datagram.
    more: u64,
}

/// Coalesces packets for one address, and returns the datagrams. This is for tools that replay a recorded client.
#[must_use]
pub fn datagrams<'a>(packets: impl Iterator<Item = &'a [u8]>) -> Vec<Vec<u8>> {
    let (mut shared, mut datagrams) = (Shared::<DATAGRAM_MAX>::NEW, Vec::new());
    let mut leave = |shared: &mut Shared<DATAGRAM_MAX>| {
        datagrams.extend(shared.take().map(|(_, bytes, _)| bytes.to_vec()));
    };
    for packet in packets {
        if packet.len() > SHORT_MAX {
            leave(&mut shared);
        }
        if shared.is_empty() || !shared.put(packet, &[]) {
            leave(&mut shared);
            shared.begin(shared.to(), packet, &[]);
        }
    }
    leave(&mut shared);
    datagrams
}

/// The schedule for sending probes and checking their replies.
#[derive(Clone, Copy, Debug, Default)]
struct Asking {
    look_at: Instant,
    ask_at: Instant,
    in_vain: u32,
}

impl<Q: Queue> Coalescing<Q> {
    /// Wraps a back end.
    #[must_use]
    pub fn new(queue: Q) -> Self {
        let jumbo = queue.has_jumbo_frames().then(PeerCache::new);
        Self::with(queue, PeerCache::new(), jumbo)
    }

    /// Wraps another thread's queue that sends from the same address. Both share the table of peers.
    #[must_use]
    pub fn sibling<P: Queue>(&self, queue: P) -> Coalescing<P> {
        let jumbo = self.jumbo.as_ref().filter(|_| queue.has_jumbo_frames());
        Coalescing::with(queue, self.takes.clone(), jumbo.map(|jumbo| jumbo.takes.clone()))
    }

    fn with(queue: Q, takes: PeerCache, jumbo: Option<PeerCache>) -> Self {
        Self {
            queue,
            takes,
            probes: Probes::new(jumbo.is_some()),
            unpacking: Unpacking { came: Vec::with_capacity(PROBES_MAX), packets: 0, more: 0 },
            filling: Filling::new(),
            jumbo: jumbo.map(Jumbo::new),
            now: None,
            asking: Asking::default(),
            received: 0,
        }
    }

    /// The wrapped back end.
    pub fn inner(&self) -> &Q {
        &self.queue
    }

    /// Probes `members` periodically for coalescing support. Packets to a member are coalesced once it has confirmed
    /// support, and packets to `group` once all members have.
    ///
    /// A sender with many packets should call this in each loop iteration. Most calls only compare the time.
    #[inline]
    pub fn ask(&mut self, now: Instant, group: Option<SocketAddr>, members: &[SocketAddr]) {
        if now >= self.asking.look_at {
            self.look(now, group, members);
        }
        if let Some(jumbo) = self.jumbo.as_mut().filter(|jumbo| now >= jumbo.look_at) {
            jumbo.set_peers(members);
            jumbo.look(now, group, &mut self.probes, &mut self.queue);
        }
    }

    #[cold]
    fn look(&mut self, now: Instant, group: Option<SocketAddr>, members: &[SocketAddr]) {
        let takes = |member: &SocketAddr| {
            self.takes.of(now, *member).filter(|(takes, age)| *takes && *age < FORGET)
        };
        let all = !members.is_empty() && members.iter().all(|member| takes(member).is_some());
        let is_due = |member| takes(member).is_none_or(|(_, age)| age >= ASK_AGAIN);
        if let Some(group) = group {
            self.takes.set(now, group, all);
        }
        let asking = &mut self.asking;
        asking.look_at = now + if all { CHECK_LATER } else { CHECK_SOON };
        if !members.iter().any(is_due) {
            asking.in_vain = 0;
        } else if now >= asking.ask_at {
            let pause = ASK_SOON.saturating_mul(1 << asking.in_vain.min(8));
            asking.ask_at = now + pause.min(Duration::from_secs(ASK_AGAIN));
            asking.in_vain += 1;
            for &member in members {
                self.queue.send(member, self.probes.question(member, Size::Ordinary), &[]);
            }
            self.queue.flush();
        }
    }

    /// Sends a packet in a datagram of its own, even to peers that support coalescing. Use this for a retry, because
    /// coalescing may have caused the loss.
    pub fn send_alone(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        self.queue.send_all(to, head, tail)
    }

    /// Whether a packet may be coalesced (S1, S3).
    #[inline(always)]
    fn may_share(&mut self, to: &SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        let fits = (PACKET_MIN..=SHORT_MAX).contains(&(head.len() + tail.len()));
        let now = || *self.now.get_or_insert_with(|| self.queue.now());
        fits && !is_standard_r2p2(head) && self.takes.is_set(to, FORGET, now)
    }

    /// Whether a packet goes into a jumbo datagram.
    #[inline]
    fn is_for_jumbo(&mut self, to: &SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        let now = || *self.now.get_or_insert_with(|| self.queue.now());
        self.jumbo.as_ref().is_some_and(|jumbo| jumbo.accepts(to, [head, tail], now))
    }

    /// Like [`Queue::send_all`], if some of the destinations get jumbo datagrams.
    #[inline(never)]
    fn send_jumbo(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        let send = |to: &&SocketAddr| {
            let is_for_jumbo = self.is_for_jumbo(to, head, tail);
            let Some(jumbo) = self.jumbo.as_mut().filter(|_| is_for_jumbo) else {
                return self.send_ordinary(to, head, tail);
            };
            jumbo.filling.put(&mut self.queue, to, head, tail);
            true
        };
        to.iter().filter(send).count()
    }

    #[inline(always)]
    fn send_ordinary(&mut self, to: &SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        if !self.may_share(to, head, tail) {
            return self.queue.send(*to, head, tail);
        }
        self.filling.put(&mut self.queue, to, head, tail);
        true
    }

    /// Sent packets that were not the first in their jumbo datagram.
    fn jumbo_sent(&self) -> u64 {
        self.jumbo.as_ref().map_or(0, |jumbo| jumbo.filling.more_sent)
    }

    /// Ends the reading of a burst, and returns its number of packets.
    #[inline]
    fn end_burst(&mut self) -> usize {
        if !self.unpacking.came.is_empty() {
            self.answer();
        }
        let packets = core::mem::take(&mut self.unpacking.packets);
        self.received += packets as u64;
        packets
    }

    /// Handles the probes of a burst.
    #[cold]
    fn answer(&mut self) {
        while let Some((from, probe)) = self.unpacking.came.pop() {
            let (proven, answer) = self.probes.take(from, probe);
            match (proven, &self.jumbo) {
                (Some(Size::Ordinary), _) => {
                    self.takes.set(self.queue.now(), from, true);
                    self.asking.look_at = Instant::ZERO;
                }
                (Some(Size::Jumbo), Some(jumbo)) => jumbo.takes.set(self.queue.now(), from, true),
                _ => {}
            }
            if let Some(answer) = answer {
                self.queue.send(from, answer, &[]);
            }
        }
        self.queue.flush();
    }
}

impl Unpacking {
    /// Passes the packets of a datagram to `take`.
    #[inline(always)]
    fn unpack(&mut self, arrival: &Arrival<'_>, take: &mut impl FnMut(&Arrival<'_>)) {
        if is_shared(arrival.bytes) {
            return self.unpack_shared(arrival, take);
        }
        self.packets = self.packets.wrapping_add(1);
        take(arrival);
    }

    #[inline(never)]
    fn unpack_shared(&mut self, arrival: &Arrival<'_>, take: &mut impl FnMut(&Arrival<'_>)) {
        let mut arrival = *arrival;
        if let Some(probe) = Probe::parse(arrival.bytes).filter(|_| arrival.to == ArrivedAt::Own) {
            if self.came.len() < PROBES_MAX {
                self.came.push((arrival.from, probe));
            }
            return;
        }
        let mut count = 0;
        for bytes in packets(arrival.bytes) {
            count += 1;
            arrival.bytes = bytes;
            take(&arrival);
        }
        if count == 0 {
            // Deliver a malformed datagram unchanged, so that the caller counts it.
            count = 1;
            take(&arrival);
        }
        self.packets += count;
        self.more += count as u64 - 1;
    }
}

impl<Q: Queue> Queue for Coalescing<Q> {
    #[inline]
    fn now(&self) -> Instant {
        self.queue.now()
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        self.receive_each(|arrival| take(*arrival))
    }

    #[inline]
    fn receive_each(&mut self, mut take: impl FnMut(&Arrival<'_>)) -> usize {
        self.queue.receive_each(
            #[inline(always)]
            |it| self.unpacking.unpack(it, &mut take),
        );
        self.end_burst()
    }

    /// Also probes the [pinned peers](Queue::pin_peers) for jumbo datagrams.
    #[inline]
    fn receive_at(&mut self, now: Instant, mut take: impl FnMut(&Arrival<'_>)) -> usize {
        self.queue.receive_at(
            now,
            #[inline(always)]
            |it| self.unpacking.unpack(it, &mut take),
        );
        if let Some(jumbo) = self.jumbo.as_mut().filter(|jumbo| now >= jumbo.look_at) {
            jumbo.look(now, None, &mut self.probes, &mut self.queue);
        }
        self.end_burst()
    }

    #[inline(always)]
    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        if self.jumbo.is_some() {
            return self.send_jumbo(core::slice::from_ref(&to), head, tail) == 1;
        }
        self.send_ordinary(&to, head, tail)
    }

    #[inline]
    fn send_all(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        if self.jumbo.is_some() && to.iter().any(|to| self.is_for_jumbo(to, head, tail)) {
            return self.send_jumbo(to, head, tail);
        }
        if !to.iter().all(|to| self.may_share(to, head, tail)) {
            return self.queue.send_all(to, head, tail);
        }
        to.iter().for_each(|to| self.filling.put(&mut self.queue, to, head, tail));
        to.len()
    }

    #[inline(always)]
    fn flush(&mut self) {
        if !self.filling.is_empty() {
            self.filling.flush(&mut self.queue);
        }
        if let Some(jumbo) = self.jumbo.as_mut().filter(|jumbo| !jumbo.filling.is_empty()) {
            jumbo.filling.flush(&mut self.queue);
        }
        self.now = None;
        self.queue.flush();
    }

    fn wait(&mut self, for_at_most: Duration) {
        self.queue.wait(for_at_most);
    }

    fn stamp_arrivals(&mut self) {
        self.queue.stamp_arrivals();
    }

    fn enable_timestamps(&mut self) -> Timestamps {
        self.queue.enable_timestamps()
    }

    /// All packets of a datagram have its timestamp.
    fn receive_timestamped(
        &mut self,
        take: &mut dyn FnMut(Arrival<'_>, Option<Timestamp>),
    ) -> usize {
        self.queue.receive_timestamped(&mut |arrival, stamp| {
            self.unpacking.unpack(&arrival, &mut |packet| take(*packet, stamp));
        });
        self.end_burst()
    }

    fn pin_peers(&mut self, peers: &[SocketAddr]) {
        self.jumbo.iter_mut().for_each(|jumbo| jumbo.set_peers(peers));
        self.queue.pin_peers(peers);
    }

    fn moved_to(&self) -> Option<SocketAddr> {
        self.queue.moved_to()
    }

    /// A lost datagram counts as one dropped packet, however many packets it contained.
    fn counters(&self) -> BackendCounters {
        let mut counters = self.queue.counters();
        counters.received = self.received;
        counters.sent += self.filling.more_sent + self.jumbo_sent();
        counters
    }

    fn details(&self, report: &mut dyn FnMut(&'static str, u64)) {
        report("coalesced_received", self.unpacking.more);
        report("coalesced_sent", self.filling.more_sent + self.jumbo_sent());
        if self.jumbo.is_some() {
            report("jumbo_sent", self.jumbo_sent());
        }
        self.queue.details(report);
    }
}

#[cfg(test)]
mod tests;
