//! Rotates the cluster key of real nodes under load, in an operator's steps (HC6b, HC13). No request is delayed or
//! rejected, and a rejected key file changes nothing.

use crate::support;

use core::time::Duration;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

use hovercraft::wire::KeyCheck;
use hovercraft_node::report::KeysStatus;
use support::processes::{Process, ctl, log, said, start};
use support::{Files, STEADY_TIMING, increment_once, wait_for};

/// The longest that a request may wait: below any election.
const GAP_MAX: Duration = Duration::from_millis(1_000);

/// As the files of these tests have it.
const OLD: u8 = 9;
const NEW: u8 = 0x5A;

fn check(key: u8) -> String {
    KeyCheck::of(&[key; 32]).to_string()
}

fn write_keys(files: &Files, keys: &[u8]) {
    let text: String = keys.iter().map(|key| format!("{key:02x}").repeat(32) + "\n").collect();
    std::fs::write(files.directory.join("cluster.key"), text).unwrap();
}

fn keys(files: &Files, id: u8) -> KeysStatus {
    files.status(id).unwrap().keys.unwrap()
}

fn total(files: &Files, name: &str) -> u64 {
    [1, 2, 3].iter().map(|&id| files.status(id).unwrap().counters.replica[name]).sum()
}

/// Sends increments one at a time until stopped. Returns the highest latency, in microseconds.
fn load(files: &Files, ends: &Arc<AtomicBool>, count: &Arc<AtomicU64>) -> thread::JoinHandle<u64> {
    let (mut client, ends, count) = (files.client(), Arc::clone(ends), Arc::clone(count));
    thread::spawn(move || {
        let mut longest = Duration::ZERO;
        while !ends.load(Ordering::Relaxed) {
            let begin = Instant::now();
            let value = increment_once(&mut client, b"n");
            assert_eq!(u64::try_from(value).unwrap(), count.fetch_add(1, Ordering::Relaxed) + 1);
            longest = longest.max(begin.elapsed());
        }
        u64::try_from(longest.as_micros()).unwrap()
    })
}

