//! The simulated network: its endpoints, packets in flight and faults.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::{BTreeMap, BinaryHeap};

use super::capture::{Capture, Event, Fate};
use super::inbox::{Endpoint, Packet};
use super::queue::PACKET_MAX;
use super::random::Random;
use super::weather::Weather;
use crate::backend::{Arrival, ArrivedAt, BackendCounters, Instant};

/// An in-memory network. See the [module documentation](super).
#[derive(Clone, Debug)]
pub struct SimNetwork {
    random: Random,
    weather: Weather,
    /// The maximum time between a packet and its duplicate. With `None`, their delays are independent.
    copies_within: Option<Duration>,
    now: Instant,
    endpoints: Vec<Endpoint>,
    by_address: BTreeMap<SocketAddr, EndpointId>,
    /// The directed links that drop packets, each with the shortest length that it drops.
    blocked: BTreeMap<(EndpointId, EndpointId), usize>,
    in_flight: BinaryHeap<Packet>,
    next_number: u64,
    spare: Vec<Vec<u8>>,
    capture: Capture,
    counters: SimCounters,
}

/// Identifies an endpoint of one [`SimNetwork`].
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct EndpointId(usize);

/// A delivered packet. Pass it to [`SimNetwork::recycle`] after use.
#[derive(Debug)]
pub struct Delivery {
    /// The receiver.
    pub to: EndpointId,
    packet: Packet,
}

/// Counts of packet copies by outcome. `sent + duplicated = delivered + overflowed + in flight`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct SimCounters {
    /// Copies sent. A multicast counts once per member.
    pub sent: u64,
    /// Duplicates created.
    pub duplicated: u64,
    /// Dropped by random loss.
    pub lost: u64,
    /// Dropped by a partition, or because a member's multicast reception is disabled.
    pub blocked: u64,
    /// Without a destination.
    pub unroutable: u64,
    /// Dropped at a full inbox.
    pub overflowed: u64,
    /// Delivered to endpoints.
    pub delivered: u64,
}

impl EndpointId {
    /// The endpoint's index, in the order of [`SimNetwork::add_endpoint`].
    #[must_use]
    pub fn place(self) -> usize {
        self.0
    }
}

impl Delivery {
    /// The packet as a back end would deliver it. `not_before` is its exact arrival time.
    #[must_use]
    pub fn arrival(&self) -> Arrival<'_> {
        self.packet.arrival()
    }
}

impl SimNetwork {
    /// Creates an empty network at time zero.
    ///
    /// # Panics
    ///
    /// Panics if a probability in `weather` exceeds one million ppm, or its minimum delay exceeds its maximum.
    #[must_use]
    pub fn new(seed: u64, weather: Weather) -> Self {
        weather.assert_possible();
        Self {
            random: Random::new(seed),
            weather,
            copies_within: None,
            now: Instant::ZERO,
            endpoints: Vec::new(),
            by_address: BTreeMap::new(),
            blocked: BTreeMap::new(),
            in_flight: BinaryHeap::new(),
            next_number: 0,
            spare: Vec::new(),
            capture: Capture::new(),
            counters: SimCounters::default(),
        }
    }

    /// Adds an endpoint with the address `own` that is a member of `groups` (at most 256).
    ///
    /// # Panics
    ///
    /// Panics if the address is in use.
    pub fn add_endpoint(&mut self, own: SocketAddr, groups: &[SocketAddr]) -> EndpointId {
        let id = EndpointId(self.endpoints.len());
        assert!(self.by_address.insert(own, id).is_none(), "{own} is taken");
        self.endpoints.push(Endpoint::new(own, groups));
        id
    }

    /// Sends a packet at `now` to an endpoint, or to every member of a group. A sender that is a member also receives
    /// it.
    ///
    /// # Panics
    ///
    /// Panics if `now` is earlier than the network's time.
    pub fn send(&mut self, now: Instant, from: EndpointId, to: SocketAddr, bytes: &[u8]) {
        let own = self.endpoints[from.0].own;
        self.send_as(now, (from, own), to, bytes);
    }

    /// Like [`Self::send`], but with another source address, as when a switch forwards a packet.
    ///
    /// # Panics
    ///
    /// Panics if `now` is earlier than the network's time.
    pub fn send_as(
        &mut self,
        now: Instant,
        from: (EndpointId, SocketAddr),
        to: SocketAddr,
        bytes: &[u8],
    ) {
        self.set_time(now);
        self.endpoints[from.0.0].counters.sent += 1;
        if let Some(&member) = self.by_address.get(&to) {
            self.send_copy(from, (member, ArrivedAt::Own), bytes);
            return;
        }
        let mut members = 0;
        for place in 0..self.endpoints.len() {
            if let Some(at) = self.endpoints[place].membership(to) {
                members += 1;
                self.send_copy(from, (EndpointId(place), at), bytes);
            }
        }
        if members == 0 {
            self.counters.unroutable += 1;
            self.capture.note(self.now, (from.0, None), Fate::Unroutable, bytes);
        }
    }

