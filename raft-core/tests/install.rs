//! Snapshots and the log: what a node takes over, keeps and refuses (design HC3b; faults R10, R11, R13, R14).

use core::assert_matches;

use crate::support::{Event, Host, Packet, birth, index, member, ms};
use raft_core::entry::{Configuration, Entry, Payload};
use raft_core::ids::{Round, Term};
use raft_core::message::{Append, Message};
use raft_core::output::{Output, Persist};
use raft_core::{InstallError, Installed, Role, SnapshotPoint};

fn term(number: u64) -> Term {
    Term::from_wire(number)
}

fn point(known_in: u64, at: u64, of: u64) -> SnapshotPoint<()> {
    SnapshotPoint {
        known_in: term(known_in),
        index: index(at),
        term: term(of),
        configuration: birth(3),
    }
}

/// An append of no-ops by node 1, who leads `of` from index `first` on: `terms` follow `previous`.
fn append(of: u64, first: u64, previous: (u64, u64), terms: &[u64], commit: u64) -> Packet {
    let entries: Vec<_> =
        terms.iter().map(|&of| Entry { term: term(of), payload: Payload::NoOp }).collect();
    let append = Append {
        term: term(of),
        previous_index: index(previous.0),
        previous_term: term(previous.1),
        first_of_term: index(first),
        commit: index(commit),
        round: Round::from_wire(1),
        count: u16::try_from(entries.len()).unwrap(),
        answer: true,
        ..Append::default()
    };
    Packet::Append(append, entries, None)
}

/// Node 0 of 3, which holds `terms` from index 1 on, of which the first `commit` are committed, following node 1 in
/// `of`.
fn follower(of: u64, terms: &[u64], commit: u64) -> Host {
    let mut host = Host::new(member(0), birth(3), 1, ms(0));
    let first = terms.iter().position(|&one| one == of).unwrap() + 1;
    host.receive(ms(1), member(1), append(of, first as u64, (0, 0), terms, commit));
    assert_eq!(host.raft.commit(), index(commit));
    host
}

fn answers(events: &[Event]) -> Vec<Message> {
    let message = |event: &Event| match event {
        Event::Sent(_, Packet::Message(message)) => Some(*message),
        _ => None,
    };
    events.iter().filter_map(message).collect()
}

#[test]
fn a_log_that_has_not_the_last_entry_begins_behind_the_snapshot() {
    let mut host = follower(2, &[1, 2, 2], 1);
    assert_eq!(host.raft.install(ms(2), &point(4, 9, 3)), Ok(Installed::Replaced));
    let events = host.drain(ms(2));
    assert!(events.contains(&Event::Did(Output::Truncated { from: index(2) })), "{events:?}");
    let what = Persist::Snapshot { index: index(9), term: term(3) };
    assert!(events.iter().any(
        |event| matches!(event, Event::Did(Output::Persist { what: said, .. }) if *said == what)
    ));
    assert_eq!((host.raft.first_index(), host.raft.last_index()), (index(10), index(9)));
    assert_eq!((host.raft.commit(), host.raft.last_term()), (index(9), term(3)));
    assert_eq!((host.raft.term(), host.raft.durable()), (term(4), index(9)), "N4");
    // R12: the entry right behind it is taken.
    let events = host.receive(ms(3), member(1), append(4, 10, (9, 3), &[4], 9));
    assert_matches!(answers(&events)[..], [Message::Ack { index: at, .. }] if at == index(10));
}

#[test]
fn n2_a_log_that_has_the_last_entry_keeps_what_follows() {
    let mut host = follower(2, &[1, 2, 2, 2], 1);
    assert_eq!(host.raft.install(ms(2), &point(2, 3, 2)), Ok(Installed::Covered));
    assert!(host.drain(ms(2)).contains(&Event::Did(Output::Committed(index(3)))));
    assert_eq!((host.raft.first_index(), host.raft.last_index()), (index(1), index(4)));
    assert_eq!(host.raft.commit(), index(3));
}

