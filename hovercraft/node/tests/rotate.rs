//! `hovercraft-ctl keys rotate` on real nodes (HC13). The simulator interrupts it after each step.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Mutex;

use hovercraft::wire::{ClusterKeys, KeyCheck};
use hovercraft_config::{Encryption, KeyFile};
use hovercraft_engine::admin_client::{auth, hex, rotation};
use hovercraft_health::rotation::{Action, Change, Goal, Obstacle};

use crate::support::*;

const OBSERVER: u8 = 101;

/// The key of a new cluster.
const OLD: [u8; 32] = [9; 32];

/// A stall of the machine must not look like a node that is down.
const ROTATE: &str = "--timeout 20s keys rotate";

/// The kind of cluster that `init` writes.
fn like_init(count: u8) -> Builder {
    nodes(count).on_disk().encryption(Encryption::Required)
}

fn keys_in(cluster: &TestCluster, file: &str) -> ClusterKeys {
    KeyFile::load(&cluster.path(file)).unwrap().keys()
}

fn set_mode(cluster: &TestCluster, path: &str, mode: u32) {
    fs::set_permissions(cluster.path(path), fs::Permissions::from_mode(mode)).unwrap();
}

/// Writes nodes.ron, whose key file has the first key and is in a read-only directory.
fn write_read_only_files(cluster: &TestCluster) {
    fs::create_dir(cluster.path("etc")).unwrap();
    fs::copy(cluster.path("cluster.key"), cluster.path("etc/cluster.key")).unwrap();
    set_mode(cluster, "etc", 0o500);
    cluster.variant("nodes.ron", &[("cluster.key", "etc/cluster.key")]);
}

fn start(cluster: &TestCluster, id: u8) {
    let is_on_disk = cluster.group().node.storage.data_dir.is_some();
    let directory = if id == OBSERVER && is_on_disk { "--data-dir data/101" } else { "" };
    cluster.start_with(id, &format!("--config nodes.ron {directory}"));
    // It may have a key that the test kit does not know.
    let get = |path| auth::get_under(&[], cluster.admin(id), path, PATIENCE);
    wait_until("a start", || get("/metrics").is_ok());
}

fn wait_for_observer(cluster: &TestCluster) {
    cluster.wait_until_ready(OBSERVER);
    cluster.ctl_until("observers list", |it| it.stdout.contains("connected"));
}

/// Asserts that these nodes have only the key in cluster.key, and refuse the first key.
#[track_caller]
fn assert_rotated(cluster: &TestCluster, ids: &[u8]) {
    let keys = keys_in(cluster, "cluster.key");
    assert!(keys.second().is_none() && !cluster.path("cluster.key.rotation").exists());
    for &id in ids {
        let report = rotation::report(cluster.admin(id), PATIENCE, &keys).unwrap();
        assert_eq!((report.sends, report.accepts), (KeyCheck::of(keys.first()).to_string(), None));
        let with_old = rotation::report(cluster.admin(id), PATIENCE, &ClusterKeys::new(OLD, None));
        assert_eq!(with_old, Err(Obstacle::UnknownKey));
    }
}

/// Takes steps from the first key to this one, as a tool on another machine would.
fn take_steps(cluster: &TestCluster, key: u8, steps: &[(Action, u8)]) {
    let goal = Goal::rotate(KeyCheck::of(&OLD), KeyCheck::of(&[key; 32]));
    for &(action, id) in steps {
        let change = Change::new(action, goal, Some([key; 32]));
        rotation::tell(cluster.admin(id), PATIENCE, &ClusterKeys::new(OLD, None), &change).unwrap();
    }
}

