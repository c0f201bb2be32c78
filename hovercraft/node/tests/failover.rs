//! Fail-over on evidence (design HC19), with an election timeout that is too long to explain it.

use core::time::Duration;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Instant;

use crate::support::processes::{Process, log, start};
use crate::support::{Files, PATIENCE, STEADY_TIMING, increment, increment_once, wait_for};

/// From the kill to the next acknowledged write, in an unoptimized build. Even the default election timeout is longer.
const FAILOVER_MAX: Duration = Duration::from_millis(100);

/// A cluster with 20 increments, and its leader, which all followers watch.
fn watched(fields: &str) -> (Files, Vec<Process>, u8) {
    let files = Files::new(3, &format!("idle: sleep, {STEADY_TIMING}, {fields}"));
    let nodes = start(&files, &[1, 2, 3]);
    assert_eq!(increment(&mut files.client(), b"n", 20).len(), 20);
    let leader = files.leader(&[1, 2, 3]);
    wait_for_watches(&files, leader);
    (files, nodes, leader)
}

fn followers(leader: u8) -> [u8; 2] {
    [leader % 3 + 1, (leader + 1) % 3 + 1]
}

fn wait_for_watches(files: &Files, leader: u8) {
    for id in followers(leader) {
        wait_for("a watch on the leader", || {
            files.get(id, "/metrics").contains("\nhovercraft_leader_watched 1\n").then_some(())
        });
    }
}

fn a_killed_leader_is_replaced_before_any_timeout(fields: &str) {
    let (files, mut nodes, leader) = watched(fields);
    let mut client = files.client();
    // The client's retry timer follows the round trips that it has measured.
    (21..=40).for_each(|sum| assert_eq!(increment_once(&mut client, b"n"), sum));
    let begin = Instant::now();
    nodes[usize::from(leader) - 1].0.kill().unwrap();
    nodes[usize::from(leader) - 1].0.wait().unwrap();
    assert_eq!(increment_once(&mut client, b"n"), 41);
    let took = begin.elapsed();
    println!("the fail-over took {took:?}");
    testing::timely!(took < FAILOVER_MAX, "the fail-over took {took:?}");
    files.leader(&followers(leader));
    wait_for("the evidence in a log", || {
        let names_it = |id| log(&files, id).contains("the leader's process has ended");
        followers(leader).into_iter().any(names_it).then_some(())
    });
}

#[test]
fn hc19_in_memory() {
    a_killed_leader_is_replaced_before_any_timeout("");
}

#[test]
fn hc19_on_disk() {
    a_killed_leader_is_replaced_before_any_timeout(r#"durability: disk, data_dir: "data/{id}""#);
}

#[test]
fn hc19_a_closed_watch_of_a_living_leader_is_no_evidence() {
    let (files, _nodes, leader) = watched("");
    let pre_votes = || {
        followers(leader).map(|id| files.status(id).unwrap().counters.replica["pre_votes_started"])
    };
    let before = pre_votes();
    let open = |_| {
        let mut stream = TcpStream::connect(files.admin(leader)).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.write_all(b"GET /watch HTTP/1.1\r\n\r\n").unwrap();
        stream.peek(&mut [0]).unwrap();
        stream
    };
    let mut watches: Vec<TcpStream> = (0..100).map(open).collect();
    // The followers' watches were older than this one, so they were displaced too.
    let mut answer = String::new();
    watches[0].read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    assert_eq!(increment_once(&mut files.client(), b"n"), 21);
    wait_for_watches(&files, leader);
    assert_eq!((pre_votes(), files.leader(&[1, 2, 3])), (before, leader));
}

#[test]
fn the_companion_holds_no_socket_of_its_node_and_ends_after_it() {
    let files = Files::new(1, "idle: sleep");
    let mut node = Process::start(&files, 1);
    files.leader(&[1]);
    let lineage = format!("\nPPid:\t{}\n", node.0.id());
    let companion = wait_for("a companion", || {
        fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path()).find(|process| {
            let status = fs::read_to_string(process.join("status")).unwrap_or_default();
            status.starts_with("Name:\thc-companion\n") && status.contains(&lineage)
        })
    });
    // Its pipe and its name.
    wait_for("two open files", || {
        (fs::read_dir(companion.join("fd")).unwrap().count() == 2).then_some(())
    });
    node.signal("-KILL");
    assert_eq!(node.end(), None);
    let _next = Process::start(&files, 1);
    files.leader(&[1]);
    let memory = fs::read_to_string(companion.join("maps")).unwrap_or_default();
    assert_eq!(memory, "", "the next node has started before the memory was free");
    assert!(!log(&files, 1).contains("no companion process"));
}
