//! Every program's output, to a reader that leaves and to a device that is full: no panic, and the right status.

use std::fs::{self, File};
use std::io::pipe;
use std::process::{Command, Stdio};

use crate::support::{alone, program, real};
use hovercraft_lab::cluster::Lab;
use hovercraft_lab::wire::Wire;

/// What each prints without a cluster.
const APART: [&str; 12] = [
    "hovercraft-ctl --help",
    "hovercraft-lab --help",
    "hovercraft-node --help",
    "hovercraft-node --version",
    "hovercraft-node doctor",
    "hovercraft-node doctor --json",
    "hovercraft-node --udp -- --config DIRECTORY/cluster.ron --check-config",
    "hovercraft-switch --help",
    "kvctl --help",
    "lancet --help",
    "hovercraft-bench --nodes 3 --request 24 --reply 8 --batch 16 --mode raft --ops 1000 --rounds 1 --no-instructions",
    "hovercraft-lab down",
];

/// What each prints of a cluster, with some hundred keys in it.
const OF_A_CLUSTER: [&str; 11] = [
    "hovercraft-ctl --config CONFIG status",
    "hovercraft-ctl --config CONFIG status --json",
    "hovercraft-ctl --config CONFIG health",
    "hovercraft-ctl --config CONFIG members list",
    "hovercraft-ctl --config CONFIG config",
    "hovercraft-ctl --config CONFIG top --once",
    "hovercraft-lab --name NAME status",
    "hovercraft-lab --name NAME exec -- true",
    "kvctl --config CONFIG scan",
    "kvctl --config CONFIG --json scan",
    "lancet --config CONFIG --rate 200 --duration 500ms --workload kv --json REPORT",
];

/// Runs `line` with standard output, or both outputs, at `out`; its status, and what it said on standard error.
fn ends(line: &str, out: Stdio, error: Stdio) -> (Option<i32>, String) {
    let mut words = line.split(' ');
    let mut command = Command::new(program(words.next().unwrap()));
    let output = command.args(words).stdin(Stdio::null()).stdout(out).stderr(error);
    let output = output.spawn().unwrap().wait_with_output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

/// A pipe that nobody reads.
fn left() -> Stdio {
    let (reader, writer) = pipe().unwrap();
    drop(reader);
    writer.into()
}

fn full() -> Stdio {
    File::options().write(true).open("/dev/full").unwrap().into()
}

fn is_printed_with_care(line: &str) {
    let (good, _) = ends(line, Stdio::null(), Stdio::null());
    let (code, said) = ends(line, left(), Stdio::piped());
    assert!(code == good && !said.contains("panicked"), "{line} | true: {code:?} {said}");
    let (code, _) = ends(line, left(), left());
    assert_eq!(code, good, "{line} 2>&1 | true");
    let prints = Command::new(program(line.split(' ').next().unwrap()))
        .args(line.split(' ').skip(1))
        .stderr(Stdio::null())
        .output()
        .unwrap();
    let (code, said) = ends(line, full(), Stdio::piped());
    assert!(!said.contains("panicked"), "{line} >/dev/full: {said}");
    if !prints.stdout.is_empty() {
        assert_ne!(code, Some(0), "{line} >/dev/full");
        assert!(good != Some(0) || said.contains("No space left on device"), "{line}: {said}");
    }
}

#[test]
fn what_needs_no_cluster_is_printed_with_care() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path().to_str().unwrap();
    let init = format!("hovercraft-ctl init --directory {directory} 127.0.0.1");
    assert_eq!(ends(&init, Stdio::null(), Stdio::inherit()).0, Some(0));
    for line in APART {
        is_printed_with_care(&line.replace("DIRECTORY", directory));
    }
}

#[test]
fn what_is_told_of_a_cluster_is_printed_with_care() {
    let _alone = alone();
    let Some(mut plan) = real("output", Wire::Udp) else { return };
    plan.loopback = true;
    let lab = Lab::up(&plan, &mut |_| {}).unwrap();
    let config = lab.view.path.join("cluster.ron");
    let report = lab.view.path.join("report.json");
    let line = |line: &str| {
        line.replace("CONFIG", config.to_str().unwrap())
            .replace("NAME", &plan.name)
            .replace("REPORT", report.to_str().unwrap())
    };
    for key in 0..20 {
        let put = line(&format!("kvctl --config CONFIG put key-{key} {}", "v".repeat(9_000)));
        assert_eq!(ends(&put, Stdio::null(), Stdio::inherit()).0, Some(0));
    }
    for words in OF_A_CLUSTER {
        let _ = fs::remove_file(&report);
        is_printed_with_care(&line(words));
        // The file is written even if the pipe's reader has gone.
        assert!(!words.contains("REPORT") || report.exists());
    }
    lab.down().unwrap();
}
