//! Partial faults of the network are routed around within three election timeouts, and without an election (design
//! HC27).

use hovercraft::replica::Progress;
use hovercraft_sim::node::ELECTION_TIMEOUT;
use raft_core::ids::LogIndex;

use super::*;

const AIM: Duration = ELECTION_TIMEOUT.1.saturating_mul(3);

/// Three nodes with a client that has a session, and the nodes beginning with the leader.
fn serving(seed: u64, mode: Mode) -> (Cluster, [u8; 3]) {
    let mut cluster = Cluster::new(Knobs::usual(seed, 3, mode), Weather::CALM);
    cluster.settle().unwrap();
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    let roles = cluster.roles().unwrap();
    (cluster, roles)
}

fn progress(cluster: &Cluster, node: u8) -> Progress {
    cluster.node(node).replica.progress(cluster.own_time(node), LogIndex::ZERO)
}

/// How long a request takes. It must be answered.
fn time(cluster: &mut Cluster, request: impl Fn(&mut SimClient, Duration)) -> Duration {
    let (began, before) = (cluster.now, cluster.clients[0].answered());
    request(&mut cluster.clients[0], began);
    cluster.wait_for_client(0).unwrap();
    assert_eq!(cluster.clients[0].answered(), before + 1);
    cluster.now.saturating_sub(began)
}

#[test]
fn hc27c_a_client_that_the_leader_cannot_reach_is_served_by_the_followers() {
    for (seed, (mode, is_two_way)) in
        (1..).zip([(Mode::Hovercraft, false), (Mode::Hovercraft, true), (Mode::Raft, false)])
    {
        let (mut cluster, [leader, ..]) = serving(seed, mode);
        cluster.start_load().unwrap();
        let (node, client) = (cluster.endpoint(leader), cluster.clients[0].endpoint);
        let term = cluster.status(leader).term;
        cluster.network.block(node, client);
        if is_two_way {
            cluster.network.block(client, node);
        }
        let mut times = vec![time(&mut cluster, SimClient::scan)];
        times.extend(
            (0..40).map(|_| time(&mut cluster, |client, now| client.put(now, b"key", b"value"))),
        );
        assert!(times.iter().sum::<Duration>() <= AIM, "{mode:?}: {times:?}");
        assert!(
            times[20..].iter().all(|&time| time < ms(5)),
            "later requests need retries: {times:?}"
        );
        assert_eq!(
            (cluster.status(leader).term, progress(&cluster, leader).rerouted_hosts),
            (term, 1)
        );
        cluster.clients[1].stopping = true;
        // The client's report may follow its retries by 19 times its retry timeout.
        cluster.run_for(19 * Habits::USUAL.retry_after + 33 * ELECTION_TIMEOUT.1).unwrap();
        assert!((1..=3).all(|node| progress(&cluster, node).rerouted_hosts == 0));
    }
}

#[test]
fn hc27c_a_follower_whose_replies_are_lost_stops_being_chosen() {
    let mut knobs = Knobs::usual(1, 3, Mode::Hovercraft);
    knobs.replier = ReplierPolicy::JbsqRotating;
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    cluster.settle().unwrap();
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    let [leader, follower, _] = cluster.roles().unwrap();
    cluster.network.block(cluster.endpoint(follower), cluster.clients[0].endpoint);
    let [first, later] = [300, 30].map(|count| retries_of_writes(&mut cluster, count));
    assert!(first > 0 && later == 0, "{first}, {later}");
    assert_eq!(progress(&cluster, leader).rerouted_hosts, 1);
}

#[test]
fn hc27c_a_client_that_sends_to_one_node_reports_a_follower_too() {
    let mut knobs = Knobs::usual(1, 3, Mode::Hovercraft);
    knobs.replier = ReplierPolicy::JbsqRotating;
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    cluster.settle().unwrap();
    cluster.add_scripted_client(Habits { at_nodes: true, ..Habits::USUAL }).unwrap();
    let [_, follower, _] = cluster.roles().unwrap();
    cluster.network.block(cluster.endpoint(follower), cluster.clients[0].endpoint);
    let [first, later] = [300, 30].map(|count| retries_of_writes(&mut cluster, count));
    assert!(first > 0 && later == 0, "{first}, {later}");
}

