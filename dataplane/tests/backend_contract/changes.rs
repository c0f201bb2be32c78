//! Kernel UDP on IPv6, while the host's addresses and interfaces change.

use core::net::SocketAddr;
use core::time::Duration;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::time::Instant;

use dataplane::backend::Queue as _;
use dataplane::udp::{Udp, UdpConfig, source_towards, stable_source_towards};
use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

use super::namespaces::{Bridged, Namespace};
use super::skipped;

fn at(address: &str) -> SocketAddr {
    address.parse().unwrap()
}

/// Sends until a packet arrives, and returns its source.
fn deliver(sender: &mut Udp, to: SocketAddr, receiver: &mut Udp) -> SocketAddr {
    let (start, mut from) = (Instant::now(), None);
    while from.is_none() {
        assert!(start.elapsed() < Duration::from_secs(20), "nothing reaches {to}");
        sender.send(to, b"x", b"");
        sender.flush();
        receiver.wait(Duration::from_millis(20));
        receiver.receive(&mut |arrival| from = Some(arrival.from));
    }
    from.unwrap()
}

#[test]
fn ipv6_multicast_survives_a_recreated_interface() {
    for (group, is_privileged) in [("ff15::7:1", true), ("ff12::7:1", true), ("ff12::7:1", false)] {
        let host = match Namespace::new() {
            Ok(host) => host,
            Err(why) => return skipped("ipv6_multicast_survives_a_recreated_interface", &why),
        };
        let create = || {
            host.ip("link add one up type veth peer name other").unwrap();
            host.ip("link set other up").unwrap();
            host.ip("address add fd00::1/64 dev one nodad").unwrap();
        };
        create();
        let (own, group) = (at("[fd00::1]:0"), at(&format!("[{group}]:8000")));
        let open = |groups| host.inside(|| Udp::open(UdpConfig { groups, ..UdpConfig::new(own) }));
        let (mut member, mut sender) = (open(vec![group]).unwrap(), open(Vec::new()).unwrap());
        host.ip("link delete one").unwrap();
        create();
        host.inside(|| {
            if !is_privileged {
                let mut sets = capabilities(None).unwrap();
                sets.effective = CapabilitySet::empty();
                set_capabilities(None, sets).unwrap();
            }
            let memberships = member.memberships().unwrap();
            assert_eq!((memberships.renew().unwrap(), memberships.renew().unwrap()), (1, 0));
            assert_eq!(deliver(&mut sender, group, &mut member), sender.own());
        });
    }
}

#[test]
fn a_client_avoids_a_temporary_address_and_leaves_one_that_is_gone() {
    let lab = match Bridged::new(2) {
        Ok(lab) => lab,
        Err(why) => return skipped("a_client_avoids_a_temporary_address", &why),
    };
    let (host, to, first) = (lab.host(1), at("[fd00::1]:8000"), at("[fd00::2]:0"));
    lab.host(0).ip("address add fd00::1/64 dev net nodad").unwrap();
    let mut server = lab.host(0).inside(|| Udp::open(UdpConfig::new(to)).unwrap());
    host.inside(|| {
        for (name, value) in [("use_tempaddr", "2"), ("accept_dad", "0")] {
            std::fs::write(format!("/proc/sys/net/ipv6/conf/net/{name}"), value).unwrap();
        }
        host.ip("address add fd00::2/64 dev net nodad mngtmpaddr").unwrap();
        let start = Instant::now();
        while source_towards(to).unwrap() == first.ip() {
            assert!(start.elapsed() < Duration::from_secs(20), "no temporary address");
            std::thread::sleep(Duration::from_millis(10));
        }
        assert_eq!(stable_source_towards(to).unwrap(), first.ip());

        let mut client = Udp::open_roaming(UdpConfig::new(first), to).unwrap();
        let descriptor = client.as_fd().as_raw_fd();
        host.ip("address add fd00::3/64 dev net nodad").unwrap();
        assert_eq!(deliver(&mut client, to, &mut server).ip(), first.ip());
        assert_eq!(client.moved_to(), None);
        host.ip("address delete fd00::2/64 dev net").unwrap();
        let start = Instant::now();
        while deliver(&mut client, to, &mut server).ip() == first.ip() {
            assert!(start.elapsed() < Duration::from_secs(20), "it keeps the lost address");
            std::thread::sleep(Duration::from_millis(50));
        }
        assert_eq!(client.moved_to().unwrap().ip(), at("[fd00::3]:0").ip());
        assert_eq!(deliver(&mut server, client.own(), &mut client), to);
        assert_eq!(client.as_fd().as_raw_fd(), descriptor);

        // The new address stays, but the route prefers another one.
        host.ip("address add fd00::4/64 dev net nodad").unwrap();
        host.ip("route add fd00::1/128 dev net src fd00::4").unwrap();
        while deliver(&mut client, to, &mut server).ip() != at("[fd00::4]:0").ip() {
            assert!(start.elapsed() < Duration::from_secs(40), "it ignores the route");
            std::thread::sleep(Duration::from_millis(50));
        }
    });
}
