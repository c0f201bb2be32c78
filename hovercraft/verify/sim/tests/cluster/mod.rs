//! Whole clusters in one process, under a seed (design, section 8).

mod closed;
mod contacts;
mod disasters;
mod encryption;
mod hash_keys;
mod hazards;
mod hints;
mod interrupted;
mod keys;
mod laggards;
mod light;
mod majority;
mod ordered;
mod partial;
mod power;
mod remedies;
mod repairs;
mod replays;
mod restores;
mod returns;
mod rolling;
mod rotation;
mod slow;
mod starvation;
mod successors;
mod switch;
mod upgrade;
mod without_multicast;

use core::time::Duration;

use dataplane::sim::Weather;
use evidence::history::OperationOutcome;
use hovercraft::replica::Mode;
use hovercraft::replier::ReplierPolicy;
use hovercraft_sim::client::{Habits, SimClient};
use hovercraft_sim::cluster::Cluster;
use hovercraft_sim::knobs::Knobs;
use hovercraft_sim::run::run;
use hovercraft_sim_core::steps::ms;
use r2p2::client::Mode as ClientMode;

fn pass(cluster: &mut Cluster, milliseconds: u64) {
    cluster.run_for(ms(milliseconds)).unwrap();
}

/// Ends the load and the bad weather, and waits until every request has ended.
fn stop(cluster: &mut Cluster) {
    cluster.clients.iter_mut().for_each(|client| client.stopping = true);
    cluster.network.set_weather(Weather::CALM);
    pass(cluster, 4_000);
    assert!(cluster.clients.iter().all(SimClient::is_idle));
}

fn calm(seed: u64, mode: Mode, nodes: u8) -> Cluster {
    Cluster::new(Knobs::usual(seed, nodes, mode), Weather::CALM)
}

/// Table 1 of the paper (design, section 2): what the leader receives and sends for each request, under a steady stream with one
/// request per append. News of commits, heartbeats and applied indexes are counted apart.
#[test]
fn the_leader_handles_as_many_messages_per_request_as_table_1_says() {
    for mode in [Mode::Raft, Mode::Hovercraft] {
        for nodes in [3, 5, 7, 9] {
            let n = u64::from(nodes);
            let requests = 20 * n;
            let load = load_of(Knobs::usual(9, nodes, mode), requests);
            let table = Load {
                requests_in: requests,
                acks_in: requests * (n - 1),
                appends_out: requests * (n - 1),
                answers_out: if mode == Mode::Raft { requests } else { requests / n },
                ..Load::default()
            };
            assert_eq!(load, table, "{mode:?}, {nodes} nodes, {requests} requests");
        }
    }
}

/// The same with an aggregator, mode `hovercraft++`: one more node is nothing more to do.
#[test]
fn through_an_aggregator_the_leader_handles_as_many_messages_as_table_1_says() {
    for nodes in [3, 5, 7, 9] {
        let n = u64::from(nodes);
        let requests = 20 * n;
        let knobs = Knobs { switch: true, ..Knobs::usual(9, nodes, Mode::Hovercraft) };
        let load = load_of(knobs, requests);
        let table = Load {
            requests_in: requests,
            // Answers to the few heartbeats that fall into it, which say what no aggregate has said yet.
            acks_in: load.acks_in.min(requests / 10 + n),
            aggregates_in: requests,
            aggregated_out: requests,
            answers_out: requests / n,
            ..Load::default()
        };
        assert_eq!(load, table, "{nodes} nodes, {requests} requests");
    }
}

/// The leader's, for so many requests one after the other, answered in turn as in the paper.
fn load_of(knobs: Knobs, requests: u64) -> Load {
    let knobs = Knobs { replier: ReplierPolicy::JbsqRotating, ..knobs };
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    let leader = usize::from(cluster.settle().unwrap() - 1);
    cluster.add_client(Habits::USUAL);
    cluster.clients[0].stopping = true;
    // The session is open, and the client knows the leader.
    cluster.put_one_by_one(4).unwrap();
    let before = Load::of(&cluster, leader);
    cluster.put_one_by_one(requests).unwrap();
    Load::of(&cluster, leader).since(&before)
}

/// Messages of one node.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct Load {
    requests_in: u64,
    acks_in: u64,
    /// An aggregator's words of a quorum.
    aggregates_in: u64,
    appends_out: u64,
    /// Appends to an aggregator.
    aggregated_out: u64,
    answers_out: u64,
}

