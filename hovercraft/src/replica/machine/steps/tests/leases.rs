//! Aborts under leases (HC29d).

use hovercraft_types::steps::LEASES_FROM;

use super::*;
use crate::replica::machine::leases::LEASE;
use crate::wire::Rollback;

const LEASE_MS: u64 = LEASE.as_secs() * 1_000;

/// Three nodes with leases. The leader is the first one of the result.
fn leased() -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::of_version(LEASES_FROM, 3, Mode::Hovercraft);
    cluster.run(1_100);
    assert!(cluster.nodes.iter().all(|it| it.replica.lease().is_some()));
    let leader = cluster.leader();
    (cluster, [0, 1, 2].map(|it| (leader + it) % 3))
}

/// The leader's fate after it has wished to abort for a while.
fn abort(cluster: &mut Cluster, wish: StepWish) -> Option<StepFate> {
    let leader = cluster.leader();
    cluster.nodes[leader].wish = Some(wish);
    cluster.run(300);
    cluster.nodes[leader].fate
}

fn unconfirmed(cluster: &Cluster, place: usize) -> Option<StepFate> {
    Some(StepFate::Unconfirmed(NodeSet::only(cluster.nodes[place].replica.settings.me)))
}

#[test]
fn hc29_only_a_forced_abort_takes_back_what_an_unheard_node_has_used() {
    let (mut cluster, [_, fast, _]) = leased();
    (cluster.nodes[fast].wish, cluster.nodes[fast].falls_silent) = (None, true);
    cluster.write();
    cluster.run(2 * LEASE_MS);
    assert!(cluster.nodes[fast].has_used);
    assert_eq!(abort(&mut cluster, StepWish::AbortIfConfirmed), unconfirmed(&cluster, fast));
    assert_eq!(abort(&mut cluster, StepWish::Abort), Some(StepFate::Aborted));
}

#[test]
fn hc29_a_node_that_has_long_been_unheard_holds_even_a_short_step() {
    let (mut cluster, [_, fast, _]) = leased();
    (cluster.nodes[fast].wish, cluster.nodes[fast].is_mute) = (None, true);
    cluster.run(LEASE_MS + 1_000);
    cluster.write();
    assert_eq!(abort(&mut cluster, StepWish::AbortIfConfirmed), Some(StepFate::Aborted));
    cluster.nodes[fast].is_mute = false;
    cluster.run(500);
    let fast = &cluster.nodes[fast];
    assert_eq!((fast.fate, fast.has_used), (Some(StepFate::Aborted), false));
}

#[test]
fn hc29_a_node_whose_service_hangs_loses_its_lease_until_it_has_caught_up() {
    let (mut cluster, [_, hung, _]) = leased();
    cluster.nodes[hung].hangs = true;
    cluster.run(LEASE_MS + 3_000);
    cluster.write();
    assert_eq!(abort(&mut cluster, StepWish::AbortIfConfirmed), Some(StepFate::Aborted));
    cluster.nodes[hung].hangs = false;
    cluster.run(1_500);
    let replica = &cluster.nodes[hung].replica;
    assert!(replica.lease().unwrap().until_us > replica.log_time_us(cluster.now));
}

#[test]
fn hc29_a_node_whose_service_lags_briefly_keeps_its_lease() {
    let (mut cluster, [leader, lagging, _]) = leased();
    for _ in 0..8 {
        cluster.nodes[lagging].hangs = true;
        cluster.run(900);
        cluster.nodes[lagging].hangs = false;
        cluster.run(10);
        let [own, other] = [leader, lagging].map(|it| cluster.nodes[it].replica.lease().unwrap());
        assert!(own.until_us.abs_diff(other.until_us) < micros(LEASE) / 2);
    }
}

#[test]
fn hc29_a_short_step_needs_no_verdict_on_an_idle_cluster() {
    let (mut cluster, _) = leased();
    cluster.nodes.iter_mut().for_each(|node| node.wish = None);
    cluster.run(2 * LEASE_MS);
    cluster.write();
    assert!(cluster.nodes.iter().all(|it| it.has_used));
}

#[test]
fn hc29_a_late_promise_allows_the_abort() {
    let (mut cluster, [_, late, _]) = leased();
    cluster.nodes[late].is_mute = true;
    cluster.write();
    assert_eq!(abort(&mut cluster, StepWish::AbortIfConfirmed), unconfirmed(&cluster, late));
    cluster.nodes[late].is_mute = false;
    assert_eq!(abort(&mut cluster, StepWish::AbortIfConfirmed), Some(StepFate::Aborted));
}

