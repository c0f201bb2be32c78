//! Listeners and observers of a node that gets no new entries, and an observer that applies none.

use hovercraft_client::{Listen, Sources};
use hovercraft_testkit::processes::OBSERVER;

use super::*;
use crate::machines::streams::event;

fn observer_status(cluster: &TestCluster, what: &str, is_it: impl Fn(&Value) -> bool) -> Value {
    let status = || serde_json::from_str(&cluster.try_get(OBSERVER, "/status").ok()?).ok();
    wait_for(what, || status().filter(&is_it))
}

/// A listener and the observer use the node that `fault` impairs. Both must move, and miss nothing.
fn assert_readers_move(cluster: &TestCluster, fault: impl FnOnce(u8, &mut dyn FnMut())) {
    let mut client = cluster.client();
    let source =
        |status: &Value| ALL.into_iter().find(|&id| status["source"] == json!(cluster.admin(id)));
    let is_following = |it: &Value| source(it).is_some() && it["applied"].as_u64() > Some(0);
    let stuck = source(&observer_status(cluster, "a source", is_following)).unwrap();
    let sources = [stuck].into_iter().chain(others(stuck)).map(|id| cluster.admin(id));
    let (listen, sources) = (Listen::stream(kv::WATCH_STREAM), Sources::only(sources.collect()));
    let mut listener = wait_for("a listener on that node", || {
        let listener = patient(&cluster.config()).listen(listen.clone(), &sources);
        listener.ok().filter(|it| it.node() == Some(cluster.admin(stuck)))
    });
    assert_eq!(put(&mut client, b"key", b"before"), event(&mut listener).index);

    let mut written = Vec::new();
    let mut write = || written.push(put(&mut client, b"key", &[7; 8_000]));
    fault(stuck, &mut write);
    (0..3).for_each(|_| write());
    for &index in &written {
        assert_eq!(event(&mut listener).index, index);
    }
    wait_until("the move of the listener", || {
        listener.next(Duration::from_millis(10)).unwrap();
        listener.node().is_some_and(|node| node != cluster.admin(stuck))
    });
    observer_status(cluster, "the move of the observer", |it| {
        it["applied"].as_u64() >= written.last().copied()
            && source(it).is_some_and(|id| id != stuck)
    });
}

fn write_until_unready(cluster: &TestCluster, id: u8, check: &str, write: &mut dyn FnMut()) {
    wait_until(check, || {
        (0..8).for_each(|_| write());
        fails(cluster, id, check)
    });
}

#[test]
fn readers_leave_a_mute_follower() {
    let Some(builder) = in_namespaces(nodes(3).observers(1)) else { return };
    let cluster = &builder.start();
    assert_readers_move(cluster, |id, write| {
        mute(cluster, id);
        // It stays current until the leader's window of unacknowledged appends is full.
        write_until_unready(cluster, id, "progress", write);
    });
}

#[test]
fn readers_leave_a_connection_that_is_silently_dropped() {
    let Some(builder) = in_namespaces(nodes(3).observers(1)) else { return };
    let cluster = &builder.start();
    assert_readers_move(cluster, |id, _| cluster.network().drop_packets(id, "meta l4proto tcp"));
}

#[test]
fn readers_leave_a_full_disk() {
    let Some(builder) = on_simulated_disks(nodes(3).config(EARLY_SNAPSHOTS)) else { return };
    let cluster = &builder.start();
    cluster.start_with(OBSERVER, "--data-dir observer");
    assert_readers_move(cluster, |id, write| {
        tell_disk(cluster, "full", id);
        write_until_unready(cluster, id, "disk-room", write);
        await_health(cluster, &["disk-room"], Some(0));
    });
}

#[test]
fn an_observer_whose_syncs_hang_is_reported() {
    let Some(builder) = on_simulated_disks(nodes(1)) else { return };
    let cluster = &builder.start();
    cluster.start_with(OBSERVER, "--data-dir data/9");
    let mut client = cluster.client();
    let index = put(&mut client, b"key", b"before");
    observer_status(cluster, "the write", |it| it["applied"].as_u64() >= Some(index));
    cluster.wait_until_ready(OBSERVER);
    await_health(cluster, &[], Some(0));

    let disk = HungDisk::new(cluster, 9);
    put(&mut client, b"key", b"after");
    await_unready(cluster, OBSERVER, "progress");
    observer_status(cluster, "a lag", |it| it["lag"].as_u64() > Some(0) && it["stalled"] == true);
    assert_eq!(cluster.metric(OBSERVER, "observer_stalled"), Some(1.0));
    await_health(cluster, &["observer"], Some(0))
        .exits(1)
        .prints(&cluster.admin(OBSERVER).to_string());

    drop(disk);
    cluster.kill(OBSERVER);
    cluster.start_with(OBSERVER, "--data-dir observer");
    await_health(cluster, &[], Some(0));
}
