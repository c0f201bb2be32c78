//! A cluster on disk begins only on an operator's command (HC11c).

use hovercraft_config::Encryption;

use crate::support::*;

/// Longer than the three election timeouts after which a cluster in memory bootstraps.
const BOOTSTRAP_TIME: Duration = Duration::from_secs(4);

fn like_init(count: u8) -> Builder {
    nodes(count).on_disk().encryption(Encryption::Required)
}

fn rename(cluster: &TestCluster, from: &str, to: &str) {
    fs::rename(cluster.path(from), cluster.path(to)).unwrap();
}

fn assert_no_cluster(cluster: &TestCluster, ids: &[u8]) {
    for &id in ids {
        cluster.wait_for_report(id, |_| true);
    }
    thread::sleep(BOOTSTRAP_TIME);
    for &id in ids {
        assert_eq!(cluster.wait_for_report(id, |_| true).role, "joining", "node {id}");
    }
}

#[test]
fn nodes_whose_volumes_are_not_mounted_wait_and_lose_nothing() {
    let cluster = &like_init(3).start();
    put(&mut cluster.client(), b"key", b"value");
    cluster.kill_all();
    rename(cluster, "data", "volume");
    cluster.start_all();
    assert_no_cluster(cluster, &ALL);
    cluster.wait_for_log(1, "check that its volume is mounted");
    let health = cluster.ctl("health");
    assert!(!health.is_success() && health.stdout.contains("mount their volumes"), "{health}");

    cluster.kill_all();
    rename(cluster, "data", "mount-point");
    rename(cluster, "volume", "data");
    cluster.start_all();
    assert_value(&mut cluster.client(), b"key", b"value");
}

#[test]
fn the_command_needs_all_members_and_can_be_repeated() {
    let cluster = &like_init(3).create();
    cluster.ctl("bootstrap --timeout 1s").exits(4).warns("Start nodes 1, 2");
    let _first = [1, 2].map(|id| cluster.spawn_node(id, ""));
    assert_no_cluster(cluster, &[1, 2]);
    cluster.ctl("bootstrap --timeout 1s").exits(3).warns("Start node 3");
    let _third = cluster.spawn_node(3, "");
    assert_no_cluster(cluster, &ALL);

    // A client key in cluster.ron may have been revoked in the log that these nodes lack.
    let mut as_operator = cluster.command(CTL, "bootstrap");
    run(as_operator.env("HOVERCRAFT_KEY", "operate")).exits(1).warns("only its cluster key");
    assert_no_cluster(cluster, &ALL);
    assert_eq!(cluster.ctl("bootstrap --json").succeeds().json()["bootstrapped"], true);
    put(&mut cluster.client(), b"key", b"value");
    assert_eq!(cluster.ctl("bootstrap --json").succeeds().json()["bootstrapped"], false);
    assert_value(&mut cluster.client(), b"key", b"value");
}

#[test]
fn the_command_changes_nothing_if_one_member_has_a_cluster() {
    let cluster = &like_init(3).start();
    put(&mut cluster.client(), b"key", b"value");
    cluster.kill_all();
    rename(cluster, "data/1", "volume");
    fs::remove_dir_all(cluster.path("data/2")).unwrap();
    cluster.start_all();
    for id in ALL {
        cluster.wait_for_report(id, |_| true);
    }
    cluster.ctl("bootstrap --timeout 4s").exits(1).warns("nothing was changed");

    // The command has left no permission behind for the time when that member is empty too.
    cluster.kill(3);
    rename(cluster, "data/3", "third");
    cluster.start(3);
    for id in ALL {
        cluster.wait_for_report(id, |status| status.role == "joining");
    }
    assert_no_cluster(cluster, &ALL);

    cluster.kill_all();
    fs::remove_dir_all(cluster.path("data")).unwrap();
    fs::create_dir(cluster.path("data")).unwrap();
    rename(cluster, "volume", "data/1");
    rename(cluster, "third", "data/3");
    cluster.start_all();
    assert_value(&mut cluster.client(), b"key", b"value");
}

/// The file of the first node of a cluster that has grown lists only that node.
#[test]
fn a_sole_member_does_not_bootstrap_again() {
    let cluster = &like_init(1).start();
    let before = put(&mut cluster.client(), b"key", b"value");
    cluster.kill_all();
    rename(cluster, "data", "lost");
    cluster.start_all();
    assert_no_cluster(cluster, &[1]);
    cluster.bootstrap();
    assert!(cluster.report(1).unwrap().last > before, "a new store repeats no index");
}
