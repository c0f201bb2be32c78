//! Whole clusters in this process, on loopback with real multicast: every mode, both thread forms, every idle policy.

use core::assert_matches;
use std::net::{SocketAddr, UdpSocket};

use hovercraft_client::CallError;
use hovercraft_node::{Node, ctl};
use r2p2::refusal::Reason;
use r2p2::service::{
    ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes,
    SnapshotReader,
};

use crate::support::*;

/// Serves some hundred writes and a read; then all nodes have the same state and audit.
fn serves(mode: &str, form: &str, idle: &str) {
    let (ids, builder): (&[u8], _) = match mode {
        "unreplicated" => (&[1], unreplicated()),
        _ => (&ALL, nodes(3).mode(mode)),
    };
    let cluster =
        builder.config(format!("threads: {form}, idle: {idle}, audit: true")).steady().create();
    let (nodes, mut client) = (threads(&cluster, Kv::default), cluster.client());
    assert_eq!(increment(&mut client, b"n", 500), (1..=500).collect(), "{mode}, {form}, {idle}");
    assert_value(&mut client, b"n", b"500");
    assert!(client.close(Duration::from_secs(5)));
    let applied = equal_states_of(&cluster, ids);
    assert!(applied >= 500);
    if mode != "unreplicated" {
        let audits: Vec<String> = ids.iter().map(|&id| cluster.get(id, "/audit?from=1")).collect();
        assert_eq!(audits[0].lines().count() as u64, applied, "a line for every index");
        assert!(audits.iter().all(|audit| *audit == audits[0]));
        let rest = cluster.get(1, &format!("/audit?from={}", applied - 1));
        assert_eq!(rest.lines().count(), 2);
        assert!(audits[0].ends_with(&rest));
    }
    for node in &nodes {
        assert!(node.is_whole());
        wait_until("readiness", || node.handle().is_ready());
        let status = node.handle().status().unwrap();
        // During a long machine stall the service seems slow, and another thread takes over the network half.
        assert!([form, "split"].contains(&status.threads.as_str()), "{}", status.threads);
        assert_eq!(status.idle, idle);
        assert_eq!(status.counters.application["executed"], 500);
        assert_eq!(status.counters.backend["dropped_send"], 0);
    }
}

/// Each thread form with each idle policy.
fn thread_forms() -> impl Iterator<Item = (&'static str, &'static str)> {
    ["spin", "yield", "sleep"].into_iter().flat_map(|idle| [("split", idle), ("inline", idle)])
}

#[test]
fn hc7g_a_client_survives_the_restart_of_an_unreplicated_server() {
    let cluster = unreplicated().start();
    let mut client = cluster.client();
    assert_eq!(increment(&mut client, b"n", 100), (1..=100).collect());
    let first = client.session();
    cluster.restart(1);
    // This session has the same index as the first one.
    let mut other = cluster.client();
    increment_once(&mut other, b"m");
    assert_eq!(increment(&mut client, b"n", 100), (1..=100).collect());
    assert!(![0, first, other.session()].contains(&client.session()));
}

#[test]
fn unreplicated_serves_in_both_thread_forms_and_all_idle_policies() {
    thread_forms().for_each(|(threads, idle)| serves("unreplicated", threads, idle));
}

#[test]
fn raft_serves_in_both_thread_forms_and_all_idle_policies() {
    concurrently(thread_forms(), |(threads, idle)| serves("raft", threads, idle));
}

#[test]
fn hovercraft_serves_in_both_thread_forms_and_all_idle_policies() {
    concurrently(thread_forms(), |(threads, idle)| serves("hovercraft", threads, idle));
}

#[test]
fn cores_are_used_and_one_that_is_not_there_stops_the_start() {
    let cluster = unreplicated().config("threads: inline, idle: yield, cores: [0]").create();
    let nodes = threads(&cluster, Kv::default);
    increment(&mut cluster.client(), b"n", 5);
    drop(nodes);
    let cluster = unreplicated().config("cores: [0, 1023]").create();
    let refused = Node::start(plan(&cluster, 1), Kv::default).unwrap_err().to_string();
    assert!(refused.starts_with("cores: cannot use core 1023"), "{refused}");
}

#[test]
fn a_node_that_is_dropped_frees_its_addresses() {
    let cluster = unreplicated().create();
    for _ in 0..3 {
        let nodes = threads(&cluster, Kv::default);
        assert_eq!(increment_once(&mut cluster.client(), b"n"), 1, "a new, empty state");
        let refused = Node::start(plan(&cluster, 1), Kv::default).unwrap_err().to_string();
        assert!(refused.contains("127.") && refused.contains("in use"), "{refused}");
        drop(nodes);
    }
}

#[test]
fn leadership_moves_when_asked_and_nothing_is_lost() {
    let cluster = nodes(3).steady().create();
    let nodes = threads(&cluster, Kv::default);
    let mut client = cluster.client();
    let mut expected = 0;
    for _ in 0..5 {
        let leader = cluster.leader_of(&ALL);
        let to = leader % 3 + 1;
        let handle = nodes[usize::from(leader) - 1].handle();
        expected += 100;
        let values = increment(&mut client, b"n", 100);
        assert_eq!(values.last(), Some(&expected));
        assert!(handle.hand_leadership_over(raft_core::ids::NodeId::new(to)).unwrap());
        let now =
            wait_for("new leader", || Some(cluster.leader_of(&ALL)).filter(|&now| now != leader));
        assert_eq!(now, to);
    }
    equal_states_of(&cluster, &ALL);
}

