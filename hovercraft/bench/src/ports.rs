//! A DPDK network between the nodes. Each node has two queues like a real node, and the client has one. All ports share
//! one in-process link.
//!
//! Unlike a NIC, the link copies frames between buffers. That adds two copies per frame to the whole operation, and
//! nothing to the leader's share.
//!
//! Invariants:
//! - P1. All addresses are resolved before the first step, so no packet waits for ARP.
//! - P2. A node keeps polling while bursts are full. Packets sent in one step are therefore received in the next, as in
//!   memory.

use core::net::{Ipv4Addr, SocketAddr};
use core::time::Duration;
use std::sync::OnceLock;

use anyhow::{Context as _, Result, anyhow, ensure};
use dataplane::backend::{Arrival, ArrivedAt, BackendCounters, Queue};
use dataplane::clock::Clock;
use dataplane::coalesce::{self, Coalescing};
use dataplane::dpdk::cable::{self, Plug, PlugConfig};
use dataplane::dpdk::packet::{BURST, Pool};
use dataplane::dpdk::port::{Device, PortConfig};
use dataplane::dpdk::queue::Pools;
use dataplane::dpdk::{Dpdk, DpdkConfig, Eal};
use dataplane::net::MacAddress;
use etherparse::PacketBuilder;
use r2p2::Instant;
use raft_core::ids::{NodeId, NodeSet};

use crate::machine::{Datagram, Inbox, Machine, Wire};
use crate::network::{Network, Passed, Rerun};
use crate::tape::Tape;
use crate::world::{CLIENT, GROUP, Shape, address};

/// Ordinary memory, no devices but the ports made here.
const EAL: &str = "-l 0 --no-huge -m 512 --no-pci --no-shconf --no-telemetry";
/// All hosts are on one subnet.
const PREFIX: u8 = 8;
/// Size of the shared buffer pool. Few buffers are in use at a time.
const BUFFERS: u32 = 16_000;
/// Bytes of a frame that a buffer takes.
const ROOM: u16 = 2_112;
/// Steps allowed for address resolution.
const MEETING: u32 = 1_000;
/// Attempts at address resolution.
const MEETINGS: u32 = 20;
/// Steps for the three capability probes.
const AGREEING: u32 = 8;

/// Minimum number of replays, so that the fastest sample of each iteration is not a preempted one.
const RERUNS_MIN: u32 = 5;

/// All ports.
#[derive(Debug)]
pub(crate) struct Ports {
    nodes: Vec<Node>,
    client: Coalescing<Port>,
    /// What the nodes' packets are told apart by, in order.
    addresses: Vec<SocketAddr>,
    /// The recipients of this step's packets, and those with packets to receive.
    sent: Sent,
    there: u16,
    /// Last, so that the ports are gone before it.
    wire: cable::Wire,
}

/// A queue with a frozen clock, so that negotiated coalescing never expires in a slow run.
#[derive(Debug)]
struct Port(Dpdk);

/// A node's queues.
#[derive(Debug)]
struct Node {
    network: Coalescing<Port>,
    application: Coalescing<Port>,
    plug: Plug,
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
struct Links<'a> {
    network: &'a mut Coalescing<Port>,
    application: &'a mut Coalescing<Port>,
    addresses: &'a [SocketAddr],
    sent: &'a mut Sent,
}

impl Queue for Port {
    fn now(&self) -> Instant {
        Instant::ZERO
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        self.0.receive(take)
    }

    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        self.0.send(to, head, tail)
    }

    fn send_all(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        self.0.send_all(to, head, tail)
    }

    fn flush(&mut self) {
        self.0.flush();
    }

    fn wait(&mut self, for_at_most: Duration) {
        self.0.wait(for_at_most);
    }

    fn counters(&self) -> BackendCounters {
        self.0.counters()
    }
}

impl Wire for Links<'_> {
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

