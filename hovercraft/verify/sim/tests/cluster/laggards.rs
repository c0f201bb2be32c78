//! Nodes that fell behind the leader's log: only a snapshot brings them back (design, section 4).

use core::time::Duration;

use dataplane::sim::Weather;
use hovercraft::replica::Mode;
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::Cluster;
use hovercraft_sim::knobs::Knobs;

/// Three nodes with logs of 256 entries; node 3 stands still until it is beyond them, under a session's load.
pub(crate) fn behind(seed: u64, mode: Mode, weather: Weather) -> (Cluster, u8) {
    let mut knobs = Knobs::usual(seed, 3, mode);
    knobs.room.log_entries = 256;
    knobs.room.in_system_max = 64;
    let mut cluster = Cluster::new(knobs, weather);
    let leader = cluster.settle().unwrap();
    let laggard = if leader == 3 { 2 } else { 3 };
    cluster.add_client(Habits::USUAL);
    cluster.put_one_by_one(3).unwrap();
    cluster.pause(laggard, cluster.now + Duration::from_secs(4));
    let far = |cluster: &Cluster| {
        let ahead = cluster.leader().map_or(0, |leader| cluster.status(leader).commit.to_wire());
        ahead < 600
    };
    assert!(cluster.run_while(Duration::from_secs(4), far).unwrap(), "the load is too slow");
    (cluster, laggard)
}

pub(crate) fn comes_back(cluster: &mut Cluster, laggard: u8) {
    cluster.run_for(Duration::from_secs(4)).unwrap();
    let leader = cluster.leader().unwrap();
    let ahead = cluster.status(leader).commit.to_wire();
    let behind = |cluster: &Cluster| cluster.status(laggard).applied.to_wire() < ahead;
    assert!(cluster.run_while(Duration::from_secs(6), behind).unwrap(), "it stays behind {ahead}");
    let counters = cluster.node(laggard).replica.counters();
    assert!(counters.snapshots_installed > 0, "{counters:?}");
}

#[test]
fn a_node_behind_the_log_goes_on_from_a_snapshot() {
    for (seed, mode) in [(1, Mode::Hovercraft), (2, Mode::Raft), (3, Mode::Hovercraft)] {
        let (mut cluster, laggard) = behind(seed, mode, Weather::CALM);
        comes_back(&mut cluster, laggard);
    }
}

#[test]
fn hc27f_a_dead_source_costs_less_than_an_election_timeout() {
    let (mut cluster, laggard) = behind(1, Mode::Hovercraft, Weather::CALM);
    let leader = cluster.leader().unwrap();
    cluster.crash(6 - leader - laggard);
    cluster.node_mut(laggard).paused_until = cluster.now;
    cluster.network.set_paused(cluster.endpoint(laggard), false);
    let lacks =
        |cluster: &Cluster| cluster.node(laggard).replica.counters().snapshots_installed == 0;
    assert!(cluster.run_while(hovercraft_sim::node::ELECTION_TIMEOUT.1, lacks).unwrap());
}

/// The client's copy takes at most 17 ms, and a fetched one at least 20 ms.
#[test]
fn answers_that_come_after_the_clients_copy_are_no_sign_of_a_small_mtu() {
    let ms = Duration::from_millis;
    let mut cluster = super::calm(1, Mode::Hovercraft, 3);
    let leader = usize::from(cluster.settle().unwrap());
    // The leader keeps the bodies for an absent follower, so nobody says that it has no such body.
    cluster.network.isolate(cluster.nodes[leader % 3].endpoint);
    cluster.network.set_weather(Weather {
        delay_min: ms(5),
        delay_max: ms(5),
        late_ppm: 300_000,
        late_max: ms(12),
        ..Weather::CALM
    });
    cluster.add_client(Habits {
        reads: 0,
        long_value: 6_000,
        retry_after: ms(200),
        ..Habits::USUAL
    });
    let is_well =
        |cluster: &Cluster| cluster.nodes.iter().all(|it| it.replica.gauges().narrow == 0);
    assert!(!cluster.run_while(ms(40_000), is_well).unwrap(), "a node reports a small MTU");
    let late: u64 = cluster.nodes.iter().map(|it| it.replica.counters().stale_bodies).sum();
    assert!(late > 100, "only {late} answers came late");
}

#[test]
fn a_snapshot_arrives_through_loss_and_disorder() {
    for seed in 10..14 {
        let weather = Weather {
            loss_ppm: 20_000,
            duplicate_ppm: 10_000,
            delay_max: Duration::from_micros(200),
            ..Weather::CALM
        };
        let (mut cluster, laggard) = behind(seed, Mode::Hovercraft, weather);
        comes_back(&mut cluster, laggard);
    }
}

#[test]
fn a_snapshot_that_the_log_overtakes_is_counted_and_got_again() {
    let (mut cluster, laggard) = behind(20, Mode::Hovercraft, Weather::CALM);
    let place = usize::from(laggard - 1);
    while cluster.nodes[place].replica.getting().is_none() {
        cluster.run_for(Duration::from_micros(10)).unwrap();
    }
    assert_eq!(cluster.nodes[place].replica.counters().snapshots_installed, 0, "it is on its way");
    cluster.pause(laggard, cluster.now + Duration::from_secs(4));
    comes_back(&mut cluster, laggard);
    let counters = cluster.nodes[place].replica.counters();
    assert!(counters.snapshots_overtaken > 0 && counters.snapshots_installed > 1, "{counters:?}");
}
