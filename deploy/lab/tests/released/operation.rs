//! `hovercraft-ctl`, the admin routes, and the metrics of nodes, observers and switches.

use std::fs;
use std::process::Command;

use hovercraft_testkit::TestCluster;
use hovercraft_testkit::os::{Output, run, wait_until};
use hovercraft_testkit::processes::{Network, OBSERVER};

use super::cases::{Cases, nodes};
use crate::support::program;

/// The host number of a switch.
const SWITCH: u8 = 99;

/// The commands that report each kind of outage.
const QUERIES: [&str; 5] = [
    "hovercraft-ctl status",
    "hovercraft-ctl health",
    "hovercraft-ctl members list",
    "hovercraft-ctl limits show",
    "hovercraft-ctl config",
];

fn observer_cases(cluster: &TestCluster, cases: &mut Cases<'_>) {
    cluster.wait_until_ready(OBSERVER);
    cluster.stop(OBSERVER);
    cases.define("{observer}", &cluster.admin(OBSERVER).to_string());
    cases.poll("healthy", &["hovercraft-ctl --json observers remove {observer}"]);
    // A long step checks the listings against the programs of 0.3.0, which lack this option.
    let help = run(Command::new(program("hovercraft-node")).args(["--", "--help"])).stdout;
    cluster
        .start_with(OBSERVER, if help.contains("--retain-log") { "--retain-log 1h" } else { "" });
    cluster.wait_until_ready(OBSERVER);
    cases.routes("observer", || OBSERVER, &["/livez", "/readyz", "/status"]);
    cases.metrics("observer", || OBSERVER, "hovercraft_");
}

#[test]
fn healthy_cluster() {
    let cluster = &nodes(3).steady().on_disk().config("audit: true").observers(1).start();
    let mut cases = Cases::new("healthy-cluster", cluster);
    cluster.ctl_until("health", Output::is_success);
    cases.define("{follower}", &cluster.followers()[0].to_string());
    cases.poll(
        "healthy",
        &[
            "kvctl put k v",
            "hovercraft-ctl --json trace --last 20",
            "hovercraft-ctl --json status",
            "hovercraft-ctl --json health",
            "hovercraft-ctl --json compare",
            "hovercraft-ctl --json config",
            "hovercraft-ctl --json members list",
            "hovercraft-ctl --json observers list",
            "hovercraft-ctl --json limits show",
            "hovercraft-ctl --json limits apply",
            "hovercraft-ctl --json settings show",
            "hovercraft-ctl --json settings apply",
            "hovercraft-ctl --json top --once --every 100ms",
            "hovercraft-ctl --json reload",
            "hovercraft-ctl --json upgrade",
            "hovercraft-ctl --json report",
            "hovercraft-ctl --json snapshot save backup",
            "hovercraft-ctl --json snapshot show backup",
            "hovercraft-ctl --json snapshot restore backup --yes",
            "hovercraft-ctl --json drain --node {follower}",
        ],
    );
    let leader = || cluster.leader();
    cases.routes(
        "leader",
        leader,
        &[
            "/",
            "/audit?from=1",
            "/cluster",
            "/cluster/health",
            "/config",
            "/limits",
            "/livez",
            "/members",
            "/progress",
            "/readyz",
            "/service",
            "/state",
            "/status",
            "/trace?last=20",
        ],
    );
    cases.metrics("leader", leader, "hovercraft_");
    observer_cases(cluster, &mut cases);
    cases.poll(
        "refused",
        &[
            "hovercraft-ctl --json transfer --to 9",
            "hovercraft-ctl --json members promote --id 9",
            "hovercraft-ctl --json observers remove 127.0.0.1:1",
            "hovercraft-ctl --json trace --index 999999",
            "hovercraft-ctl --json server status",
        ],
    );
    cases.poll("healthy", &["hovercraft-ctl --json transfer"]);
    cluster.kill_all();
    cases.once(
        "stopped",
        &[
            "hovercraft-ctl --json storage show data/1",
            "hovercraft-ctl --json storage verify data/1",
            "hovercraft-ctl storage writes data/1",
            "hovercraft-node recover --output recovered data/1 data/2 data/3",
            "hovercraft-node recover --until 2000-01-01T00:00:00Z --output recovered data/101",
        ],
    );
    cases.finish();
}