#[test]
fn hc29_a_new_leader_aborts_a_confirmed_step_without_the_old_one() {
    let (mut cluster, [leader, ..]) = leased();
    cluster.write();
    cluster.nodes[leader].is_cut_off = true;
    cluster.run(500);
    assert_eq!(abort(&mut cluster, StepWish::AbortIfConfirmed), Some(StepFate::Aborted));
}

#[test]
fn l2_a_restarted_node_promises_nothing_that_its_last_process_may_have_used() {
    for (pause_ms, is_aborted) in [(0, false), (LEASE_MS + 100, true)] {
        let (mut cluster, [_, restarted, _]) = leased();
        cluster.nodes[restarted].replica.inherit_leases();
        cluster.run(pause_ms);
        cluster.write();
        let expected =
            if is_aborted { Some(StepFate::Aborted) } else { unconfirmed(&cluster, restarted) };
        assert_eq!(abort(&mut cluster, StepWish::AbortIfConfirmed), expected);
    }
}

#[test]
fn l2_a_rolled_back_node_promises_nothing_up_to_a_lease_beyond_the_leaders_time() {
    let (mut cluster, [leader, follower, _]) = leased();
    let (now, leader) = (cluster.now, cluster.nodes[leader].replica.core.me());
    let replica = &mut cluster.nodes[follower].replica;
    replica.keep_on_disk(2);
    let ((term, last), until_us) = (replica.log_end(), replica.log_time_us(now) + micros(LEASE));
    for (acknowledged, is_lost) in [(last, false), (last.next(), true)] {
        let (follower, required) = (replica.core.me(), acknowledged);
        let notice = Rollback { term, follower, acknowledged, acknowledged_term: term, required };
        assert!(replica.on_rolled_back(now, leader, notice));
        assert_eq!([until_us, until_us + 1].map(|it| replica.is_inherited(it)), [is_lost, false]);
    }
}

#[test]
fn l3_a_restarted_node_has_no_lease_for_the_entries_on_its_disk() {
    let (mut cluster, [_, restarted, _]) = leased();
    cluster.write();
    let replica = &mut cluster.nodes[restarted].replica;
    let index = replica.dispatch.applied().next();
    let stamp_us = replica.stamp_of(Position::new(index, 0)).unwrap();
    assert!(replica.lease().unwrap().covers(index, stamp_us));
    replica.keep_on_disk(2);
    assert!(!replica.lease().unwrap().covers(index, stamp_us));
}

#[test]
fn l4_a_leader_that_has_missed_ticks_confirms_nothing() {
    let (mut cluster, [leader, ..]) = leased();
    let replica = &mut cluster.nodes[leader].replica;
    replica.miss_leases(replica.log_time_us(cluster.now));
    cluster.write();
    let fate = abort(&mut cluster, StepWish::AbortIfConfirmed);
    assert_eq!(fate, Some(StepFate::Unconfirmed(NodeSet::EMPTY)));
}

#[test]
fn hc29_no_step_is_both_used_and_aborted_whatever_the_speeds_and_failures() {
    let (mut used, mut aborted) = (0, 0);
    for seed in 0..24 {
        let ((mut cluster, _), random) = (leased(), &mut Random::new(seed));
        let odd = random.one_of(&[0, 1, 2]);
        (cluster.nodes[odd].is_mute, cluster.nodes[odd].falls_silent) = (random.percent(50), true);
        cluster.run(random.one_of(&[0, 2_000, 2_900, 4_000]));
        cluster.nodes.iter_mut().for_each(|node| node.wish = Some(StepWish::AbortIfConfirmed));
        cluster.nodes[odd].wish = None;
        cluster.write();
        for _ in 0..10 {
            for node in &mut cluster.nodes {
                node.is_cut_off = random.percent(20);
            }
            cluster.run(random.one_of(&[1, 60, 200]));
        }
        let is_used = cluster.nodes[odd].has_used;
        let is_aborted = cluster.fates().contains(&Some(StepFate::Aborted));
        assert!(!(is_used && is_aborted), "seed {seed}");
        (used, aborted) = (used + u32::from(is_used), aborted + u32::from(is_aborted));
    }
    assert!(used > 0 && aborted > 0, "{used} were used, and {aborted} aborted");
}
