//! A rolling restart of node processes keeps the data (HC11).

use crate::support;

use core::time::Duration;
use std::thread;
use std::time::Instant;

use hovercraft_node::ctl::{self, AdminError};
use support::processes::{Process, log, start};
use support::{
    Files, PATIENCE, STEADY_TIMING, TIMING, concurrently, increment, increment_once, wait_for,
};

/// The status that a restart script checks.
fn is_ready(files: &Files, id: u8) -> bool {
    ctl::get(files.admin(id), "/readyz", Duration::from_secs(1)).is_ok()
}

/// Polls every millisecond until the condition holds.
fn ready(files: &Files, id: u8) {
    let begin = Instant::now();
    while !is_ready(files, id) {
        assert!(begin.elapsed() < PATIENCE, "node {id} is not ready:\n{}", log(files, id));
        thread::sleep(Duration::from_millis(1));
    }
}

/// Three nodes that count, with a count of 100.
fn counting(fields: &str) -> (Files, Vec<Process>) {
    let files = Files::new(3, &format!("idle: sleep, {fields}"));
    let nodes = start(&files, &[1, 2, 3]);
    assert_eq!(increment(&mut files.client(), b"n", 100).len(), 100);
    (1..=3).for_each(|id| ready(&files, id));
    (files, nodes)
}

#[test]
fn each_node_is_killed_as_soon_as_the_one_before_is_ready() {
    concurrently(["mode: hovercraft", "mode: raft"], |mode| {
        let (files, mut nodes) = counting(&format!("{mode}, {TIMING}"));
        for stop in 0..12 {
            let place = stop % 3;
            let id = u8::try_from(place).unwrap() + 1;
            nodes[place].signal("-KILL");
            nodes[place].end();
            nodes[place] = Process::start(&files, id);
            ready(&files, id);
        }
        assert_eq!(increment_once(&mut files.client(), b"n"), 101, "{mode}");
    });
}

/// Ansible, Kubernetes or a hasty operator may not wait for the previous node to return.
#[test]
fn hc11e_all_nodes_are_asked_to_end_and_are_started_again_at_once() {
    concurrently(["mode: hovercraft", "mode: raft"], |mode| {
        let (files, nodes) = counting(&format!("{mode}, stop_wait: \"50s\", {TIMING}"));
        let cluster = files.status(1).unwrap().cluster_id;
        let again = nodes.into_iter().zip(1..).map(|(mut node, id)| {
            let files = &files;
            move || {
                thread::sleep(Duration::from_millis(100) * id);
                node.signal("-TERM");
                assert_eq!(node.end(), Some(0));
                Process::start(files, u8::try_from(id).unwrap())
            }
        });
        let nodes: Vec<Process> = thread::scope(|scope| {
            let threads: Vec<_> = again.map(|restart| scope.spawn(restart)).collect();
            // Meanwhile they serve.
            assert_eq!(increment(&mut files.client(), b"n", 200), (101..=300).collect());
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        (1..=3).for_each(|id| ready(&files, id));
        assert_eq!(increment_once(&mut files.client(), b"n"), 301, "{mode}");
        for id in 1..=3 {
            assert_eq!(files.status(id).unwrap().cluster_id, cluster, "{mode}, node {id}");
            assert!(!log(&files, id).contains("`stop_wait` expired"), "{}", log(&files, id));
        }
        drop(nodes);
    });
}

#[test]
fn hc11e_a_node_that_waits_serves_on_and_says_so() {
    // The checks of the waiting node, and some stalls, must fit into `stop_wait`.
    let (files, mut nodes) = counting(&format!("stop_wait: \"6s\", {STEADY_TIMING}"));
    let leader = files.leader(&[1, 2, 3]);
    let (first, second) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    nodes[usize::from(first) - 1].signal("-TERM");
    assert_eq!(nodes[usize::from(first) - 1].end(), Some(0));
    let begin = Instant::now();
    nodes[usize::from(second) - 1].signal("-TERM");
    let waits = || files.status(second).filter(|status| status.leaves_after == Some(first));
    assert!(wait_for("the wait", waits).leaving);
    let ask = |path| ctl::get(files.admin(second), path, PATIENCE);
    let Err(AdminError::Refused { status: 503, text }) = ask("/readyz") else { panic!() };
    assert!(text.contains("[-]stays failed"), "{text}");
    assert!(ask("/livez").is_ok());
    assert_eq!(increment_once(&mut files.client(), b"n"), 101);
    assert_eq!(nodes[usize::from(second) - 1].end(), Some(0));
    assert!(begin.elapsed() >= Duration::from_secs(6), "{:?}", begin.elapsed());
    let said = log(&files, second);
    assert!(said.contains("waiting until that node is a voter again"), "{said}");
    assert!(said.contains("`stop_wait` expired"), "{said}");
}
