//! Nodes and clients on DPDK in several subnets. The host of the bridge is the router between them.

use std::process::Command;

use hovercraft_config::Encryption;

use super::*;

const ROUTER: u8 = SWITCH;
const FORWARD: &str = "cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 1 >ipv6/conf/all/forwarding";

/// The host's subnets are a /20 and a /48, and its router is outside the default /24 and /64.
#[test]
#[ignore = "the step `drivers` runs it"]
fn shared_nic() {
    let host = Host::new();
    host.cluster.network().run(ROUTER, FORWARD);
    host.links(ROUTER, "link set port100 nomaster");
    host.links(CLIENT, "address flush dev eth0");
    for (number, interface, addresses) in [
        (NODE, "eth0", "10.77.0.2/20 fd00::2/48"),
        (ROUTER, "switch", "10.77.5.1/20 fd00:0:0:5::1/48 fe80::1/64"),
        (ROUTER, "port100", "10.9.0.1/24 fd09::1/64 fe80::1/64"),
        (CLIENT, "eth0", "10.9.0.9/24 fd09::9/64"),
    ] {
        for address in addresses.split(' ') {
            host.links(number, &format!("address add {address} dev {interface}"));
        }
    }
    host.links(CLIENT, "route add default via 10.9.0.1; route add default via fd09::1");
    let serves = |address, routes: &str| {
        host.configure(address, "");
        host.cluster.edit("fan_out: multicast", "fan_out: unicast");
        let routes = format!("(from the host's eth0), {routes} (from the host's eth0)");
        host.start("mlx5_pci", ETH0).logs(&routes).never_logs("cores=[]").serves().stop();
    };
    host.links(NODE, "route add default via 10.77.5.1");
    serves("10.77.0.2", "gateway 10.77.5.1");
    // The default routers do not exist.
    host.links(NODE, "route change default via 10.77.5.2; route add 10.9.0.0/16 via 10.77.5.1");
    serves(ADDRESS, "gateway 10.77.5.2, 10.9.0.0/16 via 10.77.5.1");
    host.links(
        NODE,
        "route add default via fe80::2 dev eth0; route add fd09::/32 via fd00:0:0:5::1",
    );
    serves("[fd00::2]", "gateway fe80::2, fd09::/32 via fd00:0:0:5::1");
}

