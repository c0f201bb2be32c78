//! Packets at random, as a cluster and its clients would send them, and damaged ones: for two implementations that must agree on each.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use hovercraft::middlebox::Routing;
use r2p2::header::Policy;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::run::{Difference, Implementation, Setup};
use crate::scene::{GROUP, Reign, SWITCH, client, finished, node, request, rest};
use crate::vector::Datagram;
use crate::words::words;
use hovercraft::middlebox::Settings;

/// Nodes have numbers up to this one.
const NODES: u8 = 9;
/// Clients, too.
const CLIENTS: u8 = 5;
/// Time decides nothing here: the two have clocks of their own.
const LONG: Duration = Duration::from_secs(3_600);

/// What was tried, by class of packet.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// How many packets of each.
    pub packets: BTreeMap<&'static str, u64>,
    /// How many packets left both, in all.
    pub left: u64,
}

/// Every class that a run has to have.
pub const CLASSES: [&str; 13] = [
    "order",
    "old order",
    "foreign order",
    "append",
    "append again",
    "ack",
    "foreign ack",
    "in system",
    "request",
    "long request",
    "read of any",
    "feedback",
    "damaged",
];

/// See the module.
#[derive(Debug)]
pub struct Source {
    random: SmallRng,
    reign: Reign,
    /// Last index appended.
    last: u64,
    /// Requests finished by each node.
    finished: [u32; NODES as usize + 1],
    id: u16,
}

/// Gives both the same packets, so many; the first difference ends it.
///
/// # Errors
///
/// The [`Difference`], or what an implementation says.
pub fn differ(
    seed: u64,
    packets: u64,
    one: &mut impl Implementation,
    other: &mut impl Implementation,
) -> Result<Tally> {
    let setup = setup();
    one.start(SWITCH, &setup)?;
    other.start(SWITCH, &setup)?;
    let (mut source, mut tally) = (Source::new(seed), Tally::default());
    for number in 0..packets {
        let (class, packet) = if number == 0 { source.first() } else { source.next() };
        *tally.packets.entry(class).or_default() += 1;
        let wanted = one.take(&packet)?;
        let left = other.take(&packet)?;
        tally.left += left.len() as u64;
        Difference::between(&wanted, left, || {
            let place = usize::try_from(number).unwrap_or(usize::MAX);
            (place, format!("{class}: in {packet}  # {}", words(&packet.bytes)))
        })
        .with_context(|| format!("seed {seed}"))?;
    }
    Ok(tally)
}

fn setup() -> Setup {
    let settings = Settings {
        group: Some(GROUP),
        limit: 20,
        resync: LONG,
        expiry: LONG,
        servers: (1..=3).map(node).collect(),
        routing: Routing::Rotation,
        slots: 1,
    };
    let members = (1..=NODES).map(|id| (id, node(id))).collect();
    let hosts = (1..=NODES).map(node).chain((1..=CLIENTS).map(client)).collect();
    Setup { settings: Some(settings), members, hosts }
}

