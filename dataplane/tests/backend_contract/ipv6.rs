//! The contract on IPv6, and peers with both families.

use core::net::{Ipv6Addr, SocketAddr};
use std::io;

use dataplane::backend::{ArrivedAt, Queue};
use dataplane::clock::Clock;
use dataplane::udp::{Udp, UdpConfig, UdpOptions};

use super::labs::{Inbox, Lab as _, Peer, expect};
use super::meshed::{Mesh, Meshed};
use super::namespaces::Bridged;
use super::{keeps_every_promise, skipped};

fn host(number: u8) -> SocketAddr {
    (Ipv6Addr::new(0xfd00, 0x77, 0, 0, 0, 0, 0, number.into()), 8_000).into()
}

fn ipv4_host(number: u8) -> SocketAddr {
    ([10, 77, 0, number], 8_000).into()
}

fn group(number: u8) -> SocketAddr {
    // Both a link-local and a site-local scope.
    (Ipv6Addr::new(0xff12 + 3 * u16::from(number % 2), 0, 0, 0, 0, 0, 0x77, number.into()), 8_000)
        .into()
}

/// Opens a peer with its sockets' configuration and its secondary address.
type Open = fn(UdpConfig, Option<SocketAddr>, Inbox) -> [Box<dyn Queue>; 2];

/// Opens a queue in the place of an earlier one. The kernel releases XDP rings after a delay. Under `cargo test`, a child
/// process of another test also holds each socket until its `exec`.
fn when_released<T, E: core::fmt::Debug>(open: impl Fn() -> Result<T, E>) -> T {
    let wait = |_: &E| std::thread::sleep(core::time::Duration::from_millis(10));
    (0..500).find_map(|_| open().inspect_err(wait).ok()).unwrap_or_else(|| open().unwrap())
}

fn udp(config: UdpConfig, secondary: Option<SocketAddr>, _inbox: Inbox) -> [Box<dyn Queue>; 2] {
    let queue = when_released(|| Udp::open_with(config.clone(), UdpOptions::new(secondary)));
    let transmit = queue.transmit_queue().unwrap();
    [Box::new(queue), Box::new(transmit)]
}

#[cfg(feature = "xdp")]
fn xdp(config: UdpConfig, secondary: Option<SocketAddr>, inbox: Inbox) -> [Box<dyn Queue>; 2] {
    use dataplane::xdp::{Xdp, XdpConfig, XdpOptions};
    let ring = if inbox == Inbox::Small { 64 } else { 2_048 };
    let (config, mut options) =
        (XdpConfig { ring, ..XdpConfig::new("net", config) }, XdpOptions::default());
    options.secondary = secondary;
    let mut queue = when_released(|| Xdp::open_with(config.clone(), options));
    let transmit = queue.transmit_queue().unwrap();
    [Box::new(queue), Box::new(transmit)]
}

#[cfg(feature = "dpdk")]
fn dpdk(config: UdpConfig, secondary: Option<SocketAddr>, _inbox: Inbox) -> [Box<dyn Queue>; 2] {
    use dataplane::dpdk::port::{Device, PortOptions};
    use dataplane::dpdk::{Addresses, Dpdk, DpdkConfig};
    let device = Device::Added("net_af_packet600,iface=net".to_owned());
    let config = DpdkConfig {
        groups: config.groups,
        clock: config.clock,
        ..DpdkConfig::new(config.own, 24, device)
    };
    let addresses = Addresses::new(secondary, 64, None);
    let mut queue =
        Dpdk::open_on(super::dpdk_support::eal(), config, PortOptions::default(), addresses)
            .unwrap();
    let transmit = queue.transmit_queue().unwrap();
    [Box::new(queue), Box::new(transmit)]
}

/// Hosts with kernel interfaces on a bridge.
struct Hosts {
    bridged: Bridged,
    clock: Clock,
    open: Open,
    /// Whether the back end counts what a full queue drops.
    counts_drops: bool,
}

