//! Nodes stopped and started again one after the other, as operators and their tools do: nobody forgets too much (design HC11e).

use core::time::Duration;

use dataplane::sim::Weather;
use hovercraft::replica::{Leaving, Mode};
use hovercraft_health::of_replica;
use hovercraft_health::shutdown::Event;
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::Cluster;
use hovercraft_sim::history;
use hovercraft_sim::knobs::Knobs;

use super::contacts;
use super::ms;

/// Packets take so long, each way.
fn far(delay: Duration) -> Weather {
    Weather { delay_min: delay, delay_max: delay + Duration::from_micros(100), ..Weather::CALM }
}

/// Everybody is asked to end, again and again, before anybody can be back.
fn restart_everybody(seed: u64, nodes: u8, mode: Mode, delay: Duration, apart: Duration) {
    let case = format!("seed {seed}, {nodes} nodes, {mode:?}, {delay:?} away, {apart:?} apart");
    let mut cluster = Cluster::new(Knobs::usual(seed, nodes, mode), far(delay));
    cluster.settle().unwrap();
    let id = cluster.status(1).cluster_id;
    cluster.add_client(Habits { pause: ms(5), ..Habits::USUAL });
    for _ in 0..3 {
        cluster.stop_all(apart, ms(20));
        let under_way = |cluster: &Cluster| !cluster.are_stops_over();
        let over = cluster.run_while(ms(3_000) * nodes.into(), under_way).unwrap();
        let stand = |node| format!("\n  {:?}", cluster.status(node));
        assert!(over, "{case}{}", (1..=nodes).map(stand).collect::<String>());
    }
    cluster.clients[0].stopping = true;
    let waits = |cluster: &Cluster| !cluster.clients[0].is_idle();
    assert!(cluster.run_while(ms(10_000), waits).unwrap(), "{case}");
    let verdict = history::verdict(&cluster);
    let bad = (verdict.acknowledged_lost, verdict.executed_twice, verdict.violations.len());
    assert!(verdict.answered > 100 && bad == (0, 0, 0), "{case}: {verdict:?}");
    for node in 1..=nodes {
        assert_eq!(cluster.nodes[usize::from(node - 1)].lives, 3, "{case}: n{node}");
        let born = cluster.node(node).replica.counters().births;
        let joined = cluster.status(node).cluster_id;
        assert!(
            born == 0 && (joined == id || joined == 0),
            "{case}: n{node} is in another cluster"
        );
    }
}

#[test]
fn hc11e_all_nodes_are_restarted_and_nothing_is_lost() {
    let mut seed = 100;
    for (nodes, mode) in [(3, Mode::Hovercraft), (5, Mode::Hovercraft), (3, Mode::Raft)] {
        for (delay, apart) in [(0, 0), (5, 100), (25, 0), (50, 100)] {
            seed += 1;
            restart_everybody(seed, nodes, mode, ms(delay), ms(apart));
        }
    }
}

/// A node is asked to end.
fn ask_to_end(cluster: &mut Cluster, node: u8) {
    let now = cluster.own_time(node);
    let node = cluster.node_mut(node);
    node.replica.wants_leave(now);
    node.touched = true;
}

fn leaves_soon(cluster: &mut Cluster, node: u8) {
    let waits = |cluster: &Cluster| cluster.status(node).leaving != Leaving::Granted;
    assert!(cluster.run_while(ms(200), waits).unwrap(), "{:?}", cluster.status(node));
}

/// HC13: what a leader said to one member is recorded, and comes to another one that waits.
#[test]
fn hc11e_a_leave_ends_only_who_asked() {
    let mut cluster = Cluster::new(Knobs::usual(7, 3, Mode::Hovercraft), Weather::CALM);
    let leader = cluster.settle().unwrap();
    let (first, second) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.recorded = Some(Vec::new());
    ask_to_end(&mut cluster, first);
    leaves_soon(&mut cluster, first);
    ask_to_end(&mut cluster, second);
    for recorded in cluster.recorded.take().unwrap() {
        if recorded.place == usize::from(first - 1) {
            cluster.replay(second, &recorded);
        }
    }
    cluster.run_for(ms(1_000)).unwrap();
    let id = cluster.status(first).id;
    assert_eq!(cluster.status(second).leaving, Leaving::Waits(Some(id)));
}

/// Its own log need not say so.
#[test]
fn hc11e_nobody_misses_a_member_that_was_removed() {
    let mut cluster = contacts::cluster(43, Mode::Hovercraft);
    let removed = cluster.leader().unwrap() % 3 + 1;
    contacts::remove(&mut cluster, removed);
    cluster.run_for(ms(1_000)).unwrap();
    ask_to_end(&mut cluster, removed);
    leaves_soon(&mut cluster, removed);
}

