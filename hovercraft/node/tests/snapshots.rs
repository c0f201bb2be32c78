//! `hovercraft-ctl snapshot` on a running cluster: saving from a follower, showing, detecting corruption, and rejecting
//! a request without the key. Also restoring with `hovercraft-node --restore`.

use crate::support;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use hovercraft_node::{Node, Plan};
use kv::Kv;
use serde_json::Value;
use support::processes::{ctl, said};
use support::{Files, STEADY_TIMING, TIMING, increment, increment_once, wait_for};

/// Exit code, standard output and standard error.
fn snapshot(config: &Path, args: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hovercraft-ctl"));
    let command = command.arg("--config").arg(config).arg("snapshot").args(args);
    let output = command.output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().unwrap(), text(&output.stdout), text(&output.stderr))
}

fn json_of(config: &Path, args: &[&str]) -> Value {
    let (code, out, err) = snapshot(config, args);
    assert_eq!(code, 0, "{out}{err}");
    serde_json::from_str(&out).unwrap_or_else(|error| panic!("{error}: {out}{err}"))
}

#[test]
fn a_backup_is_whole_or_not_there() {
    let files = Files::new(3, &format!("idle: sleep, {STEADY_TIMING}"));
    let nodes = files.start_all();
    let leader = files.leader(&[1, 2, 3]);
    let mut client = files.client();
    increment(&mut client, b"counter", 500);
    let applied = files.equal_states(&[1, 2, 3]);
    let backup = files.directory.join("backup");
    let name = backup.to_str().unwrap();

    let saved = json_of(&files.config, &["save", name, "--json"]);
    assert_ne!(saved["node"], leader, "a follower has less to do");
    assert_eq!((&saved["whole"], saved["sessions"].as_u64()), (&Value::Bool(true), Some(1)));
    assert!(saved["index"].as_u64().unwrap() >= applied, "{saved}");
    assert_eq!(saved["members"].as_array().unwrap().len(), 3);
    assert_eq!(saved["bytes"].as_u64(), Some(fs::metadata(&backup).unwrap().len()));
    let mut shown = json_of(&files.config, &["show", name, "--json"]);
    shown["node"] = saved["node"].clone();
    assert_eq!(shown, saved);
    let of_leader =
        json_of(&files.config, &["save", name, "--node", &leader.to_string(), "--json"]);
    assert_eq!(of_leader["node"], leader);
    assert_eq!(of_leader["service_bytes"], saved["service_bytes"]);
    let (code, text, _) = snapshot(&files.config, &["show", name]);
    assert!(code == 0 && text.contains("right"), "{text}");

    // By way of pipes, and without a cluster.ron.
    let ctl = || Command::new(env!("CARGO_BIN_EXE_hovercraft-ctl"));
    let mut passed = ctl();
    let passed = passed.args(["snapshot", "save", "-", "--config"]).arg(&files.config);
    let passed = passed.output().unwrap();
    assert!(passed.status.success() && !passed.stderr.is_empty(), "{passed:?}");
    let whole = files.directory.join("passed");
    fs::write(&whole, &passed.stdout).unwrap();
    let input = fs::File::open(&whole).unwrap();
    let shown = ctl().args(["snapshot", "show", "-", "--json"]).stdin(input).output().unwrap();
    let shown: Value = serde_json::from_slice(&shown.stdout).unwrap();
    assert_eq!(shown["whole"], true);
    assert_eq!(shown["service_bytes"], saved["service_bytes"]);

    // Corruption anywhere is detected, and a truncated file is reported as such.
    let whole = fs::read(&backup).unwrap();
    let spoiled = files.directory.join("spoiled");
    let mut bytes = whole.clone();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&spoiled, &bytes).unwrap();
    let (code, text, _) = snapshot(&files.config, &["show", spoiled.to_str().unwrap()]);
    assert!(code == 1 && text.contains("WRONG"), "{code}: {text}");
    fs::write(&spoiled, &whole[..whole.len() / 2]).unwrap();
    let (code, _, why) = snapshot(&files.config, &["show", spoiled.to_str().unwrap()]);
    assert!(code == 1 && why.contains("not a valid snapshot"), "{code}: {why}");

    // Without the key no data is returned, and the existing file is kept.
    let config = files.config.with_file_name("stranger.ron");
    let text = fs::read_to_string(&files.config).unwrap().replace("cluster.key", "other.key");
    fs::write(&config, text).unwrap();
    let key = hovercraft_config::ClusterKey::new([8; 32]);
    key.save_new(&files.directory.join("other.key")).unwrap();
    let (code, _, why) = snapshot(&config, &["save", name]);
    assert!(code == 1 && why.contains("MAC"), "{code}: {why}");
    assert_eq!(fs::read(&backup).unwrap(), whole, "the file of before is whole");
    let left = fs::read_dir(&files.directory).unwrap();
    let parts = left.filter(|entry| {
        let name = entry.as_ref().unwrap().file_name();
        name.to_string_lossy().contains(".part-")
    });
    assert_eq!(parts.count(), 0, "nothing half is left");
    drop(nodes);
    let (code, _, why) = snapshot(&files.config, &["save", name]);
    assert!(code == 4 && why.contains("health"), "{code}: {why}");
}

