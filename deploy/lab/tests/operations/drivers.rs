//! A node on the DPDK drivers that no emulated NIC has. The gate's step `drivers` runs these tests as root.
//!
//! Bonds, fail-safe devices and tap use the real drivers. ConnectX and the clouds' NICs use `drivers/stand-in.c`. The tests
//! in `in_guest` need kernel modules, so `deploy/tests/nics.sh PROGRAMS drivers` runs them in a guest.

mod host;
mod routes;

use std::net::UdpSocket;
use std::time::Instant;

use hovercraft_testkit::processes::Network;

use self::host::{ADDRESS, ETH0, ETH1, Host, NODE, member};
use super::*;

const CLIENT: u8 = Network::CLIENT;
const SWITCH: u8 = Network::BRIDGE;

const ACTIVE_BACKUP: u8 = 1;
const LACP: u8 = 4;

/// A bond of eth0 and eth1.
fn bond_in(mode: u8) -> String {
    format!(
        "{ETH0} {ETH1} net_bonding0,mode={mode},{0}=net_af_packet0,{0}=net_af_packet1",
        member()
    )
}

/// No frame arrives, so only the driver can tell that there is a link.
#[test]
#[ignore = "the step `drivers` runs it"]
fn ena() {
    let host = Host::new();
    host.links(SWITCH, "link set port1 nomaster");
    host.start("net_ena", ETH0);
    host.is_healthy();
}

#[test]
#[ignore = "the step `drivers` runs it"]
fn mute() {
    let host = Host::new();
    host.start("net_mute", ETH0);
    host.answers_ping(ADDRESS);
    host.serves();
}

#[test]
#[ignore = "the step `drivers` runs it"]
fn gve() {
    let host = Host::new();
    host.links(CLIENT, "link set eth0 mtu 1460");
    host.start("net_gve", ETH0).logs("mtu: 1460").serves().stop();
    host.configure(ADDRESS, "mtu: 1460,");
    host.start("net_gve", ETH0).serves().never_logs("has an MTU of").stop();
    host.configure(ADDRESS, "dpdk: (mtu: 9001),");
    host.refuses("net_gve", ETH0, "its maximum MTU is 1460, but 9001 is configured");
}

#[test]
#[ignore = "the step `drivers` runs it"]
fn af_packet_mtu() {
    let host = Host::new();
    host.links(NODE, "link set eth0 mtu 1460");
    host.links(CLIENT, "link set eth0 mtu 1460");
    host.start("", ETH0).logs("mtu: 1460").serves();
}

#[test]
#[ignore = "the step `drivers` runs it"]
fn netvsc() {
    let (host, began) = (Host::new(), Instant::now());
    let queries = host.start("net_netvsc", ETH0).serves().count("link query") as u64;
    assert!(queries <= began.elapsed().as_secs() + 3, "more than one link query per second");
}

/// The first port is idle. The second has the default route and jumbo frames, and is in the node's subnet.
#[test]
#[ignore = "the step `drivers` runs it"]
fn connectx() {
    let host = Host::using_eth0();
    host.links(NODE, "link set eth0 mtu 9000");
    for address in [ADDRESS, "[fd00::1]"] {
        host.configure(address, "");
        host.start("mlx5_pci", &format!("{ETH1} {ETH0}")).is_isolated("eth0 has the default route");
        host.logs("the interface gets the MTU 9000").serves();
        host.answers_ping(address.trim_matches(['[', ']']));
        host.stop();
    }
}

#[test]
#[ignore = "the step `drivers` runs it"]
fn connectx_same_address() {
    let host = Host::using_eth0();
    for address in ["10.77.0.2", "[fd00::2]"] {
        host.configure(address, "");
        host.start("mlx5_pci", ETH0).is_isolated("eth0");
        assert!(host.count("a rule for UDP port 8000") >= 2, "a rule takes more than the port");
        host.serves().beside("ss", "-Hnul sport = 8000").succeeds().prints(":8000");
        // The first node now stands for a program of the host.
        host.cluster.edit(":9000", ":9001");
        host.refuses("mlx5_pci", ETH0, &format!("a program of the host has bound {address}:8000"));
        host.stop();
    }
}

#[test]
#[ignore = "the step `drivers` runs it"]
fn connectx_idle() {
    let host = Host::new();
    host.links(NODE, "address add 10.7.0.2/32 dev eth0");
    host.start("mlx5_pci", &format!("{ETH0} {ETH1}"));
    host.logs("the node uses net_af_packet1").serves().stop();
    // Only this thread of the process is in the client's namespace.
    let thread = std::fs::read_link("/proc/thread-self").unwrap();
    let client = thread.file_name().unwrap().display();
    host.links(NODE, &format!("link add container link eth1 netns {client} type macvlan"));
    host.links(CLIENT, "link set container up");
    host.start("mlx5_pci", ETH1);
    host.is_isolated("eth1 carries an interface of another network namespace");
}

