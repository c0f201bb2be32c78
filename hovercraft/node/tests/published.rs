//! Standard R2P2 clients against real nodes, with default settings where stalls allow. The packets are built directly
//! from wire.md.

use std::net::{SocketAddr, UdpSocket};

use hovercraft_config::FanOut;
use hovercraft_node::Node;

use crate::support::*;

/// From the ACK to the rest of a request.
const SLOW: Duration = Duration::from_millis(20);

/// Most of the default `limits.unordered_expiry`.
const STALL: Duration = Duration::from_millis(300);

/// Header size 8, type REQUEST.
fn packet(policy: u8, flags: u8, id: u16, order: u16, payload: &[u8]) -> Vec<u8> {
    let ([a, b], [c, d]) = (id.to_be_bytes(), order.to_be_bytes());
    [&[0xCC, 8, policy, flags, a, b, c, d], payload].concat()
}

fn heard(socket: &UdpSocket) -> Option<(SocketAddr, Vec<u8>)> {
    let mut datagram = [0; 1_472];
    let (len, from) = socket.recv_from(&mut datagram).ok()?;
    Some((from, datagram[..len].to_vec()))
}

/// A client that sends one request. `first` is the destination of the first packet.
fn program(
    at: impl Into<SocketAddr>,
    first: SocketAddr,
    policy: u8,
    request: &Request<'_>,
) -> Option<Vec<u8>> {
    let id = 1;
    let socket = UdpSocket::bind(at.into()).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(3))).unwrap();
    let body = encoded(*request);
    if body.len() <= 1_464 {
        socket.send_to(&packet(policy, 0xC0, id, 1, &body), first).unwrap();
    } else {
        let (small, rest) = body.split_at(14);
        let parts: Vec<&[u8]> = rest.chunks(1_464).collect();
        let count = u16::try_from(parts.len()).unwrap();
        socket.send_to(&packet(policy, 0x80, id, count + 1, small), first).unwrap();
        let (server, ack) = heard(&socket)?;
        let [high, low] = id.to_be_bytes();
        assert_eq!(ack, [0xCC, 8, 0x31, 0xC0, high, low, 0, 1, b'A', b'C', b'K']);
        thread::sleep(SLOW);
        for (index, part) in (1..).zip(parts) {
            let flags = if index == count { 0x40 } else { 0 };
            socket.send_to(&packet(policy, flags, id, index, part), server).unwrap();
        }
    }
    let (_, answer) = heard(&socket)?;
    assert_eq!((answer[2], answer[3]), (0x11, 0xC0), "an answer of one packet");
    Some(answer[8..].to_vec())
}

/// Runs a client until it gets a reply, at most `tries` times. A node drops a request that is older than the default
/// limits allow, so an attempt does not count if this process, or the thread of one of its nodes, paused for `stall`.
#[track_caller]
fn answered(
    nodes: &[Node],
    (tries, stall): (u32, Duration),
    run: impl Fn() -> Option<Vec<u8>> + Sync,
) -> Vec<u8> {
    let mut failed = 0;
    wait_for("answer", || {
        thread::scope(|scope| {
            let (mut awake_at, mut has_stalled) = (Instant::now(), false);
            let client = scope.spawn(&run);
            while !client.is_finished() {
                thread::sleep(Duration::from_millis(5));
                nodes.iter().for_each(|node| drop(node.handle().status()));
                has_stalled |= std::mem::replace(&mut awake_at, Instant::now()).elapsed() > stall;
            }
            let answer = client.join().unwrap();
            failed += u32::from(answer.is_none() && !has_stalled);
            assert!(failed < tries, "no answer in {tries} attempts");
            answer
        })
    })
}

/// An address on the host of node 1 with a free port.
fn free_port(cluster: &TestCluster) -> SocketAddr {
    SocketAddr::new(cluster.data(1).ip(), testing::reserve_port())
}

