//! `drain` of a leader, with a full disk, and without replication.

use super::*;

#[test]
fn a_leader_is_needed_while_its_followers_cannot_reach_each_other() {
    let Some(builder) = in_namespaces(nodes(3)) else { return };
    let cluster = &builder.start();
    // Whichever node leads after a stall, only this one reaches both others.
    let hub = cluster.leader();
    await_health(cluster, &[], Some(1));
    let [a, b] = others(hub);
    for (from, to) in [(a, b), (b, a)] {
        cluster.network().drop_packets(to, &format!("ip saddr {}", cluster.data(from).ip()));
    }
    let drain = format!("{BRIEFLY} drain --node {hub}");
    cluster.ctl_until(&drain, |it| {
        assert!(!it.is_success(), "{it}");
        it.code == Some(1) && it.stderr.contains("no majority counts without")
    });
    increment_once(&mut cluster.client(), b"n");

    [a, b].into_iter().for_each(|id| cluster.network().stop_dropping(id));
    cluster.ctl_until(&drain, Output::is_success);
    cluster.kill(hub);
    assert_eq!(increment_once(&mut cluster.client(), b"n"), 2);
}

#[test]
fn a_leader_that_is_deposed_during_its_drain_may_stop() {
    let Some(builder) = on_simulated_disks(plain_nodes(3)) else { return };
    let cluster = &builder.start();
    await_health(cluster, &[], Some(1));
    let id = cluster.leader();
    let _disk = HungDisk::new(cluster, id);
    let drain = format!("--timeout 10s drain --node {id} --json");
    let first = cluster.ctl(&drain);
    testing::timely!(first.is_success(), "{first}");
    let approval =
        if first.is_success() { first } else { cluster.ctl_until(&drain, Output::is_success) };
    assert!(others(id).iter().any(|&other| approval.json()["leader"] == other), "{approval}");
    increment_once(&mut cluster.client(), b"n");
}

#[test]
fn a_full_disk_may_stop_with_a_caveat_and_the_others_are_needed() {
    let Some(builder) = on_simulated_disks(nodes(3).config(EARLY_SNAPSHOTS)) else { return };
    let cluster = &builder.start();
    let (mut client, id) = (cluster.client(), cluster.followers()[0]);
    tell_disk(cluster, "full", id);
    wait_until("a full disk", || {
        (0..8).for_each(|_| _ = put(&mut client, b"key", &[7; 8_000]));
        fails(cluster, id, "disk-room")
    });
    await_health(cluster, &["disk-room"], Some(0));
    cluster.ctl_until(&format!("drain --node {id}"), |it| {
        it.is_success() && it.stdout.contains("A disk is full, so no probe was sent")
    });
    voters::assert_others_are_needed(cluster, id);
}

#[test]
fn a_stop_must_not_leave_the_majority_to_a_disk_that_is_nearly_full() {
    let Some(builder) = on_simulated_disks(nodes(3)) else { return };
    let cluster = &builder.start();
    let [low, other] = others(cluster.leader());
    let drain = |id| format!("drain --node {id}");
    tell_disk(cluster, "low", low);
    await_health(cluster, &["disk-room"], Some(1));
    cluster.ctl_until(&drain(other), |it| {
        assert!(!it.is_success(), "{it}");
        it.code == Some(1) && it.stderr.contains(&format!("does not fit on node {low}."))
    });
    cluster.ctl_until(&drain(low), Output::is_success);

    // With two such disks, the operator must be able to enlarge either.
    tell_disk(cluster, "low", other);
    cluster.ctl_until(&drain(other), Output::is_success);
    [low, other].into_iter().for_each(|id| tell_disk(cluster, "ample", id));
    await_health(cluster, &[], Some(1));
    cluster.ctl_until(&drain(other), Output::is_success);
}

#[test]
fn an_unreplicated_server_cannot_be_spared() {
    let cluster = &unreplicated().start();
    let refusal = cluster.ctl_until("drain --node 1 --json", |it| it.code == Some(1));
    assert_eq!(refusal.prints("a stop ends the service").json()["drained"], false);
}