#[test]
#[ignore = "the step `drivers` runs it"]
fn refusals() {
    let host = Host::using_eth0();
    host.refuses("net_mana", ETH0, "eth0 has the default route, and net_mana cannot isolate flows");
    host.configure("[fd00::1]", "");
    let reason =
        "cannot steer the node's traffic to it: item not supported (eth0 has the default route)";
    host.refuses("net_mlx4", ETH0, reason);
    let mut switch = host.command("hovercraft-switch", "mlx5_pci", &format!("{ETH0} {ETH1}"));
    let reason = "eth0 has the default route, and this program would take its traffic";
    host::is_refused(switch.args(["--port", "0", "--port", "1"]), reason);
    host.links(NODE, "link add br0 type bridge; link set eth1 master br0");
    host.refuses("mlx5_pci", ETH1, "eth1 is part of the host's interface br0");
}

#[test]
#[ignore = "the step `drivers` runs it"]
fn wrong_arguments() {
    let (host, member) = (Host::new(), member());
    let both_refuse = |devices: &str, reason: &str| {
        host.refuses("", devices, reason);
        assert!(!host.doctor(devices).is_success(), "doctor approves {devices}");
    };
    let bond = format!("{ETH0} net_bonding0,mode=1,{member}=net_af_packet0");
    let other = if member == "slave" { "member" } else { "slave" };
    host.doctor(&bond).succeeds();
    both_refuse(&bond.replace(member, other), "net_bonding0: cannot create it");
    both_refuse(&bond.replace("mode=1", "mode=backup"), "net_bonding0: cannot create it");
    let advice = "give the bond a numeric mode and ports of the EAL";
    both_refuse(&format!("{bond},{member}=net_af_packet7"), advice);
    host.configure(ADDRESS, "dpdk: (prefix: 32),");
    both_refuse(ETH0, "every other host is behind the router");
    host.configure(ADDRESS, r#"dpdk: (gateway: "10.77.1.1"),"#);
    both_refuse(ETH0, "10.77.1.1");
    host.configure("10.77.0.2", "");
    host.links(NODE, "address add 10.77.0.2/24 dev eth1");
    host.refuses("", ETH0, "cannot use this address: this machine's kernel has it on eth1");
    host.doctor(ETH0).succeeds().says("does not need 10.77.0.2, remove it from eth1");
}

#[test]
#[ignore = "the step `drivers` runs it"]
fn failsafe() {
    let host = Host::new();
    host.start("", &format!("{ETH0} net_failsafe0,dev(net_af_packet0)"));
    host.logs("net_failsafe0 (net_failsafe)").never_logs("another of the EAL's ports").serves();
}

/// The members are taps, which report their link. The switch does not see a link fail, so the node must announce itself.
#[test]
#[ignore = "the step `drivers` runs it"]
fn bond() {
    let (host, member) = (Host::new(), member());
    // Each member fills its receive queue from the node's pool.
    let three = format!("net_bonding0,mode=1,{member}=0,{member}=1,{member}=2");
    host.start("", &format!("net_tap0 net_tap1 net_tap2 {three}")).stop();
    let two = format!("net_bonding0,mode=1,{member}=net_tap0,{member}=net_tap1,primary=net_tap0");
    host.start("net_bonding", &format!("net_tap0,iface=tap0 net_tap1,iface=tap1 {two}"));
    host.logs("net_bonding0 (net_bonding)");
    for (from, to) in [("tap0", "eth0"), ("eth0", "tap0"), ("tap1", "eth1"), ("eth1", "tap1")] {
        host.beside("tc", &format!("qdisc replace dev {from} ingress")).succeeds();
        let redirect = format!("u32 match u32 0 0 action mirred egress redirect dev {to}");
        host.beside("tc", &format!("filter add dev {from} ingress {redirect}")).succeeds();
    }
    host.serves();
    // The announcements of the start take two seconds.
    sleep(Duration::from_secs(2));
    let (before, socket) = (host.received(), UdpSocket::bind("10.77.0.100:0").unwrap());
    for _ in 0..50 {
        socket.send_to(b"x\n", "239.10.1.1:8000").unwrap();
    }
    eventually("the datagrams", || host.received() >= before + 50);
    host.links(NODE, "link set tap0 down");
    let learned =
        || run(&mut host.cluster.command_on(SWITCH, "bridge", "fdb show dynamic dev port2"));
    eventually("the announcement", || !learned().stdout.is_empty());
    host.will_log("the bond net_bonding0 has no link on 1 of its members", 1);
    host.will_have_members_down(1);
    assert!(host.received() < before + 100, "old frames of the backup were delivered");
    host.serves().links(NODE, "link set tap0 up");
    host.will_log("all members of the bond net_bonding0 have a link", 1).serves().stop();
}

#[test]
#[ignore = "the step `drivers` runs it"]
fn bond_of_virtual_functions() {
    let host = Host::new();
    let create = |name: &str| std::fs::write(host.cluster.path(name), "").unwrap();
    host.configure(ADDRESS, "dpdk: (vlan: 7),");
    host.start("net_iavf", &bond_in(ACTIVE_BACKUP));
    host.logs("port 0 passes VLAN 7").logs("port 1 passes VLAN 7");
    create("reset0");
    create("reset1");
    host.will_log("port 0 passes VLAN 7", 2).will_log("port 1 passes VLAN 7", 2).stop();

    host.configure(ADDRESS, "");
    host.start("net_iavf", &bond_in(ACTIVE_BACKUP)).serves();
    // In the second round, only the recovered member is left.
    for reset in ["reset0", "reset1"] {
        create("absent");
        create(reset);
        host.will_have_members_down(1).serves();
        std::fs::remove_file(host.cluster.path("absent")).unwrap();
        host.will_have_members_down(0);
    }
    host.serves().stop();
}

/// RHEL's DPDK has no bonding driver.
#[test]
#[ignore = "the step `drivers` runs it"]
fn the_shim_compiles_without_the_bonding_driver() {
    let script = r#"echo '#undef RTE_NET_BOND' >without.h; echo '#error' >rte_eth_bond.h
        cc -fsyntax-only -Werror=implicit-function-declaration -I. $(pkg-config --cflags libdpdk) -include without.h "$0""#;
    let shim = concat!(env!("CARGO_MANIFEST_DIR"), "/../../dataplane/dpdk-sys/shim.c");
    let directory = tempfile::tempdir().unwrap();
    run(std::process::Command::new("sh").args(["-ec", script, shim]).current_dir(&directory))
        .succeeds();
}

#[test]
#[ignore = "the step `drivers` runs it"]
fn lacp() {
    Host::new().start("net_bonding", &bond_in(LACP)).will_log("empty transmit call", 20);
}

#[test]
#[ignore = "the step `drivers` runs it"]
fn no_mempool() {
    let host = Host::new();
    let node = host.node("", ETH0);
    let script = r#"plugins=$(echo "$(pkg-config --variable=libdir libdpdk)"/dpdk/pmds-*)
        cp -a "$plugins" plugins; rm plugins/librte_mempool_ring.*; mount --bind plugins "$plugins"; exec "$@""#;
    let mut command = host.cluster.command("unshare", "--mount sh -ec");
    command.args([script, "sh"]).arg(node.get_program()).args(node.get_args());
    host::is_refused(&mut command, "install DPDK's driver mempool_ring");
}

mod in_guest {
    use super::*;

    /// The kernel's bond is the partner. It drops a link after three seconds without an LACP frame.
    #[test]
    #[ignore = "deploy/tests/nics.sh runs it"]
    fn lacp_partner() {
        let host = Host::new();
        let bond = "type bond mode 802.3ad lacp_rate fast miimon 100";
        host.links(SWITCH, &format!("link add bond0 up master switch {bond}"));
        for port in ["port1", "port2"] {
            host.links(SWITCH, &format!("link set {port} down; link set {port} master bond0"));
        }
        host.start("", &bond_in(LACP)).answers_ping(ADDRESS);
        host.serves().links(CLIENT, "link set eth0 down");
        sleep(Duration::from_secs(8));
        for port in ["port1", "port2"] {
            let file = format!("/sys/class/net/{port}/bonding_slave/ad_actor_oper_port_state");
            let state = number(run(&mut host.cluster.command_on(SWITCH, "cat", &file)));
            // In sync, collecting and distributing, and neither defaulted nor expired.
            assert!([61, 63].contains(&state), "the partner has dropped {port}: state {state}");
        }
    }

    /// With `remote`, the tap driver takes an interface's frames as mlx5 does, and has real flow rules.
    #[test]
    #[ignore = "deploy/tests/nics.sh runs it"]
    fn tap_isolation() {
        const TAP: &str = "net_tap0,remote=eth0";
        let host = Host::using_eth0();
        host.cluster.network().run(NODE, "[ -e /dev/net/tun ] || modprobe tun");
        let shares_the_nic = || {
            host.doctor(TAP).says("shares net_tap0 with the host by flow isolation");
            host.start("", TAP).is_isolated("eth0 has the default route").serves();
            // The host still answers ARP, neighbour discovery and ping.
            host.links(CLIENT, "neighbour flush all");
            host.answers_ping("10.77.0.2");
            host.answers_ping("fd00::2");
            host.stop();
        };
        for address in [ADDRESS, "10.77.0.2", "[fd00::1]", "[fd00::2]"] {
            host.configure(address, "");
            shares_the_nic();
        }
        host.configure("10.7.0.1", "dpdk: (vlan: 7),");
        host.refuses("", TAP, "does not pass VLAN 7");
        let vlan = "link add link eth0 name v7 up type vlan id 7";
        host.links(NODE, vlan);
        host.links(CLIENT, &format!("{vlan}; address add 10.7.0.100/24 dev v7"));
        shares_the_nic();
    }
}
