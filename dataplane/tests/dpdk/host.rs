//! Hosts on a wire: a queue each, with its plug.

use core::net::{Ipv4Addr, SocketAddr};
use core::time::Duration;

use dataplane::backend::Queue;
use dataplane::clock::Clock;
use dataplane::dpdk::cable::{Plug, PlugConfig, Wire};
use dataplane::dpdk::packet::Pool;
use dataplane::dpdk::port::{Device, PortConfig};
use dataplane::dpdk::queue::Pools;
use dataplane::dpdk::{Dpdk, DpdkConfig};

use super::support::eal;

/// A host.
pub(crate) struct Host {
    pub(crate) queue: Dpdk,
    pub(crate) plug: Plug,
    pub(crate) own: SocketAddr,
}

/// The group that all hosts are in.
pub(crate) fn group() -> SocketAddr {
    SocketAddr::from(([239, 9, 9, 9], 8_000))
}

pub(crate) fn address(number: u8) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::new(10, 9, 0, number), 8_000))
}

/// Host `number`, 10.9.0.number. A packet that waits for its neighbour outlasts a stall of the machine.
pub(crate) fn host(wire: &mut Wire, number: u8, pool: &Pool, config: PlugConfig) -> Host {
    host_holding(wire, number, pool, config, Duration::from_secs(30))
}

/// As [`host`], but a packet waits for its neighbour for `hold_for`.
pub(crate) fn host_holding(
    wire: &mut Wire,
    number: u8,
    pool: &Pool,
    config: PlugConfig,
    hold_for: Duration,
) -> Host {
    let plug = wire.plug_in(config).unwrap();
    let device = Device::Plugged(plug.clone());
    let config = DpdkConfig {
        groups: vec![group()],
        port: PortConfig { is_watched: false, ..PortConfig::new(device.clone()) },
        pools: Some(Pools { receive: pool.clone(), transmit: pool.clone() }),
        clock: Clock::start(),
        hold_for,
        ..DpdkConfig::new(address(number), 24, device)
    };
    Host { queue: Dpdk::open(eal(), config).unwrap(), plug, own: address(number) }
}

impl Host {
    /// The received payloads.
    pub(crate) fn received(&mut self) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        for _ in 0..200 {
            self.queue.receive(&mut |arrival| all.push(arrival.bytes.to_vec()));
        }
        all
    }
}

/// Lets two hosts resolve each other with ARP. The first packet waits for the reply.
pub(crate) fn acquaint(wire: &mut Wire, one: &mut Host, other: &mut Host) {
    assert!(one.queue.send(other.own, b"hello", &[]));
    one.queue.flush();
    let mut came = Vec::new();
    for _ in 0..50 {
        one.queue.wait(Duration::from_micros(100));
        wire.settle();
        came.extend(other.received());
        wire.settle();
        assert_eq!(one.received(), Vec::<Vec<u8>>::new());
        wire.settle();
    }
    assert_eq!(came, [b"hello"]);
}
