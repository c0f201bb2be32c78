//! A network of real queues between the nodes. Each node has two queues like a real node, and the client has one. A
//! [`Fabric`] provides the queues and carries their packets: DPDK (`cables.rs`) or RDMA (`rings.rs`).
//!
//! Invariants:
//! - P1. All addresses are resolved before the first step, so no packet waits for ARP.
//! - P2. A node keeps polling while bursts are full. Packets sent in one step are therefore received in the next, as in
//!   memory.

use core::fmt::Debug;
use core::net::SocketAddr;
use core::time::Duration;

use anyhow::{Result, anyhow};
use dataplane::backend::{ArrivedAt, Queue};
use dataplane::clock::Clock;
use dataplane::coalesce::{self, Coalescing};
use r2p2::Instant;
use raft_core::ids::{NodeId, NodeSet};

use crate::machine::{Datagram, Inbox, Machine, Wire};
use crate::network::{Network, Passed, Rerun, with_replay};
use crate::shape::Shape;
use crate::tape::Tape;
use crate::world::{CLIENT, GROUP, World, address};

/// Steps allowed for address resolution.
pub(crate) const MEETING: u32 = 1_000;
/// Attempts at address resolution.
pub(crate) const MEETINGS: u32 = 20;
/// Steps for the three capability probes.
const AGREEING: u32 = 8;

/// Minimum number of replays, so that the fastest sample of each iteration is not a preempted one.
const RERUNS_MIN: u32 = 5;

/// The packets of a full burst.
const BURST: usize = 32;

/// A datagram's source, destination and bytes.
pub(crate) type Recorded = (SocketAddr, SocketAddr, Vec<u8>);

/// A back end, and the link between its queues.
pub(crate) trait Fabric: Debug + Sized {
    type Queue: Queue + Debug;

    /// Without multicast, the client's queue sends a copy to each node.
    const MULTICASTS: bool;

    fn new(addresses: &[SocketAddr]) -> Result<Self>;

    /// Opens a receiving and a transmit-only queue. The nodes are opened in order, and then the client.
    fn open(&mut self, own: SocketAddr, groups: &[SocketAddr]) -> Result<[Self::Queue; 2]>;

    /// Carries the packets in flight, and returns their number.
    fn settle(&mut self) -> usize;

    /// Makes a datagram arrive at the node at `place`.
    fn feed(ports: &mut Ports<Self>, place: usize, datagram: &Recorded);

    /// Discards what that node has sent.
    fn forget_sent(ports: &mut Ports<Self>, place: usize);
}

/// All ports.
#[derive(Debug)]
pub(crate) struct Ports<F: Fabric> {
    nodes: Vec<Node<F>>,
    client: Coalescing<F::Queue>,
    /// What the nodes' packets are told apart by, in order.
    addresses: Vec<SocketAddr>,
    /// The recipients of this step's packets, and those with packets to receive.
    sent: Sent,
    there: u16,
    /// Whether the client and the nodes put several packets into a datagram.
    coalesces: bool,
    /// Last, so that the ports are gone before it.
    pub(crate) wire: F,
}

/// A node's queues.
#[derive(Debug)]
struct Node<F: Fabric> {
    network: Coalescing<F::Queue>,
    application: Coalescing<F::Queue>,
    /// Whether the client's packets stand for multicast.
    gets_copies: bool,
}

/// What was sent in a step.
#[derive(Clone, Copy, Debug, Default)]
struct Sent {
    /// A bit for each node, by its place, and [`TO_CLIENT`].
    to: u16,
    packets: usize,
}

const TO_CLIENT: u16 = 1 << 15;
const TO_ALL: u16 = TO_CLIENT - 1;

/// Carries what one node sends.
struct Links<'a, Q> {
    network: &'a mut Coalescing<Q>,
    application: &'a mut Coalescing<Q>,
    addresses: &'a [SocketAddr],
    sent: &'a mut Sent,
}

