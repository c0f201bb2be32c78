use core::hash::{BuildHasher, BuildHasherDefault};
use core::time::Duration;
use std::hash::DefaultHasher;

use r2p2::buffer::Body;
use r2p2::request_id::ClientAddress;
use raft_core::ids::Term;

use super::*;
use crate::command::AnswerTo;
use crate::parked::Came;
use crate::replica::fixtures::{Change, replica, request};
use crate::replica::{Arrival, dispatch, intake, membership, replication};
use crate::wire::Ticket;

fn hash(replica: &Replica) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(replica.protocol_state())
}

fn same(one: &Replica, other: &Replica) {
    assert_eq!(one.protocol_state(), other.protocol_state());
    assert_eq!(hash(one), hash(other));
}

#[test]
fn what_a_clock_shows_does_not_enter() {
    let (early, late) = (replica(Duration::from_secs(1)), replica(Duration::from_secs(7_200)));
    same(&early, &late);
    let mut later = early.clone();
    same(&early, &later);
    replication::test_hooks::delay_timers(&mut later, Duration::from_secs(1));
    same(&early, &later);
}

#[test]
fn counters_seeds_audits_and_places_do_not_enter() {
    let one = replica(Duration::from_secs(1));
    let mut other = one.clone();
    let from = "10.0.9.9:9".parse().unwrap();
    let now = Duration::from_secs(2);
    other.receive(now, &Arrival { from, group: false, not_before: now, bytes: b"no packet" });
    assert_eq!(other.counters.bad_packets, one.counters.bad_packets + 1);
    other.settings.seed += 1;
    dispatch::test_hooks::clear_audit(&mut other);
    replication::test_hooks::spend_chunk_budget(&mut other);
    // A body that was stored and dropped changes the free slots of the store.
    let key = BodyKey { id: r2p2::request_id::RequestId::default(), hash: 77 };
    other.take_body(now, key, Body::default());
    assert_ne!(hash(&one), hash(&other), "a body more");
    let at = other.store.find(&key).unwrap();
    other.store.drop_waiting(at, &mut other.pool);
    same(&one, &other);
}

#[test]
fn whatever_decides_enters() {
    let shared: [(&str, Change); 8] = [
        ("hash key", |it| it.keys.set_hash_key(crate::wire::BodyHashKey::at_birth(&[9; 32], 1))),
        ("a body kept", |it| {
            let body = it.meta.get(LogIndex::from_wire(6)).unwrap().body.unwrap();
            it.store.applied(body, LogIndex::from_wire(6));
        }),
        ("waiting", |it| {
            let at = it.store.next_waiting(None).unwrap();
            it.store.drop_waiting(at, &mut it.pool);
        }),
        ("repliers", |it| it.ordering.reset_repliers()),
        ("somebody asked again", |it| {
            let client = ClientAddress { ip: [1; 16], port: 2 };
            it.meta.put_retry(LogIndex::from_wire(5), AnswerTo { client, ..AnswerTo::default() });
        }),
        ("heard", |it| it.heard.hear(u64::MAX / 4)),
        ("a leader heard", |it| it.heard.hear_leader(Term::from_wire(9), 0)),
        ("unapplied", |it| it.unapplied.openings += 1),
    ];
    let changes = [
        &shared,
        intake::test_hooks::CHANGES,
        replication::test_hooks::CHANGES,
        dispatch::test_hooks::CHANGES,
        membership::test_hooks::CHANGES,
    ]
    .concat();
    assert_eq!(changes.len(), 28);
    let one = replica(Duration::from_secs(1));
    for (what, change) in changes {
        let mut other = one.clone();
        change(&mut other);
        assert_ne!(one.protocol_state(), other.protocol_state(), "{what}");
        assert_ne!(hash(&one), hash(&other), "{what}");
    }
}

#[test]
fn the_way_of_the_answer_enters() {
    let by = "10.0.3.1:1".parse().unwrap();
    let came = Came { by, ticket: Ticket::default(), last: LogIndex::ZERO };
    let [by_switch, directly] = [Some(came), None].map(|came| {
        let mut it = replica(Duration::from_secs(1));
        replication::test_hooks::park(&mut it, came);
        it
    });
    assert_ne!(by_switch.protocol_state(), directly.protocol_state());
}

#[test]
fn ages_enter_as_an_order() {
    let one = replica(Duration::from_secs(1));
    let (mut swapped, mut shifted) = (one.clone(), one.clone());
    for (it, back) in [(&mut swapped, 90), (&mut shifted, 1)] {
        request(it, Duration::from_secs(3).saturating_sub(Duration::from_millis(back)), 7, b"x", 0);
    }
    same(&swapped, &shifted);
}
