//! `hovercraft-ctl snapshot` on a running cluster: saving from a follower, showing, detecting corruption, and rejecting
//! a request without the key. Also restoring with `hovercraft-node --restore`.

use std::process::Command;

use crate::support::*;

mod dates;
mod faults;
mod redis;
mod redis_users;
mod restore;
mod slow;

#[test]
fn a_backup_is_whole_or_not_there() {
    let cluster = plain_nodes(3).steady().start();
    let (leader, mut client) = (cluster.leader(), cluster.client());
    increment(&mut client, b"counter", 500);
    let (applied, backup) = (equal_states(&cluster), cluster.path("backup"));
    let snapshot = |line: &str| cluster.ctl(&format!("snapshot {line}"));

    // A busy machine can keep a member out of a comparison.
    let saved = wait_for("a compared backup", || {
        let saved = snapshot("save backup --json").succeeds().json();
        Some(saved).filter(|it| !it["states_equal"].is_null())
    });
    assert_ne!(saved["node"], leader, "a follower has less to do");
    assert!(saved["whole"] == true && saved["sessions"] == 1, "{saved}");
    assert!(saved["index"].as_u64().unwrap() >= applied, "{saved}");
    assert_eq!(saved["members"].as_array().unwrap().len(), 3);
    assert_eq!(saved["bytes"], fs::metadata(&backup).unwrap().len());
    let mut shown = snapshot("show backup --json").succeeds().json();
    shown["node"] = saved["node"].clone();
    (shown["restores"], shown["trial_problem"]) = (json!(true), Value::Null);
    shown["states_equal"] = json!(true);
    assert_eq!(shown, saved);
    let of_leader = snapshot(&format!("save backup --node {leader} --json")).succeeds().json();
    assert_eq!(of_leader["node"], leader);
    assert_eq!(of_leader["service_bytes"], saved["service_bytes"]);
    snapshot("show backup").succeeds().prints("right");

    // By way of pipes, and without a cluster.ron.
    let passed = cluster.command(CTL, "snapshot save - --config cluster.ron").output().unwrap();
    assert!(passed.status.success() && !passed.stderr.is_empty(), "{passed:?}");
    fs::write(cluster.path("passed"), &passed.stdout).unwrap();
    let input = fs::File::open(cluster.path("passed")).unwrap();
    let shown =
        run(Command::new(CTL).args(["snapshot", "show", "-", "--json"]).stdin(input)).json();
    assert_eq!((&shown["whole"], &shown["service_bytes"]), (&json!(true), &saved["service_bytes"]));

    // Corruption anywhere is detected, and a truncated file is reported as such.
    let whole = fs::read(&backup).unwrap();
    let mut bytes = whole.clone();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(cluster.path("spoiled"), &bytes).unwrap();
    snapshot("show spoiled").exits(1).prints("WRONG");
    fs::write(cluster.path("spoiled"), &whole[..whole.len() / 2]).unwrap();
    let truncated = format!("the file is truncated after {} bytes", whole.len() / 2);
    snapshot("show spoiled").exits(1).warns("not a valid snapshot").warns(&truncated);
    fs::write(cluster.path("dump.rdb"), "REDIS0011").unwrap();
    snapshot("show dump.rdb").exits(1).warns("a Redis RDB file");
    fs::write(cluster.path("spoiled"), "").unwrap();
    snapshot("show spoiled").exits(1).warns("the file is empty");
    fs::write(cluster.path("spoiled"), "no magic").unwrap();
    snapshot("show spoiled").exits(1).warns("unreadable at byte 8");

    // Without the key no data is returned, and the existing file is kept.
    write_other_key(&cluster, &[]);
    snapshot("save backup --config other.ron").exits(1).warns("MAC");
    assert_eq!(fs::read(&backup).unwrap(), whole, "the file of before is whole");
    let mut names = fs::read_dir(cluster.path(".")).unwrap().map(|it| it.unwrap().file_name());
    assert!(!names.any(|name| name.to_string_lossy().contains(".part-")), "nothing half is left");
    cluster.kill_all();
    snapshot("save backup").exits(4).warns("health");
}

/// HC7, HC11c: the new cluster's log continues after the backup, without its sessions. A node that joins later gets the
/// state from a snapshot.
#[test]
fn hc11c_a_cluster_is_born_from_a_backup_that_all_its_first_members_have() {
    let (old, cluster) = (plain_nodes(3).start(), plain_nodes(3).create());
    increment(&mut old.client(), b"counter", 300);
    equal_states(&old);
    let saved = old.ctl("snapshot save backup --json").succeeds().json();
    fs::copy(old.path("backup"), cluster.path("backup")).unwrap();
    drop(old);

    for (id, arguments) in [(1, "--restore backup"), (2, "--restore backup"), (3, "")] {
        cluster.start_with(id, arguments);
        wait_for("a node", || cluster.status(id));
    }
    thread::sleep(Duration::from_secs(2));
    for id in ALL {
        let role = cluster.report(id).unwrap().role;
        assert_eq!(role, "joining", "node {id}: nobody is born with one that begins empty");
    }
    cluster.kill(3);
    cluster.start_with(3, "--restore backup");
    let leader = cluster.leader();
    assert_ne!(saved["cluster_id"], cluster.report(leader).unwrap().cluster_id);
    cluster.wait_for_report(leader, |it| it.commit > saved["index"].as_u64().unwrap());
    let mut client = cluster.client();
    assert_eq!(increment_once(&mut client, b"counter"), 301);
    equal_states(&cluster);
    assert_eq!(cluster.report(leader).unwrap().sessions, 1, "those of the old cluster are gone");
    health_says(&cluster, "was bootstrapped from a --restore file");

    let late = leader % 3 + 1;
    cluster.restart(late);
    cluster.wait_for_report(late, |it| it.standing == "voter");
    assert_eq!(increment_once(&mut client, b"counter"), 302);
    equal_states(&cluster);
    assert_eq!(
        counter(&cluster, late, "snapshots_installed"),
        1,
        "never the log over an empty service"
    );
}

/// A node whose service has another name does not renumber, like one of an earlier release (HC14).
#[test]
fn a_restore_keeps_its_indexes_if_a_founder_cannot_renumber() {
    let backup = concat!(env!("CARGO_MANIFEST_DIR"), "/../src/snapshot/format-1.snapshot");
    let cluster = nodes(3).service("kv").create();
    let _nodes = ALL.map(|id| {
        if id == 3 {
            cluster.edit("service: kv", "service: store");
        }
        hovercraft_node::Node::start(plan(&cluster, id).restoring(Some(backup.into())), Kv::default)
            .unwrap()
    });
    assert_eq!(increment_once(&mut cluster.client(), b"new counter"), 1);
    equal_states_of(&cluster, &ALL);
    assert!((25..1_000).contains(&cluster.status(1).unwrap().commit));
}
