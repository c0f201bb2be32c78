//! `hovercraft-ctl snapshot save` onto an existing file never loses data silently.

use crate::support;

use std::fs;
use std::path::Path;
use std::process::Command;

use hovercraft_client::Kind;
use serde_json::Value;
use support::processes::{CTL, ctl, said};
use support::{Files, STEADY_TIMING, TIMING, increment, wait_for};

fn json(config: &Path, args: &[&str]) -> (Value, String) {
    let (code, out, err) = said(&ctl(config, args));
    assert_eq!(code, Some(0), "{out}{err}");
    (serde_json::from_str(&out).unwrap(), err)
}

/// The files next to a backup in an otherwise empty directory.
fn names(folder: &Path) -> Vec<String> {
    let names = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name());
    let mut names: Vec<String> = names.map(|name| name.into_string().unwrap()).collect();
    names.sort();
    names
}

/// All nodes lose their memory between two runs of an hourly job.
#[test]
fn the_last_backup_outlives_a_cluster_that_was_born_empty() {
    let files = Files::new(3, &format!("idle: sleep, {STEADY_TIMING}"));
    let folder = files.directory.join("backups");
    fs::create_dir(&folder).unwrap();
    let backup = folder.join("hourly");
    let save = ["snapshot", "save", backup.to_str().unwrap(), "--json"];
    let nodes = files.start_all();
    increment(&mut files.client(), b"counter", 200);
    json(&files.config, &save);
    increment(&mut files.client(), b"counter", 100);
    let (good, err) = json(&files.config, &save);
    assert!(err.is_empty() && good["kept"].is_null(), "an older one is replaced: {err}");
    assert_eq!(names(&folder), ["hourly"]);
    let bytes = fs::read(&backup).unwrap();
    drop(nodes);

    let _nodes = files.start_all();
    files.leader(&[1, 2, 3]);
    // A node that has applied nothing gives no snapshot.
    for id in [1, 2, 3] {
        wait_for("a first entry", || files.status(id).filter(|status| status.applied > 0));
    }
    let (empty, err) = json(&files.config, &save);
    let kept = empty["kept"]["file"].as_str().unwrap();
    assert!(err.contains("another cluster") && err.contains(kept), "{err}");
    assert!(kept.contains(good["cluster_id"].as_str().unwrap()), "it says whose it is: {kept}");
    assert_eq!(empty["kept"]["index"], good["index"]);
    assert_eq!(fs::read(kept).unwrap(), bytes);
    let (again, err) = json(&files.config, &save);
    assert!(err.is_empty() && again["kept"].is_null(), "{err}");
    assert_eq!(names(&folder).len(), 2);
    assert_eq!(fs::read(kept).unwrap(), bytes);

    wait_for("word of the birth", || {
        let (code, health, _) = said(&ctl(&files.config, &["health"]));
        (code == Some(0) && health.contains("was bootstrapped EMPTY")).then_some(())
    });
    let (health, _) = json(&files.config, &["health", "--json"]);
    assert!(health["healthy"] == true && health["notes"].as_array().unwrap().len() == 1);
}

/// The disk is full in the middle, or the process is killed there.
#[test]
fn a_backup_is_the_old_one_or_the_new_one() {
    let files = Files::new(1, &format!("idle: sleep, {TIMING}"));
    let folder = files.directory.join("backups");
    fs::create_dir(&folder).unwrap();
    let backup = folder.join("hourly");
    let _nodes = files.start_all();
    let mut client = files.client();
    let mut put = Vec::new();
    kv::Request::Put { key: b"long", value: &[7; 64 << 10] }.encode(&mut put).unwrap();
    client.call(Kind::Write, &put).unwrap();
    json(&files.config, &["snapshot", "save", backup.to_str().unwrap(), "--json"]);
    let bytes = fs::read(&backup).unwrap();
    increment(&mut client, b"counter", 1);
    // A write beyond the limit fails, or, where the signal is not ignored, ends the process.
    for (ignored, left) in [("trap '' XFSZ; ", 1), ("", 2)] {
        let script = format!("{ignored}ulimit -f 16; exec \"$@\"");
        let mut shell = Command::new("sh");
        shell.args(["-c", &script, "-", CTL, "--config", files.config.to_str().unwrap()]);
        shell.args(["snapshot", "save", backup.to_str().unwrap()]);
        // The node may still be sending the previous snapshot.
        let (code, _, why) = wait_for("a save that begins", || {
            Some(said(&shell.output().unwrap()))
                .filter(|(_, _, why)| !why.contains("is being saved"))
        });
        assert_eq!(code, if left == 1 { Some(1) } else { None }, "{why}");
        assert!(left == 2 || why.contains("nothing was saved"), "{why}");
        assert_eq!(fs::read(&backup).unwrap(), bytes);
        assert_eq!(names(&folder).len(), left);
    }
    // The node may still be sending the abandoned snapshot.
    wait_for("another save", || {
        let (code, _, _) =
            said(&ctl(&files.config, &["snapshot", "save", backup.to_str().unwrap()]));
        (code == Some(0)).then_some(())
    });
    assert_ne!(fs::read(&backup).unwrap(), bytes);
    assert_eq!(names(&folder), ["hourly"], "what was left is used");
}
