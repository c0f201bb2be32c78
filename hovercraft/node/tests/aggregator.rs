//! Mode `hovercraft++` on real processes. Killing an aggregator under load causes no election and loses no request, and
//! it is used again after a restart. It serves two groups at once and follows their key changes.

use hovercraft_config::Settings;

use crate::support::*;

fn aggregated() -> Builder {
    nodes(3).mode("\"hovercraft++\"")
}

/// One of the node's counters.
#[track_caller]
fn total(cluster: &TestCluster, id: u8, name: &str) -> f64 {
    cluster.metric(id, &format!("event=\"{name}\"")).unwrap()
}

#[test]
fn hc9e_an_aggregator_dies_and_comes_back_under_load() {
    let cluster = aggregated().config(SWITCHES).steady().create();
    let aggregator = switch(&cluster, "--config cluster.ron");
    cluster.start_all();
    let (mut client, leader) = (cluster.client(), cluster.leader());
    assert_eq!(cluster.report(leader).unwrap().mode, "hovercraft++");
    let total = |name| total(&cluster, leader, name);
    let mut done = 0;
    let mut ask = |count: u64| {
        increment(&mut client, b"n", count);
        done += count;
        done
    };
    wait_until("appends by way of the aggregator", || {
        ask(20);
        total("appends_aggregated") > 20.0
    });
    let term = cluster.report(leader).unwrap().term;

    drop(aggregator);
    ask(500);
    wait_until("its loss", || {
        ask(20);
        // A stall of the machine may have counted as a loss before.
        cluster.report(leader).unwrap().aggregator.is_none() && total("aggregator_lost") >= 1.0
    });

    let used = total("aggregator_used");
    let _again = switch(&cluster, "--config cluster.ron");
    wait_until("its return", || {
        ask(20);
        total("aggregator_used") > used
    });
    let all = ask(500);
    let status = cluster.report(leader).unwrap();
    assert_eq!((status.term, status.role.as_str()), (term, "leader"), "it cost an election");
    assert_eq!(increment_once(&mut cluster.client(), b"n"), i64::try_from(all).unwrap() + 1);
    equal_states(&cluster);
}

#[test]
fn an_aggregator_that_never_worked_is_reported() {
    let cluster = aggregated().config(SWITCHES).steady().start();
    let (leader, trouble) = (cluster.leader(), "the aggregator does not work");
    cluster.wait_for_metric(leader, "aggregator_failing", |it| it == 1.0);
    cluster.wait_for_log(leader, trouble);
    cluster.ctl("health").exits(1).prints(trouble);
    cluster.ctl("status").prints(&format!("node {leader}: {trouble}"));

    let _aggregator = switch(&cluster, "--config cluster.ron");
    cluster.wait_for_metric(leader, "aggregator_failing", |it| it == 0.0);
    cluster.ctl_until("health", Output::is_success);
    let mut client = cluster.client();
    wait_until("an aggregate", || {
        increment(&mut client, b"n", 1);
        cluster.ctl("status").stdout.contains(&format!("node {leader}: uses aggregator 1"))
    });
}

#[test]
fn a_switch_with_a_wrong_key_says_so() {
    let cluster = aggregated().config(SWITCHES).steady().start();
    let (leader, mut client) = (cluster.leader(), cluster.client());
    write_keys(&cluster, &[0x5A]);
    let wrong = switch(&cluster, "--config cluster.ron");
    cluster.wait_for_log("switch", "with a wrong key");

    drop(wrong);
    write_keys(&cluster, &[9]);
    let _right = switch(&cluster, "--config cluster.ron");
    wait_until("the switch in use", || {
        increment(&mut client, b"n", 1);
        cluster.report(leader).unwrap().aggregator == Some(1)
    });
}

#[test]
fn two_groups_share_a_switch_that_takes_new_keys_while_it_runs() {
    // A leader waits a third of `election_min` for its aggregator, which must outlast a stall.
    let timing = r#"timing: (heartbeat: "20ms", election_min: "3s", election_max: "3750ms")"#;
    let one = aggregated().config(format!(r#"name: "one", {timing}, {SWITCHES}"#)).create();
    let beside = format!(r#"switches: ["{}:8201"]"#, one.data(SWITCH).ip());
    let two = aggregated().config(format!(r#"name: "two", {timing}, {beside}"#)).create();
    let mut settings = Settings::from(&one.config());
    settings.groups.extend(Settings::from(&two.config()).groups);
    fs::write(one.path("both.ron"), settings.to_ron()).unwrap();
    let (switch, clusters) = (switch(&one, "--config both.ron"), [&one, &two]);
    clusters.into_iter().for_each(TestCluster::start_all);
    let leaders = clusters.map(|cluster| (cluster, cluster.leader()));
    let mut clients = clusters.map(TestCluster::client);
    let mut ask = || clients.iter_mut().for_each(|client| drop(increment(client, b"n", 100)));
    let is_used =
        || leaders.iter().all(|(it, leader)| it.report(*leader).unwrap().aggregator == Some(1));
    wait_until("both groups by way of the switch", || {
        ask();
        is_used()
    });
    for (round, keys) in (1..).zip([[9, 0x5A], [0x5A, 9]]) {
        clusters.iter().for_each(|cluster| write_keys(cluster, &keys));
        switch.signal(Signal::HUP);
        // It refuses the second pair of keys if it has missed the first.
        wait_until("new keys", || {
            one.log("switch").matches("cluster keys reloaded").count() >= round
        });
        for (cluster, id) in clusters.iter().flat_map(|cluster| ALL.map(|id| (cluster, id))) {
            cluster.ctl(&format!("reload --node {id}")).succeeds();
        }
        ask();
        wait_until("both groups by way of it under other keys", || {
            ask();
            is_used()
        });
    }
    for (cluster, leader) in leaders {
        let before = total(cluster, leader, "appends_aggregated");
        wait_until("appends by way of it", || {
            ask();
            total(cluster, leader, "appends_aggregated") > before
        });
        equal_states(cluster);
        assert_eq!(total(cluster, leader, "aggregator_lost"), 0.0, "the aggregator timed out");
    }
}
