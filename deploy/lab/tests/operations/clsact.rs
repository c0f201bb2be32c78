//! Labs whose tc programs are attached through clsact, because the kernel has no tcx. They run in a guest with Linux 6.1.

use std::fs;
use std::process::Command;

use hovercraft_lab::cluster::View;

use super::*;
use crate::support::{client, lab_name, run_lab};

/// Runs a command that leaves a lab running, checks that lab, and stops it.
fn with_lab(line: &str, check: impl FnOnce(&View)) {
    let name = lab_name("clsact");
    run(Command::new("modprobe").args(["-a", "bridge", "veth"])).succeeds();
    println!("{}", run_lab(&format!("--name {name} {line}")).succeeds());
    check(&View::of(&name).unwrap());
    run_lab(&format!("--name {name} down")).succeeds();
}

/// Whether any node has counted it.
fn is_counted(lab: &View, section: &str, name: &str) -> bool {
    let mut statuses = lab.nodes().flat_map(|node| lab.status(node));
    statuses.any(|it| it.more["counters"][section][name].as_u64() > Some(0))
}

/// The lab kills the leader with SIGKILL, starts it again beside its leftover filters, and checks the history.
#[test]
#[ignore = "deploy/tests/nics.sh runs it"]
fn nodes_use_their_programs() {
    let line =
        "run --nodes 5 --unicast --in-kernel tc,quorum,fast_ack --rate 30 --seconds 20 --keep";
    with_lab(line, |lab| {
        for name in ["tc_copies", "acks_kept", "fast_acks"] {
            assert!(is_counted(lab, "backend", name), "no {name}");
        }
    });
}

/// An emulated switch takes long to load its programs. The leader serves without it meanwhile.
#[test]
#[ignore = "deploy/tests/nics.sh runs it"]
fn the_switch_aggregates() {
    with_lab("up --mode hovercraft++ --in-kernel switch", |lab| {
        wait_within(Duration::from_secs(300), "an aggregate", || {
            client(lab, "kvctl", "--timeout 60s put key value").succeeds();
            is_counted(lab, "replica", "aggregates_received").then_some(())
        });
        let log = fs::read_to_string(lab.path.join("aggregator-1.log")).unwrap();
        let parts = ["INFO", " in the kernel: switch", "clsact=true"];
        assert!(log.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{log}");
    });
}
