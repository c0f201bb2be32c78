//! Replaces every member listed in a file, one by one, while the cluster serves. Clients and `hovercraft-ctl` keep
//! working with the old file.

use crate::support;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use hovercraft_client::{Client, Options};
use hovercraft_config::Cluster;
use serde_json::Value;
use support::processes::{Process, ctl, said, start};
use support::{Files, PATIENCE, STEADY_TIMING, increment, increment_once, wait_for};

fn data(files: &Files, id: u8) -> SocketAddr {
    let SocketAddr::V4(first) = files.cluster.groups[0].members[0].data else { unreachable!() };
    let [a, b, c, _] = first.ip().octets();
    SocketAddr::from(([a, b, c, id], first.port()))
}

fn admin(files: &Files, id: u8) -> SocketAddr {
    SocketAddr::new(data(files, id).ip(), files.admin(1).port())
}

/// A file of this cluster that names these members.
fn file_of(files: &Files, ids: &[u8]) -> PathBuf {
    let text = std::fs::read_to_string(&files.config).unwrap();
    let (before, rest) = text.split_once("members: [").unwrap();
    let (_, behind) = rest.split_once(']').unwrap();
    let member = |&id: &u8| {
        format!("(id: {id}, data: \"{}\", admin: \"{}\")", data(files, id), admin(files, id))
    };
    let members: Vec<String> = ids.iter().map(member).collect();
    let path = files.directory.join(format!("{ids:?}.ron"));
    std::fs::write(&path, format!("{before}members: [{}]{behind}", members.join(", "))).unwrap();
    path
}

/// Requests a change that must succeed.
fn change(config: &Path, args: &[&str]) {
    let (code, out, err) = said(&ctl(config, &[&["members"], args].concat()));
    assert_eq!(code, Some(0), "{args:?}: {out}{err}");
}

/// Adds and promotes node `new`, then removes and stops `old`. The operator uses the file `config`.
fn replace(files: &Files, nodes: &mut Vec<(u8, Process)>, config: &Path, old: u8, new: u8) {
    let mut listed: Vec<u8> = nodes.iter().map(|(id, _)| *id).collect();
    listed.push(new);
    nodes.push((new, Process::start_with(files, &file_of(files, &listed), new)));
    let (id, data, admin) =
        (new.to_string(), data(files, new).to_string(), admin(files, new).to_string());
    change(config, &["add", "--id", &id, "--data", &data, "--admin", &admin]);
    change(config, &["promote", "--id", &id]);
    change(config, &["remove", "--id", &old.to_string()]);
    nodes.retain(|(id, _)| *id != old);
}

/// Every command finds members 3, 4 and 5 by a file that names 1, 2 and 3.
fn finds_everybody(config: &Path) {
    let run = |line: &str| said(&ctl(config, &line.split(' ').collect::<Vec<_>>()));
    let members = |list: Value| {
        let list = list.get("members").cloned().unwrap_or(list);
        let id = |one: &Value| one.get("id").or(one.get("node"))?.as_u64();
        let ids = list.as_array().unwrap().iter().map(id);
        ids.collect::<Option<Vec<_>>>()
    };
    for line in ["members list --json", "status --json", "health --json", "top --json --every 50ms"]
    {
        // The last change may have moved the lead.
        wait_for(line, || {
            let (code, out, _) = run(line);
            let whole = code == Some(0) && members(serde_json::from_str(&out).ok()?)? == [3, 4, 5];
            whole.then_some(())
        });
    }
    for (line, words) in [
        ("config", "nodes"),
        ("reload", "node 4"),
        ("trace --last 1", "node"),
        ("transfer --to 5", "node 5 leads"),
        ("drain --node 5", "may be stopped"),
    ] {
        let (code, out, err) = run(line);
        assert!(code == Some(0) && out.contains(words), "{line}: {code:?} {out}{err}");
    }
}

/// Ends the writer, also when the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn a_client_and_an_operator_with_an_old_file_go_on_with_the_cluster() {
    let files = Files::new(3, &format!("mode: raft, idle: sleep, {STEADY_TIMING}"));
    let mut nodes: Vec<(u8, Process)> =
        [1, 2, 3].into_iter().zip(start(&files, &[1, 2, 3])).collect();
    files.leader(&[1, 2, 3]);
    let mut client = files.client();
    let replaced = AtomicBool::new(false);
    let mut written = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut written = 0;
            while !replaced.load(Ordering::Relaxed) {
                written += increment(&mut client, b"n", 20).len();
            }
            // No member listed in its file is running now.
            written + increment(&mut client, b"n", 200).len()
        });
        let stop = Stop(&replaced);
        replace(&files, &mut nodes, &files.config, 1, 4);
        replace(&files, &mut nodes, &files.config, 2, 5);
        finds_everybody(&files.config);
        let mut fresh = files.client();
        increment_once(&mut fresh, b"fresh");
        // Clients refresh the members every five seconds, plus or minus a quarter. They know the new ones before the
        // last old one stops.
        thread::sleep(Duration::from_secs(7));
        replace(&files, &mut nodes, &files.config, 3, 6);
        increment(&mut fresh, b"fresh", 50);
        drop(stop);
        writer.join().unwrap()
    });
    // It learns of the last one when it asks next.
    let members = [4, 5, 6].map(|id| data(&files, id));
    wait_for("the members of today", || {
        written += increment(&mut client, b"n", 20).len();
        (client.servers() == members).then_some(())
    });
    // Each request was executed once, even if it was sent to a node that was leaving.
    let now = Cluster::load(&file_of(&files, &[4, 5, 6])).unwrap();
    let options = Options { connect_timeout: PATIENCE, ..Options::default() };
    let mut reader = Client::connect(&now, &options).unwrap();
    assert_eq!(increment_once(&mut reader, b"n"), i64::try_from(written).unwrap() + 1);
}

/// HC11a: no file of node 3 knows of the leader, and its log begins with configurations that do not either.
#[test]
fn hc11a_a_node_with_an_old_file_votes_again_under_a_leader_that_came_later() {
    let files = Files::new(3, &format!("idle: sleep, {STEADY_TIMING}"));
    let mut nodes: Vec<(u8, Process)> =
        [1, 2, 3].into_iter().zip(start(&files, &[1, 2, 3])).collect();
    files.leader(&[1, 2, 3]);
    replace(&files, &mut nodes, &files.config, 1, 4);
    let run = |args: &[&str]| said(&ctl(&files.config, args));
    let (code, out, err) = run(&["transfer", "--to", "4"]);
    assert_eq!(code, Some(0), "{out}{err}");
    nodes.retain(|(id, _)| *id != 3);
    increment(&mut files.client(), b"n", 100);
    nodes.push((3, Process::start(&files, 3)));
    wait_for("vote of node 3", || {
        let list: Value = serde_json::from_str(&run(&["members", "list", "--json"]).1).ok()?;
        let votes = |one: &Value| one["standing"] == "voter" && one["answers"] == true;
        let members = list["members"].as_array()?;
        (list["leader"] == 4 && members.len() == 3 && members.iter().all(votes)).then_some(())
    });
}
