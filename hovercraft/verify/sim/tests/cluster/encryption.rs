//! Clusters that encrypt (design HC30), and the way there from a cluster without a key.

use core::net::SocketAddr;

use dataplane::sim::Weather;
use evidence::history::OperationOutcome;
use hovercraft::access::{AccessList, ClientKey, KeyGrant, ListKey, Right};
use hovercraft::replica::{AccessError, Mode, Role};
use hovercraft::wire::keys::Encryption::{self, Off, Preferred, Required};
use hovercraft::wire::{BodyHashKey, ClusterKeys, KeyCheck};
use hovercraft_sim::access::{key_of, list_of};
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::{Cluster, Recorded};
use hovercraft_sim::knobs::Knobs;
use hovercraft_sim::node::CLUSTER_KEY;
use hovercraft_sim_core::disk::DiskKnobs;
use hovercraft_sim_core::steps::ms;
use r2p2::service::state_hash;
use r2p2::signed::{KeyId, Sender};

use super::closed::{change, total};
use super::{pass, stop};

/// Seeds with which a closed cluster requires encryption, and with which it has none.
const ENCRYPTED: u64 = 100;
const CLEAR: u64 = 104;

const MARKER: &[u8] = b"confidential-marker";

const DISK: Option<DiskKnobs> = Some(DiskKnobs { latency: ms(1), snapshot_after: 64 << 10 });

fn closed(seed: u64, mode: Mode) -> Knobs {
    Knobs { closed: true, ..Knobs::usual(seed, 3, mode) }
}

fn started(knobs: Knobs) -> Cluster {
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    cluster.settle().unwrap();
    cluster
}

fn keys(encryption: Encryption) -> ClusterKeys {
    ClusterKeys::listed(Some(CLUSTER_KEY), None, encryption)
}

/// Restarts a node with these keys, and waits until it votes again.
fn restart(cluster: &mut Cluster, node: u8, keys: &ClusterKeys) {
    cluster.crash(node);
    cluster.restart_with(node, keys);
    let votes = |it: &Cluster| {
        let replica = &it.node(node).replica;
        let is_settled =
            replica.core().is_some_and(|it| it.is_voter() && !it.configuration().is_joint());
        is_settled && replica.status().leader.is_some() && replica.is_configuration_committed()
    };
    cluster.wait_for("the restarted node votes", votes).unwrap();
    pass(cluster, 300);
}

fn apply(cluster: &mut Cluster, list: &AccessList) {
    while !change(cluster, list).unwrap() {
        pass(cluster, 5);
    }
    pass(cluster, 100);
}

fn has_marker(packet: &[u8]) -> bool {
    packet.windows(MARKER.len()).any(|part| part == MARKER)
}

/// All packets of writes and reads under loss, of a path that needs halves, and of a snapshot.
fn traffic(mut knobs: Knobs) -> Vec<Vec<u8>> {
    knobs.room.log_entries = 256;
    let mut cluster = started(knobs);
    cluster.tap_max = usize::MAX;
    let [leader, narrow, restarted] = cluster.roles().unwrap();
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    cluster.network.limit_size(cluster.endpoint(leader), cluster.endpoint(narrow), 1_250);
    cluster.set_loss(5);
    for count in [1, 70, 300, 1].repeat(80) {
        cluster.write(0, &MARKER.repeat(count)).unwrap();
    }
    cluster.write(0, &MARKER.repeat(100)).unwrap();
    cluster.crash(restarted);
    cluster.restart(restarted);
    cluster.add_client(Habits { keys: 1, ..Habits::USUAL });
    let has_state = |it: &Cluster| it.status(restarted).applied.to_wire() > 320;
    cluster.wait_for("the restarted node has the state", has_state).unwrap();
    cluster.tapped
}

