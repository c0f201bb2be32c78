//! Diverged states are detected by `hovercraft-ctl compare`, and by the leader for `health`.

use crate::support;

use std::net::TcpListener;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use hovercraft_client::Kind;
use hovercraft_node::{Node, Plan};
use r2p2::service::{
    Context, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes, SnapshotReader,
};
use serde_json::{Value, json};
use support::processes::{ctl, said};
use support::{Files, STEADY_TIMING, increment, wait_for};

fn compare(config: &Path) -> (Option<i32>, Value) {
    let (code, out, err) = said(&ctl(config, &["compare", "--json"]));
    let read = serde_json::from_str(&out);
    (code, read.unwrap_or_else(|error| panic!("{error}: {code:?} {out}{err}")))
}

/// A comparison in which all members took part, except for the `silent` one. A member that stalls can miss the index.
fn compare_all(config: &Path, silent: Option<u64>) -> (Option<i32>, Value) {
    wait_for("comparison of all members", || {
        let (code, found) = compare(config);
        let mut missing = found["missing"].as_array().unwrap().clone();
        missing.retain(|member| member["node"].as_u64() != silent);
        for why in missing.iter().map(|member| member["why"].as_str().unwrap()) {
            assert!(why.contains("that index"), "{found}");
        }
        let is_whole = missing.is_empty();
        // States that differ are never compared again.
        (is_whole || !["equal", "unknown"].iter().any(|&verdict| found["verdict"] == verdict))
            .then_some((code, found))
    })
}

#[test]
fn nodes_that_follow_the_log_are_equal_under_load_and_without() {
    let files = Files::new(3, &format!("idle: sleep, {STEADY_TIMING}"));
    let mut nodes = files.start_all();
    let mut client = files.client();
    increment(&mut client, b"counter", 100);
    let (code, idle) = compare_all(&files.config, None);
    assert_eq!((code, &idle["verdict"]), (Some(0), &json!("equal")), "{idle}");
    assert_eq!(idle["states"][0]["nodes"], json!([1, 2, 3]));
    // Concurrent commands wait for each other.
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| assert_eq!(compare_all(&files.config, None).0, Some(0)));
        }
    });
    let ends = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !ends.load(Ordering::Relaxed) {
                increment(&mut client, b"counter", 500);
            }
        });
        wait_for("load", || (Some(files.status(1)?.commit) > idle["index"].as_u64()).then_some(()));
        for _ in 0..5 {
            let (code, busy) = compare_all(&files.config, None);
            assert_eq!((code, &busy["verdict"]), (Some(0), &json!("equal")), "{busy}");
            assert!(busy["index"].as_u64() > idle["index"].as_u64());
        }
        ends.store(true, Ordering::Relaxed);
    });
    drop(nodes.remove(0));
    files.leader(&[2, 3]);
    // A hung machine, which accepts connections and never responds.
    let _silent = TcpListener::bind(files.admin(1)).unwrap();
    let begin = Instant::now();
    let (code, two) = compare_all(&files.config, Some(1));
    assert!(begin.elapsed() < Duration::from_secs(40), "not as long as hashing may take");
    assert_eq!((code, &two["verdict"]), (Some(3), &json!("equal")), "{two}");
    assert_eq!(two["missing"][0]["node"], 1);
}

/// A service that stores the time of its last write, by its local clock.
#[derive(Default)]
struct Clocked(u64);

impl Service for Clocked {
    fn execute(&mut self, _: &Context, _: &[u8], reply: &mut Reply<'_>) -> Outcome {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
        self.0 = u64::try_from(now.as_nanos()).unwrap();
        reply.write(&self.0.to_be_bytes());
        Outcome::Done
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new(self.0.to_be_bytes().to_vec()))
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.0 = u64::from_be_bytes(SnapshotReader::new(snapshot).array()?);
        Ok(())
    }
}

#[test]
fn a_service_that_reads_the_clock_is_found_out() {
    let files = Files::new(3, &format!("service: clocked, idle: sleep, {STEADY_TIMING}"));
    let start = |id| {
        let plan = Plan::new(files.cluster.clone(), None, Some(id)).unwrap();
        Node::start(plan, Clocked::default).unwrap()
    };
    let _nodes: Vec<Node> = (1..=3).map(start).collect();
    files.client().call(Kind::Write, b"now").unwrap();
    let (code, found) = compare_all(&files.config, None);
    assert_eq!((code, &found["verdict"]), (Some(1), &json!("different")), "{found}");
    assert_eq!(found["states"].as_array().unwrap().len(), 3);
    let trouble = wait_for("word of it from the leader", || {
        let (_, out, _) = said(&ctl(&files.config, &["health", "--json"]));
        let health: Value = serde_json::from_str(&out).unwrap();
        let cluster = health["cluster"].as_array().unwrap().clone();
        let found = cluster.into_iter().find(|found| found["check"] == "states")?;
        assert_eq!(health["healthy"], false);
        Some(found["trouble"].as_str().unwrap().to_owned())
    });
    assert!(trouble.contains("at index") && trouble.contains("differ from node"), "{trouble}");
}
