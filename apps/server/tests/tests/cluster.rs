//! Tests with three `hovercraft-node` processes and a `hovercraft-proxy` for each port, on loopback.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use crate::addresses::network_of_our_own;
use crate::load::{Connection, Load};
use crate::site::{Process, Site, free_ports, local, wait_for};

/// A program from `HOVERCRAFT_PROGRAMS`, or else from the build that this test belongs to.
fn program(name: &str) -> Command {
    let built = || std::env::current_exe().unwrap().ancestors().nth(2).unwrap().to_owned();
    let directory = std::env::var_os("HOVERCRAFT_PROGRAMS").map_or_else(built, PathBuf::from);
    let path = directory.join(name);
    assert!(path.exists(), "{} is missing: run `cargo build --bin {name}`", path.display());
    Command::new(path)
}

struct Cluster<'a> {
    site: &'a Site,
    /// The second and third byte of all addresses.
    network: String,
    /// The last byte of each member's address.
    hosts: BTreeMap<u8, u8>,
    /// More fields of the group.
    fields: &'static str,
    proxies: Vec<Process>,
    nodes: BTreeMap<u8, Process>,
}

impl<'a> Cluster<'a> {
    fn new(site: &'a Site, fields: &'static str) -> Self {
        let key = site.directory.join("cluster.key");
        fs::write(&key, "5a".repeat(32)).unwrap();
        fs::set_permissions(key, fs::Permissions::from_mode(0o600)).unwrap();
        let [second, third] = network_of_our_own(100..200);
        let (network, hosts) = (format!("{second}.{third}"), [(1, 1), (2, 2), (3, 3)].into());
        let cluster =
            Self { site, network, hosts, fields, proxies: Vec::new(), nodes: BTreeMap::new() };
        cluster.write_config();
        cluster
    }

    /// The data and admin address.
    fn addresses(&self, id: u8) -> [String; 2] {
        [8200, 9200].map(|port| format!("127.{}.{}:{port}", self.network, self.hosts[&id]))
    }

    fn write_config(&self) {
        let Self { site, network, fields, .. } = self;
        let members = [1, 2, 3].map(|id| {
            let [data, admin] = self.addresses(id);
            format!("(id: {id}, data: {data:?}, admin: {admin:?})")
        });
        let (members, command, ports, data) =
            (members.join(", "), site.command(), &site.ports, &site.data);
        let check = site.server.check;
        let text = format!(
            r#"(key_file: "cluster.key", groups: [(
                members: [{members}], multicast: "239.{network}.7:8200", idle: sleep,
                timing: (heartbeat: "20ms", election_min: "600ms", election_max: "800ms"),
                service: server, server: (command: {command:?}, ports: {ports:?}, data: {data:?}, check: {check}),
                {fields}
            )])"#
        );
        fs::write(site.directory.join("cluster.ron"), text).unwrap();
    }

    fn start_node(&mut self, id: u8, more: &[&str]) {
        let mut node = program("hovercraft-node");
        node.args(["--udp", "--", "--config", "cluster.ron", "--id", &id.to_string()]).args(more);
        // A killed node leaves its work directory behind.
        node.current_dir(&self.site.directory).env("TMPDIR", &self.site.directory);
        self.nodes.insert(id, self.site.spawn(&format!("node-{id}"), &mut node));
    }

    fn start_nodes(&mut self, more: &[&str]) {
        (1..=3).for_each(|id| self.start_node(id, more));
        self.ctl("health");
    }

    /// Returns the ports of the proxies.
    fn start_proxies(&mut self) -> Vec<u16> {
        let ports = free_ports(self.site.ports.len());
        for (&port, server_port) in ports.iter().zip(&self.site.ports) {
            let mut proxy = program("hovercraft-proxy");
            proxy.args(["--config", "cluster.ron", "--listen", &local(port).to_string()]);
            proxy.args(["--port", &server_port.to_string()]).current_dir(&self.site.directory);
            self.proxies.push(self.site.spawn(&format!("proxy-{port}"), &mut proxy));
            wait_for("the proxy's port", || TcpStream::connect(local(port)).ok());
        }
        ports
    }

    /// Repeats a command of `hovercraft-ctl` until it succeeds. Replicas that differ fail the test at once.
    fn ctl(&self, words: &str) -> String {
        wait_for(&format!("hovercraft-ctl {words}"), || {
            let mut ctl = program("hovercraft-ctl");
            ctl.args(["--config", "cluster.ron"]).args(words.split(' '));
            let output = ctl.current_dir(&self.site.directory).output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            let differs = words == "compare" && output.status.code() == Some(1);
            assert!(!differs, "{output:?}");
            fs::write(self.site.directory.join("ctl.log"), format!("{words}: {output:?}")).unwrap();
            output.status.success().then_some(text)
        })
    }

    fn assert_equal(&self) {
        let verdict = self.ctl("compare");
        assert!(verdict.ends_with("nodes 1, 2, 3\nequal\n"), "{verdict}");
    }

    /// The value of the first metric whose line contains `name`, or 0.
    fn metric(&self, id: u8, name: &str) -> u64 {
        let [_, admin] = self.addresses(id);
        let (mut stream, mut metrics) = (TcpStream::connect(&admin).unwrap(), String::new());
        write!(stream, "GET /metrics HTTP/1.1\r\nHost: {admin}\r\nConnection: close\r\n\r\n")
            .unwrap();
        stream.read_to_string(&mut metrics).unwrap();
        let is_it = |line: &&str| !line.starts_with('#') && line.contains(name);
        metrics.lines().find(is_it).map_or(0, |it| it.rsplit(' ').next().unwrap().parse().unwrap())
    }
}

