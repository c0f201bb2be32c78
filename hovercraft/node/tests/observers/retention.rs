//! `--retain-log` and `recover --until`, as "Undo a mistaken delete" in observers.md describes them.

use std::time::SystemTime;

use hovercraft_config::Encryption;
use hovercraft_types::date::Date;

use super::{OBSERVER, Observer, files_in, flip_bit};
use crate::support::*;

const RETAIN: &str = "--retain-log 1h";
const STORED: &str = "data/observer";
const RETAINED: &str = "data/observer/retained-log";

fn builder(count: u8) -> Builder {
    nodes(count)
        .on_disk()
        .encryption(Encryption::Required)
        .config(EARLY_SNAPSHOTS)
        .config(SHORT_LOG)
}

fn reaches(cluster: &TestCluster, index: u64) {
    cluster.wait_for_metric(OBSERVER, "observer_applied_index", |it| it >= index as f64);
}

/// A time that is later than all that has happened, and earlier than all that follows.
fn now() -> String {
    let time = Date::from(SystemTime::now());
    thread::sleep(Duration::from_millis(5));
    time.to_string()
}

/// Writes until the observer has replaced its snapshot so many times. Returns the last index.
fn checkpoints(cluster: &TestCluster, client: &mut Client, count: usize) -> u64 {
    let snapshot = || files_in(&cluster.path(STORED), "snapshot").pop();
    let mut last = 0;
    for _ in 0..count {
        let before = snapshot();
        wait_until("a checkpoint", || {
            // An invalid request fills the log, and does not enlarge the snapshots.
            last = client.call(Kind::Write, &[0xff; 200_000]).unwrap().index;
            reaches(cluster, last);
            snapshot() > before
        });
    }
    last
}

fn recover(cluster: &TestCluster, options: &str) -> Output {
    run(&mut cluster.command(NODE, &format!("recover --output backup {options} {STORED}")))
}

fn recovered_index(cluster: &TestCluster, options: &str) -> u64 {
    recover(cluster, options).succeeds().prints("restores       yes");
    cluster.ctl("snapshot show --json backup").json()["index"].as_u64().unwrap()
}

/// Replaces the cluster with one that starts from the recovered backup.
fn restore(cluster: &TestCluster) -> Client {
    cluster.kill_all();
    for member in &cluster.group().members {
        fs::remove_dir_all(cluster.path(format!("data/{}", member.id.number()))).unwrap();
    }
    cluster.start_all_with("--restore backup --restore-clients read,write,operate");
    cluster.leader();
    cluster.client()
}

