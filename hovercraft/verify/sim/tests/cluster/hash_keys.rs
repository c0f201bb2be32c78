//! The hash key of protocol level 8, and its replacement by the upgrade and by rotations (design HC6b).

use dataplane::sim::Weather;
use evidence::history::OperationOutcome;
use hovercraft::audit::Decided;
use hovercraft::entry::{EntryKind, Request};
use hovercraft::replica::{Arrival, Mode, Replica};
use hovercraft::wire::keys::DerivedHasher;
use hovercraft::wire::{
    BodyHashKey, ClusterKeys, Encoder, Head, KeyCheck, PACKET_MAX, WrappedHashKey, body_hash,
};
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::{Cluster, Recorded, address};
use hovercraft_sim::history;
use hovercraft_sim::knobs::Knobs;
use hovercraft_sim::node::CLUSTER_KEY as OLD;
use hovercraft_sim_core::disk::DiskKnobs;
use hovercraft_sim_core::random::Random;
use hovercraft_sim_core::steps::{PLAIN, ms};
use r2p2::client::Mode as ClientMode;
use raft_core::entry::{Entry, Payload};
use raft_core::message::Append;

use super::closed::total;
use super::{pass, stop};

type Key = [u8; 32];

const NEW: Key = [8; 32];
const NEWER: Key = [9; 32];
const MODES: [Mode; 2] = [Mode::Hovercraft, Mode::Raft];
const DISK: DiskKnobs = DiskKnobs { latency: ms(1), snapshot_after: 64 << 10 };

fn hash_key(cluster: &Cluster, node: u8) -> Option<WrappedHashKey> {
    Some(cluster.node(node).replica.core()?.committed_configuration().data.wrapped_hash_key)
}

/// Whether every running node has committed a hash key that is derived from `key`.
fn is_derived_from(cluster: &Cluster, key: &Key) -> bool {
    let is_it = |it: WrappedHashKey| it.under == KeyCheck::of(key) && it.derived_since().is_some();
    (1..=3).all(|node| !cluster.node(node).alive || hash_key(cluster, node).is_some_and(is_it))
}

fn keys(cluster: &Cluster, first: Key, second: Option<Key>) -> ClusterKeys {
    let encryption = cluster.node(1).replica.encryption();
    ClusterKeys::listed(Some(first), second.map(Some), encryption)
}

fn reload(cluster: &mut Cluster, first: Key, second: Option<Key>) {
    let keys = keys(cluster, first, second);
    for node in 1..=3 {
        if cluster.node(node).alive {
            cluster.reload(node, &keys);
        }
    }
}

fn wait_for_key(cluster: &mut Cluster, key: &Key) {
    cluster.wait_for("a derived hash key", |it| is_derived_from(it, key)).unwrap();
}

fn rotate(cluster: &mut Cluster, old: Key, new: Key) {
    reload(cluster, new, Some(old));
    wait_for_key(cluster, &new);
    reload(cluster, new, None);
}

fn upgraded(knobs: Knobs) -> Cluster {
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    cluster.settle().unwrap();
    pass(&mut cluster, 100);
    cluster.upgrade().unwrap();
    wait_for_key(&mut cluster, &OLD);
    cluster
}

fn check_history(cluster: &mut Cluster, case: &str) {
    stop(cluster);
    cluster.wait_for_agreement().unwrap_or_else(|it| panic!("{case}: {it:?}"));
    let verdict = history::verdict(cluster);
    assert!(verdict.answered > 100 && verdict.violations.is_empty(), "{case}: {verdict:?}");
    assert_eq!(total(cluster, "shared_sessions"), 0, "{case}: a retry counts as another body");
}

#[test]
fn j2_a_rotation_under_load_costs_no_retry_and_no_recovery() {
    for mode in MODES {
        let mut cluster = upgraded(Knobs::usual(41, 3, mode));
        reload(&mut cluster, NEW, Some(OLD));
        pass(&mut cluster, 850);
        let busy = Habits { pause: ms(1) / 20, reads: 0, short_answers: true, ..Habits::USUAL };
        cluster.add_client(busy);
        cluster.add_ordered_client(busy);
        cluster.add_client(Habits { mode: ClientMode::Plain, open_max: 1, ..busy });
        wait_for_key(&mut cluster, &NEW);
        pass(&mut cluster, 10);
        check_history(&mut cluster, &format!("{mode:?}"));
        let history = cluster.clients.iter().flat_map(|it| &it.history);
        assert!(history.into_iter().all(|it| it.outcome == OperationOutcome::Answered));
        assert!(cluster.clients.iter().all(|it| it.counters().repeated == 0), "{mode:?}");
        assert_eq!(total(&cluster, "bodies_missed"), 0, "{mode:?}");
    }
}

