//! Held steps while the log or the command ring is full (E5).

use super::*;
use crate::limits::Limits;

impl Cluster {
    fn assert_all_applied(&self, index: LogIndex) {
        let applied = Vec::from_iter(self.nodes.iter().map(|it| it.replica.dispatch.applied()));
        assert!(applied.iter().all(|&it| it >= index), "{applied:?} are not at {index}");
    }

    /// Appends ordinary ticks until the log has only its reserve.
    fn fill_log(&mut self, leader: usize) {
        let tick = self.nodes[leader].replica.keep_applied();
        while self.nodes[leader].replica.append_verdict(self.now, tick).is_some() {
            self.run(2);
        }
        let (room, reserve) = self.nodes[leader].replica.core.room();
        assert_eq!(room, reserve);
    }
}

#[test]
fn e5_a_verdict_uses_the_reserve_of_a_full_log() {
    for (wish, fate) in
        [(StepWish::Keep, StepFate::Kept), (StepWish::AbortIfConfirmed, StepFate::Aborted)]
    {
        let mut cluster = Cluster::of_version(4, 3, Mode::Hovercraft);
        let leader = cluster.leader();
        cluster.nodes.iter_mut().for_each(|node| node.hangs = true);
        cluster.write();
        cluster.fill_log(leader);
        cluster.nodes.iter_mut().for_each(|node| (node.hangs, node.wish) = (false, Some(wish)));
        cluster.run(500);
        assert_eq!(cluster.fates(), [Some(fate); 3]);
    }
}

#[test]
fn e5_the_reserve_suffices_for_any_number_of_slow_steps() {
    let (mut cluster, [leader, ..]) = Cluster::busy();
    let index = cluster.nodes[leader].replica.dispatch.applied().next();
    cluster.fill_log(leader);
    for number in 0..20 {
        let step = Position::new(index, number);
        let is_kept = (0..20).any(|_| {
            cluster.run(1);
            let replica = &mut cluster.nodes[leader].replica;
            replica.decide_step(cluster.now, step, StepWish::Keep) == StepFate::Kept
        });
        assert!(is_kept, "step {number}");
    }
}

#[test]
fn e5_a_verdict_does_not_wait_for_new_limits() {
    let (mut cluster, [leader, ..]) = Cluster::busy();
    let tick = cluster.nodes[leader].replica.keep_applied();
    for _ in 0..settings().commands_max {
        cluster.nodes[leader].replica.append_verdict(cluster.now, tick).unwrap();
        cluster.run(2);
    }
    let replica = &mut cluster.nodes[leader].replica;
    let old = *replica.dispatch.limits();
    let new = Limits { copies_within: old.copies_within / 2, ..old };
    assert_eq!(replica.change_limits(cluster.now, &new), Ok(false));
    cluster.run(20);
    let replica = &cluster.nodes[leader].replica;
    assert!(!replica.are_limits_in_force(&replica.core), "the full ring delays them");

    let last = replica.core.last_index();
    cluster.nodes.iter_mut().for_each(|node| node.wish = Some(StepWish::Keep));
    cluster.run(100);
    cluster.assert_all_applied(last);
}

#[test]
fn hc29g_a_snapshot_supersedes_a_held_step_even_if_the_ring_is_full() {
    let (mut cluster, [leader, behind, _]) = Cluster::busy();
    cluster.nodes[behind].is_cut_off = true;
    cluster.nodes.iter_mut().for_each(|node| node.wish = Some(StepWish::Keep));
    cluster.write_number(2);
    cluster.run(20);
    let (now, built) = (cluster.now, cluster.nodes[leader].snapshot());
    let node = &mut cluster.nodes[behind];
    assert_eq!(node.fate, Some(StepFate::Undecided));
    while node.replica.dispatch.outstanding() < node.replica.settings.commands_max {
        let to = crate::command::AnswerTo::default();
        node.replica.command(Command::Also(to));
    }
    assert!(node.replica.has_slot_for_install());
    assert_eq!(node.replica.core.install(now, &built.network.head.point), Ok(Installed::Replaced));
    node.replica.take_over(now, built);
    node.replica.drain_core(now, now);
    assert_eq!(node.replica.dispatch.outstanding(), settings().commands_max);
    assert!(!node.replica.has_slot_for_install());
    cluster.run(1);
    assert_eq!(cluster.nodes[behind].fate, Some(StepFate::Superseded));
}