#[test]
fn hc13_a_rotation_under_load_reaches_a_node_that_was_down_and_outlasts_stale_files() {
    let (cluster, all) = (&like_init(3).create(), [1, 2, 3, OBSERVER]);
    write_read_only_files(cluster);
    all.into_iter().for_each(|id| start(cluster, id));
    wait_for_observer(cluster);
    let (mut client, mut count) = (cluster.client(), 0);
    let load = || {
        count += 1;
        assert_eq!(increment_once(&mut client, b"n"), count);
        thread::sleep(Duration::from_millis(2));
    };
    let down = cluster.followers()[0];
    cluster.kill(down);
    meanwhile(load, || {
        let rotate = |options| cluster.ctl(&format!("--config nodes.ron {ROTATE} {options}"));
        rotate("").exits(1).warns("Give --output FILE");
        let first = rotate("--output cluster.key").exits(3).prints("starting a new rotation");
        first.warns(&format!("node {down} is down")).warns("Start it, and run this command again");
        start(cluster, down);
        rotate("--output cluster.key").succeeds().prints("finishing the rotation");
        assert_rotated(cluster, &all);
        rotate("--output cluster.key").succeeds().prints("starting a new rotation");
    });
    cluster.ctl_until("reload", Output::is_success);
    cluster.signal(OBSERVER, Signal::HUP);
    cluster.wait_for_log(OBSERVER, "is outdated");
    assert_rotated(cluster, &all);

    cluster.kill_all();
    run(&mut cluster.node_command(1, "--config nodes.ron --check-config"))
        .succeeds()
        .warns("is outdated");
    let recover = "recover --config nodes.ron --output backup data/1 data/2 data/3";
    assert!(!run(&mut cluster.command(NODE, recover)).succeeds().stdout.contains("LEFT OUT"));
    all.into_iter().for_each(|id| start(cluster, id));
    assert_eq!(increment_once(&mut cluster.client(), b"n"), count + 1);
    cluster.wait_until_ready(OBSERVER);
    assert_rotated(cluster, &all);
    equal_states_of(cluster, &ALL);
    assert_eq!(keys_in(cluster, "etc/cluster.key").first(), &OLD);
    let stored = cluster.path("data/1/cluster-keys").metadata().unwrap();
    assert_eq!(stored.permissions().mode() & 0o777, 0o600);
    let secret = hex::digits(keys_in(cluster, "cluster.key").first());
    assert!(all.iter().all(|id| !cluster.log(id).contains(&secret)));
    set_mode(cluster, "etc", 0o700);
}

#[test]
fn hc13_an_observer_that_is_down_gets_the_key_later_or_is_removed() {
    let cluster = &like_init(1).create();
    write_read_only_files(cluster);
    [1, OBSERVER].into_iter().for_each(|id| start(cluster, id));
    wait_for_observer(cluster);
    cluster.kill(OBSERVER);
    let observer = cluster.admin(OBSERVER);
    let first = cluster.ctl(ROTATE).exits(3).prints("--advertise ADDRESS");
    first.warns(&format!("observer {observer} is down"));
    start(cluster, OBSERVER);
    cluster.ctl_until(ROTATE, Output::is_success).prints("finishing the rotation");
    assert_rotated(cluster, &[1, OBSERVER]);
    cluster.wait_until_ready(OBSERVER);
    cluster.kill(OBSERVER);
    let removal = format!("observers remove {observer}");
    let rotate = format!("{ROTATE} --output new.key");
    let with_new_key =
        |line: &str| run(cluster.command(CTL, line).env("HOVERCRAFT_KEY", "new.key"));
    let first = cluster.ctl(&rotate).exits(3).warns("`HOVERCRAFT_KEY=");
    first.warns(&format!("new.key hovercraft-ctl {removal}"));
    with_new_key(&removal).succeeds();
    cluster.ctl(&rotate).succeeds().prints("finishing the rotation").prints("HOVERCRAFT_KEY=");
    with_new_key("observers list").succeeds();
    cluster.ctl("snapshot save backup").exits(1).warns("key");
    with_new_key("health").prints("the key file is outdated on node 1");
    with_new_key(&format!("{ROTATE} --output newer.key")).succeeds();
    with_new_key("observers list").exits(1);
    set_mode(cluster, "etc", 0o700);
}

