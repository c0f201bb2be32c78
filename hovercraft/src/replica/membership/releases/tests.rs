use core::net::SocketAddr;
use core::time::Duration;

use r2p2::extension::Flags;
use r2p2::fragment::Form;
use r2p2::header::Policy;
use r2p2::packet::Packet;
use r2p2::refusal::{Reason, Refusal};
use raft_core::ids::Seq;
use raft_core::message::Append;

use super::*;
use crate::access::{AccessList, AddressGrant, Right};
use crate::outbox::Output;
use crate::replica::fixtures::settings;
use crate::replica::{Arrival, dispatch};
use crate::wire::{self, Encoder, NodeMessage, PACKET_MAX};

const OTHER: u8 = 2;

fn at() -> SocketAddr {
    "10.0.0.2:1".parse().unwrap()
}

fn member(incarnation: u64) -> Member {
    Member { id: NodeId::new(OTHER).unwrap(), incarnation: Incarnation::from_wire(incarnation) }
}

/// Delivers a discovery query from an incarnation of node 2 at this protocol level. Returns the number of queries sent
/// back.
fn hear(replica: &mut Replica, now: Instant, incarnation: u64, protocol: u16) -> usize {
    let head = Head { sender: member(incarnation), state_hash: protocol.into(), ..Head::default() };
    let mut packet = [0; PACKET_MAX];
    let len = Encoder::new(None).question(&mut packet, &head, 7);
    let bytes = &packet[..len];
    replica.receive(now, &Arrival { from: at(), group: false, not_before: now, bytes });
    let mut asked = 0;
    while let Some(output) = replica.poll_output() {
        let (Output::ToClient { packet, .. } | Output::ToNodes { packet, .. }) = output else {
            continue;
        };
        let message = wire::parse(packet, None).unwrap().1;
        asked += usize::from(matches!(message, NodeMessage::Question { .. }));
    }
    asked
}

/// A single-node cluster that was bootstrapped after a message from a node at this protocol level.
fn bootstrapped_beside(protocol: Option<u16>) -> (Replica, Instant) {
    bootstrap(Replica::new(settings(), Duration::from_secs(1)), protocol)
}

fn bootstrap(mut replica: Replica, protocol: Option<u16>) -> (Replica, Instant) {
    let mut now = Duration::from_secs(1);
    if let Some(protocol) = protocol {
        hear(&mut replica, now, 20, protocol);
    }
    for _ in 0..200 {
        now += Duration::from_millis(1);
        replica.tick(now);
        let is_readable = |rules: Rules| protocol != Some(0) || rules.in_force == 1;
        assert!(replica.rules().is_none_or(is_readable), "from the birth list on");
        replica.end_burst(now);
        while replica.poll_output().is_some() {}
    }
    (replica, now)
}

fn rules(replica: &Replica) -> (u16, u16) {
    let Rules { in_force, wanted } = replica.rules().unwrap();
    (in_force, wanted)
}

/// Adds node 2 as a learner.
fn add(replica: &mut Replica, now: Instant, incarnation: u64) {
    let core = &mut replica.core;
    let mut next = core.configuration().clone();
    next.learners.push(member(incarnation));
    let (id, data) = (member(incarnation).id, at());
    next.data.addresses.push(wire::MemberAddress { id, data, admin: data });
    core.propose_configuration(now, next).unwrap();
    core.end_burst(now);
    replica.drain_core(now, now);
}

#[test]
fn hc14_a_cluster_is_born_with_what_all_understand() {
    assert_eq!(rules(&bootstrapped_beside(None).0), (2, 9));
    assert_eq!(rules(&bootstrapped_beside(Some(2)).0), (2, 9));
    assert_eq!(rules(&bootstrapped_beside(Some(0)).0), (1, 9));
}

#[test]
fn hc14_a_new_cluster_is_upgraded_at_once_as_far_as_all_nodes_support() {
    for (beside, in_force, entries) in [
        (None, 9, 3),
        (Some(8), 8, 3),
        (Some(7), 6, 3),
        (Some(6), 6, 3),
        (Some(5), 5, 3),
        (Some(4), 2, 2),
    ] {
        let mut replica = Replica::new(settings(), Duration::from_secs(1));
        replica.bootstrap_with_newest_rules();
        let (replica, _) = bootstrap(replica, beside);
        assert_eq!((rules(&replica).0, replica.core.last_index().to_wire()), (in_force, entries));
    }
}

#[test]
fn hc14_an_upgrade_entry_keeps_earlier_releases_out_from_when_it_is_appended() {
    let (mut replica, now) = bootstrapped_beside(None);
    add(&mut replica, now, 20);
    hear(&mut replica, now, 20, 6);
    assert_eq!(replica.take_newer_rules(now), Err(NotNewer::Earlier(member(20).id)));
    assert!(replica.understands_rules(member(20)));
    hear(&mut replica, now, 20, 9);
    // Without a free slot in the ring to the application half, no entry is decided.
    replica.settings.commands_max = 0;
    assert_eq!((replica.take_newer_rules(now), rules(&replica).0), (Ok(true), 2));
    assert_eq!(replica.take_newer_rules(now), Ok(false));
    hear(&mut replica, now, 21, 6);
    assert!(!replica.understands_rules(member(21)) && !replica.has_lists());
}

#[test]
fn hc23a_a_change_is_undoable_only_if_every_member_can_undo_it() {
    let (mut replica, now) = bootstrapped_beside(None);
    replica.undo_failed_changes();
    add(&mut replica, now, 20);
    for (incarnation, protocol, mark) in [(21, 7, 0), (20, 6, 0), (20, 7, 1 << 63)] {
        hear(&mut replica, now, incarnation, protocol);
        let index = replica.append_configure(now, 2, None).unwrap();
        let key = replica.core.entry(index).and_then(crate::replica::log::key_of).unwrap();
        assert_eq!(key.id.number, index.to_wire() | mark);
    }
}