    /// Advances to `now`, and removes the earliest packet that is due at any running endpoint.
    ///
    /// # Panics
    ///
    /// Panics if `now` is earlier than the network's time.
    pub fn pop_due(&mut self, now: Instant) -> Option<Delivery> {
        self.advance_to(now);
        let waiting = |endpoint: &Endpoint| endpoint.waiting();
        let first = self.endpoints.iter().filter_map(waiting).min()?;
        let to = self.endpoints.iter().position(|endpoint| endpoint.waiting() == Some(first))?;
        self.pop_waiting(EndpointId(to))
    }

    /// Removes the oldest packet from one endpoint's inbox, without advancing the time.
    pub fn pop_waiting(&mut self, to: EndpointId) -> Option<Delivery> {
        let endpoint = &mut self.endpoints[to.0];
        endpoint.waiting()?;
        let packet = endpoint.inbox.pop_front()?;
        endpoint.counters.received += 1;
        self.counters.delivered += 1;
        self.capture.note(self.now, (packet.sender, Some(to)), Fate::Delivered, &packet.bytes);
        Some(Delivery { to, packet })
    }

    /// The due time of the next packet for [`Self::pop_due`], or `None` if no packet is queued or in flight. A packet
    /// for a paused endpoint counts only while it is in flight.
    #[must_use]
    pub fn next_due(&self) -> Option<Instant> {
        let waiting = self.endpoints.iter().filter_map(|e| e.waiting()).map(|(due, _)| due).min();
        let in_flight = self.in_flight.peek().map(|packet| packet.due);
        waiting.into_iter().chain(in_flight).min()
    }

    /// The due time of the last packet that is in flight to an endpoint.
    #[must_use]
    pub fn last_due(&self, to: EndpointId) -> Option<Instant> {
        self.in_flight.iter().filter(|packet| packet.to == to).map(|packet| packet.due).max()
    }

    /// Advances the time to `now`, and moves the packets that are due into the inboxes.
    ///
    /// # Panics
    ///
    /// Panics if `now` is earlier than the network's time.
    pub fn advance_to(&mut self, now: Instant) {
        self.set_time(now);
        while self.in_flight.peek().is_some_and(|packet| packet.due <= now) {
            let Some(packet) = self.in_flight.pop() else { return };
            let endpoint = &mut self.endpoints[packet.to.0];
            if endpoint.inbox.len() < endpoint.inbox_max {
                endpoint.inbox.push_back(packet);
                continue;
            }
            endpoint.counters.dropped_receive += 1;
            self.counters.overflowed += 1;
            let pair = (packet.sender, Some(packet.to));
            self.capture.note(packet.due, pair, Fate::Overflowed, &packet.bytes);
            self.spare.push(packet.bytes);
        }
    }

    /// Returns a packet's buffer for reuse.
    pub fn recycle(&mut self, delivery: Delivery) {
        self.spare.push(delivery.packet.bytes);
    }