#[test]
fn hc13_a_member_that_hangs_is_left_behind_and_gets_no_key_after_its_removal() {
    let cluster = &like_init(3).start();
    let hanging = cluster.followers()[0];
    cluster.pause(hanging);
    let removal = format!("members remove --id {hanging}");
    cluster.ctl_until("--timeout 1s keys rotate", |it| it.stderr.contains(&removal)).exits(3);
    cluster.ctl_until(&removal, Output::is_success);
    cluster.resume(hanging);
    cluster.ctl(ROTATE).succeeds().prints("finishing the rotation");
    let report =
        rotation::report(cluster.admin(hanging), PATIENCE, &keys_in(cluster, "cluster.key"));
    assert_eq!(report, Err(Obstacle::UnknownKey));
}

#[test]
fn hc13_a_killed_tool_is_run_again_in_each_mode() {
    let modes = ["disk", "memory", "unreplicated"];
    concurrently(modes, |mode| {
        let cluster = &match mode {
            "disk" => like_init(3),
            "memory" => nodes(3).observers(1),
            _ => unreplicated(),
        }
        .start();
        if mode == "memory" {
            wait_for_observer(cluster);
        }
        increment_once(&mut cluster.client(), b"n");
        assert_eq!(interrupt_ctl(cluster, ROTATE), Some(0));
        cluster.restart(1);
        wait_for("a restart", || cluster.report(1));
        assert_rotated(cluster, &cluster.running());
        let expected = if mode == "unreplicated" { 1 } else { 2 };
        assert_eq!(increment_once(&mut cluster.client(), b"n"), expected);
    });
}

#[test]
fn hc13_a_rotation_by_hand_still_works_and_a_damaged_keyring_is_refused() {
    let cluster = &like_init(1).start();
    cluster.ctl(ROTATE).succeeds();
    let current = *keys_in(cluster, "cluster.key").first();
    let write = |file, keys: &[[u8; 32]]| {
        let text = String::from_iter(keys.iter().map(|key| hex::digits(key) + "\n"));
        write_key_file(cluster, file, &text);
    };
    write("cluster.key", &[OLD, [5; 32]]);
    cluster.signal(1, Signal::HUP);
    cluster.wait_for_log(1, "Replace that line");
    for keys in [&[current, [5; 32]][..], &[[5; 32], current], &[[5; 32]]] {
        write("cluster.key", keys);
        cluster.ctl_until("reload", Output::is_success);
    }
    cluster.kill(1);
    write("stale.key", &[OLD]);
    cluster.variant("nodes.ron", &[("cluster.key", "stale.key")]);
    start(cluster, 1);
    assert_rotated(cluster, &[1]);

    cluster.kill(1);
    write("data/1/cluster-keys", &[OLD]);
    run(&mut cluster.node_command(1, "")).exits(2).warns("delete the damaged file");
    fs::remove_file(cluster.path("data/1/cluster-keys")).unwrap();
    cluster.start(1);
    increment_once(&mut cluster.client(), b"n");
}

#[test]
fn hc13_the_rotation_of_another_operator_is_aborted_or_finished() {
    let cluster = &like_init(3).start();
    increment_once(&mut cluster.client(), b"n");
    take_steps(cluster, 5, &[(Action::Accept, 1)]);
    take_steps(cluster, 6, &[(Action::Accept, 2)]);
    cluster.ctl("health").prints("is not complete");
    cluster.ctl(ROTATE).exits(1).warns("keys rotate --abort").warns("Nothing was changed");
    cluster.ctl(&format!("{ROTATE} --abort")).succeeds();
    assert_eq!(keys_in(cluster, "cluster.key"), ClusterKeys::new(OLD, None));

    // The other operator's machine is lost. A node's keyring replaces its journal.
    take_steps(cluster, 7, &ALL.map(|id| (Action::Accept, id)));
    take_steps(cluster, 7, &[(Action::Send, 2)]);
    fs::copy(cluster.path("data/2/cluster-keys"), cluster.path("cluster.key.rotation")).unwrap();
    let result = cluster.ctl(&format!("--json {ROTATE}")).succeeds().json();
    assert_eq!((&result["resumed"], &result["missing"]), (&json!(true), &json!([])));
    assert_eq!(keys_in(cluster, "cluster.key").first(), &[7; 32]);
    let retired = format!("cluster.key.retired-{}", KeyCheck::of(&OLD));
    assert_eq!(keys_in(cluster, &retired).first(), &OLD);
    assert_rotated(cluster, &ALL);
}

