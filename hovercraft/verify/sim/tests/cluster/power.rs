//! Clusters that keep their logs on disks: what was acknowledged survives the end of all nodes at once (design HC1c, HC11d).

use core::assert_matches;
use core::time::Duration;

use dataplane::sim::Weather;
use hovercraft::replica::{Leaving, Mode};
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::Cluster;
use hovercraft_sim::disk::{DiskFault, DiskKnobs};
use hovercraft_sim::history;
use hovercraft_sim::knobs::Knobs;
use raft_core::ids::NodeId;

use super::ms;

pub(crate) fn with_disks(seed: u64, nodes: u8, mode: Mode, blocks: u64) -> Cluster {
    let disk = Some(DiskKnobs { latency: ms(1), snapshot_after: blocks * 4_096 });
    let mut cluster =
        Cluster::new(Knobs { disk, ..Knobs::usual(seed, nodes, mode) }, Weather::CALM);
    cluster.settle().unwrap();
    cluster.add_client(Habits { pause: ms(1), ..Habits::USUAL });
    cluster
}

/// Everything that was answered stands there, executed once.
pub(crate) fn judge(mut cluster: Cluster, case: &str) {
    cluster.clients[0].stopping = true;
    let waits = |cluster: &Cluster| !cluster.clients[0].is_idle();
    assert!(cluster.run_while(ms(10_000), waits).unwrap(), "{case}");
    let verdict = history::verdict(&cluster);
    let bad = (verdict.acknowledged_lost, verdict.executed_twice, verdict.violations.len());
    assert!(verdict.answered > 100 && bad == (0, 0, 0), "{case}: {verdict:?}");
}

#[test]
fn hc11d_all_nodes_lose_their_power_again_and_again_and_nothing_is_lost() {
    for (seed, nodes, mode, every) in [
        (1, 3, Mode::Hovercraft, 2_000),
        (2, 3, Mode::Hovercraft, 30),
        (3, 5, Mode::Raft, 300),
        (4, 1, Mode::Hovercraft, 100),
    ] {
        let case = format!("{nodes} nodes, {mode:?}, a snapshot after {every} blocks");
        let mut cluster = with_disks(seed, nodes, mode, every);
        let id = cluster.status(1).cluster_id;
        for _ in 0..4 {
            cluster.run_for(ms(700)).unwrap();
            cluster.cut_power(ms(30));
            let lives = cluster.nodes[0].lives;
            let dead = |cluster: &Cluster| !cluster.are_stops_over();
            assert!(cluster.run_while(ms(100), dead).unwrap(), "{case}");
            assert_eq!(cluster.nodes[0].lives, lives + 1, "{case}");
            cluster.settle().unwrap();
        }
        for node in 1..=nodes {
            let status = cluster.status(node);
            assert_eq!(status.cluster_id, id, "{case}: n{node}");
            assert_eq!(cluster.node(node).replica.counters().births, 0);
        }
        judge(cluster, &case);
    }
}

/// Its memory is gone with its disk: a fresh life, which the others take in as in memory mode.
#[test]
fn hc11d_a_wiped_disk_is_a_fresh_life() {
    let mut cluster = with_disks(5, 3, Mode::Hovercraft, 50);
    cluster.run_for(ms(300)).unwrap();
    let (victim, before) = (2, cluster.nodes[1].life());
    cluster.crash(victim);
    cluster.run_for(ms(400)).unwrap();
    cluster.nodes[1].disk = None;
    cluster.restart(victim);
    let votes = |cluster: &Cluster| {
        let core = cluster.nodes[0].replica.core();
        core.is_some_and(|core| core.committed_configuration().is_voter(cluster.nodes[1].life()))
    };
    assert!(cluster.run_while(ms(6_000), |cluster| !votes(cluster)).unwrap());
    assert_ne!(cluster.nodes[1].life(), before);
    judge(cluster, "a wiped disk");
}

#[test]
fn hc11d_memory_and_disk_do_not_mix() {
    let mut cluster = with_disks(6, 3, Mode::Hovercraft, 50);
    cluster.crash(3);
    let disk = cluster.knobs.disk.take();
    cluster.nodes[2].disk = None;
    cluster.restart(3);
    cluster.run_for(ms(2_000)).unwrap();
    let leader = usize::from(cluster.leader().unwrap() - 1);
    let [told, teller] = [leader, 2].map(|place| &cluster.nodes[place].replica);
    assert!(teller.core().is_none(), "it stands in the cluster");
    assert!(teller.other_durability().is_some());
    assert_eq!(told.other_durability(), NodeId::new(3));
    cluster.knobs.disk = disk;
    judge(cluster, "two of three");
}