    /// The network's virtual time.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.now
    }

    /// Limits the time between a packet and its duplicate from now on. Zero disables duplicates.
    pub fn set_copies_within(&mut self, within: Duration) {
        self.copies_within = Some(within);
    }

    /// Changes the fault model. Packets in flight keep their delays.
    ///
    /// # Panics
    ///
    /// Panics if `weather` is invalid, as [`Self::new`] does.
    pub fn set_weather(&mut self, weather: Weather) {
        weather.assert_possible();
        self.weather = weather;
    }

    /// Drops all packets sent from now on between two endpoints, in both directions, including multicast.
    pub fn partition(&mut self, a: EndpointId, b: EndpointId) {
        self.block(a, b);
        self.block(b, a);
    }

    /// Drops all packets sent from now on by `from` to `to`, including multicast.
    pub fn block(&mut self, from: EndpointId, to: EndpointId) {
        self.blocked.insert((from, to), 0);
    }

    /// Drops the packets above `bytes` from `from` to `to`, as a link with a small MTU does. A blocked link stays so.
    pub fn limit_size(&mut self, from: EndpointId, to: EndpointId, bytes: usize) {
        let shortest = self.blocked.entry((from, to)).or_insert(usize::MAX);
        *shortest = bytes.saturating_add(1).min(*shortest);
    }

    /// Ends [`Self::block`] and [`Self::limit_size`] for one direction of a link.
    pub fn unblock(&mut self, from: EndpointId, to: EndpointId) {
        self.blocked.remove(&(from, to));
    }

    /// Whether all packets from `from` to `to` are dropped.
    #[must_use]
    pub fn is_blocked(&self, from: EndpointId, to: EndpointId) -> bool {
        self.blocked.get(&(from, to)) == Some(&0)
    }

    /// Whether a member receives no multicast.
    #[must_use]
    pub fn is_deaf(&self, member: EndpointId) -> bool {
        self.endpoints[member.0].deaf
    }

    /// Cuts an endpoint off from all others.
    pub fn isolate(&mut self, endpoint: EndpointId) {
        for place in (0..self.endpoints.len()).filter(|&place| place != endpoint.0) {
            self.partition(endpoint, EndpointId(place));
        }
    }

    /// Disables or enables a member's reception of multicast packets that are sent from now on.
    pub fn set_deaf(&mut self, member: EndpointId, deaf: bool) {
        self.endpoints[member.0].deaf = deaf;
    }

    /// Removes all partitions, and enables multicast reception everywhere. Paused endpoints stay paused.
    pub fn heal(&mut self) {
        self.blocked.clear();
        for endpoint in &mut self.endpoints {
            endpoint.deaf = false;
        }
    }

    /// Pauses or resumes an endpoint. Packets wait in its inbox during the pause, and keep their arrival times.
    pub fn set_paused(&mut self, endpoint: EndpointId, paused: bool) {
        self.endpoints[endpoint.0].paused = paused;
    }

    /// Sets the capacity of an endpoint's inbox. Further packets are dropped. The default is 4,096.
    pub fn set_inbox_max(&mut self, endpoint: EndpointId, packets: usize) {
        self.endpoints[endpoint.0].inbox_max = packets;
    }

    /// Drops the packets in an endpoint's inbox, as when its process restarts at the same address.
    pub fn clear_inbox(&mut self, endpoint: EndpointId) {
        let dropped = core::mem::take(&mut self.endpoints[endpoint.0].inbox);
        self.counters.overflowed += dropped.len() as u64;
        self.spare.extend(dropped.into_iter().map(|packet| packet.bytes));
    }

    /// An endpoint's own address.
    #[must_use]
    pub fn address(&self, endpoint: EndpointId) -> SocketAddr {
        self.endpoints[endpoint.0].own
    }

    /// An endpoint's totals.
    #[must_use]
    pub fn endpoint_counters(&self, endpoint: EndpointId) -> BackendCounters {
        self.endpoints[endpoint.0].counters
    }

    /// The network's totals.
    #[must_use]
    pub fn counters(&self) -> SimCounters {
        self.counters
    }

    /// The number of packets that are in flight or in an inbox.
    #[must_use]
    pub fn undelivered(&self) -> usize {
        self.in_flight.len() + self.endpoints.iter().map(|e| e.inbox.len()).sum::<usize>()
    }

    /// A hash of all events. Equal runs have equal hashes (S1).
    #[must_use]
    pub fn trace(&self) -> u64 {
        self.capture.hash()
    }

    /// From now on the last `events` are kept for [`Self::captured`].
    pub fn capture(&mut self, events: usize) {
        self.capture.keep(events);
    }

    /// The events kept, oldest first.
    pub fn captured(&self) -> impl Iterator<Item = &Event> {
        self.capture.last()
    }

    fn set_time(&mut self, now: Instant) {
        assert!(now >= self.now, "time runs backwards: {now:?} after {:?}", self.now);
        self.now = now;
    }

    /// Sends one destination's copy. It draws the same random numbers whether or not the link is blocked.
    fn send_copy(
        &mut self,
        (from, address): (EndpointId, SocketAddr),
        (to, at): (EndpointId, ArrivedAt),
        bytes: &[u8],
    ) {
        let mut copies = self.weather.copies(&mut self.random);
        if let ([Some(first), Some(second)], Some(within)) = (copies, self.copies_within) {
            let behind = second.as_nanos().checked_rem(within.as_nanos());
            let behind = behind.and_then(|behind| u64::try_from(behind).ok());
            copies[1] = behind.map(|behind| first + Duration::from_nanos(behind));
        }
        let deaf = at != ArrivedAt::Own && self.endpoints[to.0].deaf;
        let pair = (from, Some(to));
        if deaf || self.blocked.get(&(from, to)).is_some_and(|&shortest| bytes.len() >= shortest) {
            self.counters.blocked += 1;
            self.capture.note(self.now, pair, Fate::Blocked, bytes);
            return;
        }
        if copies[0].is_none() {
            self.counters.lost += 1;
            self.capture.note(self.now, pair, Fate::Lost, bytes);
            return;
        }
        for (fate, delay) in [Fate::Sent, Fate::Duplicated].into_iter().zip(copies) {
            let Some(delay) = delay else { continue };
            self.counters.sent += u64::from(fate == Fate::Sent);
            self.counters.duplicated += u64::from(fate == Fate::Duplicated);
            self.capture.note(self.now, pair, fate, bytes);
            // All buffers have the maximum size, so that reuse for a longer packet does not reallocate.
            let spare = self.spare.pop();
            let mut buffer = spare.unwrap_or_else(|| Vec::with_capacity(PACKET_MAX));
            buffer.clear();
            buffer.extend_from_slice(bytes);
            let number = self.next_number;
            self.next_number += 1;
            self.in_flight.push(Packet {
                sender: from,
                from: address,
                at,
                to,
                due: self.now + delay,
                number,
                bytes: buffer,
            });
        }
    }
}
