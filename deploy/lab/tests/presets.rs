//! The clusters of `--preset`, their bootstrap, and the cluster file of an earlier release's nodes.

use std::fs;
use std::process::Command;
use std::time::Duration;

use hovercraft_config::{Cluster, Durability, Encryption, Settings};
use hovercraft_lab::action::{Action, Target};
use hovercraft_lab::cluster::{self, Plan, View};
use hovercraft_lab::disks::Disks;
use hovercraft_testkit::os::run;

use crate::support::{
    Idle, Output, alone, lab_command, lab_name, program, run_lab, wait_until, with_leader,
};

/// A lab from `hovercraft-lab up`. Dropping it stops the lab.
struct Up(String);

impl Up {
    fn new(test: &str) -> Self {
        Self(lab_name(test))
    }

    fn command(&self, line: &str) -> Command {
        lab_command(&format!("--name {} {line}", self.0))
    }

    fn run(&self, line: &str) -> Output {
        run_lab(&format!("--name {} {line}", self.0))
    }

    fn cluster(&self) -> Cluster {
        View::of(&self.0).unwrap().cluster
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        let _gone = cluster::down(&self.0);
    }
}

#[test]
fn up_starts_the_cluster_that_init_writes() {
    let _alone = alone();
    let lab = Up::new("init");
    lab.run("up --loopback").succeeds();
    let started = lab.cluster();

    let directory = tempfile::tempdir().unwrap();
    let mut init = Command::new(program("hovercraft-ctl"));
    init.args(["init", "--name", &lab.0, "127.0.0.1", "127.0.0.2", "127.0.0.3"]);
    run(init.current_dir(&directory)).succeeds();
    let written = Cluster::load(&directory.path().join("cluster.ron")).unwrap();
    // Only the addresses may differ.
    let mut expected = Settings::from(&written);
    let group = Settings::from(&started).groups.remove(0);
    expected.groups[0].members = group.members;
    expected.groups[0].multicast = group.multicast;
    assert_eq!(started.to_ron(), expected.to_ron_over(&written));

    lab.run("exec -- kvctl put k kept").succeeds();
    let keyless = run(lab.command("exec -- kvctl get k").env("HOVERCRAFT_KEY", "none"));
    assert!(!keyless.is_success());
    lab.run("power-cut").succeeds();
    lab.run("restart").succeeds();
    assert_eq!(lab.run("exec -- kvctl --timeout 60s get k").succeeds().stdout, "kept\n");
}

#[test]
fn the_papers_mode_is_chosen_or_announced() {
    let _alone = alone();
    for (options, notice) in [
        ("--preset paper --nodes 1", "clients need no key"),
        ("--mode unreplicated", "using --preset paper, because --mode unreplicated"),
    ] {
        let lab = Up::new("paper");
        lab.run(&format!("up --loopback {options}")).succeeds().says(notice);
        let cluster = lab.cluster();
        assert!(cluster.clients.is_none() && cluster.encryption == Encryption::Off, "{options}");
        assert_eq!(cluster.groups[0].durability, Durability::Memory, "{options}");
    }
}

#[test]
fn a_lab_on_tmpfs_starts_and_says_so() {
    let _alone = alone();
    let runtime = tempfile::tempdir_in("/dev/shm").unwrap();
    let lab = |line| {
        let mut command = lab_command(line);
        run(command.env("XDG_RUNTIME_DIR", runtime.path()).env("TMPDIR", runtime.path()))
    };
    let up = lab("up --loopback --nodes 1");
    lab("down").succeeds();
    up.succeeds().says("is held in memory");
}

#[test]
fn nodes_that_lost_their_data_are_not_bootstrapped_again() {
    let _alone = alone();
    let idle = Idle::new("once", 3, true);
    let node_program = program("hovercraft-node");
    let (mut lab, _) = with_leader(&Plan { node_program, disks: Disks::Real, ..idle.plan.clone() });
    lab.act(&Action::Kill { node: Target::All }).unwrap();
    for node in 1..=3 {
        fs::remove_dir_all(lab.view.path.join(format!("data/{node}"))).unwrap();
    }
    lab.act(&Action::Restart { node: Target::Dead }).unwrap();
    let error = lab.wait_for_leader(Duration::from_secs(4), &|| false).unwrap_err().to_string();
    assert!(error.starts_with("the nodes did not agree on a leader"), "{error}");
    lab.down().unwrap();
}

/// A mock of an earlier release, which rejects these fields. The long chaos tests run real ones.
const EARLIER_NODE: &str = r#"#!/bin/sh
! grep -qE 'authentication|encryption' "$4" || exit 2
case "$*" in *--check-config) exit ;; esac
echo "$@"
exec sleep 600
"#;

#[test]
fn only_a_node_of_an_earlier_release_gets_the_earlier_file() {
    let earlier = Idle::new("earlier", 2, true);
    fs::write(&earlier.plan.node_program, EARLIER_NODE).unwrap();
    let current = Idle::new("current", 2, true);
    let plan = Plan { other_program: Some(current.plan.node_program), ..earlier.plan.clone() };
    let lab = cluster::Lab::up(&plan, &mut |_| {}).unwrap();
    for (node, file) in [(1, "/cluster-before-0.5.ron --id"), (2, "/cluster.ron --id")] {
        wait_until(file, || lab.view.tail_of_log(node).contains(file));
    }
    lab.down().unwrap();
}
