//! Replicas for the unit tests of all modules.

use core::time::Duration;

use r2p2::Instant;
use r2p2::fragment::Form;
use r2p2::header::Policy;
use raft_core::ids::{Incarnation, LogIndex, NodeId};

use super::{Arrival, Mode, Replica, Settings};
use crate::command::Completion;
use crate::limits::Limits;
use crate::outbox::Output;
use crate::replier::ReplierPolicy;
use crate::store::StoreSettings;
use crate::wire::{GroupConfig, MemberAddress, WrappedHashKey};

/// A change to one part of the protocol state.
pub(super) type Change = fn(&mut Replica);

const ELECTION: Duration = Duration::from_millis(25);

pub(super) fn settings() -> Settings {
    let me = NodeId::new(1).unwrap();
    let address = "10.0.0.1:1".parse().unwrap();
    let timing = raft_core::config::Settings {
        heartbeat_interval: Duration::from_millis(6),
        election_timeout_min: Duration::from_millis(20),
        election_timeout_max: ELECTION,
        log_capacity: 64,
        log_reserve: 4,
        append_bytes: 1_300,
        append_entries_max: 8,
        inflight_max: 16,
    };
    Settings {
        me,
        incarnation: Incarnation::from_wire(10),
        mode: Mode::Hovercraft,
        group: GroupConfig {
            limits: Limits { plain_ids_max: 64, ..Limits::default() },
            addresses: vec![MemberAddress { id: me, data: address, admin: address }],
            name: "one".into(),
            wrapped_hash_key: WrappedHashKey::default(),
        },
        keys: None,
        aggregators: Vec::new(),
        replier: ReplierPolicy::Jbsq,
        bound: 3,
        raft: timing.try_into().unwrap(),
        election_timeout_max: ELECTION,
        log_entries: 64,
        store: StoreSettings { bodies_max: 32, unordered_max: 16, unordered_bytes: 1 << 16 },
        body_bytes: 1 << 20,
        in_system_max: 32,
        parked_max: 4,
        wants_max: 4,
        reassembly_max: 4,
        reassembly_bytes: 1 << 16,
        reassembly_ttl: Duration::from_millis(5),
        commands_max: 16,
        audit_max: 8,
        seed: 3,
    }
}

/// Delivers packet number `which` of a request.
pub(super) fn request(replica: &mut Replica, now: Instant, number: u16, body: &[u8], which: usize) {
    let form = Form::PlainRequest { request_id: number, policy: Policy::Replicated };
    let fragment = form.fragments(body.len()).unwrap().nth(which).unwrap();
    let bytes = [&fragment.head, &body[fragment.range]].concat();
    let from = "10.0.9.9:9".parse().unwrap();
    let arrival = Arrival { from, group: false, not_before: now, bytes: &bytes };
    replica.receive(now, &arrival);
}

fn drain(replica: &mut Replica) -> u32 {
    let mut commands = 0;
    while let Some(output) = replica.poll_output() {
        commands += u32::from(matches!(output, Output::Command(_)));
    }
    commands
}

/// A single-node cluster with one applied write, three decided writes that are not applied, one request that waits for
/// a replier, and one partial request.
pub(super) fn replica(start: Instant) -> Replica {
    let mut replica = Replica::new(settings(), start);
    let mut now = start;
    for _ in 0..200 {
        now += Duration::from_millis(1);
        replica.tick(now);
        replica.end_burst(now);
        drain(&mut replica);
    }
    request(&mut replica, now, 1, b"one", 0);
    replica.end_burst(now);
    let commands = drain(&mut replica);
    assert_eq!(commands, 1);
    let applied = LogIndex::from_wire(3);
    replica.completed(now, Completion { commands, applied, stopped: false });
    for number in 2..=5 {
        now += Duration::from_millis(1);
        request(&mut replica, now, number, b"more", 0);
        replica.end_burst(now);
    }
    request(&mut replica, now, 9, &[7; 3_000], 0);
    drain(&mut replica);
    assert_eq!(
        (replica.dispatch.applied(), replica.dispatch.dispatched()),
        (applied, LogIndex::from_wire(6))
    );
    assert_eq!((replica.store.unordered(), replica.intake.view().reassembly.len()), (1, 1));
    replica
}