#[track_caller]
fn sum_in(answer: Vec<u8>) -> i64 {
    match Response::parse(&answer) {
        Ok(Response::Integer(sum)) => sum,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_slow_program_is_answered_in_every_mode() {
    let modes = [("unreplicated", 1, 0, 0), ("raft", 3, 2, 3), ("hovercraft", 3, 2, 3)];
    concurrently(modes, |(mode, count, write, read)| {
        let cluster = nodes(count).mode(mode).steady().create();
        let (nodes, ids) = (threads(&cluster, Kv::default), &ALL[..count.into()]);
        let (leader, at) = (cluster.leader_of(ids), cluster.data(1).ip());
        // In mode `raft` any node takes requests.
        let other = ids.iter().copied().find(|&id| id != leader);
        let servers: Vec<SocketAddr> = match mode {
            "hovercraft" => vec![cluster.group().multicast.unwrap()],
            _ => [Some(leader), other].into_iter().flatten().map(|id| cluster.data(id)).collect(),
        };
        for (place, server) in (1..).zip(servers) {
            let (key, value) = ([b'k', place], vec![place; 4_000]);
            let put = Request::Put { key: &key, value: &value };
            // A follower forwards a request only if it is complete within half of `packet_life`, and this machine may
            // be busy.
            let tries = if mode == "raft" && place > 1 { (5, SLOW) } else { (1, STALL) };
            let done = answered(&nodes, tries, || program((at, 0), server, write, &put));
            assert_eq!(Response::parse(&done), Ok(Response::Done), "{mode}, {server}");
            let put = Request::Put { key: &key, value: b"short" };
            answered(&nodes, tries, || program((at, 0), server, write, &put));
            let got = answered(&nodes, tries, || {
                program((at, 0), server, read, &Request::Get { key: &key })
            });
            assert_eq!(Response::parse(&got), Ok(Response::Value(b"short")), "{mode}, {server}");
        }
    });
}

/// Each process begins with the same port and id, and asks for the same.
#[test]
fn a_program_that_adds_runs_three_times_in_a_row() {
    let add = Request::Increment { key: b"n", by: 5 };
    let modes = [("unreplicated", 1, 0), ("raft", 3, 2), ("hovercraft", 3, 2)];
    concurrently(modes, |(mode, count, write)| {
        // An answer that is dropped as too late would leave a gap in the sums.
        let cluster = nodes(count).mode(mode).steady().config(PATIENT_LIMITS).create();
        let _nodes = threads(&cluster, Kv::default);
        let leader = cluster.data(cluster.leader_of(&ALL[..count.into()]));
        let server = cluster.group().multicast.filter(|_| mode == "hovercraft").unwrap_or(leader);
        let port = free_port(&cluster);
        let mut sums = Vec::new();
        // The kernel does not timestamp packets yet. A node that is not scheduled meanwhile cannot detect the
        // restart, and does not reply.
        for _ in 0..8 {
            sums.extend(program(port, server, write, &add).map(sum_in));
            if sums.len() == 3 {
                break;
            }
            thread::sleep(Duration::from_millis(2));
        }
        assert_eq!(sums, [5, 10, 15], "{mode}");
    });
}

/// A node that is not scheduled for longer than a client restart detects that from the kernel's timestamps.
#[test]
fn hc7c_a_program_that_comes_while_the_node_stands_still_is_answered() {
    let cluster =
        nodes(1).mode("unreplicated").config(PATIENT_LIMITS.replace("400us", "40ms")).start();
    let (server, port) = (cluster.data(1), free_port(&cluster));
    // The kernel starts timestamping shortly after the first write from a standard R2P2 client.
    program(port, server, 0, &Request::Put { key: b"first", value: b"" }).unwrap();
    thread::sleep(Duration::from_millis(200));
    let add = Request::Increment { key: b"n", by: 5 };
    assert_eq!(program(port, server, 0, &add).map(sum_in), Some(5));
    cluster.pause(1);
    thread::sleep(Duration::from_millis(100));
    let second = thread::scope(|scope| {
        let second = scope.spawn(|| program(port, server, 0, &add));
        thread::sleep(Duration::from_millis(100));
        cluster.resume(1);
        second.join().unwrap()
    });
    assert_eq!(second.map(sum_in), Some(10));
}

/// HovercRaft's own clients: those without a session send policy 0, which executes both writes and reads.
#[test]
fn plain_and_other_clients_read_and_write_without_a_log() {
    let cluster = plain_nodes(1).mode("unreplicated").config(PATIENT_LIMITS).start();
    for plain in [true, false] {
        let options = Options { plain, request_timeout: PATIENCE, ..Options::default() };
        let mut client = Client::connect(&cluster.config(), &options).unwrap();
        let first = increment_once(&mut client, b"n");
        assert_eq!(increment_once(&mut client, b"n"), first + 1, "plain {plain}");
        assert_value(&mut client, b"n", (first + 1).to_string().as_bytes());
    }
}

/// Nodes do not listen on a multicast address. Session clients send each node a copy, and standard R2P2 clients send to
/// any one.
#[test]
fn everybody_is_served_where_there_is_no_multicast() {
    let cluster = nodes(3).config("fan_out: unicast").steady().create();
    let nodes = threads(&cluster, Kv::default);
    cluster.leader_of(&ALL);
    let group = cluster.group();
    let at = group.members[0].data.ip();
    for (place, member) in group.members.iter().enumerate() {
        let key = [b'k', u8::try_from(place).unwrap()];
        let write = Request::Put { key: &key, value: b"v" };
        let done = answered(&nodes, (1, STALL), || program((at, 0), member.data, 2, &write));
        assert_eq!(Response::parse(&done), Ok(Response::Done), "{place}");
        let read = answered(&nodes, (1, STALL), || {
            program((at, 0), member.data, 3, &Request::Get { key: &key })
        });
        assert_eq!(Response::parse(&read), Ok(Response::Value(b"v")), "{place}");
    }
    // A client whose multicast address has no listener detects that, if it may send copies.
    let mut by_group = cluster.config();
    by_group.groups[0].fan_out = FanOut::Auto;
    for config in [cluster.config(), by_group] {
        let mut client = patient(&config).request_timeout(PATIENCE).connect().unwrap();
        (0..20).for_each(|_| _ = put(&mut client, b"long", &[7; 9_000]));
    }
    for id in 1..=3 {
        assert_eq!(wait_for("a way", || cluster.report(id)?.fan_out), "unicast", "{id}");
    }
}
