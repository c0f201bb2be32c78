//! The upgrade to the faster body hash, under load (design HC6b, HC14).

use core::time::Duration;

use dataplane::sim::Weather;
use evidence::history::OperationOutcome;
use hovercraft::replica::Mode;
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::Cluster;
use hovercraft_sim::history;
use hovercraft_sim::knobs::Knobs;
use r2p2::client::Mode as ClientMode;

use super::{pass, stop};

/// Upgrades a busy cluster, and checks that every request is answered and executed once.
fn upgraded(seed: u64, mode: Mode, weather: Weather) -> Cluster {
    let mut cluster = Cluster::new(Knobs::usual(seed, 3, mode), Weather::CALM);
    cluster.settle().unwrap();
    let pause = Duration::from_micros(50);
    let busy = Habits { pause, reads: 0, short_answers: true, ..Habits::USUAL };
    cluster.add_client(busy);
    cluster.add_client(Habits { long_value: 6_000, ..busy });
    cluster.add_client(Habits { at_nodes: true, ..busy });
    cluster.add_client(Habits { mode: ClientMode::Plain, open_max: 1, ..busy });
    pass(&mut cluster, 5);
    cluster.network.set_weather(weather);
    pass(&mut cluster, 5);
    cluster.upgrade().unwrap();
    pass(&mut cluster, 30);
    stop(&mut cluster);
    let case = format!("seed {seed}, {mode:?}");
    for node in &cluster.nodes {
        assert_eq!(node.replica.rules().map(|rules| rules.in_force), Some(9), "{case}");
    }
    // A standard client may give up after a loss.
    let clients = if weather.loss_ppm == 0 { &cluster.clients[..] } else { &cluster.clients[..3] };
    let operations = clients.iter().flat_map(|client| &client.history);
    let lost = operations.filter(|it| it.outcome != OperationOutcome::Answered);
    assert_eq!(lost.collect::<Vec<_>>(), Vec::<&_>::new(), "{case}");
    let verdict = history::verdict(&cluster);
    assert!(verdict.answered > 100 && verdict.violations.is_empty(), "{case}: {verdict:?}");
    cluster
}

#[test]
fn hc6b_no_client_retries_because_of_the_switch() {
    let mut recovered = 0;
    for (seed, mode) in (1..=6).zip([Mode::Hovercraft, Mode::Raft].into_iter().cycle()) {
        let cluster = upgraded(seed, mode, Weather::CALM);
        assert!(cluster.clients.iter().all(|it| it.counters().repeated == 0), "seed {seed}");
        recovered +=
            cluster.nodes.iter().map(|it| it.replica.counters().bodies_missed).sum::<u64>();
    }
    assert!(recovered > 0, "no request was hashed differently by two nodes");
}

#[test]
fn hc7f_retries_across_the_switch_get_their_replies() {
    for (seed, mode) in (1..=6).zip([Mode::Hovercraft, Mode::Raft].into_iter().cycle()) {
        upgraded(seed, mode, Weather { loss_ppm: 50_000, ..Weather::CALM });
    }
}
