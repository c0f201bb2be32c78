//! `hovercraft-ctl snapshot save` onto an existing file never loses data silently.

use crate::support::*;

const SAVE: &str = "snapshot save backups/hourly --json";

/// The files next to a backup in an otherwise empty directory.
fn names(cluster: &TestCluster) -> Vec<String> {
    let names =
        fs::read_dir(cluster.path("backups")).unwrap().map(|entry| entry.unwrap().file_name());
    let mut names: Vec<String> = names.map(|name| name.into_string().unwrap()).collect();
    names.sort();
    names
}

/// All nodes lose their memory between two runs of an hourly job.
#[test]
fn the_last_backup_outlives_a_cluster_that_was_born_empty() {
    let cluster = plain_nodes(3).steady().start();
    fs::create_dir(cluster.path("backups")).unwrap();
    let (save, read) =
        (|| cluster.ctl(SAVE).succeeds(), |name| fs::read(cluster.path(name)).unwrap());
    increment(&mut cluster.client(), b"counter", 200);
    save();
    increment(&mut cluster.client(), b"counter", 100);
    let good = save().without_warning().json();
    assert!(good["kept"].is_null(), "an older one is replaced");
    assert_eq!(names(&cluster), ["hourly"]);
    let bytes = read("backups/hourly");
    cluster.kill_all();

    cluster.start_all();
    cluster.leader();
    // A node that has applied nothing gives no snapshot.
    ALL.into_iter().for_each(|id| drop(cluster.wait_for_report(id, |it| it.applied > 0)));
    let output = save();
    let empty = output.json();
    let kept = empty["kept"]["file"].as_str().unwrap();
    output.warns("another cluster").warns(kept);
    assert!(kept.contains(good["cluster_id"].as_str().unwrap()), "it says whose it is: {kept}");
    assert_eq!(empty["kept"]["index"], good["index"]);
    assert_eq!(read(kept), bytes);
    assert!(save().without_warning().json()["kept"].is_null());
    assert_eq!(names(&cluster).len(), 2);
    assert_eq!(read(kept), bytes);

    cluster.ctl_until("health", |it| it.is_success() && it.stdout.contains("started empty"));
    let health = cluster.ctl("health --json").succeeds().json();
    assert!(health["healthy"] == true && health["notes"].as_array().unwrap().len() == 1);
}

/// The disk is full in the middle, or the process is killed there.
#[test]
fn a_backup_is_the_old_one_or_the_new_one() {
    let cluster = plain_nodes(1).start();
    fs::create_dir(cluster.path("backups")).unwrap();
    let (mut client, read) =
        (cluster.client(), || fs::read(cluster.path("backups/hourly")).unwrap());
    put(&mut client, b"long", &[7; 64 << 10]);
    assert_eq!(cluster.ctl(SAVE).succeeds().json()["whole"], true);
    let bytes = read();
    increment(&mut client, b"counter", 1);
    // A write beyond the limit fails, or, where the signal is not ignored, ends the process.
    for (ignored, code, left) in [("trap '' XFSZ; ", Some(1), 1), ("", None, 2)] {
        let script = format!("{ignored}ulimit -f 16; exec \"$0\" snapshot save backups/hourly");
        let attempt = || run(cluster.command("sh", "-c").args([&script, CTL]));
        // The node may still be sending the previous snapshot.
        let save = wait_for("a save that begins", || {
            Some(attempt()).filter(|it| !it.stderr.contains("is being saved"))
        });
        assert!(
            save.code == code && (left == 2 || save.stderr.contains("nothing was saved")),
            "{save}"
        );
        assert_eq!(read(), bytes);
        assert_eq!(names(&cluster).len(), left);
    }
    // The node may still be sending the abandoned snapshot.
    cluster.ctl_until(SAVE, Output::is_success);
    assert_ne!(read(), bytes);
    assert_eq!(names(&cluster), ["hourly"], "what was left is used");
}
