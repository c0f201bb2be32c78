//! Damaged data directories of observers, in the current format and in that of release 0.2.0.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use super::{Observer, files_in, flip_bit, metric, put, verify};
use crate::support::processes::{NODE, ctl, said, start};
use crate::support::{Files, TIMING, wait_for};

fn files() -> Files {
    let disk = r#"durability: disk, data_dir: "stored/{id}", snapshot_after: "1MiB""#;
    Files::new(1, &format!("idle: sleep, {disk}, {TIMING}"))
}

/// Asserts that an observer does not start. Returns its error.
fn refusal(files: &Files) -> String {
    assert_eq!(Observer::start(files, 1, &[]).process.end(), Some(1));
    let log = fs::read_to_string(files.directory.join("observer-1.log")).unwrap();
    log.lines().last().unwrap().to_owned()
}

#[test]
fn a_flipped_bit_or_a_missing_file_is_reported_and_the_readable_part_can_be_saved() {
    let files = files();
    let (node, observer) = (start(&files, &[1]), Observer::start(&files, 1, &[]));
    let mut client = files.client();
    let indexes = ["first", "second", "third", "fourth"].map(|value| {
        let index = put(&mut client, value.repeat(9).as_bytes());
        observer.reaches(index);
        index
    });
    observer.reaches(put(&mut client, &[7; 200_000]));
    drop((node, observer));
    let stored = files.directory.join("stored/observer");
    assert_eq!(verify(&files, &stored).0, Some(0));

    let logs = files_in(&stored, "log");
    let aside = |log: &Path| files.directory.join(log.file_name().unwrap());
    logs[1..].iter().for_each(|log| fs::rename(log, aside(log)).unwrap());
    assert!(refusal(&files).contains("the file is missing"));
    logs[1..].iter().for_each(|log| fs::rename(aside(log), log).unwrap());

    flip_bit(
        &logs[0],
        fs::read(&logs[0]).unwrap().windows(5).position(|it| it == b"third").unwrap(),
    );
    let error = refusal(&files);
    assert!(error.contains("is corrupt") && error.contains("recover --output"), "{error}");
    assert_eq!(verify(&files, &stored).0, Some(1));
    let mut recover = Command::new(NODE);
    recover.args(["recover", "--config", "cluster.ron", "--output", "backup", "stored/observer"]);
    let (code, out, err) = said(&recover.current_dir(&files.directory).output().unwrap());
    assert!(code == Some(0) && err.contains("READ ONLY IN PART"), "{err}");
    assert!(format!("{out}{err}").contains(&format!("ends at index {}", indexes[1])), "{out}{err}");
    let snapshot = files_in(&stored, "snapshot").remove(0);
    assert!(ctl(&files.config, &["snapshot", "show", snapshot.to_str().unwrap()]).status.success());
}

#[test]
fn an_old_directory_is_converted_only_if_it_is_intact() {
    let files = files();
    let sample =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/tests/upgrade/samples/0.2.0/kv.tar.gz");
    let unpack = || {
        let mut tar = Command::new("tar");
        assert!(
            tar.args(["-xzf", sample, "-C"])
                .arg(&files.directory)
                .arg("stored")
                .status()
                .unwrap()
                .success()
        );
    };
    // The sample names another member, and has client keys, which `/status` would need.
    let applied = || {
        let observer = Observer::start(&files, 1, &["--from", &files.admin(1).to_string()]);
        wait_for("the observer", || TcpStream::connect(observer.address).ok());
        wait_for("its state", || Some(metric(&observer, "applied_index")).filter(|&it| it > 0))
    };
    let stored = files.directory.join("stored/observer");
    unpack();
    let last: u64 = fs::read_to_string(stored.join("../index")).unwrap().trim().parse().unwrap();
    let log = files_in(&stored, "log").remove(0);
    let bytes = fs::read(&log).unwrap();
    // The length of the first frame, and a byte of a body.
    let [_, error] = [2, bytes.len() / 3].map(|offset| {
        fs::write(&log, &bytes).unwrap();
        flip_bit(&log, offset);
        let error = refusal(&files);
        assert!(error.contains("later entries follow"), "{error}");
        assert_eq!(fs::read_dir(&stored).unwrap().count(), 2, "a refusal changes nothing");
        error
    });
    let advice: Vec<_> = error.split('`').nth(1).unwrap().split(' ').collect();
    assert!(Command::new(advice[0]).args(&advice[1..]).arg(&log).status().unwrap().success());
    assert!((34..last).contains(&applied()));

    // The old files beside a partial copy, as after an interrupted conversion. The log also ends with a torn write.
    unpack();
    fs::write(&log, [&bytes[..], &[2, 0, 0, 1, 0, 9]].concat()).unwrap();
    let (code, _, error) =
        said(&ctl(&files.config, &["storage", "verify", stored.to_str().unwrap()]));
    assert!(code == Some(1) && error.contains("complete its conversion"), "{error}");
    assert!(applied() >= last && !log.exists());
    assert!(applied() >= last);
}
