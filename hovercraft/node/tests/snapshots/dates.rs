//! The date of a backup.

use std::time::SystemTime;

use hovercraft_types::date::Date;

use crate::support::*;

#[test]
fn a_backup_shows_when_it_was_saved_and_a_copy_does_not_claim_a_date() {
    let cluster = nodes(1).on_disk().encryption(hovercraft_config::Encryption::Required).start();
    if rustix::fs::setxattr(
        cluster.path("cluster.ron"),
        "user.a",
        b"",
        rustix::fs::XattrFlags::empty(),
    )
    .is_err()
    {
        return testing::skip("the file system has no extended attributes");
    }
    let before = Date::from(SystemTime::now());
    let saved = cluster.ctl("snapshot save old --json").succeeds().json();
    let date = saved["saved_at"].as_str().unwrap();
    assert!((before..=SystemTime::now().into()).contains(&date.parse().unwrap()), "{date}");
    // Earlier releases refuse any byte after the snapshot.
    assert_eq!(saved["bytes"], fs::metadata(cluster.path("old")).unwrap().len());
    fs::File::open(cluster.path("old")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    cluster.ctl("snapshot show old").succeeds().prints(&format!("saved          {date}\n"));

    // The other file keeps its attribute, which no longer describes it.
    put(&mut cluster.client(), b"key", b"value");
    cluster.ctl("snapshot save new").succeeds().prints("saved          2");
    fs::write(cluster.path("new"), fs::read(cluster.path("old")).unwrap()).unwrap();
    cluster
        .ctl("snapshot show new")
        .succeeds()
        .prints("not recorded. The file was last modified at 2");
    assert_eq!(cluster.ctl("snapshot show new --json").json()["saved_at"], Value::Null);

    cluster.kill_all();
    run(&mut cluster.command(NODE, "recover --output recovered data/1")).succeeds();
    assert!(cluster.ctl("snapshot show recovered --json").json()["saved_at"].is_string());
    fs::remove_dir_all(cluster.path("data")).unwrap();
    cluster.start_with(1, "--restore old --restore-clients operate");
    assert!(cluster.wait_for_log(1, "will bootstrap from this snapshot").contains(date));
}
