//! Restarted nodes catch up over real sockets, from the log and from a snapshot (HC11).

use crate::support;

use std::time::{Duration, Instant};

use hovercraft_node::{Node, Plan};
use kv::Kv;
use r2p2::service::{Context, Outcome, Reply, RestoreError, Service, Snapshot};
use support::{Files, STEADY_TIMING, TIMING, concurrently, increment, wait_for};

/// A follower stops, the cluster continues, and the restarted follower rejoins automatically.
fn comes_back(mode: &str, threads: &str, log: &str, requests: u64) -> u64 {
    let fields = format!(
        "mode: {mode}, threads: {threads}, idle: sleep, audit: true, resources: ({log}), {TIMING}"
    );
    let files = Files::new(3, &fields);
    let mut nodes = files.start_all();
    let mut client = files.client();
    assert_eq!(increment(&mut client, b"n", 50).len(), 50);
    let leader = files.leader(&[1, 2, 3]);
    let victim = leader % 3 + 1;
    drop(nodes.remove(usize::from(victim) - 1));
    assert_eq!(increment(&mut client, b"n", requests).len() as u64, requests);
    let began = Instant::now();
    nodes.push(files.start(victim));
    wait_for("vote of the node started again, with everything applied,", || {
        let (back, ahead) = (files.status(victim)?, files.status(leader)?);
        let there = back.applied >= ahead.commit && back.role == "follower";
        (there && back.standing == "voter").then_some(())
    });
    println!("{mode}, {threads}: back after {:?}", began.elapsed());
    assert_eq!(increment(&mut client, b"n", 50).len(), 50);
    files.equal_states(&[1, 2, 3]);
    files.status(victim).unwrap().counters.replica["snapshots_installed"]
}

#[test]
fn hc11a_a_node_started_again_gets_the_log_and_votes() {
    concurrently([("raft", "split"), ("hovercraft", "inline")], |(mode, threads)| {
        comes_back(mode, threads, "", 100);
    });
}

#[test]
fn hc11a_a_node_started_again_beyond_the_log_gets_a_snapshot_and_votes() {
    concurrently([("hovercraft", "split"), ("raft", "inline")], |(mode, threads)| {
        let log = "log_entries: 1024, log_reserve: 64, in_system_max: 256";
        assert!(comes_back(mode, threads, log, 3_000) > 0, "{mode}: no snapshot was needed");
    });
}

/// A store whose snapshots take long to begin, like a Redis that writes a large RDB file.
#[derive(Default)]
struct SlowToSave(Kv);

struct Delayed(Option<Duration>, Box<dyn Snapshot>);

impl Service for SlowToSave {
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        self.0.execute(context, request, reply)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(Delayed(Some(Duration::from_secs(9)), self.0.snapshot()))
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }
}

impl Snapshot for Delayed {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        std::thread::sleep(self.0.take().unwrap_or_default());
        self.1.read(buffer)
    }
}

#[test]
fn hc21_a_node_waits_for_a_source_that_is_still_preparing() {
    let log = "log_entries: 1024, log_reserve: 64, in_system_max: 256";
    let files = Files::new(3, &format!("idle: sleep, resources: ({log}), {STEADY_TIMING}"));
    let start = |id| {
        let plan = Plan::new(files.cluster.clone(), None, Some(id)).unwrap();
        Node::start(plan, SlowToSave::default).unwrap()
    };
    let mut nodes = Vec::from([1, 2, 3].map(start));
    let mut client = files.client();
    let victim = files.leader(&[1, 2, 3]) % 3 + 1;
    drop(nodes.remove(usize::from(victim) - 1));
    assert_eq!(increment(&mut client, b"n", 1_500).len(), 1_500);
    nodes.push(start(victim));
    let counters = wait_for("the vote of the node that was started again", || {
        files
            .status(victim)
            .filter(|status| status.standing == "voter")
            .map(|it| it.counters.replica)
    });
    assert!(counters["snapshot_source_pending"] > 0 && counters["snapshots_installed"] == 1);
}
