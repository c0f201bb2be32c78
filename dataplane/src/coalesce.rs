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
//! - S3. Long packets, and packets that a standard R2P2 program may receive, are never coalesced.
//! - S4. The reply to a probe is never longer than the probe. A peer is probed at most ten times per second.

use core::cell::Cell;
use core::net::SocketAddr;
use core::time::Duration;

use crate::backend::{Arrival, ArrivedAt, BackendCounters, Instant, Queue};
use crate::peer_cache::PeerCache;
use crate::pieces::is_standard_r2p2;
use crate::timestamps::{Timestamp, Timestamps};

mod probes;
mod shared;

use probes::{Probe, Probes};
use shared::{PACKET_MIN, Shared, is_shared, packets};

/// The maximum size of a coalesced datagram. A probe of this size must arrive before coalescing starts.
const DATAGRAM_MAX: usize = 1_200;

/// The longest packet that is coalesced. Two such packets fit in one datagram.
const SHORT_MAX: usize = DATAGRAM_MAX / 2 - 4;

/// The number of destinations that can have a partly filled datagram at the same time.
const FILLING: usize = 8;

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
    /// The probes of the current burst.
    came: Vec<(SocketAddr, Probe)>,
    filling: Box<[Shared; FILLING]>,
    /// The number of entries of `filling` that are in use.
    filled: usize,
    /// The entry that was evicted last. Entries are evicted in turn when all are in use.
    turn: usize,
    /// The current time, read at most once between two flushes.
    now: Option<Instant>,
    asking: Asking,
    /// Packets delivered to the caller.
    received: u64,
    /// Packets that were not the first in their datagram.
    more_received: u64,
    more_sent: u64,
}

/// Coalesces packets for one address, and returns the datagrams. This is for tools that replay a recorded client.
#[must_use]
pub fn datagrams<'a>(packets: impl Iterator<Item = &'a [u8]>) -> Vec<Vec<u8>> {
    let (mut shared, mut datagrams) = (Shared::NEW, Vec::new());
    let mut leave = |shared: &mut Shared| {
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
        Self::with(queue, PeerCache::new())
    }

    /// Wraps another thread's queue that sends from the same address. Both share the table of peers.
    #[must_use]
    pub fn sibling<P: Queue>(&self, queue: P) -> Coalescing<P> {
        Coalescing::with(queue, self.takes.clone())
    }

    fn with(queue: Q, takes: PeerCache) -> Self {
        Self {
            queue,
            takes,
            probes: Probes::new(),
            came: Vec::with_capacity(PROBES_MAX),
            filling: Box::new([const { Shared::NEW }; FILLING]),
            filled: 0,
            turn: 0,
            now: None,
            asking: Asking::default(),
            received: 0,
            more_received: 0,
            more_sent: 0,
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
                self.queue.send(member, self.probes.question(member), &[]);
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
    #[inline]
    fn may_share(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        let fits = (PACKET_MIN..=SHORT_MAX).contains(&(head.len() + tail.len()));
        if !fits || is_standard_r2p2(head) {
            return false;
        }
        let now = *self.now.get_or_insert_with(|| self.queue.now());
        self.takes.of(now, to).is_some_and(|(takes, age)| takes && age < FORGET)
    }

    /// Adds a packet to the datagram for its destination.
    fn fill(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        let begun = self.filling[..self.filled].iter().position(|shared| shared.to() == to);
        let place = match begun {
            Some(place) => place,
            None if self.filled < FILLING => {
                self.filled += 1;
                self.filled - 1
            }
            None => {
                self.turn = (self.turn + 1) % FILLING;
                self.turn
            }
        };
        if begun.is_none() || !self.filling[place].put(head, tail) {
            self.leave(place);
            self.filling[place].begin(to, head, tail);
        }
        true
    }

    /// Passes a datagram to the back end, unless it is empty.
    fn leave(&mut self, place: usize) {
        if let Some((to, bytes, count)) = self.filling[place].take() {
            self.more_sent += count - 1;
            self.queue.send(to, bytes, &[]);
        }
    }

    /// Reads a burst with `read`, and passes the packets of each datagram to `take`.
    #[inline(always)]
    fn unpack(
        &mut self,
        read: impl FnOnce(&mut Q, &mut dyn FnMut(Arrival<'_>)) -> usize,
        mut take: impl FnMut(&Arrival<'_>),
    ) -> usize {
        let Self { queue, came, more_received, .. } = self;
        let mut handed_up = 0;
        read(queue, &mut |mut arrival| {
            if !is_shared(arrival.bytes) {
                handed_up += 1;
                return take(&arrival);
            }
            let probe = Probe::parse(arrival.bytes).filter(|_| arrival.to == ArrivedAt::Own);
            if let Some(probe) = probe {
                if came.len() < PROBES_MAX {
                    came.push((arrival.from, probe));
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
            *more_received += count as u64 - 1;
            handed_up += count;
        });
        if !self.came.is_empty() {
            self.answer();
        }
        self.received += handed_up as u64;
        handed_up
    }

    /// Handles the probes of a burst.
    #[cold]
    fn answer(&mut self) {
        while let Some((from, probe)) = self.came.pop() {
            let (said, answer) = self.probes.take(from, probe);
            if said {
                self.takes.set(self.queue.now(), from, true);
                self.asking.look_at = Instant::ZERO;
            }
            if let Some(answer) = answer {
                self.queue.send(from, answer, &[]);
            }
        }
        self.queue.flush();
    }
}

impl<Q: Queue> Queue for Coalescing<Q> {
    fn now(&self) -> Instant {
        self.queue.now()
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        self.receive_each(|arrival| take(*arrival))
    }

    #[inline]
    fn receive_each(&mut self, take: impl FnMut(&Arrival<'_>)) -> usize {
        self.unpack(|queue, take| queue.receive(take), take)
    }

    #[inline]
    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        if self.may_share(to, head, tail) {
            self.fill(to, head, tail)
        } else {
            self.queue.send(to, head, tail)
        }
    }

    #[inline]
    fn send_all(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        if to.iter().all(|&to| self.may_share(to, head, tail)) {
            to.iter().filter(|&&to| self.fill(to, head, tail)).count()
        } else {
            self.queue.send_all(to, head, tail)
        }
    }

    fn flush(&mut self) {
        for place in 0..self.filled {
            self.leave(place);
        }
        (self.filled, self.now) = (0, None);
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
        let current = Cell::new(None);
        self.unpack(
            |queue, unpack| {
                queue.receive_timestamped(&mut |arrival, stamp| {
                    current.set(stamp);
                    unpack(arrival);
                })
            },
            |arrival| take(*arrival, current.get()),
        )
    }

    fn pin_peers(&mut self, peers: &[SocketAddr]) {
        self.queue.pin_peers(peers);
    }

    fn moved_to(&self) -> Option<SocketAddr> {
        self.queue.moved_to()
    }

    /// A lost datagram counts as one dropped packet, however many packets it contained.
    fn counters(&self) -> BackendCounters {
        let mut counters = self.queue.counters();
        counters.received = self.received;
        counters.sent += self.more_sent;
        counters
    }

    fn details(&self, report: &mut dyn FnMut(&'static str, u64)) {
        report("coalesced_received", self.more_received);
        report("coalesced_sent", self.more_sent);
        self.queue.details(report);
    }
}

#[cfg(test)]
mod tests;
