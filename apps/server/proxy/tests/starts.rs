//! Starts that depend on the nodes' files and secrets.

use std::fs;
use std::net::{SocketAddr, TcpListener};

use hovercraft_proxy::{Proxy, Settings};
use server_service::control::GRACE;

use crate::support::*;

const SCRIPTED: &str = r#"command: ["sh", "start"], ports: [11211], data: "{directory}/files""#;

fn install(nodes: &TestCluster, connections: u32) {
    fs::create_dir_all(nodes.path("files")).unwrap();
    let script = format!("exec memcached -c {connections}\n");
    fs::write(nodes.path("files/start"), script).unwrap();
}

fn has_limit(address: SocketAddr, connections: u32) -> bool {
    ask(&connect(address), "stats settings\r\n", 3).contains(&format!("maxconns {connections}"))
}

#[test]
fn nodes_restart_and_join_after_the_hosts_files_have_changed() {
    testing::needs!("memcached");
    let nodes = serving(SCRIPTED).on_disk().create();
    install(&nodes, 500);
    nodes.start_all();
    let ((_proxy, address), mut control) = (proxy(&nodes, "proxy"), control(&nodes));
    let client = connect(address);
    assert_eq!(ask(&client, "set n 0 0 1\r\n7\r\n", 1), "STORED");
    wait_for_snapshots(&nodes);

    install(&nodes, 600);
    nodes.kill_all();
    fs::remove_dir_all(nodes.path("data/3")).unwrap();
    nodes.start_all();
    assert_eq!(ask(&client, "incr n 1\r\n", 1), "8");
    wait_for("node 3", || control.status_of(nodes.admin(3)).ok().filter(|it| it.connections == 1));
    assert!(has_limit(address, 500));

    // A restart fails for a node that is still catching up.
    let applied = wait_for("/status", || nodes.report(nodes.leader())).applied;
    wait_for("node 3", || nodes.report(3).filter(|it| it.applied >= applied));
    let warnings = control.restart(GRACE).unwrap();
    assert!(matches!(&warnings[..], [one] if one.contains("files/start")), "{warnings:?}");
    assert!(has_limit(address, 500), "a restart keeps the cluster's data");
}

#[test]
fn a_node_with_another_secret_is_refused() {
    testing::needs!("memcached");
    let nodes = serving(MEMCACHED).create();
    let secret = nodes.path("secret");
    hovercraft_config::ClusterKey::new([7; 32]).save_new(&secret).unwrap();
    nodes.variant("other.ron", &[("work_dir", &format!("secret_file: {secret:?}, work_dir"))]);
    (1..=2).for_each(|id| nodes.start(id));
    nodes.start_with(3, "--config other.ron");
    let mut control = control(&nodes);
    wait_for("node 3", || control.status_of(nodes.admin(3)).ok());
    assert!(control.restart(GRACE).unwrap_err().to_string().contains("node 3 differs"));
    let (listener, mut settings) = (TcpListener::bind("127.0.0.1:0").unwrap(), Settings::default());
    (settings.port, settings.options.connect_timeout) = (Some(1), PATIENCE);
    let refusal = Proxy::open(listener, &nodes.config(), settings).unwrap_err();
    assert!(refusal.to_string().contains("Set --port to one of [11211]"), "{refusal}");
    assert_eq!(control.status().unwrap().starts, 0, "a refusal does not start the server");
    let (_proxy, address) = proxy(&nodes, "proxy");
    assert!(nodes.log("proxy").contains("node 3 differs: its server.secret_file"));
    assert_eq!(nodes.exit_code(3), Some(1));
    assert!(nodes.log(3).contains("Copy the file from one of them"));
    assert_eq!(ask(&connect(address), "get k\r\n", 1), "END");
    assert!(!nodes.log(1).contains("can compute the server's random numbers"));
}

#[test]
fn an_address_that_other_hosts_reach_is_an_explicit_choice() {
    // Without a configuration file, the proxy never listens.
    let start = |options: &str| {
        let mut proxy = std::process::Command::new(env!("CARGO_BIN_EXE_hovercraft-proxy"));
        run(proxy.args(["--config", "missing.ron", "--listen"]).args(options.split(' ')))
    };
    for address in ["0.0.0.0:0", "[::]:0"] {
        assert_eq!(start(address).warns("add --allow-remote").code, Some(2));
    }
    for options in ["127.0.0.2:0", "[::1]:0", "localhost:0", "0.0.0.0:0 --allow-remote"] {
        start(options).warns("missing.ron");
    }
}