impl Source {
    /// The same packets for the same seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let random = SmallRng::seed_from_u64(seed);
        Self { random, reign: Reign::of(3), last: 9, finished: [0; NODES as usize + 1], id: 0 }
    }

    fn one_in(&mut self, many: u32) -> bool {
        self.random.random_range(0..many) == 0
    }

    /// An order that claims the switch. If the foreign cluster came first, it would keep the switch until it is silent for a
    /// second, which happens in real time and never in the software switch's virtual time.
    fn first(&self) -> (&'static str, Datagram) {
        ("order", datagram(node(self.reign.leader), self.reign.order()))
    }

    fn next(&mut self) -> (&'static str, Datagram) {
        let (class, from, mut bytes) = self.packet();
        if !self.one_in(8) {
            return (class, datagram(from, bytes));
        }
        // Behind a message's first bytes stands what some look at and others do not: who votes, and what is appended.
        let is_listed = class.ends_with("order") || class == "in system";
        let end = bytes.len().min(if is_listed { 9 } else { 80 });
        if self.one_in(4) && !is_listed {
            bytes.truncate(self.random.random_range(0..bytes.len()));
        } else {
            let at = self.random.random_range(0..end);
            // An append that becomes an order has no list of voters.
            let bit = if at == 9 { 0x40 } else { 1 << self.random.random_range(0..8) };
            bytes[at] ^= bit;
        }
        ("damaged", datagram(from, bytes))
    }

    fn packet(&mut self) -> (&'static str, SocketAddr, Vec<u8>) {
        match self.random.random_range(0..100_u32) {
            0..=1 => self.order(),
            2..=3 => ("old order", node(self.reign.leader), self.reign.order()),
            4 => {
                let other = Reign { cluster_id: 0xC2, term: 99, ..self.reign };
                ("foreign order", node(other.leader), other.order())
            }
            5..=24 => {
                self.last += 1;
                ("append", node(self.reign.leader), self.reign.append(self.last))
            }
            25..=27 if self.last > self.reign.base => {
                ("append again", node(self.reign.leader), self.reign.asks_again(self.last))
            }
            28..=57 => self.ack(),
            58..=60 => {
                let old = Reign { term: self.reign.term - 1, ..self.reign };
                ("foreign ack", node(2), old.ack(2, self.last, 1))
            }
            61..=62 => {
                let count = self.random.random_range(0..25);
                // A pipeline is told by its operator who serves: always the same.
                let serving = Reign { nodes: 3, leader: 1, ..self.reign };
                ("in system", node(1), serving.in_system(count))
            }
            63..=82 => self.request(),
            83..=87 => ("read of any", self.client(), request(Policy::Unrestricted, self.id(), 1)),
            _ => {
                let by = self.random.random_range(1..=3_u8);
                let count = &mut self.finished[usize::from(by)];
                *count = count.wrapping_add(self.random.random_range(0..4));
                ("feedback", node(by), finished(*count))
            }
        }
    }

    /// A new order of the same leader or another one, for as many voters as one likes.
    fn order(&mut self) -> (&'static str, SocketAddr, Vec<u8>) {
        let nodes = [3, 5, 7, 9][self.random.random_range(0..4)];
        let old = self.reign;
        let (term, number) =
            if self.one_in(2) { (old.term + 1, 1) } else { (old.term, old.number + 1) };
        let leader = self.random.random_range(1..=nodes);
        let base = self.last;
        self.reign = Reign {
            term,
            number,
            leader,
            nodes,
            base,
            first: base + u64::from(self.one_in(3)),
            ..old
        };
        ("order", node(leader), self.reign.order())
    }

    fn ack(&mut self) -> (&'static str, SocketAddr, Vec<u8>) {
        let by = self.random.random_range(1..=self.reign.nodes);
        let behind = self.random.random_range(0..3).min(self.last - self.reign.base);
        let (index, applied) = (self.last - behind, self.random.random_range(0..self.last));
        ("ack", node(by), self.reign.ack(by, index, applied))
    }

    fn request(&mut self) -> (&'static str, SocketAddr, Vec<u8>) {
        let policy = if self.one_in(4) { Policy::ReplicatedRead } else { Policy::Replicated };
        let (from, id) = (self.client(), self.id());
        match self.random.random_range(0..6_u32) {
            0 => ("long request", from, request(policy, id, 2)),
            1 => ("long request", from, rest(policy, id.wrapping_sub(1))),
            _ => ("request", from, request(policy, id, 1)),
        }
    }

    fn client(&mut self) -> SocketAddr {
        client(self.random.random_range(1..=CLIENTS))
    }

    fn id(&mut self) -> u16 {
        self.id = self.id.wrapping_add(1);
        self.id
    }
}

fn datagram(from: SocketAddr, bytes: Vec<u8>) -> Datagram {
    Datagram { from, to: SWITCH, bytes }
}