impl Hosts {
    fn new(open: Open, counts_drops: bool) -> io::Result<Self> {
        let bridged = Bridged::new(5)?;
        for number in 1..=5 {
            bridged
                .host((number - 1).into())
                .ip(&format!("address add {}/64 dev net nodad", host(number).ip()))?;
        }
        Ok(Self { bridged, clock: Clock::start(), open, counts_drops })
    }
}

impl Mesh for Hosts {
    const NAME: &str = "IPv6 between namespaces";

    fn open(&mut self, number: u8, groups: &[SocketAddr], inbox: Inbox) -> Peer {
        let own = host(number);
        let mut config =
            UdpConfig { groups: groups.to_vec(), clock: self.clock, ..UdpConfig::new(own) };
        if inbox == Inbox::Small {
            config.receive_buffer = 8_192;
        }
        let [queue, transmit] =
            self.bridged.host((number - 1).into()).inside(|| (self.open)(config, None, inbox));
        Peer { own, queue, transmit }
    }

    fn group(&self, number: u8) -> SocketAddr {
        group(number)
    }

    fn nobody(&self) -> SocketAddr {
        host(200)
    }

    fn drops_in_silence(&self) -> Option<&'static str> {
        (!self.counts_drops)
            .then_some("what a veth's own ring has no room for is counted by its other end")
    }
}

#[test]
fn udp_on_ipv6_keeps_every_promise() {
    match Hosts::new(udp, true) {
        Ok(hosts) => keeps_every_promise(&mut Meshed::new(hosts)),
        Err(why) => skipped("udp_on_ipv6_keeps_every_promise", &why),
    }
}

#[cfg(feature = "xdp")]
#[test]
fn xdp_on_ipv6_keeps_every_promise() {
    let mut lab = match Hosts::new(xdp, false) {
        Ok(hosts) => Meshed::new(hosts),
        Err(why) => return skipped("xdp_on_ipv6_keeps_every_promise", &why),
    };
    keeps_every_promise(&mut lab);
    assert!(
        lab.details["rings_sent"] > 1_000 && lab.details["rings_received"] > 1_000,
        "{:?}",
        lab.details
    );
}

#[cfg(feature = "dpdk")]
#[test]
fn dpdk_on_ipv6_keeps_every_promise() {
    use dataplane::dpdk::cable::{PlugConfig, Wire};
    use dataplane::dpdk::packet::Pool;
    use dataplane::dpdk::port::{Device, PortConfig};
    use dataplane::dpdk::queue::Pools;
    use dataplane::dpdk::{Dpdk, DpdkConfig};

    use super::dpdk_support::{eal, pool};

    struct Cabled(Wire, Pool, Clock);

    impl Mesh for Cabled {
        const NAME: &str = "DPDK on IPv6";

        fn open(&mut self, number: u8, groups: &[SocketAddr], inbox: Inbox) -> Peer {
            let inbox = if inbox == Inbox::Small { 63 } else { 2_047 };
            let device = Device::Plugged(
                self.0.plug_in(PlugConfig { inbox, ..PlugConfig::default() }).unwrap(),
            );
            let config = DpdkConfig {
                groups: groups.to_vec(),
                port: PortConfig {
                    mtu: 2_048 + 48,
                    is_watched: false,
                    ..PortConfig::new(device.clone())
                },
                pools: Some(Pools { receive: self.1.clone(), transmit: self.1.clone() }),
                clock: self.2,
                ..DpdkConfig::new(host(number), 24, device)
            };
            let mut queue = Dpdk::open(eal(), config).unwrap();
            let transmit = Box::new(queue.transmit_queue().unwrap());
            Peer { own: queue.own(), queue: Box::new(queue), transmit }
        }

        fn group(&self, number: u8) -> SocketAddr {
            group(number)
        }

        fn nobody(&self) -> SocketAddr {
            host(200)
        }

        fn pass_time(&mut self) {
            self.0.settle();
        }
    }

    let pool = pool(30_000);
    keeps_every_promise(&mut Meshed::new(Cabled(Wire::new(pool.clone()), pool, Clock::start())));
}