#[test]
fn a_delete_is_undone_after_snapshots_and_a_restart() {
    let cluster = &builder(3).start();
    let (too_early, mut client) = (now(), cluster.client());
    Observer::start(cluster, RETAIN);
    reaches(cluster, put(&mut client, b"key", b"first"));
    checkpoints(cluster, &mut client, 1);
    increment(&mut client, b"counter", 1_500);
    let written = put(&mut client, b"key", b"precious");
    reaches(cluster, written);
    let time = now();
    let deleted =
        client.call(Kind::Write, &encoded(Request::Delete { key: b"key" })).unwrap().index;
    reaches(cluster, checkpoints(cluster, &mut client, 2).max(put(&mut client, b"later", b"kept")));

    // A power cut tears the end of the copy.
    cluster.kill(OBSERVER);
    let newest = files_in(&cluster.path(RETAINED), "entries").pop().unwrap();
    flip_bit(&newest, fs::read(&newest).unwrap().len() - 1);
    Observer::start(cluster, RETAIN);
    let last = checkpoints(cluster, &mut client, 2);
    assert_eq!(cluster.metric(OBSERVER, "observer_retention_failing"), Some(0.0));
    recover(cluster, &format!("--until {time}")).exits(1).warns("Stop it");
    cluster.stop(OBSERVER);
    drop(client);

    for outside in [too_early, now(), (last + 1_000_000).to_string()] {
        let refused = recover(cluster, &format!("--until {outside}")).exits(1);
        assert!(
            !refused.warns("outside the retained log").warns("Z) to index").stderr.contains("GAP")
        );
    }
    recover(cluster, "--until 2027-01-04T09:30:00").exits(2).warns("with its zone");
    assert!(!cluster.path("backup").exists());
    assert_eq!(recovered_index(cluster, &format!("--up-to {deleted}")), deleted);
    assert_eq!(recovered_index(cluster, &format!("--until {}", written - 700)), written - 700);
    let chosen = recovered_index(cluster, &format!("--until {time}"));
    assert!((written..deleted).contains(&chosen), "{written} {chosen} {deleted}");
    recover(cluster, &format!("--until {time}")).prints(&format!("chose index {chosen}, which"));
    let mut client = restore(cluster);
    assert_value(&mut client, b"key", b"precious");
    assert_eq!(increment_once(&mut client, b"counter"), 1_501);
    let later = client.call(Kind::Read, &encoded(Request::Get { key: b"later" })).unwrap();
    assert_eq!(Response::parse(&later.body), Ok(Response::Absent));
    drop(client);

    // An observer's machine has no client keys.
    cluster.variant("observer.ron", &[("write.key", "absent.key")]);
    recover(cluster, &format!("--config observer.ron --allow-stale --skip {deleted}"))
        .succeeds()
        .says("A RESTORE DISCARDS the writes after index");
    assert!(recovered_index(cluster, &format!("--allow-stale --skip {deleted}")) >= last);
    let mut client = restore(cluster);
    assert_value(&mut client, b"key", b"precious");
    assert_value(&mut client, b"later", b"kept");

    // `rm DIR/*` leaves the old cluster's retained log.
    let files = fs::read_dir(cluster.path(STORED)).unwrap();
    files.for_each(|file| _ = fs::remove_file(file.unwrap().path()));
    Observer::start(cluster, RETAIN);
    cluster.wait_for_log(OBSERVER, "belongs to another cluster");
    cluster.wait_for_metric(OBSERVER, "observer_retention_failing", |it| it == 1.0);
    cluster.stop(OBSERVER);
    recover(cluster, &format!("--until {written}")).exits(1).warns("belongs to another cluster");
}

#[test]
fn a_gap_or_corruption_in_the_retained_log_is_not_bridged() {
    let cluster = &builder(1).start();
    Observer::start(cluster, RETAIN);
    reaches(cluster, 1);
    let before = put(&mut cluster.client(), b"key", b"before the gap");
    reaches(cluster, before);
    // A member that restarts has no backlog.
    cluster.stop(OBSERVER);
    let missed = put(&mut cluster.client(), b"key", b"missed");
    let time = now();
    put(&mut cluster.client(), b"key", b"missed too");
    cluster.restart(1);
    let mut client = cluster.client();
    put(&mut client, b"key", b"in the snapshot");
    Observer::start(cluster, RETAIN);
    cluster.wait_for_log(OBSERVER, "the retained log has a gap");
    let [after, damaged] = ["after the gap", "damaged"].map(|value| {
        let index = put(&mut client, b"key", value.as_bytes());
        reaches(cluster, index);
        index
    });
    checkpoints(cluster, &mut client, 1);
    cluster.stop(OBSERVER);

    for options in
        [format!("--until {missed}"), format!("--until {time}"), format!("--skip {before}")]
    {
        recover(cluster, &options).exits(1).warns("a GAP");
    }
    recover(cluster, &format!("--until {before}")).succeeds().prints("LEFT OUT a gap");
    assert_eq!(recovered_index(cluster, &format!("--until {damaged}")), damaged);
    for file in files_in(&cluster.path(RETAINED), "entries") {
        let place = fs::read(&file).unwrap().windows(7).position(|it| it == b"damaged");
        place.into_iter().for_each(|place| flip_bit(&file, place));
    }
    recover(cluster, &format!("--until {damaged}")).exits(1).warns("outside the retained log");
    assert_eq!(recovered_index(cluster, &format!("--until {after}")), after);
}