/// A counter that panics on request.
#[derive(Default)]
struct Fragile {
    count: u64,
    survives: bool,
}

impl Service for Fragile {
    fn execute(&mut self, _: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        self.count += 1;
        if request == b"panic" {
            // This prints no backtrace, which can take so long that the node drops the reply as too late.
            std::panic::resume_unwind(Box::new("as asked"));
        }
        if request == b"long" {
            reply.fill(0, 1 << 30);
        }
        reply.write(&self.count.to_be_bytes());
        if request == b"fail" { Outcome::Failed } else { Outcome::Done }
    }

    fn query(
        &self,
        _: &Context,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        if request != b"count" {
            return Err(ChangesState);
        }
        reply.write(&self.count.to_be_bytes());
        Ok(Outcome::Done)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new(self.count.to_be_bytes().to_vec()))
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.count = u64::from_be_bytes(SnapshotReader::new(snapshot).array()?);
        Ok(())
    }

    fn survives_panic(&self) -> bool {
        self.survives
    }
}

#[test]
fn a_panic_of_the_service_is_answered_and_ends_its_work_unless_it_survives() {
    concurrently([false, true], |survives| {
        let cluster = nodes(3).service("fragile").steady().create();
        let nodes = threads(&cluster, move || Fragile { survives, ..Fragile::default() });
        // Longer than some stalls; the last request to a service that has ended waits it out.
        let mut client = client_for(&cluster, Duration::from_secs(5));
        let mut call = |request: &[u8]| client.call(Kind::Write, request);
        assert_eq!(*call(b"one").unwrap().body, 1_u64.to_be_bytes());
        let (failed, long) = (call(b"fail").unwrap(), call(b"long").unwrap_err());
        assert!(failed.is_failed() && *failed.body == 2_u64.to_be_bytes());
        assert!(matches!(long, CallError::Refused(Reason::ReplyTooLong)), "{long:?}");
        let failed = call(b"panic").unwrap_err();
        assert!(matches!(failed, CallError::Refused(Reason::Failed)), "{failed:?}");
        let next = call(b"two");
        if survives {
            assert_eq!(*next.unwrap().body, 5_u64.to_be_bytes());
        } else {
            // No node replies, with success or failure, for an entry that is not applied (HC7d).
            assert_matches!(next.unwrap_err(), CallError::Unknown);
        }
        for node in &nodes {
            let handle = node.handle();
            wait_until("panic on every node", || {
                handle.status().unwrap().counters.application["panics"] == 1
            });
            // In both cases the node keeps running, has logged the panic, and responds.
            assert!(node.is_whole());
            wait_until("word of whether it serves", || {
                [handle.is_serving(), handle.is_ready()] == [survives; 2]
            });
        }
    });
}

/// A slow service. More than three bursts arrive while it executes. It replies with the number that its node has not
/// read.
struct Besieged {
    data: SocketAddr,
    admin: SocketAddr,
    sent: u64,
}

impl Service for Besieged {
    fn execute(&mut self, _: &Context, _: &[u8], reply: &mut Reply<'_>) -> Outcome {
        let metrics =
            String::from_utf8(ctl::get(self.admin, "/metrics", PATIENCE).unwrap()).unwrap();
        let line =
            metrics.lines().find(|line| line.starts_with("hovercraft_packets_received_total"));
        let read: u64 = line.unwrap().rsplit(' ').next().unwrap().parse().unwrap();
        reply.write(&self.sent.saturating_sub(read).to_be_bytes());
        let socket = UdpSocket::bind((self.data.ip(), 0)).unwrap();
        self.sent += (0..100).map(|_| socket.send_to(b"?", self.data).unwrap() as u64).sum::<u64>();
        thread::sleep(Duration::from_millis(10));
        Outcome::Done
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new(Vec::new()))
    }

    fn restore(&mut self, _: &mut dyn Snapshot) -> Result<(), RestoreError> {
        Ok(())
    }
}

#[test]
fn on_one_thread_packets_do_not_pile_up_behind_a_slow_service() {
    // No other thread takes the network over so soon.
    let timing = "timing: (election_min: \"6s\", election_max: \"9s\")";
    let cluster =
        unreplicated().service("besieged").config("threads: inline").config(timing).create();
    let (data, admin) = (cluster.data(1), cluster.admin(1));
    let _node = threads(&cluster, move || Besieged { data, admin, sent: 0 });
    let (mut client, mut unread) = (cluster.client(), Vec::new());
    for tag in 0..30 {
        client.submit(Kind::Write, b"", tag).unwrap();
    }
    while unread.len() < 30 {
        let bodies = client.poll(PATIENCE).map(|done| done.result.unwrap().body.to_vec());
        unread.extend(bodies.map(|body| u64::from_be_bytes(body.try_into().unwrap())));
    }
    // The metric is some executions old at times.
    assert!(unread[15..].iter().any(|&unread| unread < 300), "{unread:?}");
}
