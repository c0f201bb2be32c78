//! Tests with three `hovercraft-node` processes and a `hovercraft-proxy` for each port, on loopback.

use std::fs;
use std::net::TcpStream;

use hovercraft_testkit::os::{Process, built, wait_for};
use hovercraft_testkit::{Builder, TestCluster};

use crate::load::{Connection, Load};
use crate::site::{Site, free_ports, local};

pub(crate) fn builder(site: &Site) -> Builder {
    let (command, ports, data, check) =
        (site.command(), &site.ports, &site.data, site.server.check);
    // A killed node leaves its work directory behind.
    let server = format!(
        r#"server: (command: {command:?}, ports: {ports:?}, data: {data:?}, needs_image: false, check: {check}, work_dir: "{{directory}}")"#
    );
    TestCluster::processes(built("hovercraft-node")).service("server").config(server)
}

pub(crate) fn start_nodes(cluster: &TestCluster, arguments: &str) {
    cluster.start_all_with(arguments);
    ctl(cluster, "health");
}

/// Returns the proxies and their ports.
pub(crate) fn start_proxies(site: &Site, cluster: &TestCluster) -> (Vec<Process>, Vec<u16>) {
    let ports = free_ports(site.ports.len());
    let start = |(&port, server_port)| {
        let line = format!("--config cluster.ron --listen {} --port {server_port}", local(port));
        let proxy = cluster
            .spawn(format!("proxy-{port}"), &mut cluster.command(built("hovercraft-proxy"), &line));
        wait_for("the proxy's port", || TcpStream::connect(local(port)).ok());
        proxy
    };
    (ports.iter().zip(&site.ports).map(start).collect(), ports)
}

/// Repeats a command of `hovercraft-ctl` until it succeeds.
#[track_caller]
pub(crate) fn ctl(cluster: &TestCluster, line: &str) {
    cluster.ctl_until(line, |output| output.is_success());
}

/// Replicas that differ fail the test at once.
#[track_caller]
pub(crate) fn assert_equal(cluster: &TestCluster) {
    let verdict = cluster.ctl_until("compare", |it| matches!(it.code, Some(0 | 1))).succeeds();
    assert!(verdict.stdout.ends_with("nodes 1, 2, 3\nequal\n"), "{verdict}");
}

/// Each node in turn becomes the leader and is killed. Nodes 1 and 3 are restarted, and node 2 moves to a new address.
pub(crate) fn survives_the_loss_of_each_node(site: &Site) {
    let cluster = &builder(site).create();
    start_nodes(cluster, "");
    let (_proxies, ports) = start_proxies(site, cluster);
    let mut load = Load::start(site, &ports);
    load.advance();
    for id in 1..=3 {
        ctl(cluster, &format!("transfer --to {id}"));
        cluster.kill(id);
        load.advance();
        if id == 2 {
            cluster.edit(".2:8200", ".4:8200");
            cluster.edit(".2:9200", ".4:9200");
        }
        // A node executes no faster than the others, so it catches up only in the time that the clients leave.
        load.ease(true);
        cluster.start(id);
        if id == 2 {
            let (data, admin) = (cluster.data(id), cluster.admin(id));
            ctl(cluster, &format!("members replace --id {id} --data {data} --admin {admin}"));
        }
        ctl(cluster, "health");
        cluster.wait_for_metric(id, r#"what="installed""#, |it| it > 0.0);
        load.ease(false);
        load.advance();
        assert_equal(cluster);
    }
    load.finish();
    assert_equal(cluster);
    // A replica that had diverged would have repaired itself.
    for id in 1..=3 {
        assert_eq!(cluster.metric(id, "repairs_total"), Some(0.0), "repairs of node {id}");
    }
}

pub(crate) fn redis_is_durable(site: &Site) {
    // `health` fails for a minute after one sync has outlasted the election timeout.
    let cluster = &builder(site).on_disk().steady().config(r#"snapshot_after: "1MiB""#).create();
    start_nodes(cluster, "");
    let (proxies, ports) = start_proxies(site, cluster);
    let mut load = Load::start(site, &ports);
    load.advance();
    cluster.kill_all();
    start_nodes(cluster, "");
    load.advance();
    load.finish();
    assert_equal(cluster);

    let mut redis = Connection::to(ports[0]);
    assert_eq!(redis.ask("incrby saved 41\r\n"), ":41");
    ctl(cluster, "snapshot save backup");
    assert_eq!(redis.ask("incrby saved 100\r\n"), ":141");
    drop(proxies);
    cluster.kill_all();
    fs::remove_dir_all(cluster.path("data")).unwrap();
    start_nodes(cluster, "--restore backup");
    let (_proxies, ports) = start_proxies(site, cluster);
    assert_eq!(Connection::to(ports[0]).ask("incr saved\r\n"), ":42");
    assert_equal(cluster);
}
