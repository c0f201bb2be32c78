//! YCSB, stale reads and timestamps on a cluster.

use std::sync::atomic::Ordering::Relaxed;

use crate::support::site::Site;

const LOAD: &str =
    "--idle sleep --timeout 20s --arrivals fixed --rate 200 --duration 2s --json out.json";

#[test]
fn s5_a_read_modify_write_is_one_request_with_two_operations() {
    let site = Site::new();
    let text =
        site.lancet(0, &format!("{LOAD} --workload ycsb-f --keys 20 --preload --no-batching"));
    assert!(!text.contains("found no record"), "{text}");
    let answered = site.json("out.json")["total"]["answered"].as_u64().unwrap();
    let updates = site.server.faults().executed.load(Relaxed) - 20 - answered;
    assert!((answered / 3..answered * 2 / 3).contains(&updates), "{updates} of {answered}");
}

#[test]
fn reads_without_records_are_reported_with_the_timestamps_used() {
    let site = Site::new();
    let text = site.lancet(0, &format!("{LOAD} --workload ycsb-c --stale-reads"));
    assert!(text.contains("found no record. Add --preload"), "{text}");
    assert!(text.contains("timestamps: kernel"), "{text}");
    let text =
        site.lancet(0, &format!("{LOAD} --workload ycsb-e --keys 20 --preload --timestamps user"));
    assert!(!text.contains("found no record") && text.contains("timestamps: user space"), "{text}");
}

#[test]
fn a_refusal_can_be_final() {
    let site = Site::new();
    site.server.faults().refuse_every.store(4, Relaxed);
    site.lancet(0, &format!("{LOAD} --no-retry-refused"));
    let refused = site.json("out.json")["total"]["refused"].as_u64().unwrap();
    assert!(refused >= 20, "{refused}");
}
