//! Gives a running cluster its first key and encryption, by the steps of docs/reference/encryption.md, and turns
//! encryption off again. Meanwhile a client increments a counter.

use std::fs;
use std::sync::RwLock;

use hovercraft_testkit::processes::OBSERVER;

use super::*;

const KEYS: &str = r#"keys: [(name: "app", may: write, file: "app.key")]"#;
const ADDRESSES: &str = r#", addresses: [(from: "0.0.0.0/0", may: write)]"#;

#[track_caller]
fn shell(cluster: &TestCluster, script: &str) {
    run(cluster.command("sh", "-ec").arg(script)).succeeds();
}

fn restart(cluster: &TestCluster) {
    for id in [1, 2, 3, OBSERVER] {
        cluster.stop(id);
        cluster.start(id);
        healthy(cluster);
    }
}

fn reload(cluster: &TestCluster) {
    cluster.ctl("reload").succeeds();
    cluster.signal(OBSERVER, Signal::HUP);
}

fn await_observer(cluster: &TestCluster) {
    let commit = cluster.report(cluster.leader()).unwrap().commit as f64;
    cluster.wait_for_metric(OBSERVER, "observer_applied_index", |index| index > commit);
}

fn total(cluster: &TestCluster, series: &str) -> f64 {
    (1..=3).map(|id| cluster.wait_for_metric(id, series, |_| true)).sum()
}

/// `restart_client` gives the client the current cluster.ron.
fn encrypt(cluster: &TestCluster, restart_client: impl Fn()) {
    shell(
        cluster,
        "rm cluster.key; (umask 077; { echo none; openssl rand -hex 32; } > cluster.key)",
    );
    cluster.edit("groups:", r#"key_file: "cluster.key", encryption: preferred, groups:"#);
    restart(cluster);
    await_observer(cluster);

    shell(cluster, "sed -i '1{h;d};2G' cluster.key");
    reload(cluster);
    cluster.ctl_until("status", |it| it.text().contains("none may be dropped"));
    await_observer(cluster);

    shell(cluster, "sed -i /none/d cluster.key");
    reload(cluster);
    await_observer(cluster);

    shell(cluster, "umask 077; openssl rand -hex 32 > app.key");
    cluster.edit("authentication: off", &format!("clients: ({KEYS}{ADDRESSES})"));
    cluster.ctl("clients apply").succeeds();
    let clear_text = || total(cluster, r#"clear_text_packets_total from="client""#);
    wait_until("the client's clear text", || clear_text() > 0.0);

    restart_client();
    eventually("the end of the clear text", || {
        let before = clear_text();
        await_observer(cluster);
        sleep(Duration::from_millis(500));
        clear_text() <= before
    });

    cluster.edit(ADDRESSES, "");
    cluster.edit("preferred", "required");
    cluster.ctl("clients apply").succeeds();
    restart(cluster);
    await_observer(cluster);
    for reason in ["client_not_encrypted", "peer_not_encrypted", "mac"] {
        assert!(
            total(cluster, &format!(r#"packets_refused_total reason="{reason}""#)) < 1.0,
            "{reason}"
        );
    }
}

/// What a mistaken file cannot do.
fn try_to_fall_back(cluster: &TestCluster) {
    let get =
        |file: &str| run(&mut cluster.command(program("kvctl"), &format!("--config {file} get n")));
    cluster.variant("off.ron", &[("required", "off")]);
    for file in ["keyless.ron", "off.ron"] {
        assert!(!get(file).warns("the cluster requires encryption").is_success());
    }
    cluster.variant("open.ron", &[("required", "preferred"), (&format!("clients: ({KEYS}),"), "")]);
    let open = cluster.ctl("--config open.ron clients apply --open");
    assert!(!open.warns("admits only clients with keys").is_success());
    cluster.ctl("snapshot save backup").succeeds();
    cluster.stop(3);
    unchecked_variant(
        cluster,
        3,
        "restore.ron",
        &[("required", "off"), ("groups: [(", "groups: [(name: \"other\", ")],
    );
    shell(cluster, "test ! -d data/3 || mv data/3 kept");
    let restore = run(&mut cluster.node_command(3, "--config restore.ron --restore backup"));
    assert!(!restore.warns("the backup's cluster required encryption").is_success());
    shell(cluster, "test ! -d kept || { rm -rf data/3; mv kept data/3; }");
    cluster.start(3);
    healthy(cluster);
}

#[test]
#[ignore = "deploy/tests/encryption.sh runs it"]
fn node_by_node() {
    for builder in [nodes(), nodes().on_disk()] {
        let cluster = &builder.without_key().steady().observers(1).start();
        // A request holds the lock, so that the client's file changes between two of them.
        let client = RwLock::new(());
        let restart_client = || {
            let _idle = client.write().unwrap();
            fs::copy(cluster.path("cluster.ron"), cluster.path("client.ron")).unwrap();
        };
        restart_client();
        cluster.variant("keyless.ron", &[]);
        let mut count = 0;
        let increment = || {
            sleep(Duration::from_millis(20));
            let _busy = client.read().unwrap();
            let line = "--config client.ron --timeout 20s incr n";
            count += 1;
            assert_eq!(number(run(&mut cluster.command(program("kvctl"), line))), count);
        };
        meanwhile(increment, || {
            encrypt(cluster, restart_client);
            try_to_fall_back(cluster);
            for (from, to) in [("required", "preferred"), ("preferred", "off")] {
                cluster.edit(from, to);
                restart(cluster);
            }
            restart_client();
            await_observer(cluster);
        });
        println!("{count} increments");
        cluster.ctl("--timeout 20s compare").succeeds();
    }
}