#[test]
fn outages() {
    let cluster = &nodes(3).start();
    let mut cases = Cases::new("outages", cluster);
    cluster.ctl_until("health", Output::is_success);
    cases.poll("absent learner", &[
        "hovercraft-ctl --json members add --id 4 --data {subnet}.4:8200 --admin {subnet}.4:9200 --timeout 1s",
    ]);
    cases.once("absent host", &["hovercraft-ctl --json members add {subnet}.4:8200 --no-wait"]);
    cluster.variant("four.ron", &[(&cluster.entries(&[3]), &cluster.entries(&[3, 4]))]);
    let _learner = cluster.spawn_node(4, "--config four.ron");
    wait_until("the new node", || cluster.try_get(4, "/members").is_ok());
    cases.poll("new member", &[
        "hovercraft-ctl --json members add --id 4 --data {subnet}.4:8200 --admin {subnet}.4:9200",
        "hovercraft-ctl --json members promote --id 4",
        "hovercraft-ctl --json members add {subnet}.4:8200",
        "hovercraft-ctl --json members remove --id 4",
    ]);
    let dead = cluster.followers()[0];
    cluster.kill(dead);
    cases.define("{dead}", &dead.to_string());
    cases.define("{follower}", &cluster.followers()[0].to_string());
    cases.poll("one member is down", &QUERIES);
    cases.poll(
        "one member is down",
        &["hovercraft-ctl --json health", "hovercraft-ctl --json drain --node {follower}"],
    );
    cases.poll("absent replacement", &[
        "hovercraft-ctl --json members replace --id {dead} --data {subnet}.5:8200 --admin {subnet}.5:9200 --timeout 2s",
    ]);
    cluster.kill(cluster.leader());
    cases.poll("no majority", &QUERIES);
    cluster.kill_all();
    cases.once("unreachable", &QUERIES);
    cases.once(
        "unreachable",
        &[
            "hovercraft-ctl --json health",
            "hovercraft-ctl --json transfer",
            "hovercraft-ctl --json snapshot save backup",
            "kvctl --json --timeout 100ms put k v",
            "lancet --plain --rate 100 --duration 100ms --timeout 100ms",
        ],
    );
    cases.finish();
}

#[test]
fn blocked_admin_port() {
    let Ok(builder) = nodes(3).steady().namespaces().map_err(testing::skip) else { return };
    let cluster = &builder.start();
    let mut cases = Cases::new("blocked-admin-port", cluster);
    cluster.ctl_until("health", Output::is_success);
    let replies = format!("ip saddr {} meta l4proto tcp", cluster.admin(cluster.leader()).ip());
    cluster.network().drop_packets(Network::CLIENT, &replies);
    cases.poll(
        "only the leader's admin port is unreachable",
        &["hovercraft-ctl --timeout 300ms status", "hovercraft-ctl --timeout 300ms health"],
    );
    cases.finish();
}