impl Load {
    fn of(cluster: &Cluster, node: usize) -> Self {
        let node = &cluster.nodes[node];
        let counters = node.replica.counters();
        Self {
            requests_in: counters.request_packets,
            acks_in: counters.append_acks_received,
            aggregates_in: counters.aggregates_received,
            appends_out: counters.appends_sent,
            aggregated_out: counters.appends_aggregated,
            answers_out: node.application.counters.answers,
        }
    }

    fn since(&self, before: &Self) -> Self {
        Self {
            requests_in: self.requests_in - before.requests_in,
            acks_in: self.acks_in - before.acks_in,
            aggregates_in: self.aggregates_in - before.aggregates_in,
            appends_out: self.appends_out - before.appends_out,
            aggregated_out: self.aggregated_out - before.aggregated_out,
            answers_out: self.answers_out - before.answers_out,
        }
    }
}

/// A 1 MiB reply and a 64 KiB request, in sessions, while every fiftieth packet is lost.
#[test]
fn long_messages_arrive_in_every_mode_though_2_percent_of_packets_are_lost() {
    for mode in [Mode::Unreplicated, Mode::Raft, Mode::Hovercraft] {
        let nodes = if mode == Mode::Unreplicated { 1 } else { 3 };
        let mut cluster = calm(5, mode, nodes);
        if mode != Mode::Unreplicated {
            cluster.settle().unwrap();
        }
        cluster.network.set_weather(Weather { loss_ppm: 20_000, ..Weather::CALM });
        let sessions =
            if mode == Mode::Unreplicated { ClientMode::Sessionless } else { ClientMode::Session };
        cluster.add_client(Habits { mode: sessions, open_max: 32, ..Habits::USUAL });
        let client = &mut cluster.clients[0];
        client.stopping = true;
        let part = vec![b'p'; 64 << 10];
        for key in 0..16u8 {
            client.put(cluster.now, &[key], &part);
        }
        let waits = |cluster: &Cluster| !cluster.clients[0].is_idle();
        assert!(cluster.run_while(Duration::from_secs(20), waits).unwrap());
        cluster.clients[0].scan(cluster.now);
        let waits = |cluster: &Cluster| !cluster.clients[0].is_idle();
        assert!(cluster.run_while(Duration::from_secs(20), waits).unwrap());
        let history = &cluster.clients[0].history;
        let answered =
            history.iter().filter(|operation| operation.outcome == OperationOutcome::Answered);
        let counters = cluster.nodes[0].replica.counters();
        assert_eq!(
            answered.count(),
            17,
            "{mode:?}: {:?} {counters:?}",
            cluster.clients[0].counters()
        );
        let scan = &history.last().unwrap().reply;
        assert!(scan.len() > 1 << 20, "{mode:?}: a reply of {} bytes", scan.len());
        let lost = cluster.network.counters().lost;
        assert!(lost > 10, "{mode:?}: {lost} packets lost");
    }
}

/// The same seed must give the same run, or no failure could be replayed.
#[test]
fn a_seed_decides_everything() {
    for seed in 1_000..1_003 {
        let (first, again) = (run(seed), run(seed));
        assert_eq!((first.trace, first.operations), (again.trace, again.operations), "seed {seed}");
        assert_eq!(first.story, again.story, "seed {seed}");
    }
}

/// In this run, multicast reaches only a node whose service hangs.
#[test]
fn leadership_does_not_return_to_a_service_that_hangs() {
    assert_eq!(run(262_000_207).found, Ok(()));
}

/// In this run, the leader orders requests of an ordered session that has just expired.
#[test]
fn both_paths_leave_the_lane_of_an_ended_session_alone() {
    assert_eq!(run(53_664_338).found, Ok(()));
}

/// A few seeds in the ordinary tests; `cargo xtask sim` runs as many as one likes.
#[test]
fn nothing_breaks_under_weather_and_faults() {
    // In the last one a laggard has no place left to ask for a body, unless it forgets those that came inside appends.
    for seed in [0, 1, 2, 700_237] {
        let outcome = run(seed);
        assert_eq!(outcome.found, Ok(()), "cargo xtask sim --from {seed} --seeds 1");
    }
}
