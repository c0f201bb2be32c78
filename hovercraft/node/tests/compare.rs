//! Diverged states are detected by `hovercraft-ctl compare`, and by the leader for `health`.

use std::net::TcpListener;
use std::time::SystemTime;

use r2p2::service::{
    Context, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes, SnapshotReader,
};

use crate::support::*;

/// Asserts the result of a comparison in which all members took part, except for the `silent` one. A member that stalls
/// can miss the index.
#[track_caller]
fn compare_all(cluster: &TestCluster, silent: Option<u64>, code: i32, verdict: &str) -> Value {
    let found = cluster.ctl_until("compare --json", |output| {
        let found = output.json();
        // A stalled leader gives no comparison.
        let Some(mut missing) = found["missing"].as_array().cloned() else { return false };
        missing.retain(|member| member["node"].as_u64() != silent);
        for why in missing.iter().map(|member| member["why"].as_str().unwrap()) {
            assert!(why.contains("that index"), "{found}");
        }
        // States that differ are never compared again.
        missing.is_empty() || !["equal", "unknown"].iter().any(|&it| found["verdict"] == it)
    });
    let found = found.exits(code).json();
    assert_eq!(found["verdict"], verdict, "{found}");
    found
}

#[test]
fn nodes_that_follow_the_log_are_equal_under_load_and_without() {
    let cluster = plain_nodes(3).steady().start();
    let (mut client, equal) = (cluster.client(), || compare_all(&cluster, None, 0, "equal"));
    increment(&mut client, b"counter", 100);
    let idle = equal();
    assert_eq!(idle["states"][0]["nodes"], json!([1, 2, 3]));
    // Concurrent commands wait for each other.
    concurrently(0..4, |_| drop(equal()));
    let (load, idle) = (|| drop(increment(&mut client, b"counter", 500)), idle["index"].as_u64());
    meanwhile(load, || {
        cluster.wait_for_report(1, |it| Some(it.commit) > idle);
        (0..5).for_each(|_| assert!(equal()["index"].as_u64() > idle));
    });
    cluster.kill(1);
    cluster.leader();
    // A hung machine, which accepts connections and never responds.
    let _silent = wait_for("the free port", || TcpListener::bind(cluster.admin(1)).ok());
    let begin = Instant::now();
    let two = compare_all(&cluster, Some(1), 3, "equal");
    assert!(begin.elapsed() < Duration::from_secs(40), "not as long as hashing may take");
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

/// A service without state, whose snapshot takes longer than a node waits for the index and for a query together.
struct SlowSnapshot;

impl Service for SlowSnapshot {
    fn execute(&mut self, _: &Context, _: &[u8], _: &mut Reply<'_>) -> Outcome {
        Outcome::Done
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        thread::sleep(Duration::from_millis(4_200));
        Box::new(SnapshotBytes::new(Vec::new()))
    }

    fn restore(&mut self, _: &mut dyn Snapshot) -> Result<(), RestoreError> {
        Ok(())
    }
}

#[test]
fn a_comparison_waits_for_a_slow_snapshot() {
    let cluster = nodes(3).service("slow").config("threads: split").create();
    let _nodes = threads(&cluster, || SlowSnapshot);
    cluster.write("now").unwrap();
    cluster.ctl_until("compare", Output::is_success).prints("nodes 1, 2, 3\nequal");
}

#[test]
fn a_service_that_reads_the_clock_is_found_out() {
    let cluster = nodes(3).service("clocked").steady().create();
    let _nodes = threads(&cluster, Clocked::default);
    cluster.write("now").unwrap();
    assert_eq!(compare_all(&cluster, None, 1, "different")["states"].as_array().unwrap().len(), 3);
    let trouble = wait_for("word of it from the leader", || {
        let health = cluster.ctl("health --json").json();
        let found =
            health["cluster"].as_array().unwrap().iter().find(|it| it["check"] == "states")?;
        assert_eq!(health["healthy"], false);
        Some(found["trouble"].as_str().unwrap().to_owned())
    });
    assert!(trouble.contains("at index") && trouble.contains(" from node"), "{trouble}");
}
