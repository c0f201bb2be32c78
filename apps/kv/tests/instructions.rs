//! A snapshot takes the thread of the store no longer when there is more in it, nor does a request after one.
//!
//! Callgrind counts while this program runs again under it, with one of the pieces of work below as its only test.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::env;

use kv::{Kv, Request};
use measure::callgrind;
use r2p2::service::{Context, Outcome, Reply, Service};

/// Keys; the larger store has sixteen times as many.
const SMALL: usize = 1_000;
const LARGE: usize = 16 * SMALL;
/// What is counted so many times.
const TIMES: usize = 64;

fn request(kv: &mut Kv, request: &Request<'_>) {
    let (mut bytes, mut reply) = (Vec::new(), Vec::new());
    request.encode(&mut bytes).unwrap();
    let outcome = kv.execute(&Context::default(), &bytes, &mut Reply::new(&mut reply, 1_000));
    assert_eq!(outcome, Outcome::Done);
}

fn key(number: usize) -> String {
    format!("key-{number:06}")
}

fn put(kv: &mut Kv, key: &str) {
    request(kv, &Request::Put { key: key.as_bytes(), value: &[b'v'; 200] });
}

fn store(keys: usize) -> Kv {
    let mut kv = Kv::default();
    (0..keys).for_each(|number| put(&mut kv, &key(number * 7_919 % keys)));
    assert_eq!(kv.len(), keys);
    kv
}

#[inline(never)]
fn snapshots_taken(kv: &Kv) {
    (0..TIMES).for_each(|_| drop(kv.snapshot()));
}

/// Each write is the first one after a snapshot, so that it copies the whole way.
#[inline(never)]
fn written_after_snapshots(kv: &mut Kv, keys: usize) {
    for at in 0..TIMES / 4 {
        let key = key(at * (keys / TIMES));
        for step in 0..4 {
            let snapshot = kv.snapshot();
            match step {
                1 => request(kv, &Request::Append { key: key.as_bytes(), suffix: b"more" }),
                2 => request(kv, &Request::Delete { key: key.as_bytes() }),
                _ => put(kv, &key),
            }
            drop(snapshot);
        }
    }
}

#[test]
fn work_snapshots_small() {
    snapshots_taken(&store(SMALL));
}

#[test]
fn work_snapshots_large() {
    snapshots_taken(&store(LARGE));
}

#[test]
fn work_writes_small() {
    written_after_snapshots(&mut store(SMALL), SMALL);
}

#[test]
fn work_writes_large() {
    written_after_snapshots(&mut store(LARGE), LARGE);
}

/// Instructions of each of the [`TIMES`] pieces in one of the tests above.
fn each(work: &str, counted: &str) -> usize {
    let program = env::current_exe().unwrap();
    let arguments = [work, "--exact", "--test-threads=1"];
    let counts = callgrind::instructions(&program, &arguments, Some(counted));
    let counts = counts.unwrap_or_else(|error| panic!("the bound cannot be checked: {error}"));
    let each = usize::try_from(counts.total).unwrap() / TIMES;
    println!("{work}: {each} instructions");
    each
}

#[test]
fn a_snapshot_of_sixteen_times_as_much_takes_no_longer() {
    testing::needs!("valgrind");
    let small = each("work_snapshots_small", "*::snapshots_taken");
    let large = each("work_snapshots_large", "*::snapshots_taken");
    assert!(large < small + small / 4 && large < 2_000, "{small}, then {large} instructions");
}

#[test]
fn a_write_after_a_snapshot_of_sixteen_times_as_much_goes_down_a_level_or_two_more() {
    testing::needs!("valgrind");
    let small = each("work_writes_small", "*::written_after_snapshots");
    let large = each("work_writes_large", "*::written_after_snapshots");
    assert!(large < 2 * small && large < 22_000, "{small}, then {large} instructions");
}
