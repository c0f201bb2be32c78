//! Damaged data directories of observers, in the current format and in that of release 0.2.0.

use std::path::Path;

use super::{OBSERVER, Observer, files_in, flip_bit};
use crate::support::*;

const VERIFY: &str = "storage verify stored/observer";

fn builder() -> Builder {
    nodes(1).config(r#"durability: disk, data_dir: "stored/{id}""#).config(EARLY_SNAPSHOTS)
}

/// Asserts that an observer does not start. Returns its error.
fn refusal(cluster: &TestCluster) -> String {
    assert_eq!(cluster.spawn_node(OBSERVER, "").exit_code(), Some(1));
    cluster.log(OBSERVER).lines().last().unwrap().to_owned()
}

#[test]
fn a_flipped_bit_or_a_missing_file_is_reported_and_the_readable_part_can_be_saved() {
    let cluster = builder().start();
    let (observer, mut client) = (Observer::start(&cluster, ""), cluster.client());
    let indexes = ["first", "second", "third", "fourth"].map(|value| {
        let index = put(&mut client, b"key", value.repeat(9).as_bytes());
        observer.reaches(index);
        index
    });
    observer.reaches(put(&mut client, b"key", &[7; 200_000]));
    cluster.kill_all();
    let stored = cluster.path("stored/observer");
    cluster.ctl(VERIFY).succeeds();

    let logs = files_in(&stored, "log");
    let aside = |log: &Path| cluster.path(log.file_name().unwrap());
    logs[1..].iter().for_each(|log| fs::rename(log, aside(log)).unwrap());
    assert!(refusal(&cluster).contains("the file is missing"));
    logs[1..].iter().for_each(|log| fs::rename(aside(log), log).unwrap());

    flip_bit(
        &logs[0],
        fs::read(&logs[0]).unwrap().windows(5).position(|it| it == b"third").unwrap(),
    );
    let error = refusal(&cluster);
    assert!(error.contains("is corrupt") && error.contains("recover --output"), "{error}");
    cluster.ctl(VERIFY).exits(1);
    let recover = "recover --config cluster.ron --output backup --allow-stale stored/observer";
    let recovered = run(&mut cluster.command(NODE, recover)).succeeds().warns("READ ONLY IN PART");
    recovered.says(&format!("ends at index {}", indexes[1]));
    run(cluster.command(CTL, "snapshot show").arg(&files_in(&stored, "snapshot")[0])).succeeds();
}

#[test]
fn a_state_that_a_key_protects_is_not_served_without_a_key_file() {
    let cluster = builder().start();
    let observer = Observer::start(&cluster, "");
    let index = put(&mut cluster.client(), b"key", b"secret");
    observer.reaches(index);
    cluster.kill_all();
    cluster.edit(r#"key_file: "cluster.key", "#, "");
    let error = refusal(&cluster);
    assert!(error.contains("stored/observer: it was written under a cluster key"), "{error}");
    cluster.edit("groups", r#"key_file: "other.key", groups"#);
    write_key_file(&cluster, "other.key", &format!("none\n{}\n", "08".repeat(32)));
    let error = refusal(&cluster);
    assert!(error.contains("which this node does not have"), "{error}");
    cluster.edit("other.key", "cluster.key");
    Observer::start(&cluster, "").reaches(index);
}

#[test]
fn an_old_directory_is_converted_only_if_it_is_intact() {
    let cluster = builder().create();
    let sample =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/tests/upgrade/samples/0.2.0/kv.tar.gz");
    let unpack = || run(cluster.command("tar", "-xzf").args([sample, "stored"])).succeeds();
    // The sample names another member, and has client keys, which `/status` would need.
    let applied = || {
        let _observer = cluster.spawn_node(OBSERVER, &format!("--from {}", cluster.admin(1)));
        cluster.wait_for_metric(OBSERVER, "observer_applied_index", |it| it > 0.0)
    };
    let stored = cluster.path("stored/observer");
    unpack();
    let last: f64 = fs::read_to_string(stored.join("../index")).unwrap().trim().parse().unwrap();
    let log = files_in(&stored, "log").remove(0);
    let bytes = fs::read(&log).unwrap();
    // The length of the first frame, and a byte of a body.
    let [_, error] = [2, bytes.len() / 3].map(|offset| {
        fs::write(&log, &bytes).unwrap();
        flip_bit(&log, offset);
        let error = refusal(&cluster);
        assert!(error.contains("later entries follow"), "{error}");
        assert_eq!(fs::read_dir(&stored).unwrap().count(), 2, "a refusal changes nothing");
        error
    });
    let (program, options) = error.split('`').nth(1).unwrap().split_once(' ').unwrap();
    run(cluster.command(program, options).arg(&log)).succeeds();
    assert!((34.0..last).contains(&applied()));

    // The old files beside a partial copy, as after an interrupted conversion. The log also ends with a torn write.
    unpack();
    fs::write(&log, [&bytes[..], &[2, 0, 0, 1, 0, 9]].concat()).unwrap();
    cluster.ctl(VERIFY).exits(1).warns("complete its conversion");
    assert!(applied() >= last && !log.exists());
    assert!(applied() >= last);
}