impl<Q: Queue> Wire for Links<'_, Q> {
    fn to_nodes(&mut self, nodes: NodeSet, packet: &[u8]) {
        let mut to = [CLIENT; NodeId::MAX_NODES as usize];
        let mut count = 0;
        for node in nodes.iter() {
            let place = usize::from(node.number()) - 1;
            to[count] = self.addresses[place];
            self.sent.to |= 1 << place;
            count += 1;
        }
        self.sent.packets += self.network.send_all(&to[..count], packet, &[]);
    }

    fn to_client(&mut self, to: SocketAddr, packet: &[u8]) {
        self.sent.to |= TO_CLIENT;
        self.sent.packets += usize::from(self.network.send(to, packet, &[]));
    }

    fn answer(&mut self, to: SocketAddr, head: &[u8], payload: &[u8]) {
        self.sent.to |= TO_CLIENT;
        self.sent.packets += usize::from(self.application.send(to, head, payload));
    }

    fn network_done(&mut self) {
        self.network.flush();
    }
}

impl<F: Fabric> Node<F> {
    /// A turn of both halves; returns how many packets came. With an inbox they are noted there.
    #[inline]
    fn turn(
        &mut self,
        machine: &mut Machine,
        now: Instant,
        (addresses, sent): (&[SocketAddr], &mut Sent),
        mut note: Option<&mut Inbox>,
    ) -> usize {
        let came = self.network.receive_each(
            #[inline(always)]
            |arrival| {
                let is_copy = !F::MULTICASTS
                    && self.gets_copies
                    && arrival.from == CLIENT
                    && !r2p2::read_index::has_flag(arrival.bytes);
                let group = is_copy || matches!(arrival.to, ArrivedAt::Group(_));
                if let Some(inbox) = &mut note {
                    inbox.push(arrival.from, group, &[arrival.bytes]);
                }
                machine.take(now, Datagram { from: arrival.from, group, bytes: arrival.bytes });
            },
        );
        let (network, application) = (&mut self.network, &mut self.application);
        machine.end_turn(now, &mut Links { network, application, addresses, sent });
        self.application.flush();
        came
    }

    /// [`Self::turn`] under a separate name, which callgrind uses to select the counted part.
    #[inline(never)]
    fn turn_counted(&mut self, machine: &mut Machine, now: Instant, addresses: &[SocketAddr]) {
        self.turn(machine, now, (addresses, &mut Sent::default()), None);
    }
}

impl<F: Fabric> Network for Ports<F> {
    type Node = Machine;

    const COUNTED: &str = "*::turn_counted";

    fn open(shape: Shape) -> Result<Self> {
        let groups: &[_] = if shape.mode.is_multicast() { &[GROUP] } else { &[] };
        let addresses: Vec<_> = (0..usize::from(shape.nodes)).map(address).collect();
        let (mut wire, mut nodes) = (F::new(&addresses)?, Vec::new());
        for &own in &addresses {
            let [network, application] = wire.open(own, groups)?;
            let network = Coalescing::new(network);
            let application = network.sibling(application);
            nodes.push(Node { network, application, gets_copies: !groups.is_empty() });
        }
        let [client, _] = wire.open(CLIENT, &[])?;
        let client = Coalescing::new(client);
        let coalesces = shape.sessions == 0;
        let mut ports =
            Self { nodes, client, addresses, sent: Sent::default(), there: 0, coalesces, wire };
        ports.meet()?;
        Ok(ports)
    }

    fn start(&mut self, shape: Shape, id: u8, now: Instant) -> Result<Machine> {
        Machine::new(shape, id, now)
    }

    fn deliver(&mut self, _now: Instant) {
        let moved = self.wire.settle();
        // More frames mean that a network stack sent its own packets. Fewer mean that packets were coalesced.
        self.there = if moved <= self.sent.packets { self.sent.to } else { u16::MAX };
        self.sent = Sent::default();
    }

