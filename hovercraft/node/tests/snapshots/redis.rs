//! Trial restores of the service `redis`.

use super::faults::fill_log;
use crate::support::*;

/// The installed server. Files beside this script make its later starts fail.
const SERVER: &str = r#"#!/bin/sh
[ -e "${0%/*}/too-old" ] && exec echo Redis server v=6.0.0
[ -e "${0%/*}/no-load" ] && [ -e dump.rdb ] && exit 1
PATH=${PATH#*:}
exec redis-server "$@"
"#;

#[test]
fn r5_a_spare_server_tries_snapshots_and_its_failure_ends_no_node() {
    testing::needs!("redis-server");
    let cluster = nodes(1).service("redis").on_disk().config(EARLY_SNAPSHOTS).create();
    fs::write(cluster.path("script"), SERVER).unwrap();
    run(&mut cluster.command("install", "-D script bin/redis-server")).succeeds();
    let path = format!("{}:{}", cluster.path("bin").display(), std::env::var("PATH").unwrap());
    cluster.set_program(1, Program::from(NODE).env("PATH", &path));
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