#[test]
fn hc6b_three_steps_under_load_leave_no_gap() {
    let files = Files::new(3, &format!("idle: sleep, {STEADY_TIMING}"));
    let nodes = start(&files, &[1, 2, 3]);
    files.leader(&[1, 2, 3]);
    let (ends, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let load = load(&files, &ends, &count);
    wait_for("load", || (count.load(Ordering::Relaxed) > 20).then_some(()));
    let (term, refused) = (files.status(1).unwrap().term, total(&files, "bad_mac"));
    let (old, new) = (check(OLD), check(NEW));
    let (code, out, _) = said(&ctl(&files.config, &["status"]));
    assert!(code == Some(0) && out.ends_with(&format!("cluster key {old}\n")), "{out}");

    // First, every node accepts the new key. The tool reloads one node at a time.
    write_keys(&files, &[OLD, NEW]);
    for id in ["1", "2", "3"] {
        let (code, out, err) = said(&ctl(&files.config, &["reload", "--node", id]));
        let wanted = format!("node {id}: sends under key {old}, accepts {new} as well\n");
        assert_eq!((code, out, err.as_str()), (Some(0), wanted, ""));
        thread::sleep(Duration::from_millis(100));
    }
    let (_, out, _) = said(&ctl(&files.config, &["status"]));
    assert!(
        out.contains(&format!("every member accepts {new}: it may be made the first")),
        "{out}"
    );

    // Next, the nodes send with the new key. A signal triggers the reload.
    write_keys(&files, &[NEW, OLD]);
    for (node, id) in nodes.iter().zip(1..) {
        node.signal("-HUP");
        wait_for("new first key", || (keys(&files, id).sends == new).then_some(()));
        wait_for("message under a second key", || (total(&files, "second_key") > 0).then_some(()));
        thread::sleep(Duration::from_millis(100));
    }
    wait_for("hash key under the new one", || {
        let wraps = |id| keys(&files, id).wraps == Some(new.clone());
        [1, 2, 3].into_iter().all(wraps).then_some(())
    });
    let (_, out, _) = said(&ctl(&files.config, &["status"]));
    assert!(out.contains("it may be dropped"), "{out}");

    // Last, the old key is removed. The tool reloads all nodes at once.
    write_keys(&files, &[NEW]);
    let (code, out, err) = said(&ctl(&files.config, &["reload"]));
    assert_eq!((code, out.lines().count(), err.as_str()), (Some(0), 3, ""), "{out}");
    let done = count.load(Ordering::Relaxed);
    wait_for("more load", || (count.load(Ordering::Relaxed) > done + 50).then_some(()));
    ends.store(true, Ordering::Relaxed);
    let longest = Duration::from_micros(load.join().unwrap());
    testing::timely!(longest < GAP_MAX, "a request took {longest:?}");
    assert_eq!(total(&files, "bad_mac"), refused, "refused among members");
    assert!(total(&files, "second_key") > 0);
    assert_eq!(total(&files, "hash_keys_rewrapped"), 1);
    assert_eq!(files.status(1).unwrap().term, term, "an election");
    let alone = KeysStatus { sends: new.clone(), accepts: None, wraps: Some(new), lacks: None };
    assert!([1, 2, 3].into_iter().all(|id| keys(&files, id) == alone));
    files.equal_states(&[1, 2, 3]);
    // Tools, too, need the new one now.
    write_keys(&files, &[OLD]);
    let (code, _, err) = said(&ctl(&files.config, &["transfer"]));
    assert!(code == Some(1) && err.contains("401: the MAC is wrong"), "{err}");
}

#[test]
fn hc6b_the_old_key_stays_while_it_encrypts_the_hash_key() {
    let files = Files::new(3, &format!("idle: sleep, {STEADY_TIMING}"));
    let _nodes = start(&files, &[1, 2, 3]);
    increment_once(&mut files.client(), b"n");
    files.equal_states(&[1, 2, 3]);
    // The other nodes keep the old key first, so no leader encrypts the hash key anew.
    let follower = (files.leader(&[1, 2, 3]) % 3 + 1).to_string();
    let reload = |keys: &[u8], more: &[&str]| {
        write_keys(&files, keys);
        said(&ctl(&files.config, &[&["reload"], more].concat()))
    };
    assert_eq!(reload(&[OLD, NEW], &[]).0, Some(0));
    assert_eq!(reload(&[NEW, OLD], &["--node", &follower]).0, Some(0));
    let (code, _, err) = reload(&[NEW], &["--node", &follower]);
    assert!(code == Some(1) && err.contains(&format!("{} is still in use", check(OLD))), "{err}");
    assert_eq!(keys(&files, follower.parse().unwrap()).accepts, Some(check(OLD)));
}

#[test]
fn hc13_a_key_file_that_cannot_be_taken_changes_nothing() {
    let files = Files::new(3, &format!("idle: sleep, {STEADY_TIMING}"));
    let nodes = start(&files, &[1, 2, 3]);
    files.leader(&[1, 2, 3]);
    // The status of the keys changes until the node has applied the start of the log.
    increment_once(&mut files.client(), b"n");
    files.equal_states(&[1, 2, 3]);
    let before = keys(&files, 1);
    let path = files.directory.join("cluster.key");
    let refused = |text: &str, complaint: &str| {
        std::fs::write(&path, text).unwrap();
        let said = format!("key_file: {}: {complaint}", path.display());
        nodes[0].signal("-HUP");
        wait_for("refusal", || log(&files, 1).contains(&said).then_some(()));
        assert_eq!(keys(&files, 1), before);
    };
    let (old, new) = ("09".repeat(32), "5a".repeat(32));
    refused("0909", "line 1: has 4 characters, must have 64 hex digits");
    refused(&format!("{old}\n{}", "5z".repeat(32)), "line 2: character 2 is not a hex digit");
    refused(&format!("{old}\n{new}\n{}", "33".repeat(32)), "line 3: a third key");
    refused("# nothing\n", "contains no key");
    refused(&new, "the first key, ");
    refused(&format!("{new}\n{old}"), &format!("the first key, {}, is not accepted", check(NEW)));
    std::fs::remove_file(&path).unwrap();
    let process: &Process = &nodes[0];
    process.signal("-HUP");
    wait_for("refusal", || log(&files, 1).contains("cannot be read").then_some(()));
    assert_eq!(keys(&files, 1), before);
    increment_once(&mut files.client(), b"n");
}
