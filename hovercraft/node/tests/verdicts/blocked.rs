//! An admin port that the operator cannot reach, and a log that is not read.

use std::io::{self, BufRead as _, BufReader};

use hovercraft_node::ctl::post;
use hovercraft_testkit::processes::Network;

use super::*;

#[test]
fn a_leader_whose_admin_port_is_blocked_is_named() {
    let Some(builder) = in_namespaces(nodes(3).steady()) else { return };
    let cluster = &builder.start();
    await_health(cluster, &[], Some(1));
    let leader = cluster.leader();
    let block = |id| {
        let replies = format!("ip saddr {} meta l4proto tcp", cluster.admin(id).ip());
        cluster.network().drop_packets(Network::CLIENT, &replies);
    };
    block(leader);
    let unreachable = format!("its admin port {} is unreachable", cluster.admin(leader));
    let health = cluster.ctl_until("--timeout 300ms health --json", |it| {
        checks(&it.json()) == [format!("answers {leader}")]
    });
    assert_eq!(health.exits(3).prints(&unreachable).json()["leader"], leader);
    concurrently(["drain --node 1", "status", "limits show", "compare"], |command| {
        cluster.ctl_until(&format!("--timeout 300ms {command}"), |it| {
            it.code == Some(3) && it.text().contains(&unreachable)
        });
    });
    concurrently(["members list", "top --every 100ms"], |command| {
        cluster.ctl_until(&format!("--timeout 300ms {command}"), |it| it.code == Some(3));
    });
    increment_once(&mut cluster.client(), b"n");
}

#[test]
fn a_leader_that_has_just_hung_is_not_named() {
    let cluster = &nodes(3).start();
    await_health(cluster, &[], Some(1));
    let hung = cluster.leader();
    cluster.signal(hung, Signal::STOP);
    let health = cluster.ctl("--timeout 1s health");
    assert!(!health.is_success() && !health.stdout.contains("cluster: well"), "{health}");
    // The election normally ends while `health` waits for the hung node.
    let names_successor = |id| health.stdout.contains(&format!("cluster: node {id} leads, but"));
    testing::timely!(others(hung).into_iter().any(names_successor), "{health}");
}

/// `/livez` is short enough to arrive, and `/status` is not.
#[test]
fn followers_whose_status_is_lost_are_still_a_majority() {
    let Some(builder) = in_namespaces(nodes(3).steady()) else { return };
    let cluster = &builder.start();
    await_health(cluster, &[], Some(1));
    let [first, second] = others(cluster.leader());
    let [a, b] = [first, second].map(|id| cluster.admin(id).ip());
    let long = format!("ip saddr {{ {a}, {b} }} meta l4proto tcp ip length > 1300");
    cluster.network().drop_packets(Network::CLIENT, &long);
    let findings = [format!("status {first}"), format!("status {second}")];
    await_health(cluster, &[&findings[0], &findings[1]], Some(1)).prints("keep it running");
    cluster.ctl_until(&format!("{BRIEFLY} drain --node {first}"), |it| {
        !it.is_success() && it.stderr.contains(&format!("The leader counts node {second}, but"))
    });
}

#[test]
fn a_log_that_nobody_reads_blocks_nothing() {
    let cluster = &nodes(3).without_key().create();
    let (reader, mut writer) = io::pipe().unwrap();
    rustix::io::ioctl_fionbio(&writer, true).unwrap();
    while writer.write(&[b'\n'; 4_096]).is_ok() {}
    rustix::io::ioctl_fionbio(&writer, false).unwrap();
    for id in ALL {
        let mut command = cluster.node_command(id, "");
        cluster.adopt(id, Process::spawn(command.stderr(writer.try_clone().unwrap())));
    }
    drop(writer);
    increment_once(&mut cluster.client(), b"n");
    cluster.ctl_until("snapshot save backup", Output::is_success);
    cluster.ctl_until("transfer", Output::is_success);
    cluster.stop(3);

    // Each refusal is logged. Together they exceed the queue.
    for _ in 0..600 {
        post(cluster.admin(1), "/reload", &[], PATIENCE).unwrap_err();
    }
    assert!(cluster.metric(1, "log_lines_dropped_total") > Some(0.0));
    let reading = thread::spawn(|| {
        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
        let has_start = lines.any(|line| line.contains("node starts"));
        has_start && lines.any(|line| line.contains("log lines were dropped"))
    });
    wait_until("the report of the dropped lines", || reading.is_finished());
    assert!(reading.join().unwrap());
}

#[test]
fn probes_take_the_method_head() {
    let cluster = &nodes(3).create();
    cluster.start(1);
    wait_for("the node", || cluster.report(1));
    for (path, status) in [("/livez", "200"), ("/readyz", "503")] {
        let mut stream = std::net::TcpStream::connect(cluster.admin(1)).unwrap();
        write!(stream, "HEAD {path} HTTP/1.1\r\n\r\n").unwrap();
        let response = io::read_to_string(stream).unwrap();
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{response}");
        assert!(
            response.contains("Content-Length: ") && response.ends_with("\r\n\r\n"),
            "{response}"
        );
    }
}