#[test]
fn hc30a_no_packet_shows_a_body_or_a_snapshot() {
    for (mode, switch) in [(Mode::Raft, false), (Mode::Hovercraft, false), (Mode::Hovercraft, true)]
    {
        let [clear, encrypted] =
            [CLEAR, ENCRYPTED].map(|seed| traffic(Knobs { switch, ..closed(seed, mode) }));
        // The R2P2 type of a request, and the kinds of a body chunk and a snapshot chunk.
        let is_request = |it: &[u8]| it[2] >> 4 == 0;
        let is_kind = |kind| move |it: &[u8]| (5..=7).contains(&(it[2] >> 4)) && it[9] == kind;
        let paths = [&is_request as &dyn Fn(&[u8]) -> bool, &is_kind(9), &is_kind(17)];
        for (place, is_of_path) in paths.iter().enumerate() {
            assert!(clear.iter().any(|it| is_of_path(it) && has_marker(it)), "{mode:?} {place}");
            assert!(encrypted.iter().any(|it| is_of_path(it)), "{mode:?} {place}");
        }
        assert!(encrypted.iter().any(|it| is_kind(32)(it)), "{mode:?}: no halves");
        assert!(!encrypted.iter().any(|it| has_marker(it)), "{mode:?}");
        let through_switch = encrypted.iter().filter(|it| is_kind(7)(it)).count();
        assert_eq!(through_switch > 0, switch);
    }
}

#[test]
fn hc30b_altered_replayed_and_downgraded_packets_change_nothing() {
    for mode in [Mode::Hovercraft, Mode::Raft] {
        let mut cluster = started(closed(ENCRYPTED, mode));
        pass(&mut cluster, 100);
        cluster.recorded = Some(Vec::new());
        cluster.add_client(Habits { long_value: 2_000, ..Habits::USUAL });
        pass(&mut cluster, 40);
        stop(&mut cluster);
        let recorded = cluster.recorded.take().unwrap();
        let state = |it: &Cluster| {
            let status = it.status(1);
            (state_hash(it.node(1).application.service()), status.sessions, status.term)
        };
        let before = state(&cluster);
        let play = |cluster: &mut Cluster, packet: &Recorded, bytes: &[u8]| {
            let node = u8::try_from(packet.place + 1).unwrap();
            cluster.replay(node, &Recorded { bytes: bytes.to_vec(), ..*packet });
        };
        let mut downgraded = 0;
        for (number, packet) in recorded.iter().enumerate() {
            let mut altered = packet.bytes.clone();
            altered[40 + number % (packet.bytes.len() - 40)] ^= 1;
            play(&mut cluster, packet, &altered);
            let (opened, signed) = (&mut [0; 1_472], &mut [0; 1_472]);
            // Even the key's holder cannot send the request in clear text.
            if let Some(clear) = key_of(0).decrypt(Sender::Client, &packet.bytes, opened) {
                play(
                    &mut cluster,
                    packet,
                    key_of(0).sign(Sender::Client, [clear, &[]], signed).unwrap(),
                );
                play(&mut cluster, packet, clear);
                downgraded += 2;
            } else {
                altered.clone_from(&packet.bytes);
                altered[8] = 1;
                play(&mut cluster, packet, &altered);
                downgraded += 1;
            }
            pass(&mut cluster, 1);
        }
        let sum = |names: [&str; 2]| names.map(|name| total(&cluster, name)).iter().sum::<u64>();
        assert!(recorded.iter().any(|it| KeyId::of_packet(&it.bytes).is_some()));
        assert_eq!(sum(["bad_mac", "clients_wrong_key"]), recorded.len() as u64);
        assert_eq!(sum(["peers_not_encrypted", "clients_not_encrypted"]), downgraded);
        let elsewhere = SocketAddr::from(([10, 9, 9, 9], 9));
        for packet in recorded.iter().chain(recorded.iter().rev()) {
            let from =
                if KeyId::of_packet(&packet.bytes).is_some() { elsewhere } else { packet.from };
            play(&mut cluster, &Recorded { from, bytes: Vec::new(), ..*packet }, &packet.bytes);
            pass(&mut cluster, 1);
        }
        assert_eq!(state(&cluster), before, "{mode:?}");
    }
}

