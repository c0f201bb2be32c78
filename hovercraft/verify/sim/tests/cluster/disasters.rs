//! Disks that were rolled back or copied (design HC18).

use core::net::SocketAddr;

use dataplane::sim::Weather;
use hovercraft::replica::{Mode, Suspicions};
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::{Cluster, Recorded};
use hovercraft_sim::disk::{Disk, DiskKnobs};
use hovercraft_sim::knobs::Knobs;
use raft_core::ids::{NodeId, NodeSet};

use super::ms;
use super::power::{judge, with_disks};

const MODES: [Mode; 2] = [Mode::Hovercraft, Mode::Raft];

fn suspicions(cluster: &Cluster, node: u8) -> Suspicions {
    cluster.node(node).replica.suspicions(cluster.own_time(node))
}

/// Stops a node, and copies its disk.
fn copy_of(cluster: &mut Cluster, node: u8) -> Disk {
    cluster.crash(node);
    cluster.nodes[usize::from(node - 1)].disk.as_ref().unwrap().copy()
}

fn restart_on(cluster: &mut Cluster, node: u8, older: Disk) {
    cluster.nodes[usize::from(node - 1)].disk.as_mut().unwrap().roll_back(older);
    cluster.checks.note_rollback(NodeId::new(node).unwrap());
    cluster.restart(node);
}

/// A rollback breaks what the simulator's checks assume, so their findings are not this test's.
fn run_unchecked(cluster: &mut Cluster, milliseconds: u64) {
    let end = cluster.now + ms(milliseconds);
    while cluster.run_until(end).is_err() {}
}

fn abstains(cluster: &Cluster, node: u8) -> bool {
    cluster.node(node).replica.core().unwrap().abstains()
}

/// Restarts a follower without the entries of the last 250 ms, and runs until it has been told.
fn roll_back(cluster: &mut Cluster, victim: u8) {
    let older = copy_of(cluster, victim);
    cluster.restart(victim);
    cluster.run_for(ms(250)).unwrap();
    cluster.crash(victim);
    restart_on(cluster, victim, older);
    assert!(cluster.run_while(ms(1_000), |it| !abstains(it, victim)).unwrap(), "it is not told");
}

fn wait_for_repair(cluster: &mut Cluster) {
    let lasts = |it: &Cluster| (1..=3).any(|node| !suspicions(it, node).rolled_back.is_empty());
    assert!(cluster.run_while(ms(3_000), lasts).unwrap(), "it is not repaired");
}

#[test]
fn hc18b_a_rolled_back_follower_is_named_and_repaired_within_the_term() {
    for (seed, mode, switch, log_entries) in [
        (1, Mode::Hovercraft, false, 4_096),
        (2, Mode::Raft, false, 4_096),
        (3, Mode::Hovercraft, true, 4_096),
        (4, Mode::Hovercraft, true, 256),
        (5, Mode::Raft, false, 256),
    ] {
        let disk = Some(DiskKnobs { latency: ms(1), snapshot_after: 8 << 20 });
        let mut knobs = Knobs { disk, switch, ..Knobs::usual(seed, 3, mode) };
        knobs.room.log_entries = log_entries;
        let mut cluster = Cluster::new(knobs, Weather::CALM);
        let leader = cluster.settle().unwrap();
        cluster.add_client(Habits { pause: ms(1), ..Habits::USUAL });
        let (victim, term) = (leader % 3 + 1, cluster.status(leader).term);
        let id = NodeId::new(victim).unwrap();
        roll_back(&mut cluster, victim);
        let is_unnamed = |it: &Cluster| suspicions(it, leader).rolled_back != NodeSet::only(id);
        assert!(cluster.run_while(ms(200), is_unnamed).unwrap(), "seed {seed}");
        wait_for_repair(&mut cluster);
        let mut expected = Suspicions::default();
        expected.rollbacks[id.place()] = 1;
        assert_eq!((suspicions(&cluster, leader), cluster.status(leader).term), (expected, term));
        // The next leader needs its vote.
        cluster.crash(leader);
        judge(cluster, &format!("seed {seed}"));
    }
}

#[test]
fn hc18b_a_rolled_back_follower_is_repaired_while_nothing_can_commit() {
    for (seed, mode) in (1..).zip(MODES) {
        let mut cluster = with_disks(seed, 3, mode, 2_000);
        let leader = cluster.leader().unwrap();
        let victim = leader % 3 + 1;
        cluster.crash(victim % 3 + 1);
        roll_back(&mut cluster, victim);
        wait_for_repair(&mut cluster);
        cluster.crash(leader);
        cluster.restart(victim % 3 + 1);
        judge(cluster, &format!("seed {seed}"));
    }
}