/// The leader wants to stop, and its successors are too slow for the load. Each would return leadership to it (HC12).
#[test]
fn hc11e_the_fastest_node_of_an_overloaded_cluster_can_stop() {
    for seed in 1..=3 {
        let mut knobs = Knobs::usual(seed, 3, Mode::Hovercraft);
        knobs.room.in_system_max = 10;
        let mut cluster = Cluster::new(knobs, Weather::CALM);
        let fastest = cluster.settle().unwrap();
        cluster.add_client(Habits { open_max: 32, reads: 0, ..Habits::USUAL });
        cluster.run_for(ms(20)).unwrap();
        let (term, end) = (cluster.status(fastest).term, cluster.now + ms(1_500));
        ask_to_end(&mut cluster, fastest);
        while cluster.status(fastest).leaving != Leaving::Granted {
            assert!(cluster.now < end, "seed {seed}: {:?}", cluster.status(fastest));
            for node in cluster.nodes.iter_mut().filter(|node| node.id.number() != fastest) {
                node.application_paused_until = cluster.now + ms(19);
            }
            cluster.run_for(ms(20)).unwrap();
        }
        assert_eq!(Some(cluster.status(fastest).term), term.next(), "seed {seed}");
    }
}

/// Longer than these tests.
const NEVER: Duration = Duration::from_secs(3_600);

/// Three nodes whose leader has led for long enough to transfer leadership. Returns their IDs, the leader's first.
fn serving(seed: u64) -> (Cluster, [u8; 3]) {
    let mut cluster = Cluster::new(Knobs::usual(seed, 3, Mode::Hovercraft), Weather::CALM);
    let leader = cluster.settle().unwrap();
    cluster.add_client(Habits { pause: ms(50), ..Habits::USUAL });
    cluster.run_for(ms(500)).unwrap();
    (cluster, [leader, leader % 3 + 1, (leader + 1) % 3 + 1])
}

fn exits_within(cluster: &mut Cluster, node: u8, limit: Duration) -> bool {
    cluster.run_while(limit, |cluster| cluster.node(node).alive).unwrap()
}

#[test]
fn hc11e_a_node_that_waits_serves_on_and_says_so() {
    let (mut cluster, [leader, first, second]) = serving(1);
    let missing = cluster.status(first).id;
    cluster.stop(first, NEVER);
    assert!(exits_within(&mut cluster, first, ms(200)));
    cluster.stop_within(second, ms(6_000), NEVER);
    assert!(!exits_within(&mut cluster, second, ms(5_000)));
    let report = of_replica::status(&cluster.status(second), None);
    assert_eq!((report.leaving, report.leaves_after), (true, Some(first)));
    let answered = history::verdict(&cluster).answered;
    assert!(!exits_within(&mut cluster, second, ms(990)));
    assert!(history::verdict(&cluster).answered > answered);
    assert!(exits_within(&mut cluster, second, ms(100)));
    let events = cluster.shutdown_events(second);
    let expired = Event::Expired { missing: Some(missing) };
    assert!(events.ends_with(&[Event::WaitingFor(missing), expired]), "{events:?}");
    assert!(cluster.node(leader).alive);
}

#[test]
fn hc11e_a_leader_steps_down_before_it_gets_permission() {
    let (mut cluster, [leader, ..]) = serving(2);
    cluster.stop_within(leader, ms(8_000), NEVER);
    assert!(exits_within(&mut cluster, leader, ms(300)));
    let events = cluster.shutdown_events(leader);
    assert!(
        matches!(events[..], [Event::Waiting, .., Event::SteppedDown, Event::Granted { .. }]),
        "{events:?}"
    );
    assert!(cluster.leader().is_some());
}

#[test]
fn without_a_wait_a_leader_transfers_leadership_and_a_follower_exits() {
    let (mut cluster, [leader, ..]) = serving(3);
    cluster.stop_within(leader, Duration::ZERO, NEVER);
    assert!(exits_within(&mut cluster, leader, ms(50)));
    let events = cluster.shutdown_events(leader);
    assert!(matches!(events[..], [Event::Transferring, Event::Transferred { .. }]), "{events:?}");
    cluster.run_for(ms(20)).unwrap();
    let follower = 6 - leader - cluster.leader().unwrap();
    cluster.stop_within(follower, Duration::ZERO, NEVER);
    assert!(exits_within(&mut cluster, follower, ms(50)));
}

#[test]
fn a_leader_that_the_cluster_needs_warns_and_transfers_leadership_after_the_wait() {
    let (mut cluster, [leader, dead, successor]) = serving(4);
    cluster.crash(dead);
    cluster.run_for(ms(1_000)).unwrap();
    cluster.stop_within(leader, ms(2_000), NEVER);
    assert!(!exits_within(&mut cluster, leader, ms(1_990)));
    assert!(exits_within(&mut cluster, leader, ms(100)));
    let events = cluster.shutdown_events(leader);
    let [Event::Needed { counted, .. }, .., Event::Expired { .. }, _, Event::Transferred { .. }] =
        &events[..]
    else {
        panic!("{events:?}")
    };
    assert!(counted.contains(&successor) && !counted.contains(&dead), "{counted:?}");
}