/// An encrypted cluster. Host N keeps eth0 in the kernel. Its eth1 is for DPDK, in 10.78.N.0/24 with the router at .1.
fn in_own_subnets(count: u8) -> TestCluster {
    let builder = nodes().nodes(count).steady().client_keys().encryption(Encryption::Required);
    let builder = builder.config(r#"fan_out: unicast, idle: sleep, stop_wait: "0s""#);
    let cluster = builder.namespaces().unwrap().create();
    let network = cluster.network();
    network.run(ROUTER, &format!("{FORWARD}; ip address add 10.77.0.254/24 dev switch"));
    network.run(CLIENT, "ip route add 10.78.0.0/16 via 10.77.0.254");
    for host in (1..=count).chain([CLIENT]) {
        let port = format!("data{host}");
        network.connect(host, "eth1", [10, 78, host, 5].into(), &port);
        network.run(host, "ip address flush dev eth1");
        network.run(
            ROUTER,
            &format!("ip link set {port} nomaster; ip address add 10.78.{host}.1/24 dev {port}"),
        );
    }
    for node in 1..=count {
        cluster.edit(&format!(r#"data: "{}""#, cluster.data(node)), &data(node));
    }
    cluster
}

fn data(node: u8) -> String {
    format!(r#"data: "10.78.{node}.5:8000""#)
}

fn set_gateway(cluster: &TestCluster, node: u8) {
    let subnet = format!(r#"dpdk: (prefix: 24, gateway: "10.78.{node}.1")"#);
    cluster.edit(&data(node), &format!("{}, {subnet}", data(node)));
}

fn on_dpdk(cluster: &TestCluster, host: u8, name: &str, line: &str) -> Command {
    let line = format!("--dpdk {} -- --config cluster.ron {line}", host::eal(ETH1));
    cluster.command_on(host, program(name), &line)
}

fn start(cluster: &TestCluster, node: u8) {
    cluster.adopt(node, cluster.spawn(node, &mut on_dpdk(cluster, node, "hovercraft-node", "")));
}

#[track_caller]
fn reports(cluster: &TestCluster, node: u8, trouble: &str) {
    cluster.wait_for_log(node, trouble);
    let health = cluster.ctl_until("health", |it| it.stdout.contains(trouble));
    assert!(!health.is_success());
    health.prints("`dpdk.gateway`");
}

#[test]
#[ignore = "the step `drivers` runs it"]
fn members_and_lancet() {
    let cluster = in_own_subnets(2);
    set_gateway(&cluster, 1);
    (1..=2).for_each(|node| start(&cluster, node));
    reports(&cluster, 2, "no route to node 1 at 10.78.1.5");
    cluster.stop(2);
    set_gateway(&cluster, 2);
    start(&cluster, 2);
    healthy(&cluster);
    let lancet = |subnet| {
        let line = format!("--open 1 --duration 200ms --from 10.78.100.5 {subnet}");
        run(&mut on_dpdk(&cluster, CLIENT, "lancet", &line))
    };
    lancet("--gateway fe80::1").says("must both be IPv4");
    lancet("--prefix 30 --gateway 10.78.100.1").says("another host's address in 10.78.100.5/30");
    lancet("--gateway 10.78.100.1").succeeds();
}

#[test]
#[ignore = "the step `drivers` runs it"]
fn clients_and_added_members() {
    let cluster = in_own_subnets(1);
    start(&cluster, NODE);
    healthy(&cluster);
    // A standard R2P2 request. The node's refusals have no route, in several of its polls.
    let (request, stranger) =
        ([0xcc, 8, 0x01, 0xc0, 0, 1, 0, 1], UdpSocket::bind("10.77.0.100:0").unwrap());
    for _ in 0..6 {
        stranger.send_to(&request, "10.78.1.5:8000").unwrap();
        sleep(Duration::from_millis(500));
    }
    cluster.wait_for_report(NODE, |it| it.counters.backend["no_route"] >= 6);
    assert!(!cluster.log(NODE).contains("no route to"));

    let put = || cluster.command(program("kvctl"), "--timeout 25s put key value");
    let client = cluster.spawn("kvctl", &mut put());
    reports(&cluster, NODE, "no route to the client 10.77.0.100");
    let add = "members add --id 2 --data 10.78.2.5:8000 --admin 10.77.0.2:9000";
    let adding = cluster.spawn("add", &mut cluster.command(program("hovercraft-ctl"), add));
    reports(&cluster, NODE, "no route to node 2 at 10.78.2.5");
    drop((client, adding));
    cluster.stop(NODE);
    set_gateway(&cluster, NODE);
    start(&cluster, NODE);
    run(&mut put()).succeeds();
    healthy(&cluster);
}

/// Node 1 has a gateway that does not exist. Node 2 has a prefix that includes node 1. Node 3 is stopped.
#[test]
#[ignore = "the step `drivers` runs it"]
fn unresolved_before_joining() {
    let cluster = in_own_subnets(3);
    (1..=2).for_each(|node| set_gateway(&cluster, node));
    cluster.edit("10.78.1.1", "10.78.1.254");
    cluster.edit(r#"24, gateway: "10.78.2.1""#, r#"16, gateway: "10.78.2.1""#);
    (1..=2).for_each(|node| start(&cluster, node));
    let gateway = "the gateway 10.78.1.254 does not answer ARP";
    reports(&cluster, 1, gateway);
    reports(&cluster, 2, "node 1 at 10.78.1.5 is running but does not answer ARP");
    cluster.network().run(ROUTER, "ip address add 10.78.1.254/24 dev data1");
    cluster.ctl_until("health", |it| !it.stdout.contains(gateway));
    let log = cluster.log(2);
    assert!(!log.contains("node 3 at") && !log.contains("the gateway"), "{log}");
}

#[test]
#[ignore = "the step `drivers` runs it"]
fn unresolved_ipv6_gateway_of_a_leader() {
    let cluster = in_own_subnets(1);
    let member = r#"data: "[fd78::5]:8000", dpdk: (ipv6_gateway: "fd78::1")"#;
    cluster.variant("cluster.ron", &[(&data(NODE), member), ("239.77.0.7", "[ff15::7]")]);
    start(&cluster, NODE);
    let trouble = "the gateway fd78::1 does not answer neighbour discovery";
    cluster.wait_for_log(NODE, trouble);
    cluster.ctl_until("health", |it| it.stdout.contains(trouble)).prints("`dpdk.ipv6_gateway`");
    cluster.network().run(ROUTER, "ip address add fd78::1/64 dev data1 nodad");
    healthy(&cluster);
}
