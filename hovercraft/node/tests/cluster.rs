//! Whole clusters in this process, on loopback with real multicast: every mode, both thread forms, every idle policy.

use crate::support;

use core::time::Duration;
use std::net::{SocketAddr, UdpSocket};

use hovercraft_client::{CallError, Kind};
use hovercraft_node::{Node, Plan, ctl};
use kv::Kv;
use r2p2::refusal::Reason;
use r2p2::service::{
    ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes,
    SnapshotReader,
};
use support::{
    Files, PATIENCE, PATIENT_LIMITS, STEADY_TIMING, concurrently, increment, increment_once,
    wait_for,
};

/// Serves some hundred writes and a read; then all nodes have the same state and audit.
fn serves(mode: &str, threads: &str, idle: &str) {
    let ids: &[u8] = if mode == "unreplicated" { &[1] } else { &[1, 2, 3] };
    let count = u8::try_from(ids.len()).unwrap();
    let limits = if mode == "unreplicated" { PATIENT_LIMITS } else { "" };
    let fields = format!(
        "mode: {mode}, threads: {threads}, idle: {idle}, audit: true, {STEADY_TIMING}, {limits}"
    );
    let files = Files::new(count, &fields);
    let nodes = files.start_all();
    let mut client = files.client();
    let values = increment(&mut client, b"n", 500);
    assert_eq!(values, (1..=500).collect(), "{mode}, {threads}, {idle}");
    let mut request = Vec::new();
    kv::Request::Get { key: b"n" }.encode(&mut request).unwrap();
    let answer = client.call(Kind::Read, &request).unwrap();
    assert_eq!(kv::Response::parse(&answer.body), Ok(kv::Response::Value(b"500")));
    assert!(client.close(Duration::from_secs(5)) || mode == "unreplicated");
    let applied = files.equal_states(ids);
    assert!(applied >= 500);
    if mode != "unreplicated" {
        let audits: Vec<String> = ids.iter().map(|&id| files.get(id, "/audit?from=1")).collect();
        assert_eq!(audits[0].lines().count() as u64, applied, "a line for every index");
        assert!(audits.iter().all(|audit| *audit == audits[0]));
        let rest = files.get(1, &format!("/audit?from={}", applied - 1));
        assert_eq!(rest.lines().count(), 2);
        assert!(audits[0].ends_with(&rest));
    }
    for node in &nodes {
        assert!(node.is_whole());
        wait_for("readiness", || node.handle().is_ready().then_some(()));
        let status = node.handle().status().unwrap();
        // During a long machine stall the service seems slow, and another thread takes over the network half.
        assert!([threads, "split"].contains(&status.threads.as_str()), "{}", status.threads);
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
    let files = Files::new(
        1,
        &format!("mode: unreplicated, threads: inline, idle: yield, cores: [0], {PATIENT_LIMITS}"),
    );
    let nodes = files.start_all();
    increment(&mut files.client(), b"n", 5);
    drop(nodes);
    let files = Files::new(1, "mode: unreplicated, cores: [0, 1023]");
    let plan = Plan::new(files.cluster.clone(), None, Some(1)).unwrap();
    let refused = Node::start(plan, Kv::default).unwrap_err().to_string();
    assert!(refused.starts_with("cores: cannot use core 1023"), "{refused}");
}

#[test]
fn a_node_that_is_dropped_frees_its_addresses() {
    let files = Files::new(1, &format!("mode: unreplicated, idle: sleep, {PATIENT_LIMITS}"));
    for _ in 0..3 {
        let nodes = files.start_all();
        assert_eq!(increment_once(&mut files.client(), b"n"), 1, "a new, empty state");
        let plan = Plan::new(files.cluster.clone(), None, Some(1)).unwrap();
        let refused = Node::start(plan, Kv::default).unwrap_err().to_string();
        assert!(refused.contains("127.") && refused.contains("in use"), "{refused}");
        drop(nodes);
    }
}

#[test]
fn leadership_moves_when_asked_and_nothing_is_lost() {
    let files = Files::new(3, &format!("idle: sleep, {STEADY_TIMING}"));
    let nodes = files.start_all();
    let mut client = files.client();
    let mut expected = 0;
    for _ in 0..5 {
        let leader = files.leader(&[1, 2, 3]);
        let to = leader % 3 + 1;
        let handle = nodes[usize::from(leader) - 1].handle();
        expected += 100;
        let values = increment(&mut client, b"n", 100);
        assert_eq!(values.last(), Some(&expected));
        assert!(handle.hand_leadership_over(raft_core::ids::NodeId::new(to)).unwrap());
        let now =
            wait_for("new leader", || Some(files.leader(&[1, 2, 3])).filter(|&now| now != leader));
        assert_eq!(now, to);
    }
    files.equal_states(&[1, 2, 3]);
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
        let files = Files::new(3, &format!("service: fragile, idle: sleep, {STEADY_TIMING}"));
        let start = |id| {
            let plan = Plan::new(files.cluster.clone(), None, Some(id)).unwrap();
            Node::start(plan, move || Fragile { survives, ..Fragile::default() }).unwrap()
        };
        let nodes: Vec<Node> = (1..=3).map(start).collect();
        // Longer than some stalls; the last request to a service that has ended waits it out.
        let mut client = files.client_for(Duration::from_secs(5));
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
            assert!(matches!(next.unwrap_err(), CallError::Unknown));
        }
        for node in &nodes {
            let handle = node.handle();
            wait_for("panic on every node", || {
                (handle.status().unwrap().counters.application["panics"] == 1).then_some(())
            });
            // In both cases the node keeps running, has logged the panic, and responds.
            assert!(node.is_whole());
            wait_for("word of whether it serves", || {
                ([handle.is_serving(), handle.is_ready()] == [survives; 2]).then_some(())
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
        std::thread::sleep(Duration::from_millis(10));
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
    let files = Files::new(
        1,
        &format!(
            "mode: unreplicated, service: besieged, threads: inline, {timing}, {PATIENT_LIMITS}"
        ),
    );
    let (data, admin) = (files.cluster.groups[0].members[0].data, files.admin(1));
    let plan = Plan::new(files.cluster.clone(), None, Some(1)).unwrap();
    let _node = Node::start(plan, move || Besieged { data, admin, sent: 0 }).unwrap();
    let (mut client, mut unread) = (files.client(), Vec::new());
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
