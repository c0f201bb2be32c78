//! An overload starves no client, also beside a partial fault (design HC20f, HC27c).

use hovercraft_sim::node::ELECTION_TIMEOUT;
use raft_core::ids::LogIndex;

use super::*;

/// A cluster with a scripted client, and its nodes beginning with the leader.
fn serving(knobs: Knobs) -> (Cluster, [u8; 3]) {
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    cluster.settle().unwrap();
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    let roles = cluster.roles().unwrap();
    (cluster, roles)
}

/// Adds a client that offers more writes than the services can execute.
fn overload(cluster: &mut Cluster, service_times: [(u8, Duration); 3]) {
    for (node, time) in service_times {
        cluster.node_mut(node).service_time = time;
    }
    cluster.add_client(Habits { open_max: 100, reads: 0, ..Habits::USUAL });
}

fn block(cluster: &mut Cluster, node: u8) {
    cluster.network.block(cluster.endpoint(node), cluster.clients[0].endpoint);
}

/// The times of so many writes of the scripted client, one after the other. All must be answered.
fn write_times(cluster: &mut Cluster, count: usize) -> Vec<Duration> {
    let time = |_| {
        // Without a pause, each write would take the place that the one before it has freed.
        pass(cluster, 7);
        let (began, before) = (cluster.now, cluster.clients[0].answered());
        cluster.clients[0].put(began, b"key", b"value");
        cluster.wait_for_client(0).unwrap();
        assert_eq!(cluster.clients[0].answered(), before + 1);
        cluster.now.saturating_sub(began)
    };
    (0..count).map(time).collect()
}

fn assert_within(times: &[Duration], timeouts: u32) {
    assert!(times.iter().all(|&time| time < timeouts * ELECTION_TIMEOUT.1), "{times:?}");
}

/// The leader serves the first retry that it gets, once the client's timers have adapted to the queue.
fn assert_few_retries(cluster: &mut Cluster) {
    write_times(cluster, 10);
    let retries = Vec::from_iter((0..30).map(|_| {
        let before = cluster.clients[0].counters().repeated;
        write_times(cluster, 1);
        cluster.clients[0].counters().repeated - before
    }));
    assert_eq!(retries.iter().max(), Some(&1), "{retries:?}");
}

#[test]
fn hc27c_slower_followers_catch_up_for_a_client_that_does_not_hear_the_leader() {
    let (mut cluster, [leader, first, second]) =
        serving(Knobs { bound: 4, ..Knobs::usual(1, 3, Mode::Hovercraft) });
    overload(&mut cluster, [(leader, Duration::ZERO), (first, ms(2)), (second, ms(2))]);
    pass(&mut cluster, 100);
    block(&mut cluster, leader);
    write_times(&mut cluster, 1);
    let before = cluster.clients[1].answered();
    assert_within(&write_times(&mut cluster, 30)[10..], 1);
    assert!(cluster.clients[1].answered() > before, "the other client is not served");
}

#[test]
fn hc27c_a_slow_minority_or_a_hung_majority_sets_no_pace() {
    for hangs in [false, true] {
        let (mut cluster, [leader, first, second]) =
            serving(Knobs { bound: 4, ..Knobs::usual(1, 3, Mode::Hovercraft) });
        [leader, first].into_iter().for_each(|node| block(&mut cluster, node));
        write_times(&mut cluster, 5);
        cluster.add_scripted_client(Habits::USUAL).unwrap();
        cluster.node_mut(second).service_time = ms(50);
        for node in [first, second].into_iter().filter(|_| hangs) {
            cluster.node_mut(node).application_paused_until = cluster.now + ms(60_000);
        }
        (0..100).for_each(|_| cluster.write(1, b"value").unwrap());
        pass(&mut cluster, 1_000);
        let began = cluster.now;
        (0..200).for_each(|_| cluster.write(1, b"value").unwrap());
        assert_within(&[cluster.now.saturating_sub(began)], 3);
    }
}

#[test]
fn hc27c_a_request_waits_for_the_busy_replier_that_its_client_hears() {
    let (mut cluster, roles @ [leader, first, _]) =
        serving(Knobs { bound: 1, ..Knobs::usual(1, 3, Mode::Hovercraft) });
    [leader, first].into_iter().for_each(|node| block(&mut cluster, node));
    write_times(&mut cluster, 5);
    overload(&mut cluster, roles.map(|node| (node, ms(2))));
    pass(&mut cluster, 300);
    assert_within(&write_times(&mut cluster, 30), 1);
}

