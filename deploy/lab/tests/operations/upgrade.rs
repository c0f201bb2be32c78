//! Upgrades a cluster node by node as docs/operations/upgrading.md says, and rotates its key, while clients of both
//! releases write.

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use super::*;

/// The first protocol level whose nodes can take part in `keys rotate`.
const STORES_KEYS_FROM: u64 = 8;

fn kvctl(cluster: &TestCluster, release: &Path, line: &str) -> Output {
    run(&mut cluster
        .command(release.join("kvctl"), &format!("--config cluster.ron --timeout 20 {line}")))
}

fn create(release: &Path) -> TestCluster {
    let builder = TestCluster::processes(release.join("hovercraft-node"));
    if is_on_disk() { builder.simulated_disks(program("hovercraft-lab")).unwrap() } else { builder }
        .create()
}

fn start(cluster: &TestCluster, id: u8, release: &Path) {
    cluster.set_program(id, release.join("hovercraft-node"));
    cluster.restart(id);
}

/// Replaces a node with that release, and waits for a healthy cluster.
fn replace(cluster: &TestCluster, id: u8, release: &Path) -> Output {
    cluster.stop(id);
    start(cluster, id, release);
    healthy(cluster)
}

fn are_rules_pending(cluster: &TestCluster) -> bool {
    let statuses = cluster.ctl("status --json").json();
    let mut rules = statuses.as_array().unwrap().iter().map(|status| &status["rules"]);
    rules.any(|it| it["in_force"].as_u64() < it["wanted"].as_u64())
}

/// Each release leads for a while, and one node is downgraded.
fn roll(cluster: &TestCluster, earlier: &Path, new: &Path) {
    replace(cluster, 1, new);
    for leader in [1, 2, 1] {
        cluster.ctl(&format!("transfer --to {leader}")).succeeds();
        sleep(Duration::from_secs(1));
    }
    replace(cluster, 2, new);
    let health = replace(cluster, 1, earlier);
    let statuses = cluster.ctl("status --json").json();
    let protocol = |at: usize| statuses[at]["protocol"].as_u64().unwrap();
    let stores_keys = protocol(0) >= STORES_KEYS_FROM;
    if stores_keys {
        rotate_key(cluster);
    } else {
        cluster.ctl("keys rotate").exits(1).warns("earlier release").warns("Nothing was changed");
    }
    if protocol(0) != protocol(1) {
        health.prints("nodes 1, 3 to go");
    }
    // A release may add messages without adding rules.
    let has_new_rules = are_rules_pending(cluster);
    assert!(!has_new_rules || !cluster.ctl("upgrade").is_success(), "earlier nodes take part");
    replace(cluster, 1, new);
    let health = replace(cluster, 3, new);
    if has_new_rules {
        if !stores_keys {
            cluster.ctl("keys rotate").exits(1).warns("Run `hovercraft-ctl upgrade` first");
        }
        health.prints("hovercraft-ctl upgrade");
        activate_rules(cluster, earlier, new);
    }
    sleep(Duration::from_secs(1));
    healthy(cluster);
}

fn activate_rules(cluster: &TestCluster, earlier: &Path, new: &Path) {
    // A member that is down can still be rolled back after the refusal.
    cluster.stop(3);
    assert!(!cluster.ctl("upgrade").warns("node 3: ").warns("Nothing was changed").is_success());
    start(cluster, 3, earlier);
    healthy(cluster);
    assert!(are_rules_pending(cluster), "a refused upgrade has changed the rules");
    replace(cluster, 3, new);
    cluster.ctl("upgrade").succeeds();
    // After this, node 3 has applied the upgrade.
    cluster.ctl("compare").succeeds();
    // A node of the earlier release can neither read the new log entries from its disk nor follow. The new one can.
    cluster.stop(3);
    start(cluster, 3, earlier);
    if is_on_disk() {
        let log = cluster.wait_for_log(3, "ERROR");
        let refusals = ["its bytes are no entry of a log", "it is not a valid log entry"];
        assert!(refusals.iter().any(|text| log.contains(text)), "{log}");
    } else {
        cluster
            .ctl_until("health", |it| it.stdout.contains("Install the release of the other nodes"));
    }
    start(cluster, 3, new);
}

fn rotate_key(cluster: &TestCluster) {
    cluster.ctl("--timeout 20s keys rotate").succeeds().prints("starting a new rotation");
    healthy(cluster);
}

#[test]
#[ignore = "deploy/tests/upgrade.sh runs it"]
fn under_load() {
    let (earlier, new) = (&earlier(), &programs());
    let cluster = &create(earlier);
    let old_key = fs::read(cluster.path("cluster.key")).unwrap();
    cluster.start_all();
    cluster.leader();
    kvctl(cluster, earlier, "put saved yes").succeeds();
    run(&mut cluster
        .command(earlier.join("hovercraft-ctl"), "--config cluster.ron snapshot save backup"))
    .succeeds();
    let (mut by_earlier, mut by_new) = (0, 0);
    let add = |release, key: &str| {
        u64::from(kvctl(cluster, release, &format!("incr {key}")).is_success())
    };
    meanwhile(
        || by_earlier += add(earlier, "earlier"),
        || {
            meanwhile(
                || by_new += add(new, "new"),
                || {
                    roll(cluster, earlier, new);
                    cluster.ctl("upgrade").succeeds();
                    rotate_key(cluster);
                },
            );
        },
    );
    assert_ne!(fs::read(cluster.path("cluster.key")).unwrap(), old_key);
    cluster.ctl("compare").succeeds();
    if is_on_disk() {
        // With no other node to get the state from, each has to read what both releases wrote.
        cluster.leader();
        cluster.cut_power(&[1, 2, 3]).unwrap();
        // Only the data directories have the new key.
        let new_key = fs::read(cluster.path("cluster.key")).unwrap();
        fs::write(cluster.path("cluster.key"), old_key).unwrap();
        cluster.start_all();
        cluster.leader();
        fs::write(cluster.path("cluster.key"), new_key).unwrap();
        healthy(cluster);
    }
    for (key, acknowledged) in [("earlier", by_earlier), ("new", by_new)] {
        let found = number(kvctl(cluster, new, &format!("get {key}")));
        println!("{key} client: {acknowledged} writes acknowledged, {found} there");
        assert!(0 < acknowledged && acknowledged <= found);
    }
    cluster.kill_all();

    let restored = create(new);
    fs::copy(cluster.path("backup"), restored.path("backup")).unwrap();
    restored.start_all_with("--restore backup");
    restored.leader();
    assert_eq!(kvctl(&restored, new, "get saved").succeeds().stdout, "yes\n");
}
