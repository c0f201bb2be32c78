//! The P4 program on BMv2, against the software switch. Ignored where its programs are not: `deploy/test.sh` runs these where they are.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;

use p4_control::program;
use switch_conformance::bmv2::Bmv2;
use switch_conformance::random::{CLASSES, differ};
use switch_conformance::run::{Difference, Refused, Software, check};
use switch_conformance::scenes;
use tempfile::TempDir;

/// The program compiled, with a part of its text replaced; each test has a switch in a network of its own.
/// The directory holds the program, which the switch reads at each start.
fn start(replaced: Option<(&str, &str, &str)>) -> (TempDir, Bmv2) {
    p4_control::bmv2::present().unwrap();
    let directory = TempDir::new().unwrap();
    let compiled = directory.path().join("program.json");
    program::compile(directory.path(), &compiled).unwrap();
    if let Some((file, from, to)) = replaced {
        let file = directory.path().join(file);
        let text = fs::read_to_string(&file).unwrap();
        assert_eq!(text.matches(from).count(), 1, "{from:?} stands in {} once", file.display());
        fs::write(&file, text.replace(from, to)).unwrap();
        program::compile_file(&directory.path().join("hovercraft_v1model.p4"), &compiled).unwrap();
    }
    (directory, Bmv2::new(&compiled).unwrap())
}

#[test]
#[ignore = "needs p4c-bm2-ss, simple_switch and simple_switch_CLI on PATH, and root"]
fn bmv2_passes_the_vectors_of_the_software_switch() {
    let (_directory, mut switch) = start(None);
    let mut refused = Vec::new();
    for (name, vector) in scenes::all() {
        match check(&vector, &mut switch) {
            Err(error) if error.is::<Refused>() => refused.push(name),
            played => played.unwrap_or_else(|error| panic!("{name}: {error:#}")),
        }
    }
    assert_eq!(refused, ["router_jbsq"], "a pipeline keeps no packets");
}

#[test]
#[ignore = "needs p4c-bm2-ss, simple_switch and simple_switch_CLI on PATH, and root"]
fn a_hundred_thousand_random_packets_leave_both_alike() {
    let (_directory, mut switch) = start(None);
    for seed in 1..=4 {
        let tally = differ(seed, 25_000, &mut Software::default(), &mut switch).unwrap();
        println!("seed {seed}: {tally:?}");
        assert!(CLASSES.iter().all(|class| tally.packets.get(class) > Some(&100)), "{tally:?}");
        assert!(tally.packets["damaged"] * 5 < 25_000, "{tally:?}");
    }
}

#[test]
#[ignore = "needs p4c-bm2-ss, simple_switch and simple_switch_CLI on PATH, and root"]
fn a_planted_difference_is_found() {
    let planted = [
        (
            "orders",
            "common/aggregator.p4",
            "(WHAT_ACK, FOUND_SAME, IS_EQUAL, IS_EQUAL, IS_EQUAL)",
            "(WHAT_ACK, FOUND_SAME, IS_EQUAL, IS_EQUAL, _)",
        ),
        (
            "repeated",
            "v1model/registers.p4",
            "due = CODE(index > highest, index >= asked)",
            "due = CODE(index >= highest, index >= asked)",
        ),
        (
            "limit",
            "v1model/registers.p4",
            "does == COUNT_ADMIT && count < value",
            "does == COUNT_ADMIT && count <= value",
        ),
    ];
    for (test, file, from, to) in planted {
        let (_directory, mut switch) = start(Some((file, from, to)));
        let found = differ(1, 20_000, &mut Software::default(), &mut switch).unwrap_err();
        assert!(found.downcast_ref::<Box<Difference>>().is_some(), "{test}: {found:#}");
        println!("{test}: {found:#}");
    }
}
