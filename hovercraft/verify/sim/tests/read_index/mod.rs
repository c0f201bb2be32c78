//! ReadIndex reads (design HC28).

mod bugs;
mod slow;
mod timed;
mod timers;
mod wire;

use core::time::Duration;

use hovercraft::replica::Mode;
use hovercraft::wire::{Notice, parse_notice};
use hovercraft_sim::batch::{Extent, run_those};
use hovercraft_sim::checks::Found;
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::Cluster;
use hovercraft_sim::disk::DiskKnobs;
use hovercraft_sim::knobs::Knobs;
use hovercraft_sim::read_index;
use hovercraft_sim_core::run::run_script;
use hovercraft_sim_core::steps::{links, ms};

const READER: Habits = Habits { reads: 100, open_max: 16, ..Habits::USUAL };

/// Runs a script, and then all checks of a run, including that of its history.
fn check(knobs: &Knobs, script: impl Fn(&mut Cluster) -> Found) -> Found {
    let outcome = run_script(knobs, &|cluster: &mut Cluster| {
        cluster.network.set_weather(links(cluster.knobs.seed));
        cluster.settle()?;
        cluster.add_scripted_client(Habits::USUAL)?;
        script(cluster)
    });
    assert!(outcome.found.is_err() || !outcome.undecided);
    outcome.found
}

/// Adds a client with ReadIndex reads, and waits until every node has answered some.
fn start_reads(cluster: &mut Cluster, habits: Habits) -> Found {
    cluster.add_read_index_client(habits);
    let has_read = |it: &Cluster, node| total(it, node, "read_index_executed") > 0;
    cluster.wait_for("reads", |it| (1..=it.knobs.nodes).all(|node| has_read(it, node)))
}

fn total(cluster: &Cluster, node: u8, name: &str) -> u64 {
    cluster.node(node).replica.totals().find(|it| it.0 == name).unwrap().1
}

/// The reads of the second client that were answered without an entry, and those that were ordered.
fn outcomes(cluster: &Cluster) -> (u64, u64) {
    let counters = cluster.clients[1].read_index_counters().unwrap();
    (counters.answered, counters.ordered)
}

#[test]
fn seeds_with_read_index_reads_are_linearizable_under_faults() {
    let extent = Extent { from: 100, seeds: 90, threads: 1, failures_max: 1, time_max: None };
    let totals = run_those(&extent, read_index::is_in, |_| {});
    let failures: Vec<_> = totals.failures.iter().map(|(seed, it)| (seed, &it.found)).collect();
    assert!(failures.is_empty(), "{failures:?}");
    for state in
        ["read_index_executed", "read_index_ordered", "read_index_dropped", "read_rounds_repeated"]
    {
        assert!(totals.coverage.of(state) > 0, "{state}");
    }
}

#[test]
fn reads_cause_no_entry_and_no_sync_and_all_nodes_share_them() {
    let shapes =
        [(Mode::Hovercraft, 1), (Mode::Hovercraft, 3), (Mode::Hovercraft, 7), (Mode::Raft, 3)];
    for (seed, (mode, nodes)) in (0..).zip(shapes) {
        let mut knobs = Knobs::usual(seed, nodes, mode);
        knobs.disk =
            Some(DiskKnobs { latency: Duration::from_micros(100), snapshot_after: 2 << 20 });
        (knobs.closed, knobs.switch) = (nodes == 3, nodes == 7);
        let written = |cluster: &Cluster| {
            let of = |node| {
                (cluster.status(node).last, cluster.node(node).disk.as_ref().unwrap().syncs())
            };
            (1..=nodes).map(of).collect::<Vec<_>>()
        };
        let found = check(&knobs, |cluster| {
            start_reads(cluster, READER)?;
            cluster.run_for(ms(100))?;
            let (before, (answered, ordered)) = (written(cluster), outcomes(cluster));
            cluster.wait_for("1,000 reads", |it| outcomes(it).0 >= answered + 1_000)?;
            assert_eq!((written(cluster), outcomes(cluster).1), (before.clone(), ordered));
            for node in 1..=nodes {
                let share = total(cluster, node, "read_index_executed") * u64::from(nodes);
                assert!(share.abs_diff(outcomes(cluster).0) < 150, "n{node} of {nodes}: {share}");
            }
            // The control: an ordered read costs both.
            cluster.clients[0].scan(cluster.now);
            cluster.run_for(ms(10))?;
            assert!(
                written(cluster)
                    .iter()
                    .zip(&before)
                    .all(|(now, then)| now.0 > then.0 && now.1 > then.1)
            );
            Ok(())
        });
        assert_eq!(found, Ok(()), "{mode:?}, {nodes} nodes");
    }
}

