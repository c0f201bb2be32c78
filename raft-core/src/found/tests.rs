use alloc::vec::Vec;

use super::*;
use crate::config::{Config, Settings};
use crate::ids::{Incarnation, Member, NodeId, Seq, Term};
use crate::output::Output;
use crate::raft::Start;

impl Command for u64 {
    fn wire_len(&self) -> usize {
        8
    }
}

const CAPACITY: u32 = 64;

fn index(number: u64) -> LogIndex {
    LogIndex::from_wire(number)
}

fn member(id: u8) -> Member {
    Member { id: NodeId::new(id).unwrap(), incarnation: Incarnation::from_wire(1) }
}

fn entry(term: u64, number: u64) -> Entry<u64> {
    Entry { term: Term::from_wire(term), payload: Payload::Command(number) }
}

fn birth() -> Configuration<()> {
    Configuration { voters: (1..=3).map(member).collect(), ..Configuration::default() }
}

/// A voter that was in term 5.
fn node(entries: Vec<Entry<u64>>) -> Raft<u64, ()> {
    let small = Settings {
        log_capacity: CAPACITY,
        log_reserve: 8,
        append_entries_max: 8,
        inflight_max: 4,
        ..Settings::default()
    };
    let config = Config::try_from(small);
    let start = Start { term: Term::from_wire(5), entries, ..Start::default() };
    Raft::new(member(1), config.unwrap(), birth(), start, 7, crate::Instant::ZERO)
}

fn drain(raft: &mut Raft<u64, ()>) -> Vec<Output> {
    core::iter::from_fn(|| raft.poll_output().copied()).collect()
}

#[test]
fn what_was_found_stands_as_if_it_had_been_there_at_the_start() {
    let entries: Vec<_> = [1, 1, 2, 5].map(|term| entry(term, term)).into();
    let mut raft = node(Vec::new());
    for (place, &entry) in entries.iter().enumerate() {
        raft.found(index(place as u64 + 1), entry, None).unwrap();
    }
    assert_eq!(drain(&mut raft), []);
    assert_eq!(raft.durable(), index(4));
    assert_eq!(raft.needs(index(4)), Seq::ZERO);
    assert_eq!(raft.protocol_state(), node(entries).protocol_state());
}

#[test]
fn e1_an_entry_written_again_cuts_off_what_followed() {
    let mut raft = node(Vec::new());
    for (at, term) in [(1, 1), (2, 1), (3, 1), (2, 3)] {
        drain(&mut raft);
        raft.found(index(at), entry(term, at), None).unwrap();
    }
    assert_eq!(drain(&mut raft), [Output::Truncated { from: index(2) }]);
    assert_eq!((raft.last_index(), raft.last_term()), (index(2), Term::from_wire(3)));
    assert_eq!(raft.durable(), index(2));
}

#[test]
fn a_log_longer_than_the_ring_passes_through_it_as_it_is_applied() {
    let mut raft = node(Vec::new());
    for at in 1..=u64::from(CAPACITY) {
        raft.found(index(at), entry(1, at), None).unwrap();
    }
    let next = index(u64::from(CAPACITY) + 1);
    assert_eq!(raft.found(next, entry(1, 0), None), Err(FoundError::Full));
    raft.found_committed(index(9));
    assert_eq!(drain(&mut raft), [Output::Committed(index(9))]);
    raft.release(index(9));
    raft.found(next, entry(1, 0), None).unwrap();
    assert_eq!((raft.commit(), raft.last_index()), (index(9), next));
}

#[test]
fn e2_a_damaged_folder_is_refused() {
    let mut raft = node(Vec::new());
    raft.found(index(1), entry(2, 0), None).unwrap();
    assert_eq!(raft.found(index(3), entry(2, 0), None), Err(FoundError::Gap));
    assert_eq!(raft.found(index(0), entry(2, 0), None), Err(FoundError::Gap));
    assert_eq!(raft.found(index(2), entry(1, 0), None), Err(FoundError::Unsound), "terms fall");
    assert_eq!(raft.found(index(2), entry(6, 0), None), Err(FoundError::Unsound), "of the future");
    let configuration = Configuration { epoch: index(3), ..birth() };
    let named = Entry { payload: Payload::Configuration, ..entry(2, 0) };
    assert_eq!(raft.found(index(2), named, Some(configuration)), Err(FoundError::Unsound));
    assert_eq!(raft.found(index(2), named, None), Err(FoundError::Unsound));
    raft.found_committed(index(8));
    drain(&mut raft);
    assert_eq!(raft.commit(), index(1), "no further than the log goes");
    assert_eq!(raft.found(index(1), entry(3, 0), None), Err(FoundError::Committed));
}