/// Nobody has to be asked: what a node has promised outlives it.
#[test]
fn hc11d_a_node_ends_at_once_and_a_leader_hands_over_first() {
    let mut cluster = with_disks(7, 3, Mode::Hovercraft, 50);
    cluster.run_for(ms(200)).unwrap();
    let leader = cluster.leader().unwrap();
    for node in [leader, leader % 3 + 1, (leader + 1) % 3 + 1] {
        let now = cluster.own_time(node);
        let one = cluster.node_mut(node);
        one.replica.wants_leave(now);
        one.touched = true;
    }
    let stays = |cluster: &Cluster| {
        cluster.nodes.iter().any(|node| node.replica.leaving() != Leaving::Granted)
    };
    assert!(cluster.run_while(ms(400), stays).unwrap(), "all three may end");
    cluster.cut_power(ms(5));
    cluster.run_for(ms(50)).unwrap();
    cluster.settle().unwrap();
    judge(cluster, "all were asked to end");
}

/// Answers that the client gets, and requests refused for want of room, within this time.
fn served(cluster: &mut Cluster, span: Duration) -> (u64, u64) {
    let count = |cluster: &Cluster| {
        let totals = cluster.nodes.iter().flat_map(|node| node.replica.totals());
        let refused = totals.filter(|total| total.0 == "nack_disk_full").map(|total| total.1);
        (cluster.clients[0].answered(), refused.sum::<u64>())
    };
    let before = count(cluster);
    cluster.run_for(span).unwrap();
    let now = count(cluster);
    (now.0 - before.0, now.1 - before.1)
}

#[test]
fn hc15d_one_full_disk_costs_its_leadership_and_a_majority_of_them_the_requests() {
    let mut cluster = with_disks(8, 3, Mode::Hovercraft, 400);
    let first = cluster.leader().unwrap();
    cluster.strike_disk(first, DiskFault::Full(true));
    assert_matches!(served(&mut cluster, ms(1_500)), (100.., 0));
    let leader = cluster.leader().unwrap();
    assert_ne!(leader, first);
    let (third, term) = (6 - first - leader, cluster.status(leader).term);
    cluster.strike_disk(third, DiskFault::Full(true));
    served(&mut cluster, ms(4_000));
    assert!(
        matches!(served(&mut cluster, ms(500)), (0, 10..)),
        "the leader has room, and knows of the others"
    );
    cluster.strike_disk(first, DiskFault::Full(false));
    served(&mut cluster, ms(1_000));
    assert_matches!(served(&mut cluster, ms(500)), (100.., 0));
    assert_eq!(cluster.status(leader).term, term);
    judge(cluster, "full disks");
}

#[test]
fn hc15e_a_leader_whose_disk_stands_still_hands_over_and_slow_followers_depose_nobody() {
    for switch in [false, true] {
        let disk = Some(DiskKnobs { latency: ms(1), snapshot_after: 1 << 20 });
        let mut cluster = Cluster::new(
            Knobs { disk, switch, ..Knobs::usual(9, 3, Mode::Hovercraft) },
            Weather::CALM,
        );
        let first = cluster.settle().unwrap();
        cluster.add_client(Habits { pause: ms(1), ..Habits::USUAL });
        served(&mut cluster, ms(300));
        assert_eq!(cluster.status(first).aggregator.is_some(), switch);
        cluster.strike_disk(first, DiskFault::Stalls(ms(1_000)));
        served(&mut cluster, ms(500));
        let leader = cluster.leader().unwrap();
        assert!(leader != first && served(&mut cluster, ms(400)).0 > 50, "switch: {switch}");
        served(&mut cluster, ms(400));
        let term = cluster.status(leader).term;
        for follower in [first, 6 - first - leader] {
            cluster.strike_disk(follower, DiskFault::Stalls(ms(1_000)));
        }
        served(&mut cluster, ms(1_500));
        assert_eq!((cluster.leader(), cluster.status(leader).term), (Some(leader), term));
        judge(cluster, "disks that stand still");
    }
}