#[test]
fn a_client_that_only_reads_keeps_its_session() {
    let mut knobs = Knobs::usual(1, 3, Mode::Hovercraft);
    knobs.limits.session_expiry = Duration::from_secs(10);
    let found = check(&knobs, |cluster| {
        start_reads(cluster, Habits { pause: ms(100), ..READER })?;
        cluster.run_for(Duration::from_secs(24))?;
        cluster.write(1, b"later")?;
        let (counters, (answered, ordered)) = (cluster.clients[1].counters(), outcomes(cluster));
        assert_eq!((counters.sessions, counters.refused, counters.unknown), (1, 0, 0));
        assert!(answered > 400 && (9..=12).contains(&ordered), "{answered}, {ordered}");
        Ok(())
    });
    assert_eq!(found, Ok(()));
}

#[test]
fn a_node_that_cannot_answer_is_skipped_until_it_can() {
    type Fault = fn(&mut Cluster, u8);
    let faults: [Fault; 3] = [
        |cluster, node| cluster.pause(node, cluster.now + ms(1_000)),
        |cluster, node| cluster.cut_off(&[node]),
        |cluster, node| cluster.node_mut(node).application_paused_until = cluster.now + ms(1_000),
    ];
    for (seed, fault) in (0..).zip(faults) {
        let found = check(&Knobs::usual(seed, 5, Mode::Hovercraft), |cluster| {
            start_reads(cluster, READER)?;
            let [_, follower] = cluster.roles()?;
            fault(cluster, follower);
            cluster.run_for(ms(1_000))?;
            let (answered, ordered) = outcomes(cluster);
            let retries = cluster.clients[1].counters().repeated;
            assert!(answered > 1_500 && ordered < 40, "{answered}, {ordered}");
            assert!((1..80).contains(&retries), "{retries}");
            cluster.network.heal();
            let before = total(cluster, follower, "read_index_executed");
            cluster.wait_for("its share", |it| {
                total(it, follower, "read_index_executed") > before + 200
            })?;
            let counters = cluster.clients[1].counters();
            assert_eq!((counters.refused, counters.unknown, counters.not_sent), (0, 0, 0));
            Ok(())
        });
        assert_eq!(found, Ok(()), "fault {seed}");
    }
}

#[test]
fn a_read_is_not_executed_again_once_its_session_has_passed_it() {
    let found = check(&Knobs { closed: true, ..Knobs::usual(1, 3, Mode::Hovercraft) }, |cluster| {
        start_reads(cluster, READER)?;
        let reads = cluster.record((cluster.clients[1].endpoint, 1), |it| it.run_for(ms(10)))?;
        cluster.clients[1].stopping = true;
        cluster.wait_for_client(1)?;
        cluster.write(1, b"raises the floor")?;
        let totals = |it: &Cluster| {
            ["read_index_executed", "read_index_dropped"].map(|name| total(it, 1, name))
        };
        let [executed, dropped] = totals(cluster);
        cluster.duplicate(1, &reads)?;
        assert!(!reads.is_empty());
        assert_eq!(totals(cluster), [executed, dropped + reads.len() as u64]);
        Ok(())
    });
    assert_eq!(found, Ok(()));
}

/// R23 of faults.md. The node keeps its incarnation and its term.
#[test]
fn a_node_that_restarts_from_its_disk_reuses_no_number_of_a_round() {
    let disk = Some(DiskKnobs { latency: Duration::from_micros(100), snapshot_after: 2 << 20 });
    let found =
        check(&Knobs { disk, key: false, ..Knobs::usual(1, 3, Mode::Hovercraft) }, |cluster| {
            let [leader, follower] = cluster.roles()?;
            cluster.add_read_index_client(READER);
            let numbers = |cluster: &mut Cluster| -> Vec<u64> {
                let link = (cluster.endpoint(follower), leader);
                let packets = cluster.record(link, |it| it.run_for(ms(400))).unwrap();
                let notices = packets.iter().filter_map(|it| parse_notice(&it.bytes, None));
                let number =
                    |(_, it)| if let Notice::ReadQuery(number) = it { Some(number) } else { None };
                notices.filter_map(number).collect()
            };
            let before = numbers(cluster);
            cluster.end(follower, Some(false));
            cluster.run_for(ms(1))?;
            cluster.restart(follower);
            let after = numbers(cluster);
            assert!(before.len() > 50 && after.len() > 50, "{}, {}", before.len(), after.len());
            assert!(after.iter().all(|number| !before.contains(number)));
            Ok(())
        });
    assert_eq!(found, Ok(()));
}

#[test]
fn long_replies_need_no_entry_even_if_packets_are_lost() {
    let found = check(&Knobs::usual(1, 3, Mode::Hovercraft), |cluster| {
        cluster.write(0, &[7; 20_000])?;
        start_reads(cluster, READER)?;
        cluster.clients[1].stopping = true;
        cluster.wait_for_client(1)?;
        let (answered, _) = outcomes(cluster);
        cluster.set_loss(3);
        for _ in 0..40 {
            cluster.clients[1].scan(cluster.now);
            cluster.wait_for_client(1)?;
        }
        assert!(cluster.clients[1].counters().asks > 0);
        assert!(outcomes(cluster).0 >= answered + 25, "{:?}", outcomes(cluster));
        Ok(())
    });
    assert_eq!(found, Ok(()));
}
