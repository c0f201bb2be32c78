//! Fail-over on evidence (design HC19).

use core::time::Duration;

use hovercraft::replica::Mode;
use hovercraft_sim::cluster::Cluster;

use super::ms;
use super::power::{judge, with_disks};

/// Clusters of three and five nodes under load, with their leader and followers.
fn clusters() -> impl Iterator<Item = (Cluster, u8, Vec<u8>)> {
    (1..=12_u8).map(|seed| {
        let nodes = 3 + seed % 2 * 2;
        let mode = if seed % 3 == 0 { Mode::Raft } else { Mode::Hovercraft };
        let mut cluster = with_disks(seed.into(), nodes, mode, 2_000);
        cluster.run_for(ms(300 + u64::from(seed))).unwrap();
        let leader = cluster.leader().unwrap();
        (cluster, leader, (1..=nodes).filter(|&node| node != leader).collect())
    })
}

#[test]
fn hc19_true_hints_elect_a_successor_in_one_term_and_before_any_timeout() {
    for (mut cluster, leader, followers) in clusters() {
        let (seed, term) = (cluster.knobs.seed, cluster.status(leader).term);
        cluster.crash(leader);
        for &node in &followers {
            let delay = cluster.random.time_below(Duration::from_micros(300));
            cluster.hint(node, delay);
        }
        assert!(cluster.run_while(ms(30), |now| now.leader().is_none()).unwrap(), "seed {seed}");
        assert_eq!(Some(cluster.status(cluster.leader().unwrap()).term), term.next());
        cluster.restart(leader);
        judge(cluster, "after a fail-over");
    }
}

#[test]
fn hc19c_the_watch_finds_a_dead_process_at_once_and_a_dead_host_before_any_timeout() {
    let mut dead_hosts = 0;
    for (mut cluster, leader, _) in clusters() {
        let (seed, term) = (cluster.knobs.seed, cluster.status(leader).term);
        cluster.watch_leaders();
        cluster.run_for(ms(100)).unwrap();
        cluster.crash(leader);
        let is_host_down = cluster.is_host_down(leader);
        dead_hosts += u8::from(is_host_down);
        let limit = ms(if is_host_down { 149 } else { 30 });
        assert!(cluster.run_while(limit, |now| now.leader().is_none()).unwrap(), "seed {seed}");
        assert_eq!(Some(cluster.status(cluster.leader().unwrap()).term), term.next());
    }
    assert!((1..12).contains(&dead_hosts), "{dead_hosts}");
}

#[test]
fn hc19c_the_watch_does_not_depose_a_leader_that_pauses_for_less_than_a_timeout() {
    for (mut cluster, leader, _) in clusters() {
        let term = cluster.status(leader).term;
        cluster.watch_leaders();
        for _ in 0..10 {
            cluster.run_for(ms(60)).unwrap();
            cluster.pause(leader, cluster.now + ms(105));
            cluster.run_for(ms(105)).unwrap();
        }
        assert_eq!((cluster.leader(), cluster.status(leader).term), (Some(leader), term));
    }
}

#[test]
fn hc19_false_hints_to_a_minority_cause_no_election() {
    for (mut cluster, leader, followers) in clusters() {
        let term = cluster.status(leader).term;
        for &node in followers[..followers.len() / 2].iter().chain([&leader]) {
            cluster.hint(node, Duration::ZERO);
        }
        cluster.run_for(ms(700)).unwrap();
        for node in followers {
            let status = cluster.status(node);
            assert_eq!((status.term, status.leader.map(|id| id.number())), (term, Some(leader)));
        }
        judge(cluster, "after false hints");
    }
}

#[test]
fn hc19_false_hints_in_a_partition_lose_nothing() {
    for (mut cluster, leader, followers) in clusters() {
        cluster.cut_off(&[leader]);
        followers.iter().for_each(|&node| cluster.hint(node, Duration::ZERO));
        cluster.run_for(ms(60)).unwrap();
        assert_ne!(cluster.leader(), Some(leader), "seed {}", cluster.knobs.seed);
        cluster.network.heal();
        judge(cluster, "with two leaders");
    }
}