#[test]
fn r13_what_follows_another_entry_at_that_place_goes() {
    let mut host = follower(2, &[1, 2, 2, 2], 1);
    assert_eq!(host.raft.install(ms(2), &point(3, 3, 3)), Ok(Installed::Replaced));
    host.drain(ms(2));
    assert_eq!(host.raft.last_index(), index(3));
}

#[test]
fn n1_r10_nothing_committed_is_taken_back_and_no_term_falls() {
    let mut host = follower(5, &[1, 5], 2);
    assert_eq!(host.raft.install(ms(2), &point(3, 2, 3)), Err(InstallError::Behind));
    assert_eq!(host.raft.install(ms(2), &point(3, 7, 3)), Ok(Installed::Replaced));
    host.drain(ms(2));
    assert_eq!((host.raft.term(), host.raft.commit()), (term(5), index(7)));
}

/// The leader of term 2 was cut off and never had what terms 3 and 4 committed.
#[test]
fn n4_the_leader_of_an_earlier_term_is_not_told_that_the_log_equals_its_own() {
    let mut host = follower(2, &[1, 2], 1);
    host.raft.install(ms(2), &point(4, 9, 3)).unwrap();
    host.drain(ms(2));
    let events = host.receive(ms(3), member(1), append(2, 2, (2, 2), &[2, 2], 1));
    assert_matches!(answers(&events)[..], [Message::Reject { term: now, .. }] if now == term(4));
}

/// What is behind the snapshot agrees with every leader that may still come.
#[test]
fn r11_an_append_from_before_the_snapshot_is_known_already() {
    let mut host = follower(2, &[1, 2], 1);
    host.raft.install(ms(2), &point(4, 9, 3)).unwrap();
    host.drain(ms(2));
    let events = host.receive(ms(3), member(1), append(4, 10, (7, 3), &[3, 3, 4], 9));
    assert_matches!(answers(&events)[..], [Message::Ack { index: at, .. }] if at == index(10));
    let events = host.receive(ms(3), member(1), append(4, 10, (2, 2), &[3, 3], 9));
    assert_matches!(answers(&events)[..], [Message::Ack { index: at, .. }] if at == index(4));
    assert_eq!((host.raft.first_index(), host.raft.last_index()), (index(10), index(10)));
}

#[test]
fn r14_the_snapshots_members_are_the_members() {
    let mut host = follower(2, &[1, 2], 1);
    let configuration = Configuration {
        epoch: index(6),
        voters: vec![member(1), member(2)],
        learners: vec![member(0)],
        ..Configuration::default()
    };
    let at = SnapshotPoint { configuration: configuration.clone(), ..point(4, 9, 3) };
    host.raft.install(ms(2), &at).unwrap();
    host.drain(ms(2));
    assert_eq!(host.raft.configuration(), &configuration);
    let later = host.raft.deadline();
    host.raft.tick(later);
    assert!(host.drain(later).is_empty());
    assert_eq!(host.raft.role(), Role::Follower, "a learner does not stand");
}

#[test]
fn a_leader_takes_none_and_nobody_takes_nonsense() {
    let mut host = follower(2, &[1, 2], 1);
    let unsound = SnapshotPoint { configuration: Configuration::default(), ..point(4, 9, 3) };
    assert_eq!(host.raft.install(ms(2), &unsound), Err(InstallError::Unsound));
    assert_eq!(host.raft.install(ms(2), &point(2, 9, 3)), Err(InstallError::Unsound));
    let now = host.raft.deadline();
    host.raft.tick(now);
    host.drain(now);
    for pre in [true, false] {
        let vote = Message::Vote { term: term(3), pre, granted: true };
        host.raft.receive(now, member(1), vote);
        host.drain(now);
    }
    assert_eq!(host.raft.install(now, &point(3, 9, 3)), Err(InstallError::Leading));
}
