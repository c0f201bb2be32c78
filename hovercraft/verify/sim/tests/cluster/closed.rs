//! Clusters whose clients have keys (design HC16).

use core::net::SocketAddr;
use core::time::Duration;

use dataplane::sim::Weather;
use history_checker::Truth;
use hovercraft::access::{AccessList, Right};
use hovercraft::entry::EntryKind;
use hovercraft::replica::{AccessError, Mode};
use hovercraft_sim::access::{key_of, list_of};
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::{Cluster, Recorded};
use hovercraft_sim::history;
use hovercraft_sim::knobs::Knobs;
use r2p2::service::state_hash;
use r2p2::signed::{KeyId, Sender};

use super::{pass, stop};

const MODES: [Mode; 2] = [Mode::Hovercraft, Mode::Raft];

/// Three clients under load, with values that fill packets.
fn closed(seed: u64, mode: Mode) -> Cluster {
    let mut cluster =
        Cluster::new(Knobs { closed: true, ..Knobs::usual(seed, 3, mode) }, Weather::CALM);
    cluster.settle().unwrap();
    cluster.recorded = Some(Vec::new());
    for long_value in [0, 1_440, 6_000] {
        cluster.add_client(Habits { long_value, ..Habits::USUAL });
    }
    pass(&mut cluster, 100);
    assert!(cluster.clients.iter().all(|client| client.answered() > 50));
    cluster
}

pub(super) fn total(cluster: &Cluster, name: &str) -> u64 {
    let all = cluster
        .nodes
        .iter()
        .flat_map(|node| node.replica.totals().chain(node.application.totals()));
    all.filter(|(other, _)| *other == name).map(|(_, total)| total).sum()
}

pub(super) fn change(cluster: &mut Cluster, list: &AccessList) -> Result<bool, AccessError> {
    let leader = cluster.settle().unwrap();
    let now = cluster.own_time(leader);
    let node = cluster.node_mut(leader);
    node.touched = true;
    node.replica.change_access(now, list)
}

/// What clients sent; the cluster is quiet.
fn recording(cluster: &mut Cluster) -> Vec<Recorded> {
    stop(cluster);
    let mut all = cluster.recorded.take().unwrap();
    all.retain(|one| KeyId::of_packet(&one.bytes).is_some());
    assert!(all.len() > 200);
    all
}

/// To every node, from elsewhere.
fn play(cluster: &mut Cluster, packet: &Recorded, bytes: &[u8]) {
    let from = SocketAddr::from(([10, 9, 9, 9], 9));
    for node in 1..=3 {
        cluster.replay(node, &Recorded { from, bytes: bytes.to_vec(), ..*packet });
    }
    pass(cluster, 1);
}

#[test]
fn hc16a_forged_and_damaged_packets_are_counted_and_that_is_all() {
    for mode in MODES {
        let mut cluster = closed(61, mode);
        let recorded = recording(&mut cluster);
        let before = (total(&cluster, "request_packets"), cluster.status(1).last);
        for (number, packet) in recorded.iter().enumerate() {
            let mut damaged = packet.bytes.clone();
            // Its type stays a client's.
            damaged[3 + number % (packet.bytes.len() - 3)] ^= 1 << (number % 8);
            let mut unsigned = packet.bytes[..packet.bytes.len() - 16].to_vec();
            unsigned[30..32].fill(0);
            for bytes in [&damaged, &unsigned, &packet.bytes[..number % packet.bytes.len()]] {
                play(&mut cluster, packet, bytes);
            }
        }
        let refused = total(&cluster, "clients_wrong_key") + total(&cluster, "clients_without_key");
        assert!(refused >= 9 * recorded.len() as u64, "{refused} of {}", recorded.len());
        assert_eq!((total(&cluster, "request_packets"), cluster.status(1).last), before);
    }
}

#[test]
fn hc16c_recorded_packets_write_nothing_and_open_no_session() {
    for mode in MODES {
        let mut cluster = closed(62, mode);
        let recorded = recording(&mut cluster);
        let state = |cluster: &Cluster| {
            (state_hash(cluster.nodes[0].application.service()), cluster.status(1).sessions)
        };
        let before = state(&cluster);
        for packet in recorded.iter().chain(recorded.iter().rev()) {
            play(&mut cluster, packet, &packet.bytes);
        }
        assert_eq!(state(&cluster), before);
    }
}