#[test]
fn hc27c_a_client_that_only_reads_reports_a_follower() {
    let knobs = Knobs::usual(1, 3, Mode::Hovercraft);
    let knobs = Knobs { replier: ReplierPolicy::JbsqRotating, ..knobs };
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    cluster.settle().unwrap();
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    let [leader, follower, _] = cluster.roles().unwrap();
    cluster.network.block(cluster.endpoint(follower), cluster.clients[0].endpoint);
    let [first, later] = [60, 600].map(|count| retries_of_reads(&mut cluster, count));
    assert!(first > 0 && later == 0, "{first}, {later}");
    assert_eq!(progress(&cluster, leader).rerouted_hosts, 1);
}

fn retries_of_writes(cluster: &mut Cluster, count: u32) -> u64 {
    let before = cluster.clients[0].counters().repeated;
    for _ in 0..count {
        time(cluster, |client, now| client.put(now, b"key", b"value"));
    }
    cluster.clients[0].counters().repeated - before
}

/// Sends reads, 10 ms apart.
fn retries_of_reads(cluster: &mut Cluster, count: u32) -> u64 {
    let before = cluster.clients[0].counters().repeated;
    for _ in 0..count {
        time(cluster, SimClient::scan);
        pass(cluster, 10);
    }
    cluster.clients[0].counters().repeated - before
}

#[test]
fn hc27c_a_client_finds_the_one_node_of_five_that_it_reaches() {
    for place in 1..5 {
        let mut cluster = calm(1, Mode::Raft, 5);
        cluster.settle().unwrap();
        cluster.add_scripted_client(Habits::USUAL).unwrap();
        let nodes = cluster.roles::<5>().unwrap();
        for node in nodes.into_iter().filter(|&node| node != nodes[place]) {
            cluster.network.partition(cluster.endpoint(node), cluster.clients[0].endpoint);
        }
        let first = time(&mut cluster, SimClient::scan);
        assert!(first <= AIM, "{first:?} to n{}", nodes[place]);
        assert_eq!(retries_of_reads(&mut cluster, 20), 0);
    }
}

#[test]
fn hc27c_a_follower_that_is_not_heard_does_not_offer_to_replace_the_leader() {
    let knobs = Knobs::usual(1, 3, Mode::Hovercraft);
    let knobs = Knobs { replier: ReplierPolicy::JbsqRotating, ..knobs };
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    cluster.settle().unwrap();
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    let [leader, follower, _] = cluster.roles().unwrap();
    for node in [leader, follower] {
        cluster.network.block(cluster.endpoint(node), cluster.clients[0].endpoint);
    }
    let [first, later] = [60, 200].map(|count| retries_of_reads(&mut cluster, count));
    assert!(first > 0 && later == 0, "{first}, {later}");
}

#[test]
fn hc27c_a_dead_voter_leaves_no_detour() {
    let (mut cluster, [leader, follower, _]) = serving(1, Mode::Hovercraft);
    cluster.crash(follower);
    pass(&mut cluster, 1_000);
    // These retries make the client report the dead voter.
    let until = cluster.now + ms(500);
    (1..=3).for_each(|node| cluster.node_mut(node).application_paused_until = until);
    let before = cluster.node(leader).replica.counters().members_told;
    assert!(retries_of_writes(&mut cluster, 1) > 3);
    assert!(cluster.node(leader).replica.counters().members_told >= before + 2);
    for _ in 0..20 {
        retries_of_reads(&mut cluster, 10);
        assert_eq!(progress(&cluster, leader).rerouted_hosts, 0);
    }
}

#[test]
fn hc27c_a_client_of_an_earlier_release_gets_a_detour_from_its_retries() {
    for (seed, (mode, is_two_way)) in
        (1..).zip([(Mode::Hovercraft, false), (Mode::Hovercraft, true), (Mode::Raft, false)])
    {
        let (mut cluster, [leader, ..]) = serving(seed, mode);
        cluster.clients[0].set_reachability_checks(false);
        cluster.start_load().unwrap();
        let (node, client) = (cluster.endpoint(leader), cluster.clients[0].endpoint);
        cluster.network.block(node, client);
        if is_two_way {
            cluster.network.block(client, node);
        }
        assert!(time(&mut cluster, SimClient::scan) <= AIM, "{mode:?}");
        let [_, later] = [20, 20].map(|count| retries_of_writes(&mut cluster, count));
        // In mode `raft`, a follower may answer the retries of writes without the leader.
        assert!(later == 0 || mode == Mode::Raft, "{later} retries");
        cluster.clients[1].stopping = true;
        cluster.run_for(33 * ELECTION_TIMEOUT.1).unwrap();
        assert!((1..=3).all(|node| progress(&cluster, node).rerouted_hosts == 0));
    }
}

