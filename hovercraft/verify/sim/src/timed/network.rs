//! Hosts on one switch. Each has a link with a rate and a drop-tail queue in each direction.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::BTreeMap;

use super::Setup;
use crate::cluster::{address, group};
use crate::random::Random;

/// Bytes around each UDP payload on an Ethernet.
const FRAMING: usize = 66;

/// One direction of a link.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Link {
    /// Its rate.
    pub bits_per_s: u64,
    /// What may wait for it. Further packets are dropped.
    pub queue_bytes: usize,
    /// From one end to the other.
    pub delay: Duration,
    /// Packets that the receiving host loses at random.
    pub loss_per_mille: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Packet {
    pub(super) from: SocketAddr,
    /// The place of a host: nodes first, then clients.
    pub(super) to: usize,
    pub(super) is_multicast: bool,
    pub(super) bytes: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
struct Queue {
    link: Link,
    /// When all that waits has left.
    free_at: Duration,
    bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct Host {
    address: SocketAddr,
    egress: Queue,
    ingress: Queue,
    is_unplugged: bool,
}

/// Where a packet will be next.
enum Hop {
    /// At the start of its sender's link, once the CPU is done with it.
    Egress(usize, SocketAddr, Vec<u8>),
    Switch(Packet),
    Host(Packet),
}

pub(super) struct Network {
    hosts: Vec<Host>,
    places: BTreeMap<SocketAddr, usize>,
    nodes: usize,
    /// By time, then in the order in which they were added.
    hops: BTreeMap<(Duration, u64), Hop>,
    added: u64,
    random: Random,
}

impl Queue {
    fn time_of(&self, bytes: usize) -> Duration {
        Duration::from_nanos(bytes as u64 * 8_000_000_000 / self.link.bits_per_s)
    }

    /// When a packet that comes now is at the other end; none if the queue is full.
    fn pass(&mut self, now: Duration, len: usize) -> Option<Duration> {
        if self.free_at > now + self.time_of(self.link.queue_bytes) {
            return None;
        }
        self.free_at = self.free_at.max(now) + self.time_of(len + FRAMING);
        self.bytes += (len + FRAMING) as u64;
        Some(self.free_at + self.link.delay)
    }
}

impl Network {
    pub(super) fn new(setup: &Setup) -> Self {
        let host = |address, link| {
            let queue = Queue { link, free_at: Duration::ZERO, bytes: 0 };
            Host { address, egress: queue, ingress: queue, is_unplugged: false }
        };
        let fast = Link { bits_per_s: 100 * setup.link.bits_per_s, ..setup.link };
        let nodes = (1..=setup.nodes).map(|id| host(address(id), setup.link));
        let clients = (0..setup.clients).map(|at| host(([10, 0, 2, 1], 4_000 + at).into(), fast));
        let hosts: Vec<_> = nodes.chain(clients).collect();
        Self {
            places: hosts.iter().map(|host| host.address).zip(0..).collect(),
            hosts,
            nodes: setup.nodes.into(),
            hops: BTreeMap::new(),
            added: 0,
            random: Random::new(setup.seed ^ 0x11E7),
        }
    }

    /// A host hands a packet to its link at a time that is not past.
    pub(super) fn send(&mut self, at: Duration, from: usize, to: SocketAddr, bytes: Vec<u8>) {
        self.add(at, Hop::Egress(from, to, bytes));
    }

    pub(super) fn next_event(&self) -> Duration {
        self.hops.first_key_value().map_or(Duration::MAX, |((at, _), _)| *at)
    }

    /// The next packet that has reached its host.
    pub(super) fn pop(&mut self, now: Duration) -> Option<Packet> {
        while self.next_event() <= now {
            let ((at, _), hop) = self.hops.pop_first()?;
            match hop {
                Hop::Egress(from, to, bytes) => self.leave(at, from, to, &bytes),
                Hop::Switch(packet) => {
                    let host = &mut self.hosts[packet.to];
                    let passed =
                        (!host.is_unplugged).then(|| host.ingress.pass(at, packet.bytes.len()));
                    let is_lost = self.random.below(1_000) < host.ingress.link.loss_per_mille;
                    if let Some(at) = passed.flatten().filter(|_| !is_lost) {
                        self.add(at, Hop::Host(packet));
                    }
                }
                Hop::Host(packet) => return Some(packet),
            }
        }
        None
    }

    fn leave(&mut self, now: Duration, from: usize, to: SocketAddr, bytes: &[u8]) {
        let host = &mut self.hosts[from];
        let Some(at) = host.egress.pass(now, bytes.len()).filter(|_| !host.is_unplugged) else {
            return;
        };
        let (from, is_multicast) = (host.address, to == group());
        let places = self.places.get(&to).map_or(0..0, |&place| place..place + 1);
        for to in if is_multicast { 0..self.nodes } else { places } {
            self.add(at, Hop::Switch(Packet { from, to, is_multicast, bytes: bytes.to_vec() }));
        }
    }

    fn add(&mut self, at: Duration, hop: Hop) {
        self.added += 1;
        self.hops.insert((at, self.added), hop);
    }

    pub(super) fn bytes_to(&self, place: usize) -> u64 {
        self.hosts[place].ingress.bytes
    }

    pub(super) fn set_loss(&mut self, per_mille: u64) {
        self.hosts.iter_mut().for_each(|host| host.ingress.link.loss_per_mille = per_mille);
    }

    pub(super) fn set_unplugged(&mut self, place: usize, is_unplugged: bool) {
        self.hosts[place].is_unplugged = is_unplugged;
    }
}