/// Whether a copy of a follower takes an authentic append whose entry has this hash of its body.
fn takes_entry(cluster: &mut Cluster, hash: impl Fn(&Request, &[u8]) -> u64) -> bool {
    let [leader, follower] = cluster.roles().unwrap();
    let mut replica = Replica::clone(&cluster.node(follower).replica);
    let core = cluster.node(leader).replica.core().unwrap();
    let (term, last) = (core.term(), core.last_index());
    let Payload::Command(model) = core.entry(last).unwrap().payload else { panic!("no request") };
    let mut request = Request { len: 4, ..model };
    request.id.number += 1;
    request.hash = hash(&request, b"body");
    let append = Append {
        epoch: core.configuration().epoch,
        term,
        previous_index: last,
        previous_term: term,
        first_of_term: core.first_of_term().unwrap(),
        count: 1,
        ..Append::default()
    };
    let head = Head { sender: core.me(), cluster_id: replica.cluster_id(), ..Head::default() };
    let (encoder, mut packet) = (Encoder::new(cluster.node(leader).mac.clone()), [0; PACKET_MAX]);
    let mut writer = encoder.append(&mut packet, &head, &append);
    writer.entry(&Entry { term, payload: Payload::Command(request) });
    assert!(writer.body(0, b"body"));
    let (len, now) = (writer.finish(), cluster.own_time(follower));
    let (from, bytes) = (address(leader), &packet[..len]);
    replica.receive(now, &Arrival { from, group: false, not_before: now, bytes });
    replica.status().last > last
}

#[test]
fn b2_a_new_entry_is_accepted_only_under_the_new_key_and_its_own_id() {
    let mut cluster = upgraded(Knobs::usual(42, 3, Mode::Raft));
    let id = cluster.status(1).cluster_id;
    let hasher = |cluster: &Cluster, key| {
        DerivedHasher::new(key, id, hash_key(cluster, 1).unwrap().derived_since().unwrap())
    };
    let old = hasher(&cluster, &OLD);
    reload(&mut cluster, NEW, Some(OLD));
    wait_for_key(&mut cluster, &NEW);
    let new = hasher(&cluster, &NEW);
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    let cluster = &mut cluster;
    assert!(takes_entry(cluster, |it, body| new.hash(it.id.session, it.id.number, body)));
    assert!(!takes_entry(cluster, |it, body| new.hash(it.id.session, it.id.number - 1, body)));
    assert!(!takes_entry(cluster, |it, body| old.hash(it.id.session, it.id.number, body)));
    assert!(!takes_entry(cluster, |_, body| body_hash(&BodyHashKey::at_birth(&OLD, id), body)));
}

fn executed_writes(cluster: &Cluster, node: u8) -> usize {
    let audit = cluster.node(node).replica.audit().iter();
    let executed = audit.filter(|it| it.decided == Decided::Executed).filter_map(|it| it.request);
    executed.filter(|it| it.kind == EntryKind::Write).count()
}

/// Writes once, and returns the request as the leader received it.
fn recorded_write(cluster: &mut Cluster, leader: u8) -> Recorded {
    cluster.recorded = Some(Vec::new());
    cluster.write(0, b"once").unwrap();
    let mut packets = cluster.recorded.take().unwrap().into_iter();
    packets.find(|it| it.place + 1 == usize::from(leader) && it.bytes[2] >> 4 == 0).unwrap()
}

/// The retry comes within the deduplication window, but after the upgrade and a rotation have both replaced the key.
#[test]
fn b3_b4_a_retry_after_two_changes_gets_its_reply_and_is_not_executed_again() {
    for mode in [ClientMode::Sessionless, ClientMode::Session] {
        let mut knobs = Knobs::usual(43, 3, Mode::Raft);
        knobs.limits.plain_window = ms(3_000);
        let mut cluster = Cluster::new(knobs, Weather::CALM);
        let leader = cluster.settle().unwrap();
        cluster.add_scripted_client(Habits { mode, ..Habits::USUAL }).unwrap();
        let mut requests = vec![recorded_write(&mut cluster, leader)];
        cluster.upgrade().unwrap();
        wait_for_key(&mut cluster, &OLD);
        if mode == ClientMode::Sessionless {
            requests.push(recorded_write(&mut cluster, leader));
        }
        rotate(&mut cluster, OLD, NEW);
        let repeated =
            |it: &Cluster| total(it, "repetitions_answered") + total(it, "repetitions_applied");
        for request in requests {
            let before = (executed_writes(&cluster, leader), repeated(&cluster));
            cluster.duplicate(leader, &[request]).unwrap();
            pass(&mut cluster, 10);
            assert_eq!(executed_writes(&cluster, leader), before.0, "{mode:?}");
            assert!(repeated(&cluster) > before.1, "{mode:?}");
        }
    }
}