#[test]
fn hc27c_an_overloaded_leader_has_a_client_of_an_earlier_release_relayed() {
    let mut knobs = Knobs::usual(1, 3, Mode::Hovercraft);
    knobs.room.in_system_max = 10;
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    cluster.settle().unwrap();
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    cluster.clients[0].set_reachability_checks(false);
    (1..=3).for_each(|node| cluster.node_mut(node).service_time = ms(2));
    cluster.add_client(Habits { open_max: 100, reads: 0, ..Habits::USUAL });
    pass(&mut cluster, 500);
    let [leader, followers @ ..] = cluster.roles::<3>().unwrap();
    let relayed = |it: &Cluster| followers.map(|node| progress(it, node).rerouted_hosts);
    assert_eq!(relayed(&cluster), [0, 0], "the overload alone has caused a relay");
    cluster.network.partition(cluster.endpoint(leader), cluster.clients[0].endpoint);
    time(&mut cluster, |client, now| client.put(now, b"key", b"value"));
    assert!(relayed(&cluster).contains(&1));
}

#[test]
fn hc27c_a_retried_read_is_not_given_to_a_dead_voter() {
    let knobs = Knobs::usual(1, 5, Mode::Hovercraft);
    let knobs = Knobs { replier: ReplierPolicy::Random, bound: 1_024, ..knobs };
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    cluster.settle().unwrap();
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    let [_, first, second, ..] = cluster.roles::<5>().unwrap();
    [first, second].into_iter().for_each(|node| cluster.crash(node));
    pass(&mut cluster, 1_000);
    let retries = Vec::from_iter((0..40).map(|_| {
        let before = cluster.clients[0].counters().repeated;
        time(&mut cluster, SimClient::scan);
        cluster.clients[0].counters().repeated - before
    }));
    // The first check of a retry waits for the dead voters.
    let later = &retries[retries.iter().position(|&it| it > 0).unwrap() + 1..];
    assert_eq!(later.iter().max(), Some(&1), "{retries:?}");
}

#[test]
fn hc20f_a_client_with_one_request_is_served_beside_one_that_fills_the_queue() {
    let mut knobs = Knobs::usual(1, 3, Mode::Hovercraft);
    knobs.room.in_system_max = 10;
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    cluster.settle().unwrap();
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    (1..=3).for_each(|node| cluster.node_mut(node).service_time = ms(2));
    cluster.add_client(Habits { open_max: 100, reads: 0, ..Habits::USUAL });
    pass(&mut cluster, 500);
    let put = |client: &mut SimClient, now| client.put(now, b"key", b"value");
    let times = Vec::from_iter((0..30).map(|_| time(&mut cluster, put)));
    assert!(cluster.clients[0].counters().backed_off > 0, "the queue was never full");
    assert!(times.iter().all(|&time| time < ELECTION_TIMEOUT.1), "{times:?}");
}

#[test]
fn hc12_an_overload_moves_the_leadership_at_most_once_in_ten_timeouts() {
    let mut knobs = Knobs::usual(1, 3, Mode::Raft);
    knobs.room.in_system_max = 10;
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    let leader = cluster.settle().unwrap();
    let before = cluster.status(leader).term.to_wire();
    (1..=3).for_each(|node| cluster.node_mut(node).service_time = ms(2));
    cluster.add_client(Habits { open_max: 100, ..Habits::USUAL });
    cluster.run_for(20 * ELECTION_TIMEOUT.1).unwrap();
    assert!(cluster.clients[0].counters().backed_off > 0, "the queue was never full");
    assert!(cluster.status(leader).term.to_wire() <= before + 2);
}

