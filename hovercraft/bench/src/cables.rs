//! DPDK ports that share one in-process link.
//!
//! Unlike a NIC, the link copies frames between buffers. That adds two copies per frame to the whole operation, and
//! nothing to the leader's share.

use core::net::{Ipv4Addr, SocketAddr};
use core::time::Duration;
use std::sync::OnceLock;

use anyhow::{Context as _, Result, anyhow, ensure};
use dataplane::backend::{Arrival, BackendCounters, Queue};
use dataplane::clock::Clock;
use dataplane::dpdk::cable::{self, Plug, PlugConfig};
use dataplane::dpdk::packet::Pool;
use dataplane::dpdk::port::{Device, PortConfig};
use dataplane::dpdk::queue::Pools;
use dataplane::dpdk::{Dpdk, DpdkConfig, Eal};
use dataplane::net::MacAddress;
use etherparse::PacketBuilder;
use r2p2::Instant;

use crate::ports::{Fabric, MEETING, MEETINGS, Ports, Recorded};
use crate::world::{CLIENT, address};

/// Ordinary memory, no devices but the ports made here.
const EAL: &str = "-l 0 --no-huge -m 512 --no-pci --no-shconf --no-telemetry";
/// All hosts are on one subnet.
const PREFIX: u8 = 8;
/// Size of the shared buffer pool. Few buffers are in use at a time.
const BUFFERS: u32 = 16_000;
/// Bytes of a frame that a buffer takes.
const ROOM: u16 = 2_112;

/// The link, and each port's plug.
#[derive(Debug)]
pub(crate) struct Cables {
    eal: Eal,
    pool: Pool,
    plugs: Vec<Plug>,
    wire: cable::Wire,
}

/// A queue with a frozen clock, so that negotiated coalescing never expires in a slow run.
#[derive(Debug)]
pub(crate) struct Port(Dpdk);

impl Queue for Port {
    fn now(&self) -> Instant {
        Instant::ZERO
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        self.0.receive(take)
    }

    #[inline]
    fn receive_each(&mut self, take: impl FnMut(&Arrival<'_>)) -> usize {
        self.0.receive_each(take)
    }

    #[inline(always)]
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

impl Cables {
    /// Whether frames wait at the port of the node at `place`.
    pub(crate) fn has_frames_for(&self, place: usize) -> bool {
        self.plugs[place].has_frames()
    }
}

impl Fabric for Cables {
    type Queue = Port;

    const MULTICASTS: bool = true;

    fn new(_addresses: &[SocketAddr]) -> Result<Self> {
        let eal = eal()?;
        let pool = Pool::new(&eal, BUFFERS, ROOM, None)?;
        Ok(Self { wire: cable::Wire::new(pool.clone()), eal, pool, plugs: Vec::new() })
    }

    fn open(&mut self, own: SocketAddr, groups: &[SocketAddr]) -> Result<[Port; 2]> {
        let (mut network, plug) = queue(&self.eal, &mut self.wire, &self.pool, own, groups)?;
        self.plugs.push(plug);
        let application = network.transmit_queue()?;
        Ok([Port(network), Port(application)])
    }

    fn settle(&mut self) -> usize {
        self.wire.settle()
    }

    fn feed(ports: &mut Ports<Self>, place: usize, (from, to, bytes): &Recorded) {
        let is_put =
            frame(*from, *to, bytes).is_ok_and(|frame| ports.wire.plugs[place].put(&frame));
        assert!(is_put, "no free space for a recorded frame");
    }

    fn forget_sent(ports: &mut Ports<Self>, place: usize) {
        while ports.wire.plugs[place].take().is_some() {}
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
