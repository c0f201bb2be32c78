//! Rotates the cluster key of real nodes under load, in an operator's steps (HC6b, HC13). No request is delayed or
//! rejected, and a rejected key file changes nothing. A restart that would skip a step is refused (HC30g).

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use hovercraft::wire::KeyCheck;
use hovercraft_config::Encryption;
use hovercraft_node::report::KeysStatus;

use crate::support::*;

/// The longest that a request may wait: below any election.
const GAP_MAX: Duration = Duration::from_millis(1_000);

/// As the files of these tests have it.
const OLD: u8 = 9;
const NEW: u8 = 0x5A;

fn check(key: u8) -> String {
    KeyCheck::of(&[key; 32]).to_string()
}

fn keys(cluster: &TestCluster, id: u8) -> KeysStatus {
    wait_for("a status", || cluster.report(id)).keys.unwrap()
}

fn total(cluster: &TestCluster, name: &str) -> u64 {
    ALL.iter().map(|&id| counter(cluster, id, name)).sum()
}

fn rotate(cluster: &TestCluster, old: &str, new: &str) {
    let status = cluster.ctl("status").succeeds();
    assert!(status.stdout.ends_with(&format!("cluster key {old}\n")), "{status}");

    // First, every node accepts the new key. The tool reloads one node at a time.
    write_keys(cluster, &[OLD, NEW]);
    for id in ALL {
        let reloaded = cluster.ctl(&format!("reload --node {id}")).succeeds().without_warning();
        assert_eq!(
            reloaded.stdout,
            format!("node {id}: sends under key {old}, accepts {new} as well\n")
        );
        thread::sleep(Duration::from_millis(100));
    }
    cluster.ctl("status").prints(&format!("accepts {new}, its second key. If that is the new key"));

    // Next, the nodes send with the new key. A signal triggers the reload.
    write_keys(cluster, &[NEW, OLD]);
    for id in ALL {
        cluster.signal(id, Signal::HUP);
        wait_until("new first key", || keys(cluster, id).sends == new);
        wait_until("message under a second key", || total(cluster, "second_key") > 0);
        thread::sleep(Duration::from_millis(100));
    }
    let wraps = |id| keys(cluster, id).wraps.as_deref() == Some(new);
    wait_until("hash key under the new one", || ALL.into_iter().all(wraps));
    cluster.ctl("status").prints("it may be dropped");

    // Last, the old key is removed. The tool reloads all nodes at once.
    write_keys(cluster, &[NEW]);
    assert_eq!(cluster.ctl("reload").succeeds().without_warning().stdout.lines().count(), 3);
}

#[test]
fn hc6b_three_steps_under_load_leave_no_gap() {
    let (cluster, new) = (&nodes(3).steady().start(), check(NEW));
    let (mut client, count, mut longest) = (cluster.client(), AtomicI64::new(0), Duration::ZERO);
    let load = || {
        let begin = Instant::now();
        assert_eq!(increment_once(&mut client, b"n"), count.fetch_add(1, Relaxed) + 1);
        longest = longest.max(begin.elapsed());
    };
    let term_and_refusals = || (cluster.status(1).unwrap().term, total(cluster, "bad_mac"));
    let before = meanwhile(load, || {
        wait_until("load", || count.load(Relaxed) > 20);
        let before = term_and_refusals();
        rotate(cluster, &check(OLD), &new);
        let done = count.load(Relaxed);
        wait_until("more load", || count.load(Relaxed) > done + 50);
        before
    });
    testing::timely!(longest < GAP_MAX, "a request took {longest:?}");
    assert_eq!(term_and_refusals(), before, "an election, or messages refused among members");
    assert!(total(cluster, "second_key") > 0);
    assert_eq!(total(cluster, "hash_keys_rewrapped"), 1);
    let alone = KeysStatus { sends: new.clone(), accepts: None, wraps: Some(new), lacks: None };
    assert!(ALL.into_iter().all(|id| keys(cluster, id) == alone));
    equal_states(cluster);
    // Tools, too, need the new one now.
    write_keys(cluster, &[OLD]);
    cluster.ctl("transfer").exits(1).warns("401: the MAC is wrong");
}