#[test]
fn hc7f_another_body_under_a_used_number_is_refused_after_a_rotation() {
    let mut cluster = upgraded(Knobs::usual(44, 3, Mode::Raft));
    let leader = cluster.leader().unwrap();
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    let mut request = recorded_write(&mut cluster, leader);
    rotate(&mut cluster, OLD, NEW);
    *request.bytes.last_mut().unwrap() ^= 1;
    cluster.checks.close_their_eyes();
    cluster.duplicate(leader, &[request]).unwrap();
    assert_eq!(total(&cluster, "shared_sessions"), 3);
}

#[test]
fn b2_a_node_that_misses_two_rotations_follows_the_log_without_the_key_between() {
    for mode in MODES {
        let disk = Some(DiskKnobs { snapshot_after: 1 << 30, ..DISK });
        let mut cluster = upgraded(Knobs { disk, ..Knobs::usual(45, 3, mode) });
        cluster.add_client(Habits { pause: ms(10), long_value: 3_000, ..Habits::USUAL });
        let [_, absent] = cluster.roles().unwrap();
        pass(&mut cluster, 100);
        cluster.crash(absent);
        rotate(&mut cluster, OLD, NEW);
        rotate(&mut cluster, NEW, NEWER);
        cluster.restart_with(absent, &keys(&cluster, NEWER, Some(OLD)));
        wait_for_key(&mut cluster, &NEWER);
        check_history(&mut cluster, &format!("{mode:?}"));
        assert_eq!(cluster.node(absent).replica.counters().snapshot_chunks_received, 0, "{mode:?}");
        assert_eq!(cluster.status(absent).keys.unwrap().lacks, None);
    }
}

/// One fault, and some time. A restarted node has `keys`.
fn disturb(cluster: &mut Cluster, random: &mut Random, keys: &ClusterKeys) {
    let any = u8::try_from(1 + random.below(3)).unwrap();
    let node = cluster.leader().filter(|_| random.chance(60)).unwrap_or(any);
    let time = 1 + random.below(500);
    match random.below(4) {
        0 if cluster.knobs.disk.is_some() => {
            cluster.crash(node);
            pass(cluster, time);
            cluster.restart_with(node, keys);
        }
        0 | 1 => {
            cluster.cut_off(&[node]);
            pass(cluster, time);
            cluster.network.heal();
        }
        2 => cluster.pause(node, cluster.now + ms(time)),
        _ => {}
    }
    pass(cluster, random.below(1_200));
}

/// Upgrades a cluster and rotates its key twice, under loss, duplication, restarts and leader changes.
fn rotate_under_faults(seed: u64) {
    let (random, case) = (&mut Random::new(seed), format!("seed {seed}"));
    let mode = MODES[usize::from(random.chance(40))];
    let mut knobs = Knobs {
        disk: random.chance(70).then_some(DISK),
        closed: random.chance(50),
        switch: mode == Mode::Hovercraft && random.chance(30),
        ..Knobs::usual(seed, 3, mode)
    };
    knobs.room.log_entries = if random.chance(50) { 256 } else { 1 << 14 };
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    cluster.settle().unwrap();
    let habits = Habits { pause: ms(15), ..Habits::USUAL };
    cluster.add_client(Habits { long_value: 3_000, ..habits });
    cluster.add_ordered_client(habits);
    if !cluster.knobs.closed {
        cluster.add_client(Habits { mode: ClientMode::Sessionless, ..habits });
        cluster.add_client(Habits { pause: ms(15), open_max: 1, ..PLAIN });
    }
    cluster.set_loss(3);
    for (old, new) in [(OLD, OLD), (OLD, NEW), (NEW, NEWER)] {
        reload(&mut cluster, new, Some(old));
        let keys = keys(&cluster, new, Some(old));
        for round in 0.. {
            assert!(round < 60, "{case}: the hash key stays");
            cluster.upgrade().unwrap();
            pass(&mut cluster, random.below(20));
            disturb(&mut cluster, random, &keys);
            let wraps = |node| cluster.status(node).keys.and_then(|it| it.wraps);
            if is_derived_from(&cluster, &new)
                && (1..=3).all(|it| wraps(it) == Some(KeyCheck::of(&new)))
            {
                break;
            }
        }
        pass(&mut cluster, 300);
    }
    reload(&mut cluster, NEWER, None);
    check_history(&mut cluster, &case);
}

/// `ROTATION_SEEDS=300` runs more of them.
#[test]
fn hc6b_rotations_under_faults_lose_nothing() {
    let count = std::env::var("ROTATION_SEEDS").map_or(6, |it| it.parse().unwrap());
    for seed in 100..100 + count {
        println!("seed {seed}");
        rotate_under_faults(seed);
    }
}