/// Starts a node that bootstraps a cluster from this file, if one is given.
fn start(files: &Files, id: u8, restore: Option<&PathBuf>) -> Node {
    let plan = Plan::new(files.cluster.clone(), None, Some(id)).unwrap();
    let plan = plan.restoring(restore.cloned());
    Node::start(plan, Kv::default).unwrap_or_else(|error| panic!("{error}"))
}

/// HC7, HC11c: the new cluster's log continues after the backup, without its sessions. A node that joins later gets the
/// state from a snapshot.
#[test]
fn hc11c_a_cluster_is_born_from_a_backup_that_all_its_first_members_have() {
    let old = Files::new(3, &format!("idle: sleep, {TIMING}"));
    let nodes = old.start_all();
    increment(&mut old.client(), b"counter", 300);
    old.equal_states(&[1, 2, 3]);
    let backup = old.directory.join("backup");
    let saved = json_of(&old.config, &["save", backup.to_str().unwrap(), "--json"]);
    drop(nodes);

    let files = Files::new(3, &format!("idle: sleep, {TIMING}"));
    let backup = Some(&backup);
    let mut nodes =
        vec![start(&files, 1, backup), start(&files, 2, backup), start(&files, 3, None)];
    thread::sleep(Duration::from_secs(2));
    for id in 1..=3 {
        let role = files.status(id).unwrap().role;
        assert_eq!(role, "joining", "node {id}: nobody is born with one that begins empty");
    }
    drop(nodes.pop());
    nodes.push(start(&files, 3, backup));
    let leader = files.leader(&[1, 2, 3]);
    let status = files.status(leader).unwrap();
    assert_ne!(saved["cluster_id"], status.cluster_id);
    wait_for("commit behind the backup", || {
        files.status(leader).filter(|status| status.commit > saved["index"].as_u64().unwrap())
    });
    let mut client = files.client();
    assert_eq!(increment_once(&mut client, b"counter"), 301);
    files.equal_states(&[1, 2, 3]);
    assert_eq!(files.status(leader).unwrap().sessions, 1, "those of the old cluster are gone");
    wait_for("a note in health", || {
        let (_, health, _) = said(&ctl(&files.config, &["health"]));
        health.contains("was bootstrapped from a --restore file").then_some(())
    });

    let late = leader % 3 + 1;
    drop(nodes.remove(usize::from(late) - 1));
    nodes.push(start(&files, late, None));
    wait_for("vote of a node that began empty", || {
        files.status(late).filter(|status| status.standing == "voter")
    });
    assert_eq!(increment_once(&mut client, b"counter"), 302);
    files.equal_states(&[1, 2, 3]);
    let counters = files.status(late).unwrap().counters;
    assert_eq!(counters.replica["snapshots_installed"], 1, "never the log over an empty service");
}

/// A node whose service has another name does not renumber, like one of an earlier release (HC14).
#[test]
fn a_restore_keeps_its_indexes_if_a_founder_cannot_renumber() {
    let backup =
        PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../src/snapshot/format-1.snapshot"));
    let files = Files::new(3, &format!("idle: sleep, {TIMING}"));
    let mut other = files.cluster.clone();
    other.groups[0].service = "store".to_owned();
    let plan = Plan::new(other, None, Some(3)).unwrap().restoring(Some(backup.clone()));
    let _nodes = [
        start(&files, 1, Some(&backup)),
        start(&files, 2, Some(&backup)),
        Node::start(plan, Kv::default).unwrap(),
    ];
    assert_eq!(increment_once(&mut files.client(), b"new counter"), 1);
    files.equal_states(&[1, 2, 3]);
    assert!((25..1_000).contains(&files.status(1).unwrap().commit));
}
