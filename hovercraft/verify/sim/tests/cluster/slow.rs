//! Elections adapt to disks and links that are slower than the configured timeouts (design HC19f).

use hovercraft::replica::Role;
use raft_core::ids::LogIndex;

use super::power::{judge, with_disks};
use super::*;

/// The longest time that an election may take, in syncs or round trips.
const STEPS_PER_ELECTION: u32 = 12;

fn slow_down(cluster: &mut Cluster, nodes: impl IntoIterator<Item = u8>, sync: Duration) {
    for node in nodes {
        cluster.node_mut(node).disk.as_mut().unwrap().slow_down(sync);
    }
}

fn term(cluster: &Cluster) -> Option<u64> {
    cluster.leader().map(|leader| cluster.status(leader).term.to_wire())
}

/// The leader must stay, and commit entries, for twenty steps of this duration.
fn assert_stable(cluster: &mut Cluster, step: Duration, case: &str) {
    let (leader, before) = (cluster.leader().expect(case), term(cluster));
    let commit = cluster.status(leader).commit;
    cluster.run_for(20 * step).unwrap();
    assert_eq!(term(cluster), before, "{case}");
    assert!(cluster.status(leader).commit.since(commit) >= 4, "{case}");
}

/// Kills the leader, and waits for its successor.
fn fail_over(cluster: &mut Cluster, step: Duration, case: &str) {
    cluster.crash(cluster.leader().unwrap());
    let is_elected = cluster.run_while(step * STEPS_PER_ELECTION, |it| it.leader().is_none());
    assert!(is_elected.unwrap(), "{case}");
}

#[test]
fn equally_slow_disks_cause_no_election_and_allow_one() {
    let cases = [(3, 350), (3, 500), (5, 500), (3, 1_000), (3, 2_000)];
    for (seed, (nodes, sync)) in (1..).zip(cases.repeat(2)) {
        let case = format!("seed {seed}, {nodes} nodes, syncs of {sync} ms");
        let mut cluster = with_disks(seed, nodes, Mode::Hovercraft, 2_000);
        pass(&mut cluster, 300);
        slow_down(&mut cluster, 1..=nodes, ms(sync));
        assert_stable(&mut cluster, ms(sync), &case);
        fail_over(&mut cluster, ms(sync), &case);
        assert_stable(&mut cluster, ms(sync), &case);
        judge(cluster, &case);
    }
}

#[test]
fn a_fast_candidate_waits_for_a_slow_voter() {
    for seed in 1..=6 {
        let case = format!("seed {seed}");
        let mut cluster = with_disks(seed, 3, Mode::Hovercraft, 2_000);
        pass(&mut cluster, 300);
        let [_, slow, _] = cluster.roles().unwrap();
        slow_down(&mut cluster, [slow], ms(500));
        pass(&mut cluster, 300);
        fail_over(&mut cluster, ms(500), &case);
        assert_stable(&mut cluster, ms(500), &case);
        judge(cluster, &case);
    }
}

#[test]
fn a_leader_with_the_only_slow_disk_transfers_leadership_once() {
    let mut cluster = with_disks(1, 3, Mode::Hovercraft, 2_000);
    pass(&mut cluster, 300);
    let (slow, before) = (cluster.leader().unwrap(), term(&cluster).unwrap());
    slow_down(&mut cluster, [slow], ms(1_000));
    pass(&mut cluster, 3_000);
    assert_ne!(cluster.leader(), Some(slow));
    assert_eq!(term(&cluster), Some(before + 1));
}

#[test]
fn hc27b_a_leader_that_is_cut_off_after_slow_votes_reports_a_stall() {
    let mut cluster = with_disks(1, 3, Mode::Hovercraft, 2_000);
    pass(&mut cluster, 300);
    cluster.clients.iter_mut().for_each(|client| client.stopping = true);
    slow_down(&mut cluster, 1..=3, ms(1_000));
    let first = cluster.leader().unwrap();
    cluster.node_mut(first).paused_until = cluster.now + ms(4_000);
    pass(&mut cluster, 15_000);
    let leader = cluster.leader().unwrap();
    let stall = |cluster: &Cluster| {
        cluster.node(leader).replica.progress(cluster.own_time(leader), LogIndex::ZERO).stall
    };
    assert_eq!(stall(&cluster), None);
    cluster.network.isolate(cluster.endpoint(leader));
    pass(&mut cluster, 900);
    assert_eq!(cluster.status(leader).role, Role::Leader, "check-quorum has not waited");
    assert!(stall(&cluster).is_some_and(|(stall, _)| stall.is_stale()));
}

#[test]
fn a_round_trip_above_the_election_timeout_allows_an_election() {
    let round_trip = ms(400);
    for (seed, nodes) in (1..).zip([3, 3, 3, 5, 5, 5]) {
        let case = format!("seed {seed}, {nodes} nodes");
        let mut cluster = calm(seed, Mode::Hovercraft, nodes);
        cluster.settle().unwrap();
        let delay = round_trip / 2;
        cluster.network.set_weather(Weather {
            delay_min: delay,
            delay_max: delay,
            ..Weather::CALM
        });
        cluster.crash(cluster.leader().unwrap());
        cluster.run_for(2 * STEPS_PER_ELECTION * round_trip).unwrap();
        let before = term(&cluster).expect(&case);
        cluster.run_for(20 * round_trip).unwrap();
        assert_eq!(term(&cluster), Some(before), "{case}");
    }
}