/// Each node in turn becomes the leader and is killed. Nodes 1 and 3 are restarted, and node 2 moves to a new address.
pub(crate) fn survives_the_loss_of_each_node(site: &Site) {
    let mut cluster = Cluster::new(site, "");
    cluster.start_nodes(&[]);
    let mut load = Load::start(site, &cluster.start_proxies());
    load.advance();
    for id in 1..=3 {
        cluster.ctl(&format!("transfer --to {id}"));
        cluster.nodes.remove(&id);
        load.advance();
        if id == 2 {
            cluster.hosts.insert(id, 4);
            cluster.write_config();
        }
        cluster.start_node(id, &[]);
        if id == 2 {
            let [data, admin] = cluster.addresses(id);
            cluster.ctl(&format!("members replace --id {id} --data {data} --admin {admin}"));
        }
        cluster.ctl("health");
        wait_for("a snapshot", || (cluster.metric(id, "what=\"installed\"") > 0).then_some(()));
        load.advance();
        cluster.assert_equal();
    }
    load.finish();
    cluster.assert_equal();
    // A replica that had diverged would have repaired itself.
    for id in 1..=3 {
        assert_eq!(cluster.metric(id, "hovercraft_repairs_total"), 0, "repairs of node {id}");
    }
}

pub(crate) fn redis_is_durable(site: &Site) {
    let fields = r#"durability: disk, data_dir: "nodes/{id}", snapshot_after: "1MiB""#;
    let mut cluster = Cluster::new(site, fields);
    let create_directories = || {
        (1..=3)
            .for_each(|id| fs::create_dir_all(site.directory.join(format!("nodes/{id}"))).unwrap());
    };
    create_directories();
    cluster.start_nodes(&[]);
    let ports = cluster.start_proxies();
    let mut load = Load::start(site, &ports);
    load.advance();
    cluster.nodes.clear();
    cluster.start_nodes(&[]);
    load.advance();
    load.finish();
    cluster.assert_equal();

    let mut redis = Connection::to(ports[0]);
    assert_eq!(redis.ask("incrby saved 41\r\n"), ":41");
    cluster.ctl("snapshot save backup");
    assert_eq!(redis.ask("incrby saved 100\r\n"), ":141");
    cluster.proxies.clear();
    cluster.nodes.clear();
    fs::remove_dir_all(site.directory.join("nodes")).unwrap();
    create_directories();
    cluster.start_nodes(&["--restore", "backup"]);
    assert_eq!(Connection::to(cluster.start_proxies()[0]).ask("incr saved\r\n"), ":42");
    cluster.assert_equal();
}
