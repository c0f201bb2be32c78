//! The service and the proxy with real nodes and memcached.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod aborts;
mod confirmations;
mod files;
mod host_files;
mod images;
mod restarts;
mod secrets;
mod starts;
mod stops;
mod support;

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::os::unix::fs::FileExt;
use std::thread;

use server_service::control::GRACE;
use server_service::wire::STATUS;
use support::*;

const VALUE: usize = 500_000;
const PAGE: usize = 4_096;

fn set_request(round: usize) -> (String, String) {
    let value: String = (0..VALUE / 10).map(|it| format!("{round:03}{it:07}")).collect();
    (
        format!("set big 0 0 {VALUE}\r\n{value}\r\n"),
        format!("VALUE big 0 {VALUE}\r\n{value}\r\nEND\r\n"),
    )
}

/// Streams large values in both directions, half-closes, and checks every byte. `midway` runs during the transfer.
fn transfer(address: SocketAddr, rounds: usize, midway: impl FnOnce()) {
    let (socket, mut midway) = (connect(address), Some(midway));
    let mut writer = socket.try_clone().unwrap();
    let sender = thread::spawn(move || {
        (0..rounds)
            .for_each(|round| write!(writer, "{}get big\r\n", set_request(round).0).unwrap());
        writer.shutdown(Shutdown::Write).unwrap();
    });
    for round in 0..rounds {
        let wanted = format!("STORED\r\n{}", set_request(round).1);
        let mut got = vec![0; wanted.len()];
        (&socket).read_exact(&mut got).unwrap();
        assert!(got == wanted.as_bytes(), "round {round} differs");
        midway.take().into_iter().for_each(|it| it());
    }
    assert_eq!((&socket).read(&mut [0]).unwrap(), 0);
    sender.join().unwrap();
}