/// The steps of docs/reference/encryption.md.
#[test]
fn hc30d_a_cluster_without_a_key_gets_encryption_and_loses_no_request() {
    for (mode, disk) in [(Mode::Hovercraft, None), (Mode::Raft, DISK)] {
        let mut cluster = started(Knobs { key: false, disk, ..Knobs::usual(ENCRYPTED, 3, mode) });
        let habits = Habits { give_up_after: ms(10_000), pause: ms(3), ..Habits::USUAL };
        cluster.add_client(habits);
        let key = Some(CLUSTER_KEY);
        for node in 1..=3 {
            restart(&mut cluster, node, &ClusterKeys::listed(None, Some(key), Preferred));
        }
        let with_keys = list_of(&[Right::Write; 3]);
        assert_eq!(change(&mut cluster, &with_keys), Err(AccessError::NoClusterKey));
        for second in [Some(None), None] {
            for node in 1..=3 {
                cluster.reload(node, &ClusterKeys::listed(key, second, Preferred));
                pass(&mut cluster, 200);
            }
            let wraps = |it: &Cluster, node| it.status(node).keys.unwrap().wraps;
            let is_done = |it: &Cluster| {
                (1..=3).all(|node| wraps(it, node) == Some(KeyCheck::of(&CLUSTER_KEY)))
            };
            cluster.wait_for("the key wraps the hash key", is_done).unwrap();
        }
        assert_eq!(change(&mut cluster, &with_keys), Err(AccessError::NeedsUpgrade));
        upgrade(&mut cluster);
        for node in 1..=3 {
            let configuration = cluster.node(node).replica.core().unwrap().configuration();
            let hash_key = configuration.data.wrapped_hash_key;
            assert!(hash_key.derived_since().is_some(), "the hash key is still the public one");
        }
        apply(&mut cluster, &with_keys);
        (cluster.knobs.key, cluster.knobs.closed) = (true, true);
        cluster.add_client(habits);
        assert!(total(&cluster, "clients_in_clear_text") > 0);
        cluster.clients[0].stopping = true;
        cluster.wait_for_client(0).unwrap();
        assert_eq!(total(&cluster, "bad_mac") + total(&cluster, "bad_packets"), 0);
        for node in 1..=3 {
            restart(&mut cluster, node, &keys(Required));
        }
        stop(&mut cluster);
        assert_eq!(total(&cluster, "peers_not_encrypted"), 0);
        for client in &cluster.clients {
            assert!(client.history.len() > 100);
            assert!(client.history.iter().all(|it| it.outcome == OperationOutcome::Answered));
        }
        assert_eq!(change(&mut cluster, &with_keys), Err(AccessError::NeedsKeys));
        // The list in the log still has its addresses.
        assert!((1..=3).all(|node| cluster.node(node).replica.access().addresses().is_empty()));
    }
}

fn upgrade(cluster: &mut Cluster) {
    let leader = cluster.settle().unwrap();
    pass(cluster, 100);
    let now = cluster.own_time(leader);
    cluster.node_mut(leader).touched = true;
    cluster.node_mut(leader).replica.take_newer_rules(now).unwrap();
    // The checks date an entry by the turn in which they first see it.
    cluster.step_nodes().unwrap();
    pass(cluster, 100);
}

#[test]
fn hc30c_an_empty_node_with_an_outdated_file_gets_nothing() {
    let mut cluster = started(closed(ENCRYPTED, Mode::Hovercraft));
    cluster.add_client(Habits::USUAL);
    pass(&mut cluster, 100);
    let [_, outdated, _] = cluster.roles().unwrap();
    cluster.crash(outdated);
    cluster.restart_with(outdated, &keys(Off));
    pass(&mut cluster, 2_000);
    let status = cluster.status(outdated);
    assert_eq!((status.role, status.applied.to_wire()), (Role::Joining, 0));
    assert_eq!(cluster.node(outdated).replica.counters().request_packets, 0);
    assert!(total(&cluster, "peers_not_encrypted") > 0);
    restart(&mut cluster, outdated, &keys(Required));
}

#[test]
fn hc30c_only_preferred_leads_back_to_clear_text() {
    let mut cluster = started(Knobs { disk: DISK, ..closed(ENCRYPTED, Mode::Raft) });
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    cluster.write(0, MARKER).unwrap();
    pass(&mut cluster, 200);
    for (setting, in_force) in [(Off, Required), (Preferred, Preferred), (Off, Off)] {
        (1..=3).for_each(|node| cluster.crash(node));
        (1..=3).for_each(|node| cluster.restart_with(node, &keys(setting)));
        (cluster.tapped, cluster.tap_max) = (Vec::new(), usize::MAX);
        cluster.settle().unwrap();
        for _ in 0..3 {
            cluster.write(0, MARKER).unwrap();
            pass(&mut cluster, 100);
        }
        assert!((1..=3).all(|node| cluster.node(node).replica.encryption() == in_force));
        assert_eq!(cluster.tapped.iter().any(|it| has_marker(it)), in_force == Off, "{setting:?}");
    }
}