/// The status of the keys changes until a node has applied the start of the log.
fn settled() -> TestCluster {
    let cluster = nodes(3).steady().start();
    increment_once(&mut cluster.client(), b"n");
    equal_states(&cluster);
    cluster
}

#[test]
fn hc6b_the_old_key_stays_while_it_encrypts_the_hash_key() {
    let cluster = &settled();
    // The other nodes keep the old key first, so no leader encrypts the hash key anew.
    let follower = cluster.followers()[0];
    let reload = |keys: &[u8], options: &str| {
        write_keys(cluster, keys);
        cluster.ctl(&format!("reload {options}"))
    };
    let one = format!("--node {follower}");
    reload(&[OLD, NEW], "").succeeds();
    reload(&[NEW, OLD], &one).succeeds();
    reload(&[NEW], &one).exits(1).warns(&format!("{} is still in use", check(OLD)));
    assert_eq!(keys(cluster, follower).accepts, Some(check(OLD)));
}

#[test]
fn hc13_a_key_file_that_cannot_be_taken_changes_nothing() {
    let cluster = &settled();
    let (before, path) = (keys(cluster, 1), cluster.path("cluster.key"));
    let is_refused_with = |complaint: &str| {
        cluster.signal(1, Signal::HUP);
        cluster.wait_for_log(1, complaint);
        assert_eq!(keys(cluster, 1), before);
    };
    let refused = |text: &str, complaint: &str| {
        fs::write(&path, text).unwrap();
        is_refused_with(&format!("key_file: {}: {complaint}", path.display()));
    };
    let (old, new) = ("09".repeat(32), "5a".repeat(32));
    refused("0909", "line 1: has 4 characters, must have 64 hex digits");
    refused(&format!("{old}\n{}", "5z".repeat(32)), "line 2: character 2 is not a hex digit");
    refused(&format!("{old}\n{new}\n{}", "33".repeat(32)), "line 3: a third key");
    refused("# nothing\n", "contains no key");
    refused(&new, "the first key, ");
    refused(&format!("{new}\n{old}"), &format!("the first key, {}, is not accepted", check(NEW)));
    fs::remove_file(&path).unwrap();
    is_refused_with("cannot be read");
    increment_once(&mut cluster.client(), b"n");
}

#[test]
fn hc13_a_first_key_that_a_peer_would_reject_is_refused() {
    let cluster = &settled();
    let reload = |id: u8, keys: [u8; 2]| {
        write_keys(cluster, &keys);
        cluster.ctl(&format!("--timeout 20s reload --node {id}"))
    };
    // Each machine has generated a key of its own.
    ALL.into_iter().for_each(|id| drop(reload(id, [OLD, NEW + id]).succeeds()));
    cluster.ctl("status").prints("the members have different second keys");
    reload(1, [NEW + 1, OLD]).exits(1).warns("would reject").warns("swap the two lines back");
    assert_eq!(keys(cluster, 1).sends, check(OLD));
    increment_once(&mut cluster.client(), b"n");

    // The advice works, and a member that is down does not block it.
    cluster.kill(3);
    for keys in [[OLD, NEW + 1], [NEW + 1, OLD]] {
        (1..=2).for_each(|id| drop(reload(id, keys).succeeds()));
    }
    cluster.wait_for_log(1, "cannot check that node 3 accepts the key");
}

/// Stops node 1 as a rolling restart does. Neither the check before that nor the start accepts other.ron.
#[track_caller]
fn assert_refused(cluster: &TestCluster, cause: &str) {
    let refused = |options| run(&mut cluster.node_command(1, options)).exits(1).warns(cause);
    refused("--config other.ron --check-config");
    cluster.stop(1);
    refused("--config other.ron").warns("Restart no other node");
    cluster.start(1);
    cluster.wait_until_ready(1);
}

