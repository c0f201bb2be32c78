//! Starts that depend on the nodes' files and secrets.

use std::fs;
use std::net::{SocketAddr, TcpListener};

use hovercraft_proxy::{Proxy, Settings};
use server_service::control::GRACE;

use crate::support::{MEMCACHED, Nodes, PATIENCE, ask, connect, wait_for};

const SCRIPTED: &str = r#"command: ["sh", "start"], ports: [11211], data: "@/data""#;

fn install(nodes: &Nodes, connections: u32) {
    fs::create_dir_all(nodes.directory.join("data")).unwrap();
    let script = format!("exec memcached -c {connections}\n");
    fs::write(nodes.directory.join("data/start"), script).unwrap();
}

fn has_limit(address: SocketAddr, connections: u32) -> bool {
    ask(&connect(address), "stats settings\r\n", 3).contains(&format!("maxconns {connections}"))
}

#[test]
fn nodes_restart_and_join_after_the_hosts_files_have_changed() {
    testing::needs!("memcached");
    let mut nodes = Nodes::stopped(SCRIPTED, r#"durability: disk, data_dir: "d{id}""#);
    install(&nodes, 500);
    (1..=3).for_each(|id| nodes.start(id));
    let ((_proxy, address), mut control) = (nodes.proxy("proxy"), nodes.control());
    let client = connect(address);
    assert_eq!(ask(&client, "set n 0 0 1\r\n7\r\n", 1), "STORED");
    nodes.wait_for_snapshots();

    install(&nodes, 600);
    nodes.processes = [None, None, None];
    fs::remove_dir_all(nodes.directory.join("d3")).unwrap();
    (1..=3).for_each(|id| nodes.start(id));
    assert_eq!(ask(&client, "incr n 1\r\n", 1), "8");
    wait_for("node 3", || control.status_of(nodes.admin(3)).ok().filter(|it| it.connections == 1));
    assert!(has_limit(address, 500));

    assert_eq!(control.restart(GRACE).unwrap(), [""; 0]);
    assert!(has_limit(address, 500), "a restart keeps the cluster's data");
}

#[test]
fn a_node_with_another_secret_is_refused() {
    testing::needs!("memcached");
    let mut nodes = Nodes::stopped(MEMCACHED, "");
    let [secret, config] = ["secret", "other.ron"].map(|name| nodes.directory.join(name));
    fs::write(&secret, [7; 32]).unwrap();
    let text = fs::read_to_string(&nodes.cluster.file).unwrap();
    fs::write(&config, text.replace("work_dir", &format!("secret_file: {secret:?}, work_dir")))
        .unwrap();
    (1..=2).for_each(|id| nodes.start(id));
    nodes.start_with(3, &config);
    let mut control = nodes.control();
    wait_for("node 3", || control.status_of(nodes.admin(3)).ok());
    assert!(control.restart(GRACE).unwrap_err().to_string().contains("node 3 differs"));
    let (listener, mut settings) = (TcpListener::bind("127.0.0.1:0").unwrap(), Settings::default());
    (settings.port, settings.options.connect_timeout) = (Some(1), PATIENCE);
    let refusal = Proxy::open(listener, &nodes.cluster, settings).unwrap_err();
    assert!(refusal.to_string().contains("Set --port to one of [11211]"), "{refusal}");
    assert_eq!(control.status().unwrap().starts, 0, "a refusal does not start the server");
    let (_proxy, address) = nodes.proxy("proxy");
    assert!(nodes.log("proxy").contains("node 3 differs: its server.secret_file"));
    let status = wait_for("exit", || nodes.processes[2].as_mut()?.0.try_wait().unwrap());
    assert_eq!(status.code(), Some(1));
    assert!(nodes.log("3").contains("Copy the file from one of them"));
    assert_eq!(ask(&connect(address), "get k\r\n", 1), "END");
    assert!(!nodes.log("1").contains("can compute the server's random numbers"));
}
