//! The client's stale reads and its switch for batching, against real nodes.

use core::time::Duration;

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

/// Sends [`BURST`] writes at once, and returns the number of datagrams that left the socket.
fn datagrams_of_a_burst(client: &mut Client) -> u64 {
    let (request, before) =
        (encode(Request::Put { key: b"k", value: b"v" }), client.packets().sent);
    for tag in 0..BURST {
        client.submit(Kind::Write, &request, tag).unwrap();
    }
    while client.open() > 0 {
        client.poll(Duration::from_millis(100)).for_each(|done| drop(done.result.unwrap()));
    }
    client.packets().sent - before
}

#[test]
fn without_batching_each_request_has_its_own_datagram() {
    let files = Files::new(3, &format!("idle: sleep, {STEADY_TIMING}"));
    let _nodes = files.start_all();
    let (mut batching, mut single) = (files.client(), files.client());
    single.set_batching(false);
    assert_eq!(increment_once(&mut single, b"n"), 1);
    // A client first asks the nodes whether they accept coalesced packets.
    wait_for("a coalesced burst", || {
        let datagrams = datagrams_of_a_burst(&mut single);
        assert!(datagrams >= BURST, "{datagrams}");
        (datagrams_of_a_burst(&mut batching) < BURST / 2).then_some(())
    });
    let datagrams = datagrams_of_a_burst(&mut single);
    assert!(datagrams >= BURST, "{datagrams}");
}
