//! Commands that need a snapshot, with one that takes longer than a query to the service may.

use std::path::Path;

use hovercraft_machine::{Env, Machine, Runtime, Settings};
use hovercraft_node::Services;
use r2p2::service::{Outcome, Reply, RestoreError, Snapshot, SnapshotBytes};

use crate::support::*;

/// A snapshot waits while the cluster's directory has this file.
const HOLD: &str = "hold";

#[derive(Default)]
struct Held;

impl Settings for Held {
    fn parse(_: u16, _: &str) -> Result<Self, String> {
        Ok(Self)
    }
}

impl Machine for Held {
    type Settings = Self;

    fn execute(&mut self, _: &mut Env<Self>, _: &[u8], _: &mut Reply<'_>) -> Outcome {
        Outcome::Done
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        eprintln!("a snapshot begins");
        wait_until("the test", || !Path::new(HOLD).exists());
        Box::new(SnapshotBytes::default())
    }

    fn restore(&mut self, _: u16, _: &mut dyn Snapshot) -> Result<(), RestoreError> {
        Ok(())
    }
}

#[test]
#[ignore = "a node's process, which other tests start"]
fn node() {
    let services = Services::new().with("held", |_| Runtime::<Held>::default());
    run_as_node(|words| hovercraft_node::follow("test", &services, words));
}

#[test]
fn hc23a_a_trial_waits_for_a_slow_snapshot_and_keeps_comparisons_out() {
    let builder = TestCluster::processes(Program::test("snapshots::slow::node")).service("held");
    let cluster = builder.nodes(1).settings("before").config("threads: split").start();
    cluster.write("anything").unwrap();
    cluster.edit("before", "after");
    fs::write(cluster.path(HOLD), "").unwrap();
    thread::scope(|scope| {
        scope.spawn(|| cluster.ctl("--timeout 60s settings apply").succeeds());
        cluster.wait_for_log(1, "a snapshot begins");
        let refusal = cluster.try_get(1, "/hash?index=1000").unwrap_err();
        thread::sleep(Duration::from_millis(1_200));
        fs::remove_file(cluster.path(HOLD)).unwrap();
        assert!(refusal.contains("another comparison is in progress"), "{refusal}");
    });
    assert_eq!(cluster.log(1).matches("trying the change").count(), 1, "the trial was repeated");
}

#[test]
fn hc31c_writes_wait_for_a_save_that_outlasts_one_hold() {
    let builder = TestCluster::processes(Program::test("snapshots::slow::node")).service("held");
    let cluster = builder.nodes(3).steady().config("threads: split").start();
    let (leader, mut client) = (cluster.leader(), client_for(&cluster, Duration::from_secs(1)));
    cluster.write("anything").unwrap();
    cluster.ctl_until("snapshot save backup --skip-compare", Output::is_success);
    fs::write(cluster.path(HOLD), "").unwrap();
    let mut restore =
        cluster.spawn("restore", &mut cluster.command(CTL, "snapshot restore backup --yes"));
    cluster.wait_for_log("restore", "saving the present state");
    let end = Instant::now() + Duration::from_secs(6);
    while Instant::now() < end {
        assert!(client.call(Kind::Write, b"waits").is_err());
    }
    fs::remove_file(cluster.path(HOLD)).unwrap();
    assert_eq!((restore.exit_code(), cluster.leader()), (Some(0), leader));
    assert_eq!(cluster.log("restore").matches("saving the present state").count(), 1);
}