#[test]
fn no_byte_is_lost_when_the_leader_dies_and_buffers_overflow() {
    testing::needs!("memcached");
    let nodes = serving(MEMCACHED).config(r#"resources: (receive_buffer: "64KiB")"#).start();
    let (_proxy, address) = proxy(&nodes, "proxy");
    let (idle, leader) = (connect(address), nodes.leader());
    assert_eq!(ask(&idle, "set n 0 0 1\r\n7\r\n", 1), "STORED");
    transfer(address, 12, || nodes.kill(leader));
    assert_eq!(ask(&idle, "incr n 1\r\n", 1), "8");
}

#[test]
fn a_client_that_does_not_read_delays_nobody() {
    testing::needs!("memcached");
    let nodes = serving(MEMCACHED).start();
    let (proxy, address) = proxy(&nodes, "proxy");
    let (mut slow, (set, value)) = (connect(address), set_request(0));
    assert_eq!(ask(&slow, &set, 1), "STORED");
    slow.write_all("get big\r\n".repeat(400).as_bytes()).unwrap();
    let others: Vec<_> = (0..500).map(|_| connect(address)).collect();
    others.iter().for_each(|it| assert_eq!(ask(it, "get none\r\n", 1), "END"));
    let status = fs::read_to_string(format!("/proc/{}/status", proxy.id())).unwrap();
    let peak_kib: u64 =
        status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap().parse().unwrap();
    assert!(peak_kib < 40_000, "the proxy holds {peak_kib} KiB of the 200 MB");
    let mut got = vec![0; 20 * value.len()];
    slow.read_exact(&mut got).unwrap();
    assert!(got == value.repeat(20).as_bytes());
    drop((slow, others));
    let mut control = control(&nodes);
    wait_until("end of the connections", || control.status().unwrap().connections == 0);
}

#[test]
fn a_crash_and_a_restart_close_the_connections() {
    testing::needs!("memcached");
    let nodes = serving(&MEMCACHED.replace(r#""-p""#, r#""-A", "-p""#)).start();
    let ((_proxy, address), mut control) = (proxy(&nodes, "proxy"), control(&nodes));
    assert_eq!(ask(&connect(address), "shutdown\r\n", 1), "");
    // memcached closes the connection before it exits.
    wait_for("second start", || control.status().ok().filter(|it| it.starts == 2));
    let mut client = connect(address);
    assert_eq!(ask(&client, "set k 0 0 1\r\nv\r\n", 1), "STORED");
    assert_eq!(control.restart(GRACE).unwrap(), [""; 0]);
    assert_eq!(client.read(&mut [0]).unwrap(), 0);
    assert_eq!(ask(&connect(address), "get k\r\n", 1), "END");
    let index = control.status().unwrap().started_index;
    for id in 1..=3 {
        let status = wait_for("restart", || {
            control.status_of(nodes.admin(id)).ok().filter(|it| it.starts == 3)
        });
        assert_eq!((status.crashes, status.started_index), (1, index));
    }
}

#[test]
fn a_dead_proxy_loses_only_its_own_connections() {
    testing::needs!("memcached");
    let nodes = serving(MEMCACHED).config(r#"limits: (session_expiry: "10s")"#).start();
    let ((first, one), (_second, other)) = (proxy(&nodes, "first"), proxy(&nodes, "second"));
    let (one, other, mut control) = (connect(one), connect(other), control(&nodes));
    assert_eq!(ask(&one, "set k 0 0 1\r\nv\r\n", 1), "STORED");
    drop(first);
    wait_for("expiry", || {
        control.status().ok().filter(|it| (it.proxies, it.connections) == (1, 1))
    });
    assert_eq!(ask(&other, "get k\r\n", 3), "VALUE k 0 1|v|END");
}

#[test]
fn bad_requests_and_a_bad_command_fail_cleanly() {
    testing::needs!("memcached");
    let nodes = serving(r#"command: ["memcached", "--no-such-option"], ports: [11211]"#).start();
    let batch = [&b"SRV\x01\x06"[..], &[0; 28]].concat();
    let cut_record = [&batch[..], b"\x02\0\0\0\0\0\0\0\x01\0\0\0\x09abc"].concat();
    for request in [
        &b""[..],
        b"add 5",
        b"SRV\x02\x01",
        b"SRV\x01\x01",
        b"SRV\x01\x03\0\0\0\0",
        &batch,
        &cut_record,
    ] {
        let answer = nodes.write(request).unwrap();
        assert!(answer.is_failed && answer.body[0] == 1, "{request:?}");
    }
    assert_eq!(spawn_proxy(&nodes, "proxy").exit_code(), Some(1));
    assert!(nodes.log("proxy").contains("node 2 cannot run the server"));
    assert_eq!(control(&nodes).status().unwrap().starts, 0);
}

/// Overwrites the first byte of each copy of `text` in the memory of a node's server.
fn plant(nodes: &TestCluster, id: u8, text: &[u8], byte: u8) {
    // The node may lag behind the reply. A scan during the write could find the request and miss the stored value.
    let written = nodes.read(STATUS).unwrap().index;
    wait_until("the write", || nodes.status(id).is_some_and(|it| it.applied >= written));
    wait_for("value in memory", || {
        let pid = control(nodes).status_of(nodes.admin(id)).ok()?.process_id;
        let memory =
            File::options().read(true).write(true).open(format!("/proc/{pid}/mem")).unwrap();
        let mut found = None;
        for line in fs::read_to_string(format!("/proc/{pid}/maps"))
            .unwrap()
            .lines()
            .filter(|it| it.contains(" rw"))
        {
            let (from, to) = line.split_once(' ').unwrap().0.split_once('-').unwrap();
            let [from, to] = [from, to].map(|it| u64::from_str_radix(it, 16).unwrap());
            let mut bytes = vec![0; usize::try_from((to - from).min(2 << 20)).unwrap()];
            let len = memory.read_at(&mut bytes, from).unwrap_or(0);
            // Most pages are empty.
            for page in (0..len / PAGE).map(|it| it * PAGE) {
                if bytes[page..page + PAGE] == [0; PAGE] {
                    continue;
                }
                let windows = bytes[page..len].windows(text.len()).take(PAGE);
                for (at, _) in (from + page as u64..).zip(windows).filter(|(_, it)| *it == text) {
                    found = memory.write_all_at(&[byte], at).ok();
                }
            }
        }
        found
    });
}

#[test]
fn a_planted_difference_is_withheld_by_default() {
    testing::needs!("memcached");
    let nodes = serving(MEMCACHED).start();
    let (_proxy, address) = proxy(&nodes, "proxy");
    let client = connect(address);
    assert_eq!(
        ask(&client, "set a 0 0 12\r\nfirst-marker\r\nset b 0 0 12\r\nother-marker\r\n", 2),
        "STORED|STORED"
    );
    plant(&nodes, 2, b"first-marker", b'X');
    assert_eq!(ask(&client, "get a\r\n", 3), "VALUE a 0 12|first-marker|END");
    nodes.wait_for_log(2, "states are equal again");
    plant(&nodes, 2, b"other-marker", b'X');
    plant(&nodes, 3, b"other-marker", b'Y');
    assert_eq!(ask(&client, "get b\r\n", 3), "");
    assert!(nodes.log("proxy").contains("no majority"));
}

#[test]
fn check_later_finds_a_planted_difference_and_repairs_the_node() {
    testing::needs!("memcached");
    let nodes = serving(&format!("{MEMCACHED}, check: later")).on_disk().start();
    let (_proxy, address) = proxy(&nodes, "proxy");
    let (client, wrong) = (connect(address), nodes.leader());
    assert_eq!(ask(&client, "set a 0 0 12\r\nfirst-marker\r\n", 1), "STORED");
    plant(&nodes, wrong, b"first-marker", b'X');
    assert!(ask(&client, "get a\r\n", 3).ends_with("irst-marker|END"));
    let is_repaired = |id: u8| nodes.log(id).contains("restored this node's state");
    wait_until("repair", || is_repaired(wrong));
    let image = fs::read(nodes.path(format!("data/{wrong}/diverged.snapshot"))).unwrap();
    assert!(image.windows(12).any(|it| it == b"Xirst-marker"));
    for _ in 0..50 {
        assert_eq!(ask(&client, "get a\r\n", 3), "VALUE a 0 12|first-marker|END");
    }
    assert_eq!((1..=3).filter(|&id| is_repaired(id)).count(), 1);
}

#[test]
fn a_connection_outlives_a_restart_of_all_nodes_from_their_snapshots() {
    testing::needs!("memcached");
    let nodes = serving(MEMCACHED).on_disk().config(r#"snapshot_after: "1MiB""#).start();
    let (_proxy, address) = proxy(&nodes, "proxy");
    let client = connect(address);
    assert_eq!(ask(&client, "set n 0 0 1\r\n7\r\n", 1), "STORED");
    transfer(address, 4, || {});
    wait_for_snapshots(&nodes);
    nodes.kill_all();
    nodes.start_all();
    assert_eq!(ask(&client, "incr n 1\r\n", 1), "8");
}