/// A peer with both families serves a kernel socket of each. The datagram is too long for one IPv6 packet.
fn serves_both_families(name: &str, open: Open, has_kernel_addresses: bool) {
    let mut bridged = match Hosts::new(open, true) {
        Ok(hosts) => hosts.bridged,
        Err(why) => return skipped(name, &why),
    };
    if !has_kernel_addresses {
        bridged.host(0).ip("address flush dev net").unwrap();
    }
    let groups = vec![bridged.group(), group(1)];
    let peer = |number: u8, open: Open, config: UdpConfig, secondary| {
        let own = config.own;
        let [queue, transmit] =
            bridged.host((number - 1).into()).inside(|| open(config, secondary, Inbox::Large));
        Peer { own, queue, transmit }
    };
    let mut both = peer(
        1,
        open,
        UdpConfig { groups: groups.clone(), ..UdpConfig::new(host(1)) },
        Some(ipv4_host(1)),
    );
    let mut clients = [
        peer(2, udp, UdpConfig::new(ipv4_host(2)), None),
        peer(3, udp, UdpConfig::new(host(3)), None),
    ];
    let long: Vec<u8> = [0xCC, 40, 0x11].into_iter().cycle().take(1_472).collect();
    for (index, (client, own)) in (0..).zip(clients.iter_mut().zip([ipv4_host(1), host(1)])) {
        for (to, at) in
            [(own, ArrivedAt::Own), (groups[usize::from(index)], ArrivedAt::Group(index))]
        {
            assert!(client.queue.send(to, &long, &[]));
            client.queue.flush();
            let came = expect(&mut bridged, &mut both, 1).remove(0);
            assert_eq!((came.from, came.to, came.bytes == long), (client.own, at, true));
        }
    }
    assert_eq!(both.queue.send_all(&[clients[0].own, clients[1].own], &long, &[]), 2);
    both.queue.flush();
    for (client, own) in clients.iter_mut().zip([ipv4_host(1), host(1)]) {
        let came = expect(&mut bridged, client, 1).remove(0);
        assert_eq!((came.from, came.bytes == long), (own, true));
    }
}

#[test]
fn udp_serves_both_families() {
    serves_both_families("udp_serves_both_families", udp, true);
}

#[cfg(feature = "xdp")]
#[test]
fn xdp_serves_both_families() {
    serves_both_families("xdp_serves_both_families", xdp, true);
}

#[cfg(feature = "dpdk")]
#[test]
fn dpdk_refuses_the_address_of_a_live_host_and_takes_a_free_one() {
    use dataplane::dpdk::port::Device;
    use dataplane::dpdk::{Dpdk, DpdkConfig};
    let bridged = match Hosts::new(udp, true) {
        Ok(hosts) => hosts.bridged,
        Err(why) => return skipped("dpdk_refuses_the_address_of_a_live_host", &why),
    };
    bridged.host(1).ip("link set net address 02:00:00:00:00:22").unwrap();
    let eal = super::dpdk_support::eal();
    let claim = |own| {
        let device = Device::Added("net_af_packet601,iface=net".to_owned());
        let open = || Dpdk::open(eal, DpdkConfig::new(own, 24, device))?.claim_addresses();
        bridged.host(0).inside(open).map_err(|error| error.to_string())
    };
    let refusal = claim(host(2)).unwrap_err();
    assert!(refusal.contains("fd00:77::2") && refusal.contains("02:00:00:00:00:22"), "{refusal}");
    assert_eq!(claim(host(200)), Ok(()));
}

#[cfg(feature = "dpdk")]
#[test]
fn dpdk_serves_both_families() {
    serves_both_families("dpdk_serves_both_families", dpdk, false);
}