#[test]
fn hc30e_an_old_cluster_key_opens_no_later_access_list() {
    const NEW: [u8; 32] = [8; 32];
    let mut cluster = started(closed(CLEAR, Mode::Raft));
    upgrade(&mut cluster);
    let id = cluster.status(1).cluster_id;
    // In mode raft and without encryption, an append shows its list. A data directory or a backup does so too.
    let opens_with = |cluster: &Cluster, key: [u8; 32], list: &AccessList| {
        let keys = ClusterKeys::new(key, None);
        let mut known: Vec<_> = keys.for_sealing(id).map(|(_, key)| key).collect();
        known.push(BodyHashKey::at_birth(&key, id).for_sealing());
        let (_, current) = ListKey::of_cluster(&keys, id).next().unwrap();
        let parts = |len| cluster.tapped.iter().flat_map(move |packet| packet.windows(len));
        let mut earlier = parts(list.seal(&known[0], 0).len());
        assert!(
            !earlier.any(|part| known.iter().any(|key| AccessList::unseal(part, key).is_some()))
        );
        parts(list.encrypt(&current, [0; 12], false).len())
            .any(|part| AccessList::decrypt(part, &current).is_some())
    };
    let [before, after] = [2, 3].map(|keys| list_of(&vec![Right::Operate; keys]));
    cluster.tap_max = usize::MAX;
    apply(&mut cluster, &before);
    assert!(opens_with(&cluster, CLUSTER_KEY, &before));
    for (first, second) in [(CLUSTER_KEY, Some(NEW)), (NEW, Some(CLUSTER_KEY)), (NEW, None)] {
        (1..=3).for_each(|node| cluster.set_keys(node, first, second));
        pass(&mut cluster, 1_000);
        let wraps = |node| cluster.status(node).keys.unwrap().wraps;
        assert!((1..=3).all(|node| wraps(node) == Some(KeyCheck::of(&first))));
        assert!((1..=3).all(|node| **cluster.node(node).replica.access() == before));
    }
    cluster.tapped.clear();
    apply(&mut cluster, &after);
    assert!(opens_with(&cluster, NEW, &after) && !opens_with(&cluster, CLUSTER_KEY, &after));
}

#[test]
fn hc30e_an_abandoned_rotation_keeps_the_access_list_readable() {
    let mut cluster = started(Knobs { disk: DISK, ..closed(ENCRYPTED, Mode::Hovercraft) });
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    let (old, new) = (Some(CLUSTER_KEY), Some([8; 32]));
    let leader = cluster.leader().unwrap();
    (1..=3).for_each(|node| cluster.reload(node, &ClusterKeys::listed(old, Some(new), Required)));
    cluster.reload(leader, &ClusterKeys::listed(new, Some(old), Required));
    pass(&mut cluster, 2_000);
    (1..=3).for_each(|node| cluster.crash(node));
    (1..=3).for_each(|node| cluster.restart(node));
    cluster.settle().unwrap();
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    assert_eq!(cluster.clients[1].answered(), 1);
}

/// Release 0.2.0 would apply the entries of such a client differently, and a rollback is allowed until the upgrade.
#[test]
fn hc14_no_client_encrypts_before_the_upgrade() {
    let mut cluster = started(closed(CLEAR, Mode::Hovercraft));
    cluster.knobs.seed = ENCRYPTED;
    cluster.add_client(Habits::USUAL);
    pass(&mut cluster, 300);
    assert_eq!(cluster.status(1).sessions, 0);
    assert!(total(&cluster, "clients_before_upgrade") > 0);
    upgrade(&mut cluster);
    cluster.wait_for("a reply", |it| it.clients[0].answered() > 0).unwrap();
}

#[test]
fn a_new_key_does_not_inherit_the_id_of_another() {
    let mut cluster = started(closed(CLEAR, Mode::Raft));
    let mut candidates = (0_u128..).map(|secret| ClientKey::new(secret.to_be_bytes()));
    let key = candidates.find(|it| (0..3).any(|client| it.id() == key_of(client).id())).unwrap();
    let grant = KeyGrant { name: "twin".to_owned(), key, may: Right::Read };
    let list = AccessList::new(vec![grant], Vec::new()).unwrap();
    assert_eq!(change(&mut cluster, &list), Err(AccessError::IdInUse("twin".to_owned())));
}