    fn is_idle(&self) -> bool {
        self.sent.packets == 0
    }

    fn waits_for(&self, place: usize) -> bool {
        self.there & (1 << place) != 0
    }

    fn turn(
        &mut self,
        place: usize,
        machine: &mut Machine,
        now: Instant,
        mut tape: Option<&mut Tape>,
    ) -> Passed {
        let (node, before) = (&mut self.nodes[place], self.sent.packets);
        let mut came = 0;
        loop {
            let mut noted = tape.is_some().then(Inbox::default);
            let sent = &mut self.sent;
            let burst = node.turn(machine, now, (&self.addresses, sent), noted.as_mut());
            came += burst as u64;
            if let (Some(tape), Some(noted)) = (&mut tape, noted) {
                tape.record(now, &noted);
            }
            if burst < BURST {
                return Passed { came, left: (self.sent.packets - before) as u64 };
            }
        }
    }

    fn client_takes(&mut self, take: &mut impl FnMut(SocketAddr, &[u8])) {
        if self.there & TO_CLIENT != 0 {
            self.poll_client(take);
        }
    }

    fn client_sends(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) {
        self.sent.packets += usize::from(self.client.send(to, head, tail));
        let place = self.addresses.iter().position(|&address| address == to);
        self.sent.to |= place.map_or(TO_ALL, |place| 1 << place);
    }

    fn client_done(&mut self) {
        self.client.flush();
    }

    fn time(world: World<Self>, batches: u64, rounds: u32) -> Result<Duration> {
        with_replay(world, batches, |ports, place, rerun| ports.time_replay(place, rerun, rounds))
    }

    fn count(world: World<Self>, batches: u64) -> Result<()> {
        with_replay(world, batches, Self::count_replay)
    }
}

impl<F: Fabric> Ports<F> {
    /// The sum of each iteration's fastest time, minus the clock overhead. Feeding the frames is not counted.
    fn time_replay(&mut self, place: usize, rerun: Rerun<'_>, rounds: u32) -> Duration {
        let [warm, measured] =
            [rerun.warm, rerun.measured].map(|it| datagrams(place, it, self.coalesces));
        let (clock, mut best) = (Clock::start(), vec![Duration::MAX; measured.len()]);
        for _ in 0..rounds.max(RERUNS_MIN) {
            let mut machine = rerun.machine();
            self.again(place, &warm, |node, now, addresses| {
                node.turn(&mut machine, now, (addresses, &mut Sent::default()), None);
            });
            let mut turns = best.iter_mut();
            self.again(place, &measured, |node, now, addresses| {
                let begin = clock.now();
                node.turn(&mut machine, now, (addresses, &mut Sent::default()), None);
                let took = clock.now().saturating_sub(begin);
                if let Some(best) = turns.next() {
                    *best = took.min(*best);
                }
            });
        }
        let of_clock = time_of(clock);
        best.iter().map(|time| time.saturating_sub(of_clock)).sum()
    }

    fn count_replay(&mut self, place: usize, rerun: Rerun<'_>) {
        let [warm, measured] =
            [rerun.warm, rerun.measured].map(|it| datagrams(place, it, self.coalesces));
        let mut machine = rerun.machine();
        self.again(place, &warm, |node, now, addresses| {
            node.turn(&mut machine, now, (addresses, &mut Sent::default()), None);
        });
        self.again(place, &measured, |node, now, addresses| {
            node.turn_counted(&mut machine, now, addresses);
        });
    }

    /// Passes the client's received packets to `take`.
    pub(crate) fn poll_client(&mut self, take: &mut impl FnMut(SocketAddr, &[u8])) {
        while self.client.receive_each(|arrival| take(arrival.from, arrival.bytes)) > 0 {}
    }

    /// Removes the queues of the first remaining node, for a node that owns them.
    #[cfg(feature = "dpdk")]
    pub(crate) fn take_first_node(&mut self) -> [Coalescing<F::Queue>; 2] {
        let node = self.nodes.remove(0);
        [node.network, node.application]
    }