#[test]
fn hc13_a_node_with_an_empty_disk_or_an_earlier_key_is_told_how_to_get_the_key() {
    let cluster = &like_init(3).create();
    write_read_only_files(cluster);
    ALL.into_iter().for_each(|id| start(cluster, id));
    cluster.leader();
    cluster.ctl(ROTATE).succeeds();
    let with_stale_file = cluster.ctl(&format!("--config nodes.ron {ROTATE} --output other.key"));
    let refused = with_stale_file.exits(1).warns("Use the key file that the last rotation");
    assert!(!refused.stderr.contains("over its key file"), "{refused}");
    cluster.kill(3);
    fs::remove_dir_all(cluster.path("data/3")).unwrap();
    start(cluster, 3);
    cluster.ctl(ROTATE).exits(1).warns("node 3 does not have").warns("over its key file");
    cluster.restart(3);
    all_vote(cluster, "", &ALL);

    // It shares the operator's key file, with which it catches up by itself.
    cluster.kill(3);
    cluster.ctl(ROTATE).exits(3);
    cluster.start(3);
    cluster.wait_until_ready(3);
    cluster.ctl(ROTATE).succeeds();
    assert_rotated(cluster, &ALL);
    let report = rotation::report(cluster.admin(3), PATIENCE, &keys_in(cluster, "cluster.key"));
    assert!(report.unwrap().retired.contains(&KeyCheck::of(&OLD).to_string()));
    set_mode(cluster, "etc", 0o700);
}

#[test]
fn hc13_a_node_in_memory_needs_a_key_file_that_it_can_write() {
    let cluster = &nodes(3).create();
    write_read_only_files(cluster);
    ALL.into_iter().for_each(|id| start(cluster, id));
    increment_once(&mut cluster.client(), b"n");
    cluster.ctl(ROTATE).exits(1).warns("cannot write").warns("Nothing was changed");
    assert!(!cluster.path("cluster.key.rotation").exists());
    set_mode(cluster, "etc", 0o700);
    cluster.kill(3);
    cluster.ctl(ROTATE).exits(3).warns("node 3 is down").warns("cluster.key over its key file");
    fs::copy(cluster.path("cluster.key"), cluster.path("etc/cluster.key")).unwrap();
    start(cluster, 3);
    cluster.ctl(ROTATE).succeeds();
    assert_rotated(cluster, &ALL);
    assert_eq!(keys_in(cluster, "etc/cluster.key"), keys_in(cluster, "cluster.key"));
    assert_eq!(increment_once(&mut cluster.client(), b"n"), 2);
}

#[test]
fn hc13_all_groups_of_a_file_rotate_together() {
    let cluster = &nodes(1).create();
    let member = cluster.entries(&[2]);
    let second = format!(
        r#"groups: [(name: "b", mode: raft, durability: memory, idle: sleep, members: [{member}]), (name: "a", "#
    );
    cluster.edit("groups: [(", &second);
    for id in [1, 2] {
        cluster.start(id);
    }
    cluster.ctl(&format!("{ROTATE} --group a")).exits(2).warns("omit --group");
    [1, 2].into_iter().for_each(|id| cluster.wait_until_ready(id));
    cluster.ctl(ROTATE).succeeds().prints("node 2 of group b sends");
    assert_rotated(cluster, &[1, 2]);
}

