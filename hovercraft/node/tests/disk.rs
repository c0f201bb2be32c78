//! Processes with `durability: disk` (HC11d, HC15): all killed at once, data directories corrupted, swapped and wiped,
//! keys and addresses changed.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use hovercraft_client::Kind;
use hovercraft_config::Cluster;
use kv::Request;
use serde_json::Value;

use crate::support::processes::{CTL, NODE, Process, ctl, log, said, start};
use crate::support::{Files, PATIENCE, TIMING, concurrently, increment, increment_once, wait_for};

const ALL: [u8; 3] = [1, 2, 3];
const DISK: &str = "durability: disk, data_dir: \"data/{id}\", snapshot_after: \"1MiB\"";

fn with_disks(nodes: u8, mode: &str) -> Files {
    Files::new(nodes, &format!("mode: {mode}, {DISK}, {TIMING}"))
}

fn folder(files: &Files, id: u8) -> PathBuf {
    files.directory.join(format!("data/{id}"))
}

fn verify(files: &Files, id: u8) -> (Option<i32>, Value) {
    let output = Command::new(CTL)
        .args(["storage", "verify", "--json"])
        .arg(folder(files, id))
        .output()
        .unwrap();
    (output.status.code(), serde_json::from_slice(&output.stdout).unwrap())
}

fn flip(files: &Files, id: u8, file: &Value, at: u64) {
    let path = folder(files, id).join(file.as_str().unwrap());
    let mut bytes = fs::read(&path).unwrap();
    bytes[usize::try_from(at).unwrap()] ^= 4;
    fs::write(path, bytes).unwrap();
}

fn edit(files: &mut Files, from: &str, to: &str) {
    let text = fs::read_to_string(&files.config).unwrap();
    assert!(text.contains(from), "{from}");
    fs::write(&files.config, text.replace(from, to)).unwrap();
    files.cluster = Cluster::load(&files.config).unwrap();
}

/// Asserts that a node fails to start and that its last log line contains this text.
fn refuses(files: &Files, id: u8, words: &str) {
    assert_eq!(Process::start(files, id).end(), Some(1));
    let log = log(files, id);
    assert!(log.lines().last().unwrap().contains(words), "{words}\n{log}");
}

/// Writes until each of these has a snapshot on its disk.
fn fill(files: &Files, ids: &[u8]) {
    let (mut client, mut request) = (files.client(), Vec::new());
    Request::Put { key: b"long", value: &[7; 60_000] }.encode(&mut request).unwrap();
    wait_for("snapshots", || {
        (0..10).for_each(|_| drop(client.call(Kind::Write, &request).unwrap()));
        ids.iter()
            .all(|&id| !files.get(id, "/metrics").contains("disk_snapshots_total 0"))
            .then_some(())
    });
    assert!(client.close(PATIENCE));
}

#[test]
fn hc11d_all_are_killed_at_once_and_go_on_with_their_cluster_and_its_sessions() {
    concurrently(["hovercraft", "raft"], |mode| {
        let files = with_disks(3, mode);
        let mut nodes = start(&files, &ALL);
        let mut client = files.client();
        let lives = || {
            ALL.map(|id| {
                files
                    .status(id)
                    .map(|status| (status.cluster_id, status.incarnation, status.sessions))
            })
        };
        for round in 1..=2 {
            assert_eq!(increment(&mut client, b"n", 100).last(), Some(&(100 * round)));
            if round == 2 {
                fill(&files, &ALL);
            }
            files.equal_states(&ALL);
            let before = lives();
            // Do not wait for them to exit.
            nodes.iter_mut().for_each(|node| node.0.kill().unwrap());
            nodes = start(&files, &ALL);
            files.leader(&ALL);
            wait_for("the same lives and sessions", || (lives() == before).then_some(()));
        }
        assert_eq!(increment_once(&mut client, b"n"), 201);
        files.equal_states(&ALL);
    });
}

#[test]
fn hc15b_a_torn_write_is_cut_damage_is_named_and_a_wiped_folder_is_a_new_life() {
    let files = with_disks(3, "hovercraft");
    let mut nodes = start(&files, &ALL);
    fill(&files, &ALL);
    let mut client = files.client();
    let life = files.status(3).unwrap().incarnation;
    assert!(
        verify(&files, 3).1["message"].as_str().unwrap().contains("a running node is using this")
    );
    let found = wait_for("a log that ends within a file", || {
        increment_once(&mut client, b"n");
        files.equal_states(&ALL);
        nodes[2].signal("-TERM");
        assert_eq!(nodes[2].end(), Some(0));
        let found = Some(verify(&files, 3))
            .filter(|found| found.1["end"]["offset"].as_u64() >= Some(8_192));
        if found.is_none() {
            nodes[2] = Process::start(&files, 3);
        }
        found
    });
    assert_eq!(
        (found.0, &found.1["damage"], &found.1["incarnation"]),
        (Some(0), &Value::Null, &life.as_str().into())
    );
    let (last, end) = (&found.1["end"]["file"], found.1["end"]["offset"].as_u64().unwrap());
    for (file, at) in [(last, end - 8_192), (&found.1["snapshots"][0]["file"], 30_000)] {
        flip(&files, 3, file, at);
        let (code, said) = verify(&files, 3);
        assert_eq!((code, &said["damage"]["file"]), (Some(1), file));
        refuses(
            &files,
            3,
            &format!(
                "{} is corrupt at offset {}",
                file.as_str().unwrap(),
                said["damage"]["offset"]
            ),
        );
        flip(&files, 3, file, at);
    }
    flip(&files, 3, last, end - 1);
    nodes[2] = Process::start(&files, 3);
    files.equal_states(&ALL);
    assert!(files.get(3, "/metrics").contains("hovercraft_disk_torn_writes_total 1"));
    fs::rename(folder(&files, 3), files.directory.join("aside")).unwrap();
    assert_eq!(nodes[2].end(), Some(1), "it goes on without its folder");
    nodes[2] = Process::start(&files, 3);
    wait_for("a new life", || {
        files.status(3).filter(|status| status.standing == "voter" && status.incarnation != life)
    });
    let count = increment_once(&mut client, b"n");
    files.equal_states(&ALL);
    // The snapshot that it received is on its disk.
    nodes.clear();
    let _nodes = start(&files, &[2, 3]);
    assert_eq!(increment_once(&mut client, b"n"), count + 1);
    files.equal_states(&[2, 3]);
}

