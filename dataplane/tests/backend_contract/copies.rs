//! Fan-out in tc, between namespaces.

use core::net::SocketAddr;
use core::sync::atomic::Ordering::Relaxed;
use core::time::Duration;
use std::net::UdpSocket;
use std::process::Command;

use dataplane::backend::Queue as _;
use dataplane::udp::{COPIES_TOTALS, Udp, UdpConfig};

use super::namespaces::{Bridged, Namespace};
use super::{not_checked, skipped};

fn listen(host: &Namespace, address: &str) -> UdpSocket {
    let socket = host.inside(|| UdpSocket::bind((address, 0)).unwrap());
    socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    socket
}

/// Each member gets each datagram once, in order.
fn all_get_all(sender: &mut Udp, members: &[UdpSocket]) {
    let to: Vec<SocketAddr> = members.iter().map(|one| one.local_addr().unwrap()).collect();
    for (number, len) in (0..60).zip([1_472, 1, 176, 333, 1_000, 0].into_iter().cycle()) {
        let bytes = vec![number; len];
        assert_eq!(sender.send_all(&to, &bytes, &[]), to.len());
        sender.flush();
        for member in members {
            let mut got = [0; 2_048];
            let (len, from) = member.recv_from(&mut got).unwrap();
            assert_eq!((&got[..len], from), (&bytes[..], sender.own()));
        }
    }
}

fn no_offload(host: &Namespace, interface: &str) {
    let run = || Command::new("ethtool").args(["-K", interface, "tx", "off", "rx", "off"]).output();
    assert!(host.inside(run).unwrap().status.success());
}

#[test]
fn tc_copies_for_nine_members_who_come_and_move_with_any_offload() {
    testing::needs!("ethtool");
    let lab = match Bridged::new(10) {
        Ok(lab) => lab,
        Err(why) => return skipped("tc_copies_for_nine_members", &why),
    };
    let config = UdpConfig::new("10.77.0.1:0".parse().unwrap());
    let mut sender = lab.host(0).inside(|| Udp::open(config).unwrap());
    let program = match lab.host(0).inside(|| sender.copy_by_tc()) {
        Ok(program) => program,
        Err(why) if why.to_string().contains("Verifier") => panic!("{why}"),
        Err(why) => return not_checked("copies by tc", &why.to_string()),
    };
    let mut copies_for = |members: &[UdpSocket], others: u64| {
        let made = || program.shared()[COPIES_TOTALS[0].1].load(Relaxed);
        let before = made();
        all_get_all(&mut sender, members);
        let made = made() - before;
        assert!((30 * others..=60 * others).contains(&made), "{made} for {others}");
    };
    let member = |place| listen(lab.host(place), &format!("10.77.0.{}", place + 1));
    let mut members: Vec<_> = (1..10).map(member).collect();
    copies_for(&members[..2], 1);
    copies_for(&members, 8);
    // The bridge's port completes the checksum, as a NIC would, and the receiver verifies it.
    for place in 1..10 {
        no_offload(&lab.outer, &format!("port{}", place + 1));
        no_offload(lab.host(place), "net");
    }
    copies_for(&members, 8);
    no_offload(lab.host(0), "net");
    copies_for(&members, 8);
    // C1: one member has a new MAC address, one has a path with a small MTU, and one is on the sender's host.
    lab.host(4).ip("link set net address 02:00:00:00:00:44").unwrap();
    lab.host(0).ip("neighbour flush all").unwrap();
    lab.host(0).ip("route add 10.77.0.2 dev net mtu 1200").unwrap();
    members.push(listen(lab.host(0), "10.77.0.1"));
    std::thread::sleep(Duration::from_millis(100));
    copies_for(&members, 8);
    // C2: the interface is recreated.
    lab.host(0).ip("link delete net").unwrap();
    super::namespaces::connect(&lab.outer, lab.host(0), 1).unwrap();
    lab.host(0).ip("address add 10.77.0.1/24 dev net").unwrap();
    lab.host(0).ip("link set net up").unwrap();
    copies_for(&members, 0);
    lab.host(0).inside(|| program.renew()).unwrap();
    copies_for(&members, 8);
    assert_eq!(sender.counters().dropped_send, 0);
}
