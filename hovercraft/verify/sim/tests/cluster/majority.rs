//! A leader starts no membership change that would leave the cluster without a living majority.

use core::time::Duration;

use dataplane::sim::Weather;
use hovercraft::members::{ChangeError, MemberChange};
use hovercraft::replica::{Leaving, Mode};
use hovercraft::wire::MemberAddress;
use hovercraft_sim::cluster::{Cluster, address};
use hovercraft_sim::knobs::Knobs;
use raft_core::ids::NodeId;

use super::contacts::{change, cluster, voters};

fn three(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(Knobs::usual(seed, 3, Mode::Raft), Weather::CALM);
    cluster.settle().unwrap();
    cluster
}

#[test]
fn a_new_leader_does_not_remove_a_voter_that_the_majority_needs() {
    let mut cluster = three(24);
    let [first, second, dead] = cluster.roles().unwrap();
    cluster.crash(dead);
    cluster.run_for(Duration::from_secs(1)).unwrap();
    let (now, node) = (cluster.own_time(first), cluster.node_mut(first));
    node.touched = true;
    assert!(node.replica.hand_leadership_over(now, NodeId::new(second)));
    assert!(cluster.run_while(Duration::from_secs(1), |it| it.leader() != Some(second)).unwrap());
    change(&mut cluster, MemberChange::Remove(NodeId::new(first).unwrap()), |_| true);
    cluster.run_for(Duration::from_secs(2)).unwrap();
    assert_eq!(voters(&cluster), Some(vec![1, 2, 3]));
}

#[test]
fn a_voter_that_may_shut_down_does_not_count_for_a_removal() {
    let mut cluster = three(25);
    let [_, other, leaver] = cluster.roles().unwrap();
    let (now, node) = (cluster.own_time(leaver), cluster.node_mut(leaver));
    node.touched = true;
    node.replica.wants_leave(now);
    let waits = |it: &Cluster| it.node(leaver).replica.leaving() != Leaving::Granted;
    assert!(cluster.run_while(Duration::from_secs(1), waits).unwrap());
    cluster.crash(leaver);
    change(&mut cluster, MemberChange::Remove(NodeId::new(other).unwrap()), |_| true);
    cluster.run_for(Duration::from_secs(2)).unwrap();
    assert_eq!(voters(&cluster), Some(vec![1, 2, 3]));
}

#[test]
fn a_dead_learner_is_not_promoted() {
    let (mut cluster, id) = (cluster(26, Mode::Raft), NodeId::new(4).unwrap());
    cluster.restart(4);
    let add = MemberAddress { id, data: address(4), admin: ([10, 0, 1, 4], 9_000).into() };
    change(&mut cluster, MemberChange::Add(add), |it| it.node(4).replica.core().is_some());
    cluster.run_for(Duration::from_secs(1)).unwrap();
    let leader = cluster.leader().unwrap();
    assert_eq!(cluster.status(4).applied, cluster.status(leader).applied);
    cluster.crash(4);
    cluster.run_for(Duration::from_secs(1)).unwrap();
    let now = cluster.own_time(leader);
    let result = cluster.node_mut(leader).replica.wish(now, MemberChange::Promote(id));
    assert_eq!(result, Err(ChangeError::Behind(id)));
}