#[test]
fn a_folder_that_is_taken_or_of_another_is_refused_by_name() {
    let mut files = with_disks(3, "raft");
    edit(&mut files, "{id}", "1");
    let first = Process::start(&files, 1);
    wait_for("a start", || files.status(1));
    refuses(&files, 2, "another process has locked this data directory");
    drop(first);
    refuses(&files, 2, "to member 1, but this node is configured for member 2");
    edit(&mut files, "mode: raft", "mode: raft, service: synthetic");
    refuses(&files, 1, "to service kv, but this node is configured for service synthetic");
    edit(&mut files, "mode: raft", "mode: hovercraft");
    refuses(&files, 1, "to mode raft, but this node is configured for mode hovercraft");
    edit(&mut files, "(key_file", "(name: \"orders\", key_file");
    refuses(&files, 1, "to cluster hovercraft, but this node is configured for cluster orders");
}

#[test]
fn hc6b_a_folder_wants_the_key_that_it_was_written_under_until_the_rotation_is_done() {
    let files = with_disks(1, "raft");
    let keys = |keys: &[&str]| {
        let text: String = keys.iter().map(|key| key.repeat(32) + "\n").collect();
        fs::write(files.directory.join("cluster.key"), text).unwrap();
    };
    let node = Process::start(&files, 1);
    fill(&files, &[1]);
    drop(node);
    keys(&["5a"]);
    refuses(&files, 1, "add that key as the second line");
    keys(&["5a", "09"]);
    let node = Process::start(&files, 1);
    wait_for("the new key", || {
        files.status(1)?.keys.filter(|keys| keys.wraps.as_ref() == Some(&keys.sends))
    });
    assert_eq!(increment_once(&mut files.client(), b"n"), 1);
    drop(node);
    keys(&["5a"]);
    let _node = Process::start(&files, 1);
    assert_eq!(increment_once(&mut files.client(), b"n"), 2);
}

#[test]
fn hc11d_all_come_back_at_other_addresses() {
    let mut files = with_disks(3, "raft");
    let nodes = start(&files, &ALL);
    assert_eq!(increment_once(&mut files.client(), b"n"), 1);
    drop(nodes);
    edit(&mut files, ":8200", ":8201");
    let _nodes = start(&files, &ALL);
    let leader = files.leader(&ALL);
    wait_for("the log to say so", || {
        (!files.get(leader, "/members").contains(":8200")).then_some(())
    });
    assert_eq!(increment_once(&mut files.client(), b"n"), 2);
    files.equal_states(&ALL);
}

#[test]
fn a_cluster_in_memory_comes_to_disks_by_a_snapshot() {
    let mut files = Files::new(3, TIMING);
    let mut nodes = start(&files, &ALL);
    let save = |files: &Files, name: &str| {
        files.equal_states(&ALL);
        let file = files.directory.join(name);
        assert_eq!(
            said(&ctl(&files.config, &["snapshot", "save", file.to_str().unwrap()])).0,
            Some(0)
        );
        file
    };
    let restoring = |files: &Files, id: u8, file: &PathBuf| {
        let mut command = Command::new(NODE);
        command
            .args(["--", "--id", &id.to_string(), "--config"])
            .arg(&files.config)
            .arg("--restore")
            .arg(file);
        command
    };
    assert_eq!(increment_once(&mut files.client(), b"n"), 1);
    let first = save(&files, "first");
    edit(&mut files, "timing:", &format!("{DISK}, timing:"));
    nodes.pop();
    nodes.push(Process::start(&files, 3));
    wait_for("a word of it", || log(&files, 3).contains("another `durability`").then_some(()));
    // The option may stay on the command line.
    for count in 2..=3 {
        nodes.clear();
        nodes.extend(ALL.map(|id| Process(restoring(&files, id, &first).spawn().unwrap())));
        assert_eq!(increment_once(&mut files.client(), b"n"), count);
    }
    let second = save(&files, "second");
    nodes.clear();
    let (code, _, complaint) = said(&restoring(&files, 1, &second).output().unwrap());
    assert!(
        code == Some(1) && complaint.contains("--restore would bootstrap another one"),
        "{complaint}"
    );
    let _nodes = start(&files, &ALL);
    assert_eq!(increment_once(&mut files.client(), b"n"), 4);
}