    /// The receiving queue of each node and of the client, with its address.
    pub(crate) fn queues(
        &mut self,
    ) -> impl Iterator<Item = (SocketAddr, &mut Coalescing<F::Queue>)> {
        let nodes =
            self.addresses.iter().copied().zip(self.nodes.iter_mut().map(|node| &mut node.network));
        nodes.chain([(CLIENT, &mut self.client)])
    }

    /// Sends a packet from every host to every other, to resolve addresses (P1).
    fn meet(&mut self) -> Result<()> {
        let all: Vec<_> = self.addresses.iter().copied().chain([CLIENT]).collect();
        let mut queues: Vec<_> = self.nodes.iter_mut().map(|node| &mut node.network).collect();
        queues.push(&mut self.client);
        let mut heard = 0;
        // Packets that wait for ARP expire soon. That can be too soon under callgrind on a busy machine, so retry.
        for _ in 0..MEETINGS {
            for (queue, &own) in queues.iter_mut().zip(&all) {
                for &to in all.iter().filter(|&&to| to != own) {
                    queue.send(to, b"here", &[]);
                }
                queue.flush();
            }
            heard = 0;
            for _ in 0..MEETING {
                self.wire.settle();
                for queue in &mut queues {
                    heard += queue.receive(&mut |_| ());
                }
                if heard >= all.len() * (all.len() - 1) {
                    if self.coalesces {
                        self.agree();
                    }
                    return Ok(());
                }
            }
        }
        Err(anyhow!("address resolution failed: only {heard} of the all-to-all packets arrived"))
    }

    /// Negotiates packet coalescing between the client and the nodes.
    fn agree(&mut self) {
        for step in 0..AGREEING {
            self.client.ask(Duration::from_millis(10) * step, Some(GROUP), &self.addresses);
            self.wire.settle();
            for node in &mut self.nodes {
                node.network.receive(&mut |_| ());
            }
            self.client.receive(&mut |_| ());
        }
    }

    /// Replays a tape's iterations. Feeds each one's frames to the port and discards its output.
    fn again(
        &mut self,
        place: usize,
        turns: &[(Instant, Vec<Recorded>)],
        mut turn: impl FnMut(&mut Node<F>, Instant, &[SocketAddr]),
    ) {
        for (now, datagrams) in turns {
            datagrams.iter().for_each(|datagram| F::feed(self, place, datagram));
            turn(&mut self.nodes[place], *now, &self.addresses);
            F::forget_sent(self, place);
        }
    }
}

/// A tape's turns, with the packets as datagrams.
fn datagrams(place: usize, tape: &Tape, coalesces: bool) -> Vec<(Instant, Vec<Recorded>)> {
    let destination = |group| if group { GROUP } else { address(place) };
    let turn = |inbox: Vec<Datagram<'_>>| {
        let (mut recorded, is_shared) =
            (Vec::new(), |it: &Datagram<'_>| coalesces && it.from == CLIENT);
        for group in [true, false] {
            let packets =
                inbox.iter().filter(|it| is_shared(it) && it.group == group).map(|it| it.bytes);
            recorded.extend(
                coalesce::datagrams(packets)
                    .into_iter()
                    .map(|bytes| (CLIENT, destination(group), bytes)),
            );
        }
        let alone = inbox.iter().filter(|it| !is_shared(it));
        recorded.extend(alone.map(|it| (it.from, destination(it.group), it.bytes.to_vec())));
        recorded
    };
    tape.turns().map(|(now, packets)| (now, turn(packets.collect()))).collect()
}

/// The overhead between two clock reads.
pub(crate) fn time_of(clock: Clock) -> Duration {
    let look = || {
        let begin = clock.now();
        clock.now().saturating_sub(begin)
    };
    (0..1_000).map(|_| look()).min().unwrap_or_default()
}
