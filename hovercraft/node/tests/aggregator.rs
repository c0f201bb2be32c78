//! Mode `hovercraft++` on real processes. Killing an aggregator under load causes no election and loses no request, and
//! it is used again after a restart. It serves two groups at once and follows their key changes.

use crate::support;

use std::net::SocketAddr;

use hovercraft_config::Settings;
use support::processes::{ctl, log, said, start, switch, switch_of};
use support::{Files, STEADY_TIMING, increment, wait_for};

/// One of the node's counters.
fn total(files: &Files, id: u8, name: &str) -> u64 {
    let metrics = files.get(id, "/metrics");
    let line = metrics.lines().find(|line| line.contains(&format!("event=\"{name}\"")));
    let value = line.unwrap_or_else(|| panic!("no {name}: {metrics}"));
    value.rsplit(' ').next().unwrap().parse().unwrap()
}

#[test]
fn hc9e_an_aggregator_dies_and_comes_back_under_load() {
    let fields =
        format!("mode: \"hovercraft++\", switches: [\"SWITCH\"], idle: sleep, {STEADY_TIMING}");
    let files = Files::new(3, &fields);
    let mut aggregator = switch(&files, None);
    let _nodes = start(&files, &[1, 2, 3]);
    let mut client = files.client();
    let leader = files.leader(&[1, 2, 3]);
    assert_eq!(files.status(leader).unwrap().mode, "hovercraft++");
    let mut done = 0;
    let mut ask = |count: u64| {
        assert_eq!(increment(&mut client, b"n", count).len() as u64, count);
        done += count;
        done
    };
    wait_for("appends by way of the aggregator", || {
        ask(20);
        (total(&files, leader, "appends_aggregated") > 20).then_some(())
    });
    let term = files.status(leader).unwrap().term;

    aggregator.signal("-KILL");
    aggregator.end();
    ask(500);
    wait_for("its loss", || {
        ask(20);
        // A stall of the machine may have counted as a loss before.
        let is_unused = files.status(leader).unwrap().aggregator.is_none();
        (is_unused && total(&files, leader, "aggregator_lost") >= 1).then_some(())
    });

    let used = total(&files, leader, "aggregator_used");
    let _again = switch(&files, None);
    wait_for("its return", || {
        ask(20);
        (total(&files, leader, "aggregator_used") > used).then_some(())
    });
    let all = ask(500);
    let status = files.status(leader).unwrap();
    assert_eq!((status.term, status.role.as_str()), (term, "leader"), "it cost an election");
    assert_eq!(support::increment_once(&mut files.client(), b"n"), i64::try_from(all).unwrap() + 1);
    files.equal_states(&[1, 2, 3]);
}

#[test]
fn an_aggregator_that_never_worked_is_reported() {
    let fields =
        format!("mode: \"hovercraft++\", switches: [\"SWITCH\"], idle: sleep, {STEADY_TIMING}");
    let files = Files::new(3, &fields);
    let _nodes = start(&files, &[1, 2, 3]);
    let leader = files.leader(&[1, 2, 3]);
    let run = |command| said(&ctl(&files.config, &[command]));
    let has_gauge = |value| {
        let line = format!("\nhovercraft_aggregator_failing {value}\n");
        files.get(leader, "/metrics").contains(&line).then_some(())
    };
    let trouble = "the aggregator does not work";
    wait_for("the gauge", || has_gauge(1));
    wait_for("the log line", || log(&files, leader).contains(trouble).then_some(()));
    let (code, health, _) = run("health");
    assert!(code == Some(1) && health.contains(trouble), "{health}");
    assert!(run("status").1.contains(&format!("node {leader}: {trouble}")));

    let _aggregator = switch(&files, None);
    wait_for("the recovery of the idle cluster", || has_gauge(0));
    wait_for("a healthy cluster", || (run("health").0 == Some(0)).then_some(()));
    let mut client = files.client();
    wait_for("an aggregate", || {
        increment(&mut client, b"n", 1);
        run("status").1.contains(&format!("node {leader}: uses aggregator 1")).then_some(())
    });
}

/// Writes a key file with these keys to each of these places.
fn write_keys(clusters: &[&Files], keys: [u8; 2]) {
    let text = keys.map(|key| format!("{key:02x}").repeat(32) + "\n").concat();
    for files in clusters {
        std::fs::write(files.directory.join("cluster.key"), &text).unwrap();
    }
}

#[test]
fn two_groups_share_a_switch_that_takes_new_keys_while_it_runs() {
    let fields = |name: &str, switch: &str| {
        let mode = format!("name: \"{name}\", mode: \"hovercraft++\", switches: [\"{switch}\"]");
        // A leader waits a third of `election_min` for its aggregator, which must outlast a stall.
        let timing = r#"timing: (heartbeat: "20ms", election_min: "3s", election_max: "3750ms")"#;
        format!("{mode}, idle: sleep, {timing}")
    };
    let one = Files::new(3, &fields("one", "SWITCH"));
    let at = one.cluster.groups[0].switches[0];
    let beside = SocketAddr::new(at.ip(), at.port() + 1).to_string();
    let two = Files::new(3, &fields("two", &beside));
    let (both, clusters) = (one.directory.join("both.ron"), [&one, &two]);
    let mut settings = Settings::from(&one.cluster);
    settings.groups.extend(Settings::from(&two.cluster).groups);
    std::fs::write(&both, settings.to_ron()).unwrap();
    let switch = switch_of(&one, &both, None);
    let _nodes = clusters.map(|files| start(files, &[1, 2, 3]));
    let leaders = clusters.map(|files| files.leader(&[1, 2, 3]));
    let mut clients = clusters.map(Files::client);
    let mut ask = || {
        for client in &mut clients {
            assert_eq!(increment(client, b"n", 100).len(), 100);
        }
    };
    let is_used = || {
        let mut led = clusters.iter().zip(leaders);
        led.all(|(files, leader)| files.status(leader).unwrap().aggregator == Some(1))
    };
    wait_for("both groups by way of the switch", || {
        ask();
        is_used().then_some(())
    });
    for (round, keys) in (1..).zip([[9, 0x5A], [0x5A, 9]]) {
        write_keys(&clusters, keys);
        switch.signal("-HUP");
        // It refuses the second pair of keys if it has missed the first.
        wait_for("new keys in the switch", || {
            let log = std::fs::read_to_string(one.directory.join("switch.log")).unwrap();
            (log.matches("cluster keys reloaded").count() >= round).then_some(())
        });
        for (files, node) in
            clusters.iter().flat_map(|files| [(files, "1"), (files, "2"), (files, "3")])
        {
            let (code, _, err) = said(&ctl(&files.config, &["reload", "--node", node]));
            assert_eq!(code, Some(0), "{err}");
        }
        ask();
        wait_for("both groups by way of it under other keys", || {
            ask();
            is_used().then_some(())
        });
    }
    for (files, leader) in clusters.iter().zip(leaders) {
        let before = total(files, leader, "appends_aggregated");
        wait_for("appends by way of it", || {
            ask();
            (total(files, leader, "appends_aggregated") > before).then_some(())
        });
        files.equal_states(&[1, 2, 3]);
        assert_eq!(total(files, leader, "aggregator_lost"), 0, "the aggregator timed out");
    }
}
