//! Retwis on real nodes. Its history is checked exactly, also in a cluster that was restored from a backup.

use std::path::Path;
use std::time::Duration;

use history_checker::Truth;
use hovercraft_lab::cluster::{Lab, Plan};
use hovercraft_lab::evidence::{Auditor, read_history};

use crate::support::{Idle, alone, program};

const ELECTION: Duration = Duration::from_secs(30);

fn up(plan: &Plan) -> Lab {
    let mut lab = Lab::up(plan, &mut |_| {}).unwrap();
    lab.wait_for_leader(ELECTION, &|| false).unwrap();
    lab
}

/// Runs a client, whose last argument is a file.
fn run(lab: &Lab, name: &str, arguments: &str, file: &Path) {
    let mut command = lab.view.client_command(program(name).as_os_str(), true).unwrap();
    command.arg("--config").arg(lab.view.path.join("cluster.ron"));
    let output = command.args(arguments.split(' ')).arg(file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn retwis_is_linearizable(lab: &Lab, mut auditor: Auditor) {
    let file = lab.view.path.join("retwis.jsonl");
    let load = "--workload retwis --keys 20 --open 8 --duration 500ms --timeout 20s --idle sleep --history";
    run(lab, "lancet", load, &file);
    let verdict = auditor.check(&lab.view, read_history(&file).unwrap(), &|| false).unwrap();
    assert_eq!((verdict.linearizable, verdict.states_compared), (Truth::True, 3), "{verdict}");
}

#[test]
fn transactions_are_checked_before_and_after_a_restore() {
    let (_alone, idle) = (alone(), Idle::new("retwis", 3, true));
    let (node, backup) =
        (program("hovercraft-node"), idle.plan.node_program.with_extension("backup"));
    let lab = up(&Plan { node_program: node.clone(), ..idle.plan.clone() });
    retwis_is_linearizable(&lab, Auditor::new("kv").unwrap());
    run(&lab, "hovercraft-ctl", "snapshot save", &backup);
    lab.down().unwrap();

    let script = format!("#!/bin/sh\nexec {node:?} \"$@\" --restore {backup:?}\n");
    std::fs::write(&idle.plan.node_program, script).unwrap();
    let mut lab = up(&idle.plan);
    // The lab compares state hashes only for its own node program.
    lab.go_on_with(&node).unwrap();
    let auditor = Auditor::after_restore("kv", &backup).unwrap();
    std::fs::remove_file(backup).unwrap();
    retwis_is_linearizable(&lab, auditor);
    lab.down().unwrap();
}