#[test]
fn hc14_newer_rules_come_once_every_member_understands_them() {
    let (mut replica, now) = bootstrapped_beside(Some(0));
    add(&mut replica, now, 20);
    let other = member(20).id;
    assert_eq!(replica.take_newer_rules(now), Err(NotNewer::Earlier(other)));
    hear(&mut replica, now, 21, PROTOCOL);
    assert_eq!(replica.take_newer_rules(now), Err(NotNewer::Unheard(other)), "another life");
    hear(&mut replica, now, 20, PROTOCOL);
    assert_eq!(replica.take_newer_rules(now), Ok(true));
    assert_eq!((rules(&replica), replica.limits().copies_within.is_zero()), ((9, 9), false));
    assert_eq!(replica.take_newer_rules(now), Ok(false));
}

#[test]
fn hc14_who_does_not_understand_the_rules_is_not_taken_in() {
    for (bootstrapped, asks, asked_back) in [(0, 0, 1), (2, 0, 0), (2, 2, 1)] {
        let (mut replica, now) = bootstrapped_beside(Some(bootstrapped));
        add(&mut replica, now, 20);
        assert_eq!(hear(&mut replica, now, 30, asks), asked_back, "{bootstrapped}, {asks}");
    }
}

#[test]
fn hc14_an_incarnation_that_was_confirmed_before_an_upgrade_is_checked_again() {
    for (protocol, joins) in [(9, true), (8, false)] {
        let (mut replica, now) = bootstrapped_beside(None);
        add(&mut replica, now, 20);
        hear(&mut replica, now, 20, 9);
        let nonce = replica.membership.roster.asks(now, member(21)).unwrap();
        assert!(replica.membership.roster.answers(now, member(21), nonce));
        assert_eq!(replica.take_newer_rules(now), Ok(true));
        hear(&mut replica, now, 21, protocol);
        replica.check_members(now + replica.settings.election_timeout_max);
        assert_eq!(replica.core.configuration().names(member(21)), joins);
    }
}

#[test]
fn hc7a_nothing_is_ordered_while_other_limits_are_on_their_way() {
    let (mut replica, _) = bootstrapped_beside(Some(0));
    assert!(replica.are_limits_in_force(&replica.core));
    dispatch::test_hooks::limits(&mut replica).copies_within = Duration::from_micros(400);
    assert!(!replica.are_limits_in_force(&replica.core));
}

/// A request to open a session, with a future version number.
#[test]
fn a_client_that_speaks_a_later_version_is_told() {
    let (mut replica, now) = bootstrapped_beside(None);
    let form = Form::Request {
        session: 0,
        number: 77,
        above_floor: 0,
        policy: Policy::Replicated,
        flags: Flags { opens: true, ..Flags::NONE },
    };
    let mut bytes = form.fragments(0).unwrap().next().unwrap().head.to_vec();
    bytes[28] = 2;
    replica.receive(now, &Arrival { from: at(), group: true, not_before: now, bytes: &bytes });
    let Some(Output::ToClient { to, packet }) = replica.poll_output() else { panic!("silence") };
    let packet = Packet::parse(packet).unwrap();
    let refusal = Refusal::parse(packet.payload).unwrap();
    assert_eq!((to, refusal.reason), (at(), Reason::Failed));
    assert_eq!(packet.extension.unwrap().number, 77);
}

#[test]
fn hc14_the_faster_mac_and_lists_of_clients_wait_for_who_lacks_them() {
    let (mut replica, now) = bootstrapped_beside(Some(0));
    add(&mut replica, now, 20);
    replica.settings.keys = Some(wire::ClusterKeys::NONE);
    replica.set_keys(now, wire::ClusterKeys::NONE);
    let grant = AddressGrant { network: [10, 0, 0, 0].into(), prefix: 8, may: Right::Read };
    let list = AccessList::new(Vec::new(), vec![grant]).unwrap();
    assert_eq!(replica.change_access(now, &list), Err(NotNewer::Earlier(member(20).id).into()));
    for (protocol, version) in [(2, 1), (PROTOCOL, 2), (0, 1), (PROTOCOL, 2)] {
        while replica.poll_output().is_some() {}
        replica.membership.senders.protocols.hear(&Head {
            sender: member(20),
            state_hash: protocol.into(),
            ..Head::default()
        });
        replica.send_append(now, NodeSet::only(member(20).id), Append::default(), Seq::ZERO);
        let Some(Output::ToNodes { packet, .. }) = replica.poll_output() else {
            panic!("no append")
        };
        let (mut packet, key) = (packet.to_vec(), replica.encoder.key());
        assert_eq!((packet[8], wire::parse(&packet, key).is_ok()), (version, true));
        packet[8] = 3 - version;
        assert_eq!(wire::parse(&packet, key).unwrap_err(), wire::WireError::Mac);
    }
    assert_eq!(replica.change_access(now, &list), Ok(false));
    let revoke = crate::access::ListChange::Revoke("0001".into());
    let too_early = crate::replica::AccessError::NeedsLevel8;
    assert_eq!(replica.request_access(now, &revoke, None), Err(too_early));
    let of_level_6 = Head { sender: member(20), state_hash: 6, ..Head::default() };
    replica.membership.senders.protocols.hear(&of_level_6);
    let too_old = NotNewer::Earlier(member(20).id);
    assert_eq!(replica.request_access(now, &revoke, None), Err(too_old.into()), "HC16h");
    replica.membership.senders.protocols.hear(&Head {
        sender: member(21),
        state_hash: 2,
        ..Head::default()
    });
    assert!(!replica.understands_rules(member(21)), "Y3");
}
