//! Whatever causes a leadership transfer, it goes to the follower without a fault (design HC19e).

use hovercraft_sim::disk::DiskFault;
use raft_core::ids::{LogIndex, NodeId, NodeSet};

use super::power::with_disks;
use super::*;

const FOREVER: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug)]
enum Fault {
    HungService,
    HungDisk,
    FullDisk,
    Diverged,
}

const FAULTS: [Fault; 4] = [Fault::HungService, Fault::HungDisk, Fault::FullDisk, Fault::Diverged];

fn inject(cluster: &mut Cluster, node: u8, fault: Fault, diverged: &mut NodeSet) {
    match fault {
        Fault::HungService => cluster.node_mut(node).hangs_until = Some(cluster.now + FOREVER),
        Fault::HungDisk => cluster.strike_disk(node, DiskFault::Stalls(FOREVER)),
        Fault::FullDisk => cluster.strike_disk(node, DiskFault::Full(true)),
        Fault::Diverged => {
            diverged.insert(NodeId::new(node).unwrap());
            (1..=5).for_each(|it| cluster.node_mut(it).replica.set_diverged(*diverged));
        }
    }
}

/// Five nodes under load, of which the follower with the highest ID has `fault`. It would win a tie.
fn with_faulty_follower(fault: Fault, diverged: &mut NodeSet) -> (Cluster, u8) {
    let mut cluster = with_disks(1, 5, Mode::Hovercraft, 200);
    let leader = cluster.leader().unwrap();
    let faulty = (1..=5).rfind(|&node| node != leader).unwrap();
    inject(&mut cluster, faulty, fault, diverged);
    pass(&mut cluster, 700);
    assert_eq!(cluster.leader(), Some(leader));
    let report = cluster.node(leader).replica.progress(cluster.own_time(leader), LogIndex::ZERO);
    let tolerated = if matches!(fault, Fault::Diverged) { 2 } else { 1 };
    assert_eq!(report.tolerated_failures, Some(tolerated), "{fault:?} has no effect yet");
    (cluster, faulty)
}

#[test]
fn an_operators_transfer_avoids_a_faulty_follower() {
    for fault in FAULTS {
        let (mut cluster, faulty) = with_faulty_follower(fault, &mut { NodeSet::EMPTY });
        stop(&mut cluster);
        let leader = cluster.leader().unwrap();
        let now = cluster.own_time(leader);
        assert!(cluster.node_mut(leader).replica.hand_leadership_over(now, None));
        cluster.wait_for_successor(leader).unwrap();
        assert_ne!(cluster.leader(), Some(faulty), "{fault:?}");
    }
}

#[test]
fn a_faulty_leader_transfers_once_and_avoids_a_follower_with_any_fault() {
    for (own, other) in FAULTS.into_iter().flat_map(|own| FAULTS.map(|other| (own, other))) {
        let mut diverged = NodeSet::EMPTY;
        let (mut cluster, faulty) = with_faulty_follower(other, &mut diverged);
        let leader = cluster.leader().unwrap();
        let term = cluster.status(leader).term;
        inject(&mut cluster, leader, own, &mut diverged);
        cluster.wait_for_successor(leader).unwrap_or_else(|it| panic!("{own:?}, {other:?}: {it}"));
        pass(&mut cluster, 500);
        let successor = cluster.leader().unwrap();
        assert!(![leader, faulty].contains(&successor), "{own:?}, {other:?}");
        assert_eq!(Some(cluster.status(successor).term), term.next(), "{own:?}, {other:?}");
    }
}
