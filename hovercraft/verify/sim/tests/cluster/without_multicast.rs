//! Without multicast, short requests go only to the leader, and travel on inside its appends (design HC6e).

use hovercraft_sim::batch::{Extent, run_those};
use hovercraft_sim_core::without_multicast::{FIRST_SEED, is_in};

use super::*;

/// A client of an earlier release, which sends a copy of each request to every node.
const COPIES: Habits = Habits { copies: true, ..Habits::USUAL };

fn serving(mode: Mode, habits: Habits) -> Cluster {
    let mut cluster = calm(FIRST_SEED, mode, 3);
    cluster.settle().unwrap();
    cluster.add_scripted_client(habits).unwrap();
    cluster.put_one_by_one(4).unwrap();
    cluster
}

/// A counter's sum over all nodes.
fn total(cluster: &Cluster, name: &str) -> u64 {
    let totals = cluster.nodes.iter().flat_map(|node| node.replica.totals());
    totals.filter(|it| it.0 == name).map(|it| it.1).sum()
}

/// The request packets that the nodes receive for one write of this many bytes, and the time that it takes.
fn write(cluster: &mut Cluster, len: usize) -> (u64, Duration) {
    let (before, began) = (total(cluster, "request_packets"), cluster.now);
    cluster.write(0, &vec![7; len]).unwrap();
    (total(cluster, "request_packets") - before, cluster.now.saturating_sub(began))
}

/// The packets that the nodes and 64 clients receive for each write, in hundredths. The clients write at the same time.
fn packets_per_write(mode: Mode, habits: Habits) -> u64 {
    let (mut cluster, clients, rounds) = (serving(mode, habits), 64, 10);
    (1..clients).for_each(|_| cluster.add_scripted_client(habits).unwrap());
    let round = |cluster: &mut Cluster| {
        (0..clients).for_each(|client| cluster.start_write(client, &[7; 24]));
        (0..clients).for_each(|client| cluster.wait_for_client(client).unwrap());
    };
    round(&mut cluster);
    let (before, writes) = (total(&cluster, "packets"), rounds * clients as u64);
    (0..rounds).for_each(|_| round(&mut cluster));
    100 * (total(&cluster, "packets") - before + writes) / writes
}

#[test]
fn a_short_write_needs_about_as_few_packets_as_in_mode_raft() {
    let raft = packets_per_write(Mode::Raft, Habits::USUAL);
    let (short, copies) = (Habits::USUAL, COPIES);
    let [short, copies] = [short, copies].map(|it| packets_per_write(Mode::Hovercraft, it));
    assert!(short <= raft + 20 && short <= 280, "{short} against {raft}");
    assert!(copies >= short + 190, "{copies} against {short}");
}

#[test]
fn the_length_of_each_request_decides_where_it_goes() {
    let cluster = &mut serving(Mode::Hovercraft, Habits::USUAL);
    assert_eq!([200, 300, 8].map(|len| write(cluster, len).0), [1, 3, 1]);
    assert_eq!(total(cluster, "bodies_missed"), 0);
}

#[test]
fn a_client_follows_a_new_leader_without_a_retry() {
    let cluster = &mut serving(Mode::Hovercraft, Habits::USUAL);
    let [_, follower, _] = cluster.roles().unwrap();
    cluster.transfer_to(follower).unwrap();
    pass(cluster, 5);
    assert_eq!(write(cluster, 8).0, 1);
    assert_eq!(cluster.clients[0].counters().repeated, 0);
}

#[test]
fn a_client_that_is_cut_off_from_the_leader_returns_to_copies_and_back() {
    let cluster = &mut serving(Mode::Hovercraft, Habits::USUAL);
    let [leader, ..] = cluster.roles::<3>().unwrap();
    cluster.start_load().unwrap();
    cluster.network.partition(cluster.endpoint(leader), cluster.clients[0].endpoint);
    let times = Vec::from_iter((0..30).map(|_| write(cluster, 8).1));
    assert!(times[10..].iter().all(|&time| time < ms(5)), "{times:?}");

    cluster.clients[1].stopping = true;
    cluster.network.heal();
    pass(cluster, 3_000);
    assert_eq!(write(cluster, 8).0, 1);
}

#[test]
fn seeds_without_multicast_pass_all_checks() {
    let extent =
        Extent { from: FIRST_SEED, seeds: 48, threads: 1, failures_max: 1, time_max: None };
    let totals = run_those(&extent, |seed| is_in(&Knobs::draw(seed).0), |_| {});
    let failures: Vec<_> = totals.failures.iter().map(|(seed, it)| (seed, &it.found)).collect();
    assert!(failures.is_empty(), "{failures:?}");
    assert!(totals.coverage.of("elections_under_load") > 0);
}