#[test]
fn the_retained_log_replaces_a_damaged_log_or_snapshot() {
    let cluster = &builder(3).start();
    Observer::start(cluster, RETAIN);
    reaches(cluster, 1);
    let mut client = cluster.client();
    checkpoints(cluster, &mut client, 1);
    let write = |client: &mut Client, value: &[u8]| {
        let index = put(client, b"key", value);
        reaches(cluster, index);
        index
    };
    // A directory is unreadable without the first write of its log.
    write(&mut client, b"intact");
    let damaged = write(&mut client, b"damaged");
    // The readable part of the observer's log then lacks the last term.
    cluster.kill(cluster.leader());
    let written = write(&mut client, b"precious");
    let time = now();
    let last = write(&mut client, b"mistake");
    cluster.stop(OBSERVER);
    drop(client);
    for file in files_in(&cluster.path(STORED), "log") {
        let place = fs::read(&file).unwrap().windows(7).position(|it| it == b"damaged");
        place.into_iter().for_each(|place| flip_bit(&file, place));
    }

    assert!(recovered_index(cluster, "--allow-stale") < damaged);
    assert_eq!(recovered_index(cluster, &format!("--until {last} --skip {damaged}")), last);
    let chosen = recovered_index(cluster, &format!("--until {time}"));
    assert!((written..last).contains(&chosen), "{written} {chosen} {last}");
    let until = format!("--until {written}");
    recover(cluster, &until).succeeds().prints(&format!("LEFT OUT the entries {}", written + 1));

    let snapshot = files_in(&cluster.path(RETAINED), "snapshot").pop().unwrap();
    flip_bit(&snapshot, fs::read(&snapshot).unwrap().len() - 1);
    let name = snapshot.file_name().unwrap().display();
    recover(cluster, &until).exits(1).warns(&format!("{RETAINED}/{name} is corrupt")).warns("Move");
    fs::rename(&snapshot, cluster.path("aside")).unwrap();
    assert_eq!(recovered_index(cluster, &until), written);
    assert_value(&mut restore(cluster), b"key", b"precious");
}

#[test]
fn the_retained_log_expires_but_only_under_the_option() {
    let cluster = &builder(1).start();
    let mut client = cluster.client();
    Observer::start(cluster, RETAIN);
    reaches(cluster, 1);
    let early = put(&mut client, b"key", b"early");
    let snapshots = || files_in(&cluster.path(RETAINED), "snapshot").len();
    wait_until("three retained snapshots", || {
        checkpoints(cluster, &mut client, 1);
        snapshots() >= 3
    });

    Observer::start(cluster, "");
    cluster.wait_for_log(OBSERVER, "neither grows nor expires");
    cluster.stop(OBSERVER);
    assert_eq!(recovered_index(cluster, &format!("--until {early}")), early);

    Observer::start(cluster, "--retain-log 100ms");
    wait_until("the expiry", || snapshots() == 1);
    cluster.stop(OBSERVER);
    recover(cluster, &format!("--until {early}")).exits(1).warns("outside the retained log");
}

#[test]
fn the_list_of_writes_shows_the_index_of_a_delete() {
    let cluster = &builder(1).start();
    let mut client = cluster.client();
    Observer::start(cluster, RETAIN);
    reaches(cluster, put(&mut client, b"key", b"first"));
    checkpoints(cluster, &mut client, 1);
    let delete = encoded(Request::Delete { key: b"precious" });
    let deleted = client.call(Kind::Write, &delete).unwrap().index;
    checkpoints(cluster, &mut client, 2);
    let last = put(&mut client, b"key", b"latest");
    reaches(cluster, last);
    cluster.ctl(&format!("storage writes {STORED}")).exits(1).warns("Stop it first");
    cluster.kill_all();
    let lines = |directory: &str, text: &str| {
        let all = cluster.ctl(&format!("storage writes {directory}")).succeeds().stdout;
        Vec::from_iter(all.lines().filter(|it| it.contains(text)).map(str::to_owned))
    };
    for (text, index) in [("precious", deleted), ("latest", last)] {
        let found = lines(STORED, text);
        assert!(found.len() == 1 && found[0].starts_with(&format!("{index}  20")), "{found:?}");
    }
    // A new member has all its writes in its own log, without times.
    fs::remove_dir_all(cluster.path("data/1")).unwrap();
    cluster.start(1);
    cluster.bootstrap();
    let index = put(&mut cluster.client(), b"key", b"on a member");
    cluster.kill(1);
    assert!(lines("data/1", "on a member")[0].starts_with(&format!("{index}  -")));
}
