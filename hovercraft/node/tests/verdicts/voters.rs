//! Voters that run but do not count.

use super::*;

/// Asserts that `drain` refuses both other nodes, and starts no transfer.
pub(super) fn assert_others_are_needed(cluster: &TestCluster, impaired: u8) {
    let transfers = || ALL.map(|id| cluster.log(id).matches("requested a leadership").count());
    let before = transfers();
    concurrently(others(impaired), |id| {
        cluster.ctl_until(&format!("{BRIEFLY} drain --node {id}"), |it| {
            assert!(!it.is_success(), "{it}");
            it.code == Some(1)
                && it.stderr.contains(&format!("acknowledgement from node {impaired}."))
        });
    });
    assert_eq!(transfers(), before);
}

#[test]
fn a_mute_follower_does_not_count() {
    let Some(builder) = in_namespaces(nodes(3)) else { return };
    let cluster = &builder.start();
    await_health(cluster, &[], Some(1));
    let id = cluster.followers()[0];
    cluster.ctl_until(&format!("drain --node {id}"), Output::is_success);

    mute(cluster, id);
    assert_others_are_needed(cluster, id);
    await_health(cluster, &[&format!("counted {id}")], Some(0)).exits(1);
    let began = Instant::now();
    cluster.ctl("--timeout 20s health").exits(1);
    testing::timely!(began.elapsed() < Duration::from_secs(10), "`health` used its whole timeout");
    wait_until("the end of its readiness", || cluster.try_get(id, "/readyz").is_err());
    cluster.wait_for_log(id, "stalled: ");
    cluster.wait_for_metric(id, "stall_seconds", |it| it > 0.0);
    wait_until("the leader's metrics", || {
        let of = |node| ["voters_counted", "tolerated_failures"].map(|it| cluster.metric(node, it));
        others(id).map(of).contains(&[Some(2.0), Some(0.0)])
    });
    cluster.ctl_until(&format!("{BRIEFLY} drain --node {id}"), Output::is_success);
    let refusal = format!("no recent acknowledgement from node {id}");
    cluster.ctl(&format!("transfer --to {id}")).exits(1).warns(&refusal);

    others(id).into_iter().for_each(|other| cluster.network().stop_dropping(other));
    await_health(cluster, &[], Some(1));
    cluster.wait_until_ready(id);
    cluster.wait_for_log(id, "the stall has ended");
}

#[test]
fn a_hung_disk_of_an_idle_cluster_does_not_count() {
    let Some(builder) = on_simulated_disks(nodes(3).steady()) else { return };
    let cluster = &builder.start();
    await_health(cluster, &[], Some(1));
    let id = cluster.followers()[0];
    let _disk = HungDisk::new(cluster, id);
    assert_others_are_needed(cluster, id);
    await_health(cluster, &[&format!("counted {id}")], Some(0)).exits(1);
    wait_until("the end of its readiness", || cluster.try_get(id, "/readyz").is_err());

    // A durable node stops although it is needed, and says so.
    let needed = wait_for("a follower that knows", || {
        others(id).into_iter().find(|&other| {
            let it: Value = serde_json::from_str(&cluster.get(other, "/progress")).unwrap();
            it["leader"] != other && it["tolerated_failures"] == 0
        })
    });
    cluster.stop(needed);
    assert!(cluster.log(needed).contains("the cluster cannot serve without this node"));
}

#[test]
fn a_cluster_that_commits_nothing_is_stalled() {
    let Some(builder) = on_simulated_disks(plain_nodes(3).steady()) else { return };
    let cluster = &builder.start();
    await_health(cluster, &[], Some(1));
    let leader = cluster.leader();
    let _disks = others(leader).map(|id| HungDisk::new(cluster, id));
    let health =
        cluster.ctl("health").exits(1).prints("cluster: stall: a request was not committed");
    assert!(!health.stdout.contains("cluster: well"), "{health}");
    await_unready(cluster, leader, "progress");
    cluster.wait_for_metric(leader, r#"stalled kind="commit""#, |it| it == 1.0);
}

#[test]
fn a_probe_needs_no_session_and_changes_no_state() {
    let cluster = &plain_nodes(3).config("limits: (sessions_max: 1)").start();
    let mut client = cluster.client();
    let written = put(&mut client, b"key", b"value");
    let hash = |id| {
        serde_json::from_str::<Value>(&cluster.get(id, "/state")).unwrap()["state_hash"].clone()
    };
    equal_states(cluster);
    let before = hash(1);
    let report = await_health(cluster, &["sessions"], Some(1)).json();
    let entry = report["progress"].as_str().unwrap().split(' ').nth(1).unwrap().parse().unwrap();
    assert!(entry > written, "{report}");
    assert_eq!(cluster.wait_for_report(1, |it| it.applied >= entry).sessions, 1);
    assert_eq!(hash(1), before);
    // No voter has an entry of the future.
    wait_until("a leader's report", || {
        let report = cluster.get(cluster.leader(), &format!("/progress?through={}", entry + 1_000));
        report.contains(r#""counted":[],"responsive":[1,2,3]"#)
    });
    for query in ["through=next", "probe=maybe"] {
        assert!(cluster.try_get(1, &format!("/progress?{query}")).unwrap_err().starts_with("400"));
    }
    for (query, is_probe) in [("probe=0", false), ("probe=false", false), ("probe=1", true)] {
        let report = cluster.get(1, &format!("/progress?{query}"));
        assert_eq!(!report.contains(r#""through":0,"#), is_probe, "{query}: {report}");
    }
}

#[test]
fn a_pause_during_a_sync_is_not_blamed_on_the_disk() {
    let Some(builder) = on_simulated_disks(nodes(3).steady()) else { return };
    let cluster = &builder.start();
    let (mut client, id) = (cluster.client(), cluster.followers()[0]);
    let _disk = HungDisk::new(cluster, id);
    put(&mut client, b"key", b"value");
    thread::sleep(Duration::from_millis(100));
    // `signal` would wait for all threads to stop, and one is in the sync.
    let pid = rustix::process::Pid::from_raw(cluster.pid(id).try_into().unwrap()).unwrap();
    rustix::process::kill_process(pid, Signal::STOP).unwrap();
    thread::sleep(cluster.group().timing.election_max);
    cluster.signal(id, Signal::CONT);
    thread::sleep(Duration::from_millis(100));
    let is_slow = cluster.metric(id, "disk_slow");
    testing::timely!(is_slow == Some(0.0), "the pause counts as a slow sync");
    // The sync still hangs, and the time after the pause counts.
    cluster.wait_for_metric(id, "disk_slow", |it| it == 1.0);
}
