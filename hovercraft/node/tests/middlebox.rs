//! A middlebox between clients and nodes, as processes. It rejects excess load without losing requests, is bypassed
//! when it is down, and balances requests among unreplicated servers.

use crate::support;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use hovercraft_client::{Client, Kind, Options};
use hovercraft_node::ctl;
use support::processes::{self, Process, log, said, start, switch};
use support::{Files, PATIENCE, PATIENT_LIMITS, TIMING, increment, increment_once, wait_for};

/// The switch's admin address, and the switch if this process has the privileges to start one.
fn middlebox(files: &Files) -> Option<(SocketAddr, Process)> {
    let mut admin = files.cluster.groups[0].switches[0];
    admin.set_port(9_200);
    if !are_root() {
        testing::skip("a middlebox on kernel UDP needs CAP_NET_RAW");
        return None;
    }
    let process = switch(files, Some(admin));
    // Clients pass by a middlebox that has not started yet.
    wait_for("the middlebox", || ctl::get(admin, "/livez", PATIENCE).ok());
    Some((admin, process))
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

/// Waits until the middlebox has counted `count` requests. It publishes its totals with a delay.
fn saw_all(admin: SocketAddr, name: &str, count: u64) {
    wait_for(&format!("{count} {name} requests"), || {
        total(admin, name).filter(|&seen| seen >= count)
    });
}

/// A client that bypasses the middlebox only after a silence of four times `retry_after`.
fn patient_client(files: &Files, retry_after: Duration) -> Client {
    let options = Options {
        connect_timeout: PATIENCE,
        request_timeout: PATIENCE,
        retry_after,
        retry_max: retry_after,
        ..Options::default()
    };
    Client::connect(&files.cluster, &options).unwrap()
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
    // That client bypasses a middlebox that stalls, so another one shows that every request passes through it.
    let before = total(admin, "admitted").unwrap();
    let mut patient = patient_client(&files, Duration::from_millis(400));
    (1..=200).for_each(|sum| assert_eq!(increment_once(&mut patient, b"p"), sum));
    assert_eq!(patient.counters().ways_changed, 0);
    saw_all(
        admin,
        "admitted",
        200 + if client.counters().ways_changed == 0 { 2_000 } else { before },
    );
    for name in ["admitted", "refused", "feedback", "recounts"] {
        wait_for(name, || {
            increment(&mut client, b"m", 20);
            total(admin, name).filter(|&count| count > 0)
        });
    }
    let asked = |path: &str| String::from_utf8(ctl::get(admin, path, PATIENCE).unwrap()).unwrap();
    wait_for("readiness", || ctl::get(admin, "/readyz", PATIENCE).ok());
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
fn a_middlebox_that_never_worked_is_reported() {
    let files = Files::new(
        3,
        &format!("switches: [\"SWITCH\"], middlebox: (limit: 4), idle: sleep, {TIMING}"),
    );
    let _nodes = start(&files, &[1, 2, 3]);
    files.leader(&[1, 2, 3]);
    let has_gauge =
        |&id: &u8| files.get(id, "/metrics").contains("\nhovercraft_middlebox_bypassed 1\n");
    assert!(![1, 2, 3].iter().any(has_gauge));
    let (mut client, trouble) = (files.client(), "the middlebox does not work");
    let mut until = |what, holds: &dyn Fn() -> bool| {
        wait_for(what, || {
            increment(&mut client, b"n", 1);
            holds().then_some(())
        });
    };
    let says = |command, code: Option<i32>| {
        let (status, text, _) = said(&processes::ctl(&files.config, &[command]));
        code.is_none_or(|code| status == Some(code)) && text.contains(trouble)
    };
    until("the gauge", &|| [1, 2, 3].iter().any(has_gauge));
    until("the log line", &|| (1..=3).any(|id| log(&files, id).contains(trouble)));
    until("health", &|| says("health", Some(1)));
    until("status", &|| says("status", None));
}

#[test]
fn requests_without_a_log_are_shared_out_among_servers() {
    let fields = format!(
        "mode: unreplicated, switches: [\"SWITCH\"], middlebox: (routing: rotation), idle: sleep, {TIMING}, {PATIENT_LIMITS}"
    );
    let files = Files::new(3, &fields);
    let Some((admin, _process)) = middlebox(&files) else { return };
    let _nodes = start(&files, &[1, 2, 3]);
    wait_for("all servers", || (1..=3).all(|id| files.status(id).is_some()).then_some(()));
    // A retry would go to the next server, so no stall may cause one.
    let mut client = patient_client(&files, Duration::from_secs(1));
    let mut request = Vec::new();
    kv::Request::Get { key: b"none" }.encode(&mut request).unwrap();
    let (mut submitted, mut from) = (0, std::collections::BTreeMap::new());
    let begin = Instant::now();
    while from.values().sum::<u64>() < 300 {
        assert!(begin.elapsed() < PATIENCE, "{from:?}");
        while submitted < 300 && client.open() < 8 {
            client.submit(Kind::Read, &request, submitted).unwrap();
            submitted += 1;
        }
        for completion in client.poll(Duration::from_millis(100)) {
            *from.entry(completion.result.unwrap().from).or_insert(0_u64) += 1;
        }
    }
    assert_eq!(from.len(), 3, "{from:?}");
    assert!(from.values().all(|&count| count >= 90), "uneven shares: {from:?}");
    saw_all(admin, "routed", 300);
}