#[test]
fn hc18b_a_rolled_back_follower_elects_nobody_even_after_a_restart() {
    for (seed, mode) in (1..).zip(MODES) {
        let mut cluster = with_disks(seed, 3, mode, 2_000);
        let leader = cluster.leader().unwrap();
        let victim = leader % 3 + 1;
        cluster.crash(victim % 3 + 1);
        roll_back(&mut cluster, victim);
        // Only the leader has the acknowledged writes now.
        cluster.crash(leader);
        cluster.restart(victim % 3 + 1);
        for _ in 0..2 {
            assert!(!cluster.run_while(ms(1_000), |it| it.leader().is_none()).unwrap());
            cluster.crash(victim);
            cluster.restart(victim);
        }
        cluster.restart(leader);
        wait_for_repair(&mut cluster);
        cluster.crash(leader);
        judge(cluster, &format!("seed {seed}"));
    }
}

#[test]
fn hc18b_replays_and_reordering_give_no_verdict() {
    let mut cluster = with_disks(1, 3, Mode::Hovercraft, 2_000);
    let victim = cluster.leader().unwrap() % 3 + 1;
    cluster.recorded = Some(Vec::new());
    roll_back(&mut cluster, victim);
    wait_for_repair(&mut cluster);
    let all = |it: &Cluster| [1, 2, 3].map(|node| suspicions(it, node));
    let before = all(&cluster);
    // Rejections, and notices of a rollback.
    let is_evidence = |one: &Recorded| {
        matches!((one.bytes[2] >> 4, one.bytes.get(9)), (6, Some(5)) | (7, Some(35)))
    };
    let evidence = Vec::from_iter(cluster.recorded.take().unwrap().into_iter().filter(is_evidence));
    assert!(evidence.len() >= 4);
    cluster.network.set_weather(Weather::STORM);
    for one in evidence.iter().cycle().take(50) {
        (1..=3).for_each(|node| cluster.replay(node, one));
        assert!(!cluster.run_while(ms(20), |it| all(it) == before).unwrap());
    }
}

#[test]
fn hc18a_two_histories_are_not_both_served() {
    for (seed, mode) in (1..=12).zip(MODES.into_iter().cycle()) {
        let mut cluster = with_disks(seed, 3, mode, 2_000);
        cluster.run_for(ms(100)).unwrap();
        cluster.crash(3);
        let older = copy_of(&mut cluster, 2);
        cluster.restart(2);
        cluster.run_for(ms(1_500)).unwrap();
        cluster.crash(1);
        cluster.crash(2);
        restart_on(&mut cluster, 2, older);
        cluster.restart(3);
        run_unchecked(&mut cluster, 800);
        cluster.restart(1);
        run_unchecked(&mut cluster, 2_000);
        let stopped = [1, 2, 3].map(|node| suspicions(&cluster, node).conflict.is_some());
        // Either side may win the election. The other one stops.
        assert!(stopped.contains(&true), "seed {seed}: the leader is {:?}", cluster.leader());
    }
}

/// The same seed gives a perfect copy of a cluster. The copy elects leaders of higher terms, and sends from other addresses.
#[test]
fn hc18c_a_copy_of_a_cluster_does_not_disturb_it() {
    for (seed, mode) in (1..=2).zip(MODES) {
        let [mut original, mut copy] = [(); 2].map(|()| with_disks(seed, 3, mode, 2_000));
        copy.recorded = Some(Vec::new());
        for _ in 0..2 {
            copy.cut_power(ms(30));
            copy.run_for(ms(1_000)).unwrap();
        }
        let term = original.status(1).term;
        assert!(
            copy.status(1).term > term
                && copy.status(1).cluster_id == original.status(1).cluster_id
        );
        let of_nodes = copy
            .recorded
            .take()
            .unwrap()
            .into_iter()
            .filter(|one| (5..=7).contains(&(one.bytes[2] >> 4)));
        for (count, one) in of_nodes.enumerate() {
            let from = SocketAddr::new(one.from.ip(), one.from.port() + 1);
            original.replay(u8::try_from(one.place + 1).unwrap(), &Recorded { from, ..one });
            if count % 16 == 0 {
                original.run_for(ms(1)).unwrap();
            }
        }
        original.run_for(ms(500)).unwrap();
        assert_eq!(original.status(1).term, term);
        assert!(
            [1, 2, 3].into_iter().any(|node| suspicions(&original, node).wrong_address.is_some())
        );
        judge(original, "beside a copy");
    }
}
