//! The client's stale reads and its switch for batching, against real nodes.

use core::time::Duration;
use std::thread;

use hovercraft_client::{Client, Kind};
use kv::{Request, Response};

use crate::support::{Files, STEADY_TIMING, increment_once, wait_for};

const BURST: u64 = 32;

fn encode(request: Request<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    request.encode(&mut bytes).unwrap();
    bytes
}

#[test]
fn stale_reads_continue_without_a_majority() {
    let files = Files::new(3, &format!("idle: sleep, {STEADY_TIMING}"));
    let (mut nodes, mut client) = (files.start_all(), files.client());
    client.call(Kind::Write, &encode(Request::Put { key: b"k", value: b"v" })).unwrap();
    files.equal_states(&[1, 2, 3]);
    let follower = files.leader(&[1, 2, 3]) % 3 + 1;
    let _survivor = nodes.remove(usize::from(follower) - 1);
    drop(nodes);
    // The reads start at each node in turn.
    for _ in 0..6 {
        let answer = client.read_stale(&encode(Request::Get { key: b"k" })).unwrap();
        assert_eq!((Response::parse(&answer.body), answer.index), (Ok(Response::Value(b"v")), 0));
    }
}

/// Sends [`BURST`] writes at once, and returns the number of packets that node 1 has ever received coalesced.
fn coalesced_after_a_burst(files: &Files, client: &mut Client) -> u64 {
    let request = encode(Request::Put { key: b"k", value: b"v" });
    for tag in 0..BURST {
        client.submit(Kind::Write, &request, tag).unwrap();
    }
    while client.open() > 0 {
        client.poll(Duration::from_millis(100)).for_each(|done| drop(done.result.unwrap()));
    }
    let metrics = files.get(1, "/metrics");
    let is_it = |line: &&str| line.contains("packets_coalesced") && line.contains("\"receive\"");
    metrics.lines().find(is_it).unwrap().rsplit(' ').next().unwrap().parse().unwrap()
}

#[test]
fn without_batching_each_request_has_its_own_datagram() {
    let files = Files::new(3, &format!("idle: sleep, {STEADY_TIMING}"));
    let _nodes = files.start_all();
    let (mut batching, mut single) = (files.client(), files.client());
    single.set_batching(false);
    assert_eq!(increment_once(&mut single, b"n"), 1);
    for _ in 0..20 {
        assert_eq!(coalesced_after_a_burst(&files, &mut single), 0);
        thread::sleep(Duration::from_millis(20));
    }
    // A client first asks the nodes whether they accept coalesced packets.
    wait_for("coalesced packet", || {
        (coalesced_after_a_burst(&files, &mut batching) > 0).then_some(())
    });
}
