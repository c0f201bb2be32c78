//! The retries of a slow read, ordered or not (design HC5a).

use hovercraft::replier::ReplierPolicy;
use hovercraft_sim::node::ELECTION_TIMEOUT;
use hovercraft_sim_core::node::SlowReads;

use super::*;

const FOREVER: Duration = Duration::from_secs(3_600);
const PATIENT: Habits = Habits { give_up_after: Duration::from_secs(20), ..Habits::USUAL };

/// The client whose reads are slow, and another one of its kind.
const SLOW: usize = 0;
const OTHER: usize = 1;

/// A cluster with both clients. Repliers take turns, and `turn` reads have been answered.
fn serving(knobs: &Knobs, has_read_index: bool, turn: u8) -> Cluster {
    let knobs = Knobs { replier: ReplierPolicy::JbsqRotating, ..knobs.clone() };
    let mut cluster = Cluster::new(knobs, links(0));
    cluster.settle().unwrap();
    for client in [SLOW, OTHER] {
        if has_read_index {
            cluster.add_read_index_client(PATIENT);
        } else {
            cluster.add_client(PATIENT);
        }
        cluster.clients[client].stopping = true;
        cluster.write(client, b"first").unwrap();
    }
    for _ in 0..turn {
        read(&mut cluster, SLOW);
    }
    cluster.wait_for_agreement().unwrap();
    cluster
}

/// Runs a script for both kinds of reads, with several nodes as the first replier.
fn for_each_case(knobs: &Knobs, script: impl Fn(&mut Cluster)) {
    for has_read_index in [false, true] {
        for turn in 0..3 {
            println!("seed {}, ReadIndex {has_read_index}, turn {turn}", knobs.seed);
            script(&mut serving(knobs, has_read_index, turn));
        }
    }
}

fn read(cluster: &mut Cluster, client: usize) -> Duration {
    cluster.clients[client].scan(cluster.now);
    await_reply(cluster, client)
}

fn await_reply(cluster: &mut Cluster, client: usize) -> Duration {
    let (began, before) = (cluster.now, cluster.clients[client].answered());
    cluster.wait_for_client(client).unwrap();
    assert_eq!(cluster.clients[client].answered(), before + 1);
    cluster.now.saturating_sub(began)
}

fn make_slow(cluster: &mut Cluster, time: Duration) {
    let slow = SlowReads::new(cluster.clients[SLOW].own(), time);
    cluster.nodes.iter_mut().for_each(|node| node.slow_reads = Some(slow));
}

/// Returns the node that executes the read.
fn begin_slow_read(cluster: &mut Cluster, time: Duration) -> u8 {
    make_slow(cluster, time);
    cluster.clients[SLOW].scan(cluster.now);
    cluster.wait_for("an execution", |it| executions(it) > 0).unwrap();
    (1..).find(|&node| cluster.node(node).slow_reads.unwrap().begun > 0).unwrap()
}

fn executions(cluster: &Cluster) -> u32 {
    cluster.nodes.iter().filter_map(|node| node.slow_reads).map(|it| it.begun).sum()
}

fn three() -> Knobs {
    Knobs::usual(1, 3, Mode::Hovercraft)
}

#[test]
fn hc5a_a_slow_read_is_executed_by_a_minority() {
    let with_switch = Knobs { switch: true, ..Knobs::usual(2, 3, Mode::Hovercraft) };
    for knobs in
        [three(), with_switch, Knobs::usual(3, 3, Mode::Raft), Knobs::usual(5, 5, Mode::Hovercraft)]
    {
        for_each_case(&knobs, |cluster| {
            begin_slow_read(cluster, ms(500));
            assert!(await_reply(cluster, SLOW) < ms(505));
            cluster.run_for(ms(100)).unwrap();
            assert!(cluster.clients[SLOW].counters().repeated > 2);
            let occupied =
                cluster.nodes.iter().filter(|it| it.slow_reads.unwrap().begun > 0).count();
            assert!(2 * occupied < knobs.nodes.into(), "{occupied}");
            assert!(knobs.nodes > 3 || executions(cluster) == 1);
        });
    }
}

#[test]
fn hc5a_a_read_that_hangs_takes_one_node_despite_loss_and_new_leaders() {
    for knobs in [three(), Knobs::usual(2, 3, Mode::Raft)] {
        for_each_case(&knobs, |cluster| {
            let hung = begin_slow_read(cluster, FOREVER);
            for successor in (1..=3).filter(|&node| node != hung) {
                cluster.set_loss(5);
                cluster.run_for(ms(300)).unwrap();
                cluster.set_loss(0);
                cluster.transfer_to(successor).unwrap();
            }
            cluster.run_for(ms(600)).unwrap();
            cluster.start_write(OTHER, b"second");
            await_reply(cluster, OTHER);
            // Some of these wait behind the read that hangs.
            for _ in 0..4 {
                assert!(read(cluster, OTHER) < ms(35));
            }
            assert_eq!(executions(cluster), 1);
        });
    }
}

