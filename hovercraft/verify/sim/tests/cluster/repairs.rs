//! Nodes that replace their state with another member's, and keep their log (design HC26b).

use core::time::Duration;

use dataplane::sim::Weather;
use hovercraft::replica::{Mode, RepairStatus};
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::Cluster;
use hovercraft_sim::knobs::Knobs;
use raft_core::ids::{NodeId, NodeSet};

const PATIENCE: Duration = Duration::from_secs(10);

fn repair(cluster: &mut Cluster, node: u8, source: u8) -> bool {
    let (now, sources) = (cluster.own_time(node), NodeSet::only(NodeId::new(source).unwrap()));
    let node = cluster.node_mut(node);
    node.touched = true;
    node.replica.repair_from(now, sources)
}

fn status(cluster: &Cluster, node: u8) -> RepairStatus {
    cluster.node(node).replica.repair_status()
}

/// Runs until the node's repair has ended, and the node has applied what was committed by then.
fn finish(cluster: &mut Cluster, node: u8) -> RepairStatus {
    assert!(cluster.run_while(PATIENCE, |it| status(it, node).is_active).unwrap());
    let commit = (1..=3).map(|id| cluster.status(id).commit).max().unwrap();
    assert!(cluster.run_while(PATIENCE, |it| it.status(node).applied < commit).unwrap());
    status(cluster, node)
}

/// Returns the cluster, its leader and its followers.
fn start(knobs: Knobs, weather: Weather) -> (Cluster, [u8; 3]) {
    let mut cluster = Cluster::new(knobs, weather);
    let leader = cluster.settle().unwrap();
    cluster.add_client(Habits::USUAL);
    cluster.put_one_by_one(3).unwrap();
    (cluster, [leader, leader % 3 + 1, (leader + 1) % 3 + 1])
}

#[test]
fn repairs_under_load_and_loss_break_no_rule() {
    for (seed, mode) in [(1, Mode::Hovercraft), (2, Mode::Raft), (3, Mode::Hovercraft)] {
        let weather =
            Weather { loss_ppm: 20_000, delay_max: Duration::from_micros(200), ..Weather::CALM };
        let (mut cluster, [leader, node, other]) = start(Knobs::usual(seed, 3, mode), weather);
        for (count, source) in (1..).zip([leader, other, other, leader]) {
            assert!(repair(&mut cluster, node, source));
            assert_eq!(finish(&mut cluster, node).completed, count);
            cluster.run_for(Duration::from_millis(20)).unwrap();
        }
        let node = &cluster.nodes[usize::from(node - 1)];
        assert_eq!(node.application.counters.snapshots_applied, 4);
    }
}

#[test]
fn an_idle_node_is_repaired_at_its_own_index() {
    let (mut cluster, [leader, node, other]) =
        start(Knobs::usual(4, 3, Mode::Hovercraft), Weather::CALM);
    cluster.clients[0].stopping = true;
    cluster.run_for(Duration::from_millis(200)).unwrap();
    let applied = cluster.status(node).applied;
    assert!(!repair(&mut cluster, leader, other), "Q3");
    assert!(repair(&mut cluster, node, other));
    assert_eq!(finish(&mut cluster, node).index, applied);
    // The new leader's no-op has no command that could report progress.
    cluster.crash(leader);
    assert!(cluster.run_while(PATIENCE, |it| it.status(node).applied == applied).unwrap());
}

#[test]
fn a_node_that_waits_for_its_source_acknowledges_entries_and_applies_none() {
    // With the short log, the snapshot also has to replace the log.
    for log_entries in [1 << 14, 256] {
        let mut knobs = Knobs::usual(5, 3, Mode::Hovercraft);
        (knobs.room.log_entries, knobs.room.in_system_max) = (log_entries, 64);
        let (mut cluster, [leader, node, other]) = start(knobs, Weather::CALM);
        cluster.pause(other, cluster.now + Duration::from_secs(1));
        assert!(repair(&mut cluster, node, other));
        let commit = cluster.status(leader).commit;
        assert!(
            cluster.run_while(PATIENCE, |it| it.status(leader).commit < commit.plus(100)).unwrap()
        );
        assert!(
            status(&cluster, node).is_active && cluster.status(node).applied <= commit,
            "Q1, Q2"
        );
        assert_eq!(finish(&mut cluster, node).completed, 1);
    }
}

#[test]
fn an_election_ends_a_repair() {
    let (mut cluster, [leader, node, other]) =
        start(Knobs::usual(6, 3, Mode::Hovercraft), Weather::CALM);
    cluster.crash(other);
    assert!(repair(&mut cluster, node, other));
    cluster.run_for(Duration::from_millis(5)).unwrap();
    let now = cluster.own_time(leader);
    let replica = &mut cluster.nodes[usize::from(leader - 1)].replica;
    assert!(replica.hand_leadership_over(now, NodeId::new(node)));
    assert_eq!(finish(&mut cluster, node).completed, 0);
}