#[test]
fn access() {
    let cluster = &nodes(1).client_keys().start();
    let mut cases = Cases::new("access", cluster);
    cluster.ctl_until("health", Output::is_success);
    cases.poll(
        "cluster key",
        &[
            "hovercraft-ctl --json clients list",
            "hovercraft-ctl --json clients apply",
            "hovercraft-ctl --json clients password",
            "hovercraft-ctl --json clients add shop",
            "hovercraft-ctl --json clients revoke shop",
            "hovercraft-ctl --json clients revoke unknown",
        ],
    );
    cases.routes("cluster key", || 1, &["/clients", "/clients/keys"]);
    hovercraft_config::ClusterKey::new([8; 32]).save_new(&cluster.path("unknown.key")).unwrap();
    fs::write(cluster.path("unusable.key"), "no key").unwrap();
    // As on a client's machine, the cluster key is absent.
    cluster.variant("client.ron", &[("cluster.key", "absent.key")]);
    for line in [
        "hovercraft-ctl status",
        "hovercraft-ctl --json upgrade",
        "kvctl --json --timeout 1s put k v",
    ] {
        cases.poll("default key", &[&format!("{line} --config client.ron")]);
        for key in ["missing", "unusable", "unknown", "read", "operate"] {
            cases.poll(
                "client key",
                &[&format!("HOVERCRAFT_KEY={key}.key {line} --config client.ron")],
            );
        }
    }
    cluster.variant("other.ron", &[("cluster.key", "unknown.key")]);
    cases.poll("the members refuse the program", &["hovercraft-ctl status --config other.ron"]);
    cases.once(
        "the members refuse the program",
        &["hovercraft-ctl --json keys rotate --config other.ron"],
    );
    cases.once(
        "cluster key",
        &["hovercraft-ctl --json keys rotate", "hovercraft-ctl --json keys rotate --abort"],
    );
    cases.finish();
}

#[test]
fn unreplicated() {
    let cluster = &nodes(1).mode("unreplicated").create();
    let mut cases = Cases::new("unreplicated", cluster);
    let node = cases.spawn("hovercraft-node --id 1");
    cluster.wait_until_ready(1);
    cases.poll("unreplicated", &["hovercraft-ctl status", "hovercraft-ctl --json drain --node 1"]);
    cases.once("address in use", &["hovercraft-node --id 1"]);
    cases.terminate("hovercraft-node", node);
    cases.finish();
}

#[test]
fn aggregator() {
    let cluster =
        &nodes(3).mode(r#""hovercraft++""#).config(r#"switches: ["{subnet}.99:8200"]"#).start();
    let mut cases = Cases::new("aggregator", cluster);
    wait_until("the finding", || {
        cluster.metric(cluster.leader(), "aggregator_failing") == Some(1.0)
    });
    cases.poll("the aggregator is down", &["hovercraft-ctl health"]);
    let switch = cases.spawn("hovercraft-switch --admin {subnet}.99:9200");
    cluster.ctl_until("health", Output::is_success);
    cases.routes("switch", || SWITCH, &["/livez", "/readyz", "/status"]);
    cases.metrics("switch", || SWITCH, "hovercraft_");
    cases.terminate("hovercraft-switch", switch);
    cases.finish();
}

#[test]
fn dpdk() {
    const EAL: &str = "--dpdk --lcores 0@0 --no-huge -m 256 --no-pci --no-shconf --no-telemetry --vdev net_null0,no-rx=1";
    if !cfg!(feature = "dpdk") {
        return testing::skip("built without DPDK");
    }
    let cluster = &nodes(1).mode("unreplicated").config("threads: inline").create();
    // The device discards all frames.
    cluster.edit(&cluster.data(1).to_string(), "10.90.0.1:8200");
    let mut cases = Cases::new("dpdk", cluster);
    cases.once("spelling", &["lancet --dpdk -l 0 -- -h"]);
    let node = cases.spawn(&format!("hovercraft-node {EAL} -- --id 1"));
    cluster.wait_until_ready(1);
    cases.metrics("node", || 1, "hovercraft_");
    cases.terminate("hovercraft-node", node);
    let own = "--port 0 --port 1 --idle sleep --admin {subnet}.99:9200";
    let switch = cases.spawn(&format!("hovercraft-switch {EAL} --vdev net_null1,no-rx=1 -- {own}"));
    wait_until("the switch", || cluster.try_get(SWITCH, "/livez").is_ok());
    cases.metrics("switch", || SWITCH, "hovercraft_");
    cases.terminate("hovercraft-switch", switch);
    cases.finish();
}