#[test]
fn hc5a_a_read_does_not_spread_while_all_services_are_blocked() {
    for_each_case(&three(), |cluster| {
        let until = cluster.now + ms(400);
        cluster.nodes.iter_mut().for_each(|node| node.application_paused_until = until);
        cluster.start_write(OTHER, b"slow");
        cluster.run_for(ms(5)).unwrap();
        begin_slow_read(cluster, FOREVER);
        cluster.run_for(ms(100)).unwrap();
        assert_eq!(executions(cluster), 1);
    });
}

/// A node with one thread is silent until its standby thread takes over.
#[test]
fn hc5a_a_short_silence_of_the_replier_does_not_spread_its_read() {
    for_each_case(&three(), |cluster| {
        let replier = begin_slow_read(cluster, ms(300));
        cluster.pause(replier, cluster.now + ELECTION_TIMEOUT.0 / 3);
        await_reply(cluster, SLOW);
        assert_eq!(executions(cluster), 1);
    });
}

#[test]
fn hc5a_a_read_moves_on_if_its_replier_is_cut_off() {
    for (nodes, limit) in [(3, ms(35) + ELECTION_TIMEOUT.0 / 2), (5, ms(35))] {
        for_each_case(&Knobs::usual(1, nodes, Mode::Hovercraft), |cluster| {
            let replier = begin_slow_read(cluster, ms(1));
            let leads = cluster.leader() == Some(replier);
            cluster.network.isolate(cluster.endpoint(replier));
            let time = await_reply(cluster, SLOW);
            assert!(time < limit + 2 * ELECTION_TIMEOUT.1 * leads.into(), "{time:?}");
            for _ in 0..nodes {
                assert!(read(cluster, OTHER) < ms(35), "a later read waits again");
            }
        });
    }
}

#[test]
fn hc5a_a_lost_reply_costs_one_retry() {
    for_each_case(&three(), |cluster| {
        let replier = begin_slow_read(cluster, Duration::from_micros(100));
        let before = cluster.clients[SLOW].counters().repeated;
        cluster.network.block(cluster.endpoint(replier), cluster.clients[SLOW].endpoint);
        cluster.run_for(Duration::from_micros(300)).unwrap();
        cluster.network.heal();
        await_reply(cluster, SLOW);
        assert_eq!(
            (executions(cluster), cluster.clients[SLOW].counters().repeated - before),
            (2, 1)
        );
    });
}

#[test]
fn hc5a_an_unreplicated_server_queues_one_retry() {
    let mut cluster = Cluster::new(Knobs::usual(1, 1, Mode::Unreplicated), links(0));
    cluster.add_client(Habits { mode: r2p2::client::Mode::Sessionless, ..PATIENT });
    cluster.clients[SLOW].stopping = true;
    let begin = |cluster: &mut Cluster| {
        begin_slow_read(cluster, ms(100));
        Ok(())
    };
    let mut packets = cluster.record((cluster.clients[SLOW].endpoint, 1), begin).unwrap();
    // This client never retries, so the test sets the flag of a retry (wire.md 6).
    packets.iter_mut().for_each(|packet| packet.bytes[29] |= 8);
    for _ in 0..5 {
        cluster.duplicate(1, &packets).unwrap();
    }
    await_reply(&mut cluster, SLOW);
    cluster.run_for(ms(600)).unwrap();
    assert_eq!(executions(&cluster), 2);
}

/// A driver reports a run of quick executions only at its end, so a slow read may seem to wait behind a write.
#[test]
fn hc5a_a_read_behind_a_blocked_write_moves_on_unless_it_has_begun() {
    for (executing, moves_on) in [(0..1, true), (1..2, false)] {
        let mut cluster = serving(&three(), true, 0);
        let [_, follower] = cluster.roles().unwrap();
        let node = cluster.node_mut(follower);
        node.application_paused_until = FOREVER;
        node.replica.set_executing(executing.clone());
        cluster.write(OTHER, b"second").unwrap();
        for _ in 0..3 {
            cluster.clients[SLOW].scan(cluster.now);
            cluster.run_for(ms(1)).unwrap();
        }
        cluster.run_for(ELECTION_TIMEOUT.1).unwrap();
        assert_eq!(cluster.clients[SLOW].is_idle(), moves_on);
    }
}

#[test]
fn hc5a_prompt_members_are_patient_with_a_node_that_has_reported_the_read() {
    for_each_case(&three(), |cluster| {
        for node in &mut cluster.nodes {
            node.replica.expect_prompt_members();
        }
        let replier = begin_slow_read(cluster, ms(200));
        cluster.run_for(ms(35)).unwrap();
        cluster.pause(replier, cluster.now + ms(70));
        await_reply(cluster, SLOW);
        assert_eq!(executions(cluster), 1);
    });
}
