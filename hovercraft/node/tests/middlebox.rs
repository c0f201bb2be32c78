//! A middlebox between clients and nodes, as processes: it refuses what is too much and loses nothing, is passed by when it is dead, and
//! shares requests out among servers without a log.

use crate::support;

use std::net::SocketAddr;

use hovercraft_client::{Kind, Options};
use hovercraft_node::ctl;
use support::processes::{Process, start, switch};
use support::{Files, PATIENCE, TIMING, increment, increment_once, wait_for};

/// Where the switch answers questions; and the switch, if this process may make one.
fn middlebox(files: &Files) -> Option<(SocketAddr, Process)> {
    let mut admin = files.cluster.groups[0].switches[0];
    admin.set_port(9_200);
    if !are_root() {
        testing::skip("a middlebox on kernel UDP needs CAP_NET_RAW");
        return None;
    }
    Some((admin, switch(files, Some(admin))))
}

fn are_root() -> bool {
    std::fs::read_to_string("/proc/self/status").unwrap().contains("Uid:\t0\t0")
}

fn total(admin: SocketAddr, name: &str) -> Option<u64> {
    let answer = ctl::get(admin, "/metrics", PATIENCE).ok()?;
    let metrics = String::from_utf8(answer).unwrap();
    let line = metrics.lines().find(|line| line.starts_with(&format!("hovercraft_switch_{name}")));
    Some(
        line.unwrap_or_else(|| panic!("no {name}: {metrics}")).rsplit(' ').next()?.parse().unwrap(),
    )
}

#[test]
fn hc10_what_is_too_much_is_refused_and_comes_again_and_a_dead_middlebox_is_passed_by() {
    let fields = format!("switches: [\"SWITCH\"], middlebox: (limit: 4), idle: sleep, {TIMING}");
    let files = Files::new(3, &fields);
    let Some((admin, mut process)) = middlebox(&files) else { return };
    let _nodes = start(&files, &[1, 2, 3]);
    files.leader(&[1, 2, 3]);
    let mut client = files.client();
    assert_eq!(increment(&mut client, b"n", 2_000).len(), 2_000);
    for (name, least) in [("admitted", 2_000), ("refused", 1), ("feedback", 1), ("recounts", 1)] {
        wait_for(name, || total(admin, name).filter(|&count| count >= least));
    }
    let asked = |path: &str| String::from_utf8(ctl::get(admin, path, PATIENCE).unwrap()).unwrap();
    assert!(asked("/readyz?verbose").contains("readyz check passed"));
    assert!(asked("/status").contains("\"limit\":4"), "{}", asked("/status"));

    process.signal("-KILL");
    process.end();
    assert_eq!(increment(&mut client, b"n", 500).len(), 500);

    let _again = switch(&files, Some(admin));
    wait_for("its use", || {
        assert_eq!(increment(&mut client, b"m", 20).len(), 20);
        total(admin, "admitted").filter(|&admitted| admitted > 0)
    });
    assert_eq!(increment_once(&mut files.client(), b"n"), 2_501);
    files.equal_states(&[1, 2, 3]);
}

#[test]
fn requests_without_a_log_are_shared_out_among_servers() {
    let fields = format!(
        "mode: unreplicated, switches: [\"SWITCH\"], middlebox: (routing: rotation), idle: sleep, {TIMING}"
    );
    let files = Files::new(3, &fields);
    let Some((admin, _process)) = middlebox(&files) else { return };
    let _nodes = start(&files, &[1, 2, 3]);
    wait_for("all servers", || (1..=3).all(|id| files.status(id).is_some()).then_some(()));
    let options = Options { connect_timeout: PATIENCE, ..Options::default() };
    let mut client = hovercraft_client::Client::connect(&files.cluster, &options).unwrap();
    let mut request = Vec::new();
    kv::Request::Get { key: b"none" }.encode(&mut request).unwrap();
    let (mut submitted, mut from) = (0, std::collections::BTreeMap::new());
    while from.values().sum::<u64>() < 300 {
        while submitted < 300 && client.open() < 8 {
            client.submit(Kind::Read, &request, submitted).unwrap();
            submitted += 1;
        }
        for completion in client.poll(core::time::Duration::from_millis(100)) {
            *from.entry(completion.result.unwrap().from).or_insert(0_u64) += 1;
        }
    }
    assert_eq!(from.len(), 3, "{from:?}");
    assert!(from.values().all(|&count| count >= 90), "{from:?}");
    wait_for("count of all", || total(admin, "routed").filter(|&routed| routed >= 300));
}