#[test]
fn hc30g_a_rolling_restart_requires_encryption_only_by_way_of_preferred() {
    let cluster = &nodes(3).client_keys().encryption(Encryption::Off).start();
    increment_once(&mut cluster.client(), b"n");
    cluster.variant("other.ron", &[("encryption: off", "encryption: required")]);
    assert_refused(cluster, "has `encryption: off`");
    for (from, to) in [("off", "preferred"), ("preferred", "required")] {
        cluster.edit(&format!("encryption: {from}"), &format!("encryption: {to}"));
        for id in ALL {
            run(&mut cluster.node_command(id, "--check-config")).succeeds();
            cluster.stop(id);
            cluster.start(id);
            cluster.wait_until_ready(id);
        }
    }
    assert_eq!(increment_once(&mut cluster.client(), b"n"), 2);
    cluster.variant("other.ron", &[("encryption: required", "encryption: off")]);
    assert_refused(cluster, "clear text");
    write_other_key(cluster, &[]);
    assert_refused(cluster, "does not know this key");
}

#[test]
fn hc30g_a_replaced_key_is_refused_until_all_nodes_have_stopped() {
    let cluster = &nodes(3).start();
    write_other_key(cluster, &[]);
    assert_refused(cluster, "does not accept this node's first key");
    // One member that accepts the key is enough.
    write_keys(cluster, &[OLD, 8]);
    cluster.ctl("--timeout 20s reload --node 3").succeeds();
    write_keys(cluster, &[8, OLD]);
    run(&mut cluster.node_command(1, "--check-config")).succeeds();
    write_keys(cluster, &[8]);
    cluster.kill(2);
    run(&mut cluster.node_command(1, "--check-config")).exits(1).warns("that this node lacks");
    cluster.kill_all();
    cluster.start_all();
    assert_eq!(increment_once(&mut cluster.client(), b"n"), 1);
}

#[test]
fn the_data_is_recovered_after_the_loss_of_its_cluster_key() {
    let cluster = &nodes(1).on_disk().encryption(Encryption::Required).start();
    put(&mut cluster.client(), b"key", b"value");
    cluster.kill_all();
    write_keys(cluster, &[5]);
    run(&mut cluster.node_command(1, "")).warns("hovercraft-node recover --output FILE");
    run(&mut cluster.command(NODE, "recover --output backup data/1")).succeeds();
    fs::rename(cluster.path("data/1"), cluster.path("aside")).unwrap();
    cluster.start_with(1, "--restore backup --restore-changed-clients --restore-clients operate");
    assert_value(&mut cluster.client(), b"key", b"value");
}

#[test]
fn a_backup_with_an_outdated_key_fails_although_a_cut_off_member_accepts_it() {
    let cluster = &nodes(3).steady().on_disk().encryption(Encryption::Required).start();
    cluster.ctl_until("health", Output::is_success);
    let old = fs::read_to_string(cluster.path("cluster.key")).unwrap();
    write_key_file(cluster, "old.key", &old);
    cluster.variant("old.ron", &[("cluster.key", "old.key")]);
    cluster.kill(3);
    cluster.leader();
    cluster.ctl("--timeout 20s keys rotate").exits(3);
    cluster.start_with(3, "--config old.ron");
    put(&mut cluster.client(), b"key", b"value");

    let save = "--config old.ron snapshot save backup";
    cluster.ctl_until(save, |said| said.stderr.contains("--allow-stale")).exits(1);
    assert!(!cluster.path("backup").exists());
    cluster.ctl("--config old.ron drain --node 1").exits(1).warns("refuses this program");
    cluster.ctl(&format!("{save} --allow-stale")).succeeds().warns("WRITES MAY BE MISSING");
    cluster.ctl("snapshot save backup").succeeds();
}