#[test]
fn hc30d_a_leader_with_an_outdated_key_file_keeps_the_key() {
    let mut cluster = started(closed(ENCRYPTED, Mode::Raft));
    pass(&mut cluster, 100);
    let leader = cluster.leader().unwrap();
    let sending_key = cluster.node(leader).mac.clone();
    cluster.reload(leader, &ClusterKeys::listed(None, Some(Some(CLUSTER_KEY)), Preferred));
    cluster.node_mut(leader).mac = sending_key;
    pass(&mut cluster, 2_000);
    assert_eq!(cluster.leader(), Some(leader));
    let wraps = |node| cluster.status(node).keys.unwrap().wraps;
    assert!((1..=3).all(|node| wraps(node) == Some(KeyCheck::of(&CLUSTER_KEY))));
}

#[test]
fn hc30c_encryption_stays_required_until_every_member_only_prefers_it() {
    let mut cluster = started(Knobs { disk: DISK, ..closed(ENCRYPTED, Mode::Hovercraft) });
    pass(&mut cluster, 200);
    for node in 1..=3 {
        restart(&mut cluster, node, &keys(Preferred));
        if cluster.leader() != Some(node) {
            cluster.transfer_to(node).unwrap();
        }
        pass(&mut cluster, 500);
        let in_force = if node == 3 { Preferred } else { Required };
        assert!((1..=3).all(|it| cluster.node(it).replica.encryption() == in_force), "{node}");
    }
}

/// The key period changes after 4.2 s.
#[test]
fn k6_after_the_upgrade_nodes_switches_and_new_sessions_use_only_keys_from_hkdf() {
    for (seed, of_nodes, of_clients) in [(CLEAR, 4, 3), (ENCRYPTED, 5, 4)] {
        let mut cluster = started(Knobs { switch: true, ..closed(seed, Mode::Hovercraft) });
        upgrade(&mut cluster);
        cluster.add_client(Habits { pause: ms(20), long_value: 3_000, ..Habits::USUAL });
        pass(&mut cluster, 500);
        cluster.tap_max = usize::MAX;
        pass(&mut cluster, 5_000);
        let (messages, others): (Vec<_>, Vec<_>) =
            cluster.tapped.iter().partition(|it| (5..=7).contains(&(it[2] >> 4)));
        assert!(messages.iter().all(|it| it[8] == of_nodes));
        let period = |it: &[u8]| u64::from_be_bytes(it[80..88].try_into().unwrap()) >> 22;
        let mut of_switch: Vec<_> =
            messages.iter().filter(|it| it[9] == 7).map(|it| period(it)).collect();
        of_switch.dedup();
        assert_eq!(of_switch, [0, 1]);
        let is_in_session = |it: &&&Vec<u8>| KeyId::of_packet(it).is_some() && it[8..16] != [0; 8];
        let versions: Vec<_> = others.iter().filter(is_in_session).map(|it| it[28]).collect();
        assert!(versions.len() > 400 && versions.iter().all(|&it| it == of_clients));
        assert_eq!(total(&cluster, "bad_mac") + total(&cluster, "clients_wrong_key"), 0);
        assert_eq!(cluster.clients[0].counters().repeated, 0);
    }
}

#[test]
fn retries_that_get_no_answer_for_a_second_use_the_keys_of_earlier_releases() {
    for (seed, earlier) in [(CLEAR, 1), (ENCRYPTED, 2)] {
        let mut cluster = started(closed(seed, Mode::Hovercraft));
        upgrade(&mut cluster);
        cluster.add_scripted_client(Habits::USUAL).unwrap();
        let versions = |cluster: &mut Cluster, milliseconds| {
            (cluster.tapped, cluster.tap_max) = (Vec::new(), usize::MAX);
            pass(cluster, milliseconds);
            let requests =
                cluster.tapped.iter().filter(|it| it[2] >> 4 == 0 && it[8..16] != [0; 8]);
            let mut versions: Vec<_> = requests.map(|it| it[28]).collect();
            versions.dedup();
            versions
        };
        (1..=3).for_each(|node| cluster.pause(node, cluster.now + ms(2_000)));
        cluster.start_write(0, MARKER);
        // The nodes read their queues after the pause.
        assert_eq!(versions(&mut cluster, 2_001)[..2], [earlier + 2, earlier]);
        cluster.wait_for_client(0).unwrap();
        cluster.start_write(0, MARKER);
        assert_eq!(versions(&mut cluster, 100), [earlier + 2]);
    }
}
