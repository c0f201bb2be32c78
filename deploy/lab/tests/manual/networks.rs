//! docs/operations/networks.md.

use std::net::UdpSocket;

use hovercraft_testkit::PATIENCE;
use hovercraft_testkit::processes::Network;

use super::*;

const NAMES: &str = "Use host names or IPv6";

#[test]
fn a_cluster_serves_through_a_firewall_by_multicast_and_with_a_small_mtu() {
    let Some(machines) = Machines::new() else { return };
    let page = page("networks");
    // The two commands are alternatives. The long run starts a cluster from the second.
    let by_name = page.commands(NAMES, 0).lines().next().unwrap();
    for host in [1, 2, 3, SPARE, CLIENT] {
        let entries = r"printf '10.0.0.%s node%s.example.org\n' 1 1 2 2 3 3";
        machines.follow(host, &format!("{entries} | sudo tee /etc/hosts"));
    }
    machines.follow(1, by_name);
    machines.install_files();
    machines.bootstrap();
    machines.follow(1, page.commands("Networks", 0)).prints("can run here");

    open_the_firewall(&machines, &page);
    let hosts = [1, 2, 3, CLIENT];
    machines.add_to_group(&hosts, page.settings("Choose multicast or unicast", 0));
    machines.add_to_group(&hosts, page.settings("Set the MTU", 0));
    machines.restart_members();
    for host in hosts {
        machines.kit.network().run(Network::BRIDGE, &format!("ip link set port{host} mtu 1400"));
    }
    let long_value = "x".repeat(8_000);
    wait_until("a request by multicast", || {
        machines.kvctl(&format!("put long {long_value}"));
        MEMBERS.iter().any(|&id| machines.journal(id).contains("(fan_out: multicast)"))
    });
    assert_eq!(machines.kvctl("get long").trim(), long_value);
    machines.healthy();
    page.assert_covered();
}

/// Runs the rule for nftables. Those for ufw and firewalld need these programs and their services.
fn open_the_firewall(machines: &Machines, page: &Page) {
    let network = machines.kit.network();
    let rules = "type filter hook input priority 0; ct state established accept; ip protocol udp counter drop;";
    network.run(CLIENT, &format!("nft 'table inet filter {{ chain input {{ {rules} }}; }}'"));
    let client = UdpSocket::bind("10.0.0.100:0").unwrap();
    client.set_read_timeout(Some(PATIENCE)).unwrap();
    let unaddressed_member = network.on_host(SPARE, || UdpSocket::bind("10.0.0.4:8000").unwrap());
    let reply =
        |text: &[u8]| unaddressed_member.send_to(text, client.local_addr().unwrap()).unwrap();
    reply(b"dropped");
    wait_until("the drop", || {
        !machines.follow(CLIENT, "sudo nft list ruleset").stdout.contains("packets 0 ")
    });

    let mut alternatives = page.commands("Open the firewall", 0).lines();
    machines.follow(CLIENT, alternatives.find(|line| line.contains("nft ")).unwrap());
    reply(b"allowed");
    let mut received = [0; 7];
    client.recv(&mut received).unwrap();
    assert_eq!(&received, b"allowed");
}

#[test]
fn a_cluster_is_written_for_ipv6() {
    let Some(machines) = Machines::new() else { return };
    machines.follow(1, page("networks").commands(NAMES, 0).lines().nth(1).unwrap());
    assert!(machines.read(1, "cluster.ron").contains(r#"data: "[fd00::1]:8000""#));
    if in_full() {
        for host in [1, 2, 3, CLIENT] {
            machines.follow(host, &format!("sudo ip address add fd00::{host}/64 dev eth0 nodad"));
        }
        machines.install_files();
        machines.bootstrap();
        machines.assert_greeting();
    }
}