#[test]
fn hc27d_long_writes_pass_a_small_mtu_before_the_followers() {
    for (seed, mode) in (1..).zip([Mode::Hovercraft, Mode::Raft]) {
        let (mut cluster, [leader, followers @ ..]) = serving(seed, mode);
        let (senders, term) =
            ([cluster.endpoint(leader), cluster.clients[0].endpoint], cluster.status(leader).term);
        for to in followers.map(|node| cluster.endpoint(node)) {
            senders.iter().for_each(|&from| cluster.network.limit_size(from, to, 1_372));
        }
        let put = |client: &mut SimClient, now| client.put(now, b"key", &[7; 5_000]);
        let (first, second) = (time(&mut cluster, put), time(&mut cluster, put));
        assert!(first <= AIM && second < ms(50), "{mode:?}: {first:?}, then {second:?}");
        assert_eq!(
            (cluster.status(leader).term, progress(&cluster, leader).narrow_paths.len()),
            (term, 2)
        );
        cluster.run_for(2 * ELECTION_TIMEOUT.1).unwrap();
        assert_eq!(cluster.node(followers[0]).replica.gauges().narrow, 1);
        cluster.run_for(2 * AIM).unwrap();
        assert_eq!(cluster.status(leader).term, term, "the path counts as blocked");
        cluster.network.heal();
        cluster.run_for(2 * ELECTION_TIMEOUT.1).unwrap();
        assert!(progress(&cluster, leader).narrow_paths.is_empty());
    }
}

#[test]
fn hc27d_a_leader_that_not_even_halves_reach_transfers_leadership_once() {
    for (seed, mode) in (1..).zip([Mode::Hovercraft, Mode::Raft]) {
        let (mut cluster, [leader, followers @ ..]) = serving(seed, mode);
        let senders = followers.map(|node| cluster.endpoint(node));
        for from in senders.into_iter().chain([cluster.clients[0].endpoint]) {
            cluster.network.limit_size(from, cluster.endpoint(leader), 700);
        }
        let term = cluster.status(leader).term;
        let put = |client: &mut SimClient, now| client.put(now, b"key", &[7; 5_000]);
        let first = time(&mut cluster, put);
        assert!(first <= 2 * AIM, "{mode:?}: {first:?}");
        cluster.run_for(4 * AIM).unwrap();
        time(&mut cluster, put);
        let successor = cluster.leader().unwrap();
        assert!(successor != leader && Some(cluster.status(successor).term) == term.next());
    }
}

#[test]
fn hc27d_a_leader_stays_if_only_one_follower_loses_halves() {
    let (mut cluster, [leader, follower, _]) = serving(1, Mode::Raft);
    cluster.network.limit_size(cluster.endpoint(leader), cluster.endpoint(follower), 700);
    let term = cluster.status(leader).term;
    for _ in 0..10 {
        cluster.write(0, &[7; 5_000]).unwrap();
        cluster.run_for(ELECTION_TIMEOUT.1).unwrap();
    }
    assert_eq!((cluster.leader(), cluster.status(leader).term), (Some(leader), term));
}

#[test]
fn hc27d_a_leader_behind_a_blocked_path_yields_although_it_reaches_only_one_follower() {
    for (seed, mode) in (1..).zip([Mode::Hovercraft, Mode::Raft]) {
        let (mut cluster, [leader, near, far]) = serving(seed, mode);
        cluster.network.partition(cluster.endpoint(leader), cluster.endpoint(far));
        for from in [cluster.endpoint(near), cluster.clients[0].endpoint] {
            cluster.network.limit_size(from, cluster.endpoint(leader), 700);
        }
        let took = time(&mut cluster, |client, now| client.put(now, b"key", &[7; 5_000]));
        assert!(took <= 2 * AIM && cluster.leader() == Some(near), "{mode:?}: {took:?}");
    }
}

/// The leader cannot tell this case from the one above. As leader, that follower would stall the cluster for good.
#[test]
fn hc27d_a_leader_stays_if_its_only_follower_sends_no_long_packets() {
    // The follower offers to lead until the third node dies.
    for dies_after in (0..1_500).step_by(35) {
        let (mut cluster, [leader, follower, third]) = serving(1, Mode::Raft);
        cluster.network.limit_size(cluster.endpoint(follower), cluster.endpoint(leader), 300);
        let term = cluster.status(leader).term;
        pass(&mut cluster, dies_after);
        cluster.crash(third);
        cluster.run_for(2 * AIM).unwrap();
        assert_eq!(progress(&cluster, follower).narrow_paths.len(), 1);
        assert_eq!(cluster.status(leader).term, term, "after {dies_after} ms");
    }
}