/// The second follower is as fast as the leader. It stays more than a window and less than an election timeout behind.
#[test]
fn hc27c_outdated_retries_do_not_leave_a_client_with_a_lagging_minority() {
    let (mut cluster, [leader, first, second]) =
        serving(Knobs { bound: 1, ..Knobs::usual(1, 3, Mode::Hovercraft) });
    cluster.clients[0].set_reachability_checks(false);
    block(&mut cluster, leader);
    write_times(&mut cluster, 5);
    cluster.network.unblock(cluster.endpoint(leader), cluster.clients[0].endpoint);
    cluster.clients[0].set_reachability_checks(true);
    block(&mut cluster, first);
    write_times(&mut cluster, 100);
    overload(&mut cluster, [(leader, ms(2)), (first, Duration::ZERO), (second, ms(2))]);
    pass(&mut cluster, 300);
    cluster.node_mut(second).application_paused_until = cluster.now + ms(100);
    pass(&mut cluster, 200);
    assert_within(&write_times(&mut cluster, 30), 1);
}

/// The leader's record of its own progress is capped at that of the followers, so its queue only seems full.
#[test]
fn hc27c_a_request_does_not_wait_for_an_idle_leader() {
    let knobs = Knobs::usual(1, 3, Mode::Hovercraft);
    let (mut cluster, [leader, followers @ ..]) =
        serving(Knobs { bound: 1, replier: ReplierPolicy::JbsqRotating, ..knobs });
    followers.into_iter().for_each(|node| block(&mut cluster, node));
    write_times(&mut cluster, 300);
    let progress = cluster.node(leader).replica.progress(cluster.own_time(leader), LogIndex::ZERO);
    assert_eq!(progress.rerouted_hosts, 1);
    for node in followers {
        cluster.node_mut(node).application_paused_until = cluster.now + ms(200);
    }
    let times = write_times(&mut cluster, 5);
    assert!(times.iter().all(|&time| time < ms(5)), "{times:?}");
}

#[test]
fn hc27c_the_retries_of_a_busy_client_do_not_keep_followers_from_relaying() {
    let mut knobs = Knobs { bound: 1, ..Knobs::usual(1, 3, Mode::Hovercraft) };
    (knobs.room.in_system_max, knobs.room.unordered_max) = (10, 16);
    let (mut cluster, roles @ [leader, ..]) = serving(knobs);
    overload(&mut cluster, roles.map(|node| (node, ms(2))));
    for _ in 0..3 {
        cluster.add_client(Habits { open_max: 100, ..Habits::USUAL });
    }
    pass(&mut cluster, 300);
    cluster.network.partition(cluster.endpoint(leader), cluster.clients[0].endpoint);
    assert_within(&write_times(&mut cluster, 12), 4);
}

#[test]
fn hc27c_an_overloaded_leader_asks_for_a_relay_when_a_client_reports_it() {
    let (mut cluster, roles @ [leader, ..]) = serving(Knobs::usual(1, 3, Mode::Hovercraft));
    overload(&mut cluster, roles.map(|node| (node, ms(5))));
    pass(&mut cluster, 1_000);
    cluster.network.partition(cluster.endpoint(leader), cluster.clients[0].endpoint);
    write_times(&mut cluster, 2);
    let relays = |&node: &u8| {
        let progress = cluster.node(node).replica.progress(cluster.own_time(node), LogIndex::ZERO);
        progress.rerouted_hosts > 0
    };
    assert!(roles[1..].iter().any(relays), "no follower relays the client's requests");
}

#[test]
fn hc20f_a_starved_request_goes_first_while_requests_expire_at_the_leader() {
    let mut knobs = Knobs { bound: 1, ..Knobs::usual(1, 3, Mode::Raft) };
    (knobs.room.in_system_max, knobs.limits.unordered_expiry) = (10, ms(50));
    let weather = Weather { delay_min: ms(3), delay_max: ms(4), ..Weather::CALM };
    let mut cluster = Cluster::new(knobs, weather);
    cluster.settle().unwrap();
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    overload(&mut cluster, [1, 2, 3].map(|node| (node, ms(2))));
    pass(&mut cluster, 500);
    assert_few_retries(&mut cluster);
}

#[test]
fn hc20f_a_starved_request_finds_a_place_in_a_full_unordered_set() {
    let mut knobs = Knobs { bound: 4, ..Knobs::usual(1, 3, Mode::Raft) };
    knobs.room.unordered_max = 12;
    let (mut cluster, roles) = serving(knobs);
    overload(&mut cluster, roles.map(|node| (node, ms(2))));
    pass(&mut cluster, 500);
    assert_few_retries(&mut cluster);
}

#[test]
fn hc20f_a_starved_client_bypasses_a_full_middlebox() {
    let (mut cluster, roles) =
        serving(Knobs { middlebox: Some(4), ..Knobs::usual(1, 3, Mode::Hovercraft) });
    overload(&mut cluster, roles.map(|node| (node, ms(2))));
    pass(&mut cluster, 500);
    assert_within(&write_times(&mut cluster, 30), 1);
    assert!(cluster.clients[0].counters().backed_off > 0, "the middlebox was never full");
    let began = cluster.now;
    cluster.add_client(Habits::USUAL);
    cluster.clients[2].stopping = true;
    cluster.write(2, b"first").unwrap();
    assert_within(&[cluster.now.saturating_sub(began)], 2);
}
