//! A client behind a router and a link with a smaller MTU than the node's.

use core::net::SocketAddr;
use core::time::Duration;
use std::io;
use std::time::Instant;

use dataplane::backend::Queue;
use dataplane::udp::{Udp, UdpConfig};

use super::labs::receive;
use super::namespaces::{Bridged, Namespace};
use super::skipped;

/// The node's addresses, and the client's.
const NODE: [&str; 2] = ["10.77.0.1:8000", "[fd00::1]:8000"];
const CLIENT: [&str; 2] = ["10.78.0.9:0", "[fd01::9]:0"];

fn at(address: &str) -> SocketAddr {
    address.parse().unwrap()
}

/// The node is host 0, and the router is host 1. Also returns the client's host.
fn network() -> io::Result<(Bridged, Namespace)> {
    let (lab, far) = (Bridged::new(2)?, Namespace::new()?);
    let (node, router) = (lab.host(0), lab.host(1));
    router.inside(|| {
        // A router sends no solicitations while its link-local address is tentative.
        let settings =
            ["ipv4/ip_forward=1", "ipv6/conf/all/forwarding=1", "ipv6/conf/default/accept_dad=0"];
        let settings = settings.into_iter().filter_map(|setting| setting.split_once('='));
        settings
            .into_iter()
            .try_for_each(|(name, value)| std::fs::write(format!("/proc/sys/net/{name}"), value))
    })?;
    router.ip(&format!("link add far up mtu 1400 type veth peer name net netns {}", far.path()))?;
    for (host, command) in [
        (&far, "link set net up mtu 1400"),
        (&far, "address add 10.78.0.9/24 dev net"),
        (&far, "address add fd01::9/64 dev net nodad"),
        (&far, "route add default via 10.78.0.2"),
        (&far, "route add default via fd01::2"),
        (router, "address add 10.78.0.2/24 dev far"),
        (router, "address add fd01::2/64 dev far nodad"),
        (router, "address add fd00::2/64 dev net nodad"),
        (node, "address add fd00::1/64 dev net nodad"),
        (node, "route add default via 10.77.0.2"),
        (node, "route add default via fd00::2"),
    ] {
        host.ip(command)?;
    }
    Ok((lab, far))
}

/// The client retries until it gets a reply that is too long for the path, from the node's transmit-only queue.
fn long_replies_arrive(far: &Namespace, node: &mut dyn Queue, transmit: &mut dyn Queue) {
    let reply: Vec<u8> = [0xCC, 40, 0x11].into_iter().cycle().take(1_440).collect();
    for (own, to) in CLIENT.map(at).into_iter().zip(NODE.map(at)) {
        let mut client = far.inside(|| Udp::open(UdpConfig::new(own)).unwrap());
        let start = Instant::now();
        while !receive(&mut client).iter().any(|came| came.bytes == reply) {
            assert!(start.elapsed() < Duration::from_secs(20), "no reply from {to}");
            client.send(to, b"get", b"");
            client.flush();
            std::thread::sleep(Duration::from_millis(10));
            for request in receive(node) {
                transmit.send(request.from, &reply, &[]);
            }
            transmit.flush();
        }
    }
    let mut reports = 0;
    node.details(&mut |name, total| reports += if name == "too_long_on_way" { total } else { 0 });
    assert!(reports >= 2, "{reports} reports for two families");
}

#[cfg(feature = "xdp")]
#[test]
fn xdp_follows_the_path_mtu() {
    use dataplane::xdp::{Xdp, XdpConfig, XdpOptions};
    let (lab, far) = match network() {
        Ok(network) => network,
        Err(why) => return skipped("xdp_follows_the_path_mtu", &why),
    };
    let mut options = XdpOptions::default();
    options.secondary = Some(at(NODE[1]));
    let config = XdpConfig::new("net", UdpConfig::new(at(NODE[0])));
    lab.host(0).inside(|| {
        let mut node = Xdp::open_with(config, options).unwrap();
        let mut transmit = node.transmit_queue().unwrap();
        long_replies_arrive(&far, &mut node, &mut transmit);
        let mut by_ring = 0;
        transmit
            .details(&mut |name, total| by_ring += if name == "rings_sent" { total } else { 0 });
        assert!(by_ring >= 2, "the first reply in each family uses the ring");
    });
}

#[cfg(feature = "dpdk")]
#[test]
fn dpdk_follows_the_path_mtu() {
    use dataplane::dpdk::port::{Device, PortOptions};
    use dataplane::dpdk::{Addresses, Dpdk, DpdkConfig};
    let (lab, far) = match network() {
        Ok(network) => network,
        Err(why) => return skipped("dpdk_follows_the_path_mtu", &why),
    };
    lab.host(0).ip("address flush dev net").unwrap();
    let device = Device::Added("net_af_packet610,iface=net".to_owned());
    let config = DpdkConfig {
        gateway: "10.77.0.2".parse().ok(),
        ..DpdkConfig::new(at(NODE[0]), 24, device)
    };
    let addresses = Addresses::new(Some(at(NODE[1])), 64, "fd00::2".parse().ok());
    let eal = super::dpdk_support::eal();
    lab.host(0).inside(|| {
        let mut node = Dpdk::open_on(eal, config, PortOptions::default(), addresses).unwrap();
        let mut transmit = node.transmit_queue().unwrap();
        long_replies_arrive(&far, &mut node, &mut transmit);
    });
}