#[test]
fn hc27d_an_idle_leader_does_not_choose_a_successor_behind_a_blocked_path() {
    for blocked_place in 1..=2 {
        let (mut cluster, nodes) = serving(1, Mode::Raft);
        let [leader, blocked, sound] = [0, blocked_place, 3 - blocked_place].map(|it| nodes[it]);
        for to in [leader, sound].map(|node| cluster.endpoint(node)) {
            cluster.network.limit_size(cluster.endpoint(blocked), to, 300);
        }
        cluster.run_for(AIM + ELECTION_TIMEOUT.1).unwrap();
        assert_eq!(progress(&cluster, leader).tolerated_failures, Some(0));
        let now = cluster.own_time(leader);
        assert!(cluster.node_mut(leader).replica.hand_leadership_over(now, None));
        pass(&mut cluster, 100);
        assert_eq!(cluster.leader(), Some(sound));
    }
}

#[test]
fn hc27d_a_follower_behind_a_blocked_path_makes_the_other_one_indispensable() {
    for is_receiver in [false, true] {
        let (mut cluster, [leader, blocked, _]) = serving(1, Mode::Hovercraft);
        let (from, to) = if is_receiver { (leader, blocked) } else { (blocked, leader) };
        cluster.network.limit_size(cluster.endpoint(from), cluster.endpoint(to), 300);
        cluster.run_for(AIM + ELECTION_TIMEOUT.1).unwrap();
        let dispensable = progress(&cluster, leader).dispensable;
        assert_eq!(Vec::from_iter(dispensable.iter().map(|id| id.number())), [blocked]);
    }
}

#[test]
fn hc27_random_loss_causes_no_narrow_path_and_no_stall() {
    let (mut cluster, _) = serving(1, Mode::Raft);
    cluster.set_loss(5);
    for _ in 0..100 {
        cluster.write(0, &[7; 3_000]).unwrap();
        cluster.run_for(ms(50)).unwrap();
        for report in (1..=3).map(|node| progress(&cluster, node)) {
            assert!(report.narrow_paths.is_empty() && report.stall.is_none(), "{report:?}");
        }
    }
}

#[test]
fn hc27e_a_leader_that_can_send_only_heartbeats_is_replaced_once() {
    let (mut cluster, [leader, followers @ ..]) = serving(1, Mode::Raft);
    for to in followers.map(|node| cluster.endpoint(node)) {
        cluster.network.limit_size(cluster.endpoint(leader), to, 300);
    }
    let put = |client: &mut SimClient, now| client.put(now, b"key", &[7; 500]);
    let first = time(&mut cluster, put);
    let successor = cluster.leader().unwrap();
    assert!(successor != leader && first <= AIM + ELECTION_TIMEOUT.1, "{first:?}");
    let term = cluster.status(successor).term;
    cluster.run_for(4 * AIM).unwrap();
    time(&mut cluster, put);
    assert_eq!(cluster.status(successor).term, term);
}

#[test]
fn hc27e_such_a_leader_is_not_elected_again_when_votes_are_lost() {
    for seed in 1..=40 {
        let (mut cluster, [leader, followers @ ..]) = serving(seed, Mode::Raft);
        let term = cluster.status(leader).term;
        for to in followers.map(|node| cluster.endpoint(node)) {
            cluster.network.limit_size(cluster.endpoint(leader), to, 300);
        }
        cluster.start_write(0, &[7; 500]);
        pass(&mut cluster, 100);
        cluster.set_loss(10);
        let is_replaced = |it: &Cluster| it.leader().is_some_and(|new| it.status(new).term > term);
        assert!(cluster.run_while(4 * AIM, |it| !is_replaced(it)).unwrap(), "seed {seed}");
        assert_ne!(cluster.leader(), Some(leader), "seed {seed}");
    }
}

#[test]
fn hc27b_the_last_node_whose_service_runs_may_not_stop() {
    let (mut cluster, [leader, followers @ ..]) = serving(1, Mode::Hovercraft);
    for node in followers {
        cluster.node_mut(node).application_paused_until = cluster.now + 10 * AIM;
    }
    cluster.write(0, b"value").unwrap();
    cluster.run_for(AIM).unwrap();
    let report = progress(&cluster, leader);
    assert_eq!((report.counted, report.tolerated_failures), (Some(report.voters), Some(0)));
    assert_eq!(report.dispensable.len(), 2);
    assert!(!report.dispensable.contains(cluster.node(leader).id));
}