impl Node {
    /// A turn of both halves; returns how many packets came. With an inbox they are noted there.
    #[inline]
    fn turn(
        &mut self,
        machine: &mut Machine,
        now: Instant,
        (addresses, sent): (&[SocketAddr], &mut Sent),
        mut note: Option<&mut Inbox>,
    ) -> usize {
        let came = self.network.receive_each(|arrival| {
            let group = matches!(arrival.to, ArrivedAt::Group(_));
            if let Some(inbox) = &mut note {
                inbox.push(arrival.from, group, &[arrival.bytes]);
            }
            machine.take(now, Datagram { from: arrival.from, group, bytes: arrival.bytes });
        });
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

    /// Puts a turn's frames into the port.
    fn feed(&self, frames: &[Vec<u8>]) {
        for frame in frames {
            assert!(self.plug.put(frame), "no free space for a recorded frame");
        }
    }

    /// Takes away what a turn sent.
    fn forget_sent(&self) {
        while self.plug.take().is_some() {}
    }
}

impl Network for Ports {
    const COUNTED: &str = "*Node::turn_counted*";

    fn open(shape: Shape) -> Result<Self> {
        let eal = eal()?;
        let pool = Pool::new(&eal, BUFFERS, ROOM, None)?;
        let mut wire = cable::Wire::new(pool.clone());
        let groups: &[_] = if shape.mode.is_multicast() { &[GROUP] } else { &[] };
        let addresses: Vec<_> = (0..usize::from(shape.nodes)).map(address).collect();
        let mut nodes = Vec::new();
        for &own in &addresses {
            let (mut network, plug) = queue(&eal, &mut wire, &pool, own, groups)?;
            let application = Port(network.transmit_queue()?);
            let network = Coalescing::new(Port(network));
            let application = network.sibling(application);
            nodes.push(Node { network, application, plug });
        }
        let (client, _) = queue(&eal, &mut wire, &pool, CLIENT, &[])?;
        let client = Coalescing::new(Port(client));
        let mut ports = Self { nodes, client, addresses, sent: Sent::default(), there: 0, wire };
        ports.meet()?;
        Ok(ports)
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
            while self.client.receive_each(|arrival| take(arrival.from, arrival.bytes)) > 0 {}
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

    /// The sum of each iteration's fastest time, minus the clock overhead. Feeding the frames is not counted.
    fn time(&mut self, place: usize, rerun: Rerun<'_>, rounds: u32) -> Duration {
        let (warm, measured) = (frames(place, rerun.warm), frames(place, rerun.measured));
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

    fn count(&mut self, place: usize, rerun: Rerun<'_>) {
        let (warm, measured) = (frames(place, rerun.warm), frames(place, rerun.measured));
        let mut machine = rerun.machine();
        self.again(place, &warm, |node, now, addresses| {
            node.turn(&mut machine, now, (addresses, &mut Sent::default()), None);
        });
        self.again(place, &measured, |node, now, addresses| {
            node.turn_counted(&mut machine, now, addresses);
        });
    }
}

impl Ports {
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
                    self.agree();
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
        turns: &[(Instant, Vec<Vec<u8>>)],
        mut turn: impl FnMut(&mut Node, Instant, &[SocketAddr]),
    ) {
        let node = &mut self.nodes[place];
        for (now, frames) in turns {
            node.feed(frames);
            turn(node, *now, &self.addresses);
            node.forget_sent();
        }
    }
}

/// A node's queue, the client's queue, and a function that carries the frames between them. The node has resolved the
/// client's address.
pub(crate) fn pair() -> Result<(Dpdk, Dpdk, impl FnMut())> {
    let eal = eal()?;
    let pool = Pool::new(&eal, BUFFERS, ROOM, None)?;
    let mut wire = cable::Wire::new(pool.clone());
    let (mut node, _) = queue(&eal, &mut wire, &pool, address(0), &[])?;
    let (mut client, _) = queue(&eal, &mut wire, &pool, CLIENT, &[])?;
    for _ in 0..MEETINGS {
        node.send(CLIENT, b"here", &[]);
        node.flush();
        let mut heard = 0;
        for _ in 0..MEETING {
            wire.settle();
            heard += client.receive(&mut |_| ()) + node.receive(&mut |_| ());
        }
        if heard > 0 {
            return Ok((node, client, move || _ = wire.settle()));
        }
    }
    Err(anyhow!("address resolution between two DPDK ports failed"))
}

/// EAL starts once in a process.
fn eal() -> Result<Eal> {
    static STARTED: OnceLock<Eal> = OnceLock::new();
    if let Some(eal) = STARTED.get() {
        return Ok(eal.clone());
    }
    let arguments: Vec<String> = EAL.split(' ').map(str::to_owned).collect();
    let eal = Eal::start(&arguments).context("--wire inproc")?;
    Ok(STARTED.get_or_init(|| eal).clone())
}

fn queue(
    eal: &Eal,
    wire: &mut cable::Wire,
    pool: &Pool,
    own: SocketAddr,
    groups: &[SocketAddr],
) -> Result<(Dpdk, Plug)> {
    let plug = wire.plug_in(PlugConfig::default())?;
    let device = Device::Plugged(plug.clone());
    let config = DpdkConfig {
        port: PortConfig { is_watched: false, ..PortConfig::new(device.clone()) },
        pools: Some(Pools { receive: pool.clone(), transmit: pool.clone() }),
        clock: Clock::start(),
        groups: groups.to_vec(),
        mac: Some(mac(own)?),
        ..DpdkConfig::new(own, PREFIX, device)
    };
    Ok((Dpdk::open(eal, config)?, plug))
}

fn mac(own: SocketAddr) -> Result<MacAddress> {
    let [a, b, c, d] = v4(own)?.octets();
    Ok(MacAddress([2, 0, a, b, c, d]))
}

fn v4(address: SocketAddr) -> Result<Ipv4Addr> {
    match address {
        SocketAddr::V4(address) => Ok(*address.ip()),
        SocketAddr::V6(_) => Err(anyhow!("{address}: not IPv4")),
    }
}

/// A tape's datagrams as the frames that they came in.
fn frames(place: usize, tape: &Tape) -> Vec<(Instant, Vec<Vec<u8>>)> {
    let own = address(place);
    let turn = |now, inbox: Vec<Datagram<'_>>| {
        let mut frames = Vec::new();
        for group in [true, false] {
            let to = if group { GROUP } else { own };
            let of_client =
                |datagram: &&Datagram<'_>| datagram.from == CLIENT && datagram.group == group;
            let packets = inbox.iter().filter(of_client).map(|datagram| datagram.bytes);
            frames
                .extend(coalesce::datagrams(packets).iter().map(|bytes| frame(CLIENT, to, bytes)));
        }
        for datagram in inbox.iter().filter(|datagram| datagram.from != CLIENT) {
            let to = if datagram.group { GROUP } else { own };
            frames.push(frame(datagram.from, to, datagram.bytes));
        }
        let frames: Result<Vec<_>> = frames.into_iter().collect();
        assert!(frames.is_ok(), "what came in a frame fits into one: {frames:?}");
        (now, frames.unwrap_or_default())
    };
    tape.turns().map(|(now, packets)| turn(now, packets.collect())).collect()
}

fn frame(from: SocketAddr, to: SocketAddr, payload: &[u8]) -> Result<Vec<u8>> {
    let (from_ip, to_ip) = (v4(from)?, v4(to)?);
    let to_mac = if to_ip.is_multicast() { MacAddress::of_group(to_ip) } else { mac(to)? };
    let builder = PacketBuilder::ethernet2(mac(from)?.0, to_mac.0)
        .ipv4(from_ip.octets(), to_ip.octets(), 64)
        .udp(from.port(), to.port());
    let mut frame = Vec::with_capacity(builder.size(payload.len()));
    builder.write(&mut frame, payload)?;
    ensure!(frame.len() <= ROOM.into(), "{} bytes", frame.len());
    Ok(frame)
}

/// The overhead between two clock reads.
fn time_of(clock: Clock) -> Duration {
    let look = || {
        let begin = clock.now();
        clock.now().saturating_sub(begin)
    };
    (0..1_000).map(|_| look()).min().unwrap_or_default()
}
