//! Trial restores of the service `redis`.

use super::faults::fill_log;
use crate::support::*;

/// The installed server. Files in the directory BIN make its later starts fail.
const SERVER: &str = r#"#!/bin/sh
[ -e "BIN/too-old" ] && exec echo Redis server v=6.0.0
[ -e "BIN/no-load" ] && [ -e dump.rdb ] && exit 1
PATH=${PATH#*:}
exec redis-server "$@"
"#;

/// Creates a cluster whose nodes run [`SERVER`].
fn with_script(count: u8) -> TestCluster {
    let cluster = nodes(count).service("redis").on_disk().config(EARLY_SNAPSHOTS).create();
    fs::write(cluster.path("script"), SERVER.replace("BIN", cluster.path("bin").to_str().unwrap()))
        .unwrap();
    run(&mut cluster.command("install", "-D script bin/redis-server")).succeeds();
    let path = format!("{}:{}", cluster.path("bin").display(), std::env::var("PATH").unwrap());
    (1..=count).for_each(|id| cluster.set_program(id, Program::from(NODE).env("PATH", &path)));
    cluster
}

#[test]
fn r5_a_spare_server_tries_snapshots_and_its_failure_ends_no_node() {
    testing::needs!("redis-server");
    let cluster = with_script(1);
    cluster.start(1);
    // A trial that the node has started itself can keep that of a backup out.
    let save = |result| cluster.ctl_until("snapshot save backup", |it| it.stdout.contains(result));

    fs::write(cluster.path("bin/no-load"), "").unwrap();
    fill_log(&cluster, 0xFF);
    health_says(&cluster, "cannot restore a snapshot").exits(1);
    save("restores       NO").exits(1).warns("DOES NOT RESTORE");
    assert_eq!(cluster.metric(1, "disk_snapshots_total"), Some(0.0));

    fs::remove_file(cluster.path("bin/no-load")).unwrap();
    cluster.restart(1);
    cluster.wait_for_metric(1, "disk_snapshots_total", |it| it > 0.0);
    save("restores       yes").succeeds();

    fs::write(cluster.path("bin/too-old"), "").unwrap();
    save("is too old").succeeds().prints("not checked");
    cluster.ctl_until("health", Output::is_success).prints("is too old");
}

/// Without a leader, a backup executes the rest of the log on a second server.
#[test]
fn r5_a_backup_whose_server_cannot_start_ends_no_node() {
    testing::needs!("redis-server");
    // The request has to reach the leader before that notices its lost majority.
    let cluster = wait_for("a survivor with an uncommitted entry", || {
        let cluster = with_script(2);
        (1..=2).for_each(|id| cluster.start(id));
        let (mut client, leader) = (cluster.client(), cluster.leader());
        client.call(Kind::Write, &[0xFF]).unwrap();
        cluster.kill(3 - leader);
        client.submit(Kind::Write, &[0xFF], 0).unwrap();
        assert_eq!(client.poll(Duration::from_millis(100)).count(), 0);
        let after = cluster.wait_for_report(leader, |it| it.role != "leader");
        (after.last > after.applied).then_some(cluster)
    });
    let saved = cluster.ctl("snapshot save whole").succeeds().warns("executes the rest of its log");
    assert!(!saved.stderr.contains("was not saved"), "{}", saved.stderr);

    fs::write(cluster.path("bin/too-old"), "").unwrap();
    for _ in 0..2 {
        cluster.ctl("snapshot save applied").warns("was not saved").warns("is too old");
    }
}
