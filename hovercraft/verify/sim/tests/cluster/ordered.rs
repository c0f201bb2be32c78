//! Ordered sessions (design HC22).

use core::time::Duration;

use dataplane::sim::Weather;
use hovercraft::replica::Mode;
use hovercraft_sim::batch::{Extent, run_those};
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::Cluster;
use hovercraft_sim::knobs::Knobs;
use hovercraft_sim::ordered;

#[test]
fn seeds_with_ordered_sessions_keep_the_order_under_faults() {
    let extent = Extent { from: 380, seeds: 140, threads: 1, failures_max: 1, time_max: None };
    let totals = run_those(&extent, ordered::is_in, |_| {});
    let failures: Vec<_> = totals.failures.iter().map(|(seed, it)| (seed, &it.found)).collect();
    assert!(failures.is_empty(), "{failures:?}");
    for state in ["ordered_requests", "ordered_without_reply", "early_requests_held"] {
        assert!(totals.coverage.of(state) > 0, "{state}");
    }
}

/// The replies that a client with 64 requests in flight gets in 40 ms. Packets take 100 microseconds.
fn answers(knobs: Knobs, reads: u64, loss_ppm: u32) -> u64 {
    let delay = Duration::from_micros(100);
    let weather = Weather { delay_min: delay, delay_max: delay, ..Weather::CALM };
    let mut cluster = Cluster::new(knobs, weather);
    cluster.settle().unwrap();
    cluster.upgrade().unwrap();
    let pause = Duration::from_micros(1);
    let habits = Habits { open_max: 64, reads, pause, short_answers: true, ..Habits::USUAL };
    cluster.add_ordered_client(habits);
    cluster.run_for(Duration::from_millis(5)).unwrap();
    cluster.network.set_weather(Weather { loss_ppm, ..weather });
    let before = cluster.clients[0].answered();
    cluster.run_for(Duration::from_millis(40)).unwrap();
    cluster.check_order().unwrap();
    let totals = cluster.nodes.iter().flat_map(|node| node.replica.totals());
    let skipped: u64 = totals.filter(|it| it.0 == "early_entries_skipped").map(|it| it.1).sum();
    assert_eq!(skipped, 0, "HC22b: the leader appends no request before its predecessor");
    cluster.clients[0].answered() - before
}

#[test]
fn a_lost_packet_stalls_the_session_for_round_trips_and_not_for_timeouts() {
    for (mode, nodes) in [(Mode::Unreplicated, 1), (Mode::Raft, 3), (Mode::Hovercraft, 3)] {
        let [whole, lossy] = [0, 10_000].map(|loss| answers(Knobs::usual(1, nodes, mode), 0, loss));
        assert!(lossy > whole / 4, "{mode:?}: {lossy} of {whole} writes");
    }
    // One read at a time would give 100.
    for (mode, nodes) in [(Mode::Unreplicated, 1), (Mode::Raft, 3)] {
        let reads = answers(Knobs::usual(1, nodes, mode), 100, 10_000);
        assert!(reads > 400, "{mode:?}: {reads} reads");
    }
}