#[test]
fn hc13_aggregating_switches_need_an_option() {
    let cluster = &nodes(3).mode(r#""hovercraft++""#).config(SWITCHES).start();
    cluster.ctl(ROTATE).exits(1).warns("--skip-switches");
    cluster.ctl(&format!("{ROTATE} --skip-switches")).succeeds().warns("Restart them");
    increment_once(&mut cluster.client(), b"n");
}

#[test]
fn hc13_a_middlebox_needs_the_option_too() {
    let cluster = &nodes(3).config(SWITCHES).config("middlebox: ()").create();
    cluster.ctl(ROTATE).exits(1).warns("--skip-switches");
}

#[test]
fn hc13_an_abort_without_a_journal_loses_no_key() {
    let cluster = &like_init(1).start();
    increment_once(&mut cluster.client(), b"n");
    take_steps(cluster, 7, &[(Action::Accept, 1), (Action::Send, 1)]);
    let [old, new] = [OLD, [7; 32]].map(|key| hex::digits(&key) + "\n");
    fs::write(cluster.path("cluster.key"), new.clone() + &old).unwrap();
    cluster.ctl(&format!("{ROTATE} --abort")).exits(1).warns("--output FILE");
    fs::write(cluster.path("keep.key"), &old).unwrap();
    fs::copy(cluster.path("data/1/cluster-keys"), cluster.path("journal")).unwrap();
    set_mode(cluster, "keep.key", 0o644);
    let abort = format!("{ROTATE} --abort --output keep.key");
    cluster.ctl(&abort).exits(2).warns("chmod o-rw keep.key");
    set_mode(cluster, "keep.key", 0o640);
    cluster.ctl(&abort).succeeds();

    // With a journal, the abort keeps the key that it removes.
    fs::rename(cluster.path("journal"), cluster.path("cluster.key.rotation")).unwrap();
    cluster.ctl(&format!("{ROTATE} --abort")).succeeds();
    let retired = format!("cluster.key.retired-{}", KeyCheck::of(&[7; 32]));
    let read = |file| fs::read_to_string(cluster.path(file)).unwrap();
    assert_eq!([read("cluster.key"), read(&retired)], [old, new]);
}

#[test]
fn hc13_a_new_key_needs_tls_and_the_cluster_key() {
    let cluster = &nodes(1).client_keys().start();
    increment_once(&mut cluster.client(), b"n");
    let (admin, keys) = (cluster.admin(1), ClusterKeys::new(OLD, None));
    let in_clear = auth::command(admin, PATIENCE, Some(&keys), "/keys/status");
    assert!(in_clear.unwrap_err().to_string().contains("needs TLS"));
    let of_client = rotation::report(admin, PATIENCE, &keys_in(cluster, "operate.key"));
    assert_eq!(of_client, Err(Obstacle::UnknownKey));

    // A relay captures what the tool sends, although the cluster does not encrypt.
    let (relay, captured) = (TcpListener::bind((admin.ip(), 0)).unwrap(), Mutex::new(Vec::new()));
    let forward = |mut from: &TcpStream, mut to: &TcpStream| {
        let mut buffer = [0; 4_096];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            captured.lock().unwrap().extend_from_slice(&buffer[..len]);
            let _ = to.write_all(&buffer[..len]);
        }
        let _ = to.shutdown(std::net::Shutdown::Write);
    };
    let goal = Goal::rotate(KeyCheck::of(&OLD), KeyCheck::of(&[0xA7; 32]));
    thread::scope(|scope| {
        // One connection fetches a challenge, and one has the command.
        scope.spawn(|| {
            for client in relay.incoming().take(2) {
                let (client, node) = (client.unwrap(), TcpStream::connect(admin).unwrap());
                thread::scope(|scope| {
                    scope.spawn(|| forward(&client, &node));
                    forward(&node, &client);
                });
            }
        });
        let change = Change::new(Action::Accept, goal, Some([0xA7; 32]));
        let report = rotation::tell(relay.local_addr().unwrap(), PATIENCE, &keys, &change).unwrap();
        assert_eq!(report.accepts, Some(goal.key.to_string()));
    });
    let captured = captured.into_inner().unwrap();
    let has = |part: &[u8]| captured.windows(part.len()).any(|bytes| bytes == part);
    assert!(has(b".hovercraft.invalid") && !has(b"a7a7a7a7") && !has(&[0xA7; 8]) && !has(b"/keys"));
}