#[test]
fn hc16c_a_key_is_of_no_use_in_the_session_of_another() {
    let mut cluster = closed(63, Mode::Hovercraft);
    let recorded = recording(&mut cluster);
    let (last, out) = (cluster.status(1).last, &mut [0; 1_472]);
    let mut of_first = recorded.iter().rev().filter(|one| one.bytes[8..16] != [0; 8]);
    let packet = of_first.find(|one| KeyId::of_packet(&one.bytes) == Some(key_of(0).id())).unwrap();
    let mut later = key_of(0).check(Sender::Client, &packet.bytes, out).unwrap().to_vec();
    later[20] += 1;
    for (client, is_ordered) in [(1, false), (0, true)] {
        play(
            &mut cluster,
            packet,
            key_of(client).sign(Sender::Client, [&later, &[]], out).unwrap(),
        );
        pass(&mut cluster, 10);
        assert_eq!(cluster.status(1).last > last, is_ordered);
    }
}

/// A cluster of an earlier release knows only SipHash.
#[test]
fn the_keys_from_hkdf_are_for_sessions_from_after_the_upgrade() {
    let mut cluster = closed(64, Mode::Hovercraft);
    cluster.upgrade().unwrap();
    cluster.network.set_weather(Weather { loss_ppm: 20_000, ..Weather::CALM });
    let now = cluster.now;
    cluster.clients[2].begin_anew(now).unwrap();
    let (before, out) = (cluster.recorded.as_ref().unwrap().len(), &mut [0; 1_472]);
    let earlier = cluster.recorded.as_ref().unwrap()[..before].iter();
    let earlier: Vec<_> =
        earlier.filter_map(|it| it.bytes.get(8..16).map(<[u8]>::to_vec)).collect();
    pass(&mut cluster, 200);
    let (mut fast, mut retries) = (0, 0);
    for Recorded { bytes, .. } in recording(&mut cluster) {
        let key = (0..3).map(key_of).find(|it| KeyId::of_packet(&bytes) == Some(it.id())).unwrap();
        let Some(packet) = key.check(Sender::Client, &bytes, out).map(<[u8]>::to_vec) else {
            continue;
        };
        let is_fast = key.sign(Sender::Client, [&packet, &[]], out) != Some(&bytes);
        let (is_new, repeats) = (!earlier.iter().any(|it| *it == bytes[8..16]), bytes[29] & 8 != 0);
        assert_eq!((is_fast, bytes[28]), (is_new, if is_new { 3 } else { 1 }));
        (fast, retries) = (fast + u32::from(is_fast), retries + u32::from(is_new && repeats));
    }
    assert!(fast > 100 && retries > 0, "{fast}, {retries}");
    assert_eq!(total(&cluster, "clients_wrong_key"), 0);
}

/// The leader dies sooner or later behind the list, and comes back with a file that has the old one.
#[test]
fn hc16b_behind_a_list_no_entry_has_a_right_that_it_took_away() {
    for (seed, mode) in (0..12).zip(MODES.into_iter().cycle()) {
        let mut cluster = closed(seed, mode);
        let list = list_of(&[Right::Write, Right::Read]);
        cluster.network.set_weather(Weather { loss_ppm: 10_000, ..Weather::CALM });
        assert_eq!(change(&mut cluster, &list), Ok(false));
        let leader = cluster.leader().unwrap();
        cluster.run_for(Duration::from_micros(10 << seed)).unwrap();
        cluster.crash(leader);
        cluster.restart(leader);
        let is_done = |_| {
            pass(&mut cluster, 100);
            change(&mut cluster, &list) == Ok(true)
        };
        assert!((0..20).any(is_done));
        pass(&mut cluster, 600);
        stop(&mut cluster);
        assert!(cluster.nodes.iter().all(|node| **node.replica.access() == list));
        let audit = cluster.nodes[usize::from(leader % 3)].replica.audit().iter().rev();
        let behind: Vec<_> = audit
            .filter_map(|entry| entry.request)
            .map_while(|it| Some((it.client.key()?, it.kind)))
            .collect();
        let did = |client| {
            [EntryKind::Read, EntryKind::Write]
                .map(|kind| behind.contains(&(key_of(client).id(), kind)))
        };
        assert_eq!(
            [0, 1, 2].map(did),
            [[true, true], [true, false], [false, false]],
            "seed {seed}"
        );
        assert!(total(&cluster, "nack_changes_state") > 0);
        let verdict = history::verdict(&cluster);
        assert_eq!(
            (verdict.linearizable, verdict.acknowledged_lost),
            (Truth::True, 0),
            "{:?}",
            verdict.violations
        );
        assert_eq!(
            change(&mut cluster, &list_of(&[Right::Write; 2])),
            Err(AccessError::Raised("c1".into()))
        );
    }
}
