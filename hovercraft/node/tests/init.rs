//! The commands that `hovercraft-ctl init` prints for a cluster on one machine.

use hovercraft_config::{Cluster, Idle};

use crate::support::*;

#[test]
fn the_printed_commands_start_an_encrypted_cluster() {
    // This cluster never starts. It provides a directory and an unused address.
    let site = nodes(1).create();
    let (host, directory) = (site.data(1).ip(), site.path("it's new"));
    let init = || {
        let line = format!("init {host} {host} {host} --json --directory");
        run(site.command(CTL, &line).arg(&directory))
    };
    let steps = init().succeeds().without_warning().json()["steps"].clone();
    let commands = |step: usize| {
        let commands = steps[step]["commands"].as_array().unwrap().iter();
        Vec::from_iter(commands.map(|command| command.as_str().unwrap()))
    };
    let [start, bootstrap, try_it] = [0, 1, 2].map(commands);
    let shell = |line: &str| {
        let mut shell = site.command("sh", "-c");
        shell.arg(format!("{}; exec {}", start[0], line.trim_end_matches('&')));
        shell
    };
    let _nodes = Vec::from_iter(start[1..].iter().map(|line| Process::spawn(&mut shell(line))));
    run(&mut shell(bootstrap[0])).succeeds().prints("bootstrapped a new cluster");
    // A loaded machine can cause findings about the disk.
    let health = format!("{} --json", try_it[2]);
    assert!(run(&mut shell(&health)).json()["leader"].is_number());
    wait_until("the setting", || {
        run(&mut shell(&format!("{CTL} status"))).stdout.contains("encryption required")
    });

    let mut config = Cluster::load(&directory.join("cluster.ron")).unwrap();
    config.own_key = Some("app".to_owned());
    let mut client = patient(&config).connect().unwrap();
    put(&mut client, b"greeting", b"hello");
    assert_value(&mut client, b"greeting", b"hello");
    assert!(directory.join("data/3").is_dir());

    let key = || fs::read(directory.join("cluster.key")).unwrap();
    let before = key();
    init().exits(1).warns("overwrites nothing");
    assert_eq!(key(), before);
}

#[test]
fn a_server_keeps_its_command_and_needs_an_image() {
    let site = nodes(1).create();
    let init = |options: &str, words: &[&str]| {
        let mut init = site.command(CTL, "init 10.0.0.1 10.0.0.2 10.0.0.3 --directory");
        run(init.arg(site.path("new")).args(options.split(' ')).args(words))
    };
    init("--service server --ports 80", &[]).exits(2).warns("--command");
    init("--ports 80 --command", &["nginx"]).exits(2).warns("need --service server");
    assert!(!site.path("new").exists());

    let words = ["it's", "-g", "daemon \"off\";\n\\ {id} \u{7f}é", "--json", ""];
    let said = init("--service server --ports 80,443 --command", &words).succeeds();
    said.prints("server.conf").prints("server start --image").prints("--port 443");
    let cluster = Cluster::load(&site.path("new/cluster.ron")).unwrap();
    let server = cluster.groups[0].server.as_ref().unwrap();
    assert_eq!(server.command, words);
    assert!(server.needs_image && server.ports == [80, 443]);
    assert_eq!(cluster.groups[0].node.idle, Idle::Sleep);
}

#[test]
fn likely_mistakes_with_dpdk_are_named() {
    let site = nodes(1).create();
    let init = |name: &str, hosts: &str| {
        let line = format!("init --dpdk {hosts} --directory");
        run(site.command(CTL, &line).arg(site.path(name)))
    };
    init("mixed", "10.1.0.1=10.0.1.5/24 10.0.1.1").succeeds().warns("write a comma");
    init("subnets", "10.1.0.1=10.0.1.5/16,10.0.1.1 10.1.0.2=10.0.2.5/24,10.0.2.1")
        .succeeds()
        .warns("10.0.2.5/24 does not contain 10.0.1.5");
    let steps = init("own", "10.1.0.1=10.0.1.5/24 --service counter").stdout;
    assert!(steps.contains("hovercraft-sdk/dpdk") && !steps.contains("Run clients"), "{steps}");

    // No kernel has this data address, which is reserved for documentation.
    let (file, admin) = (site.path("dpdk.ron"), site.admin(1));
    let member = format!(r#"(id: 1, data: "203.0.113.5:8000", admin: "{admin}")"#);
    fs::write(
        &file,
        format!("(authentication: off, groups: [(durability: memory, members: [{member}])])"),
    )
    .unwrap();
    let mut node = site.command(env!("CARGO_BIN_EXE_hovercraft-node"), "--id 1 --config");
    run(node.arg(file)).exits(1).warns("hovercraft-node-dpdk@N");
}
