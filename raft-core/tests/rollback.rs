//! HC18b: a follower that has lost entries abstains from elections.

use raft_core::Role;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::Term;
use raft_core::message::{Append, Message};

use crate::support::{Host, birth, index, member, ms};

/// The leader of `term` sends a log whose entries have these terms.
fn append(host: &mut Host, term: u64, terms: &[u64]) {
    let entry = |&term| Entry { term: Term::from_wire(term), payload: Payload::NoOp };
    let append = Append {
        term: Term::from_wire(term),
        first_of_term: index(1 + terms.iter().filter(|&&of| of < term).count() as u64),
        count: terms.len().try_into().unwrap(),
        ..Append::default()
    };
    host.raft.append(ms(0), member(1), append, &Vec::from_iter(terms.iter().map(entry)), None);
    host.drain(ms(0));
}

fn votes_in(host: &mut Host, term: u64) -> bool {
    let term = Term::from_wire(term);
    let request = Message::RequestVote {
        term,
        pre: false,
        transfer: true,
        last_index: index(9),
        last_term: term,
    };
    host.raft.receive(ms(0), member(2), request);
    host.drain(ms(0));
    host.raft.vote() == Some(member(2))
}

fn abstaining_until(required: u64) -> Host {
    let mut host = Host::new(member(0), birth(3), 1, ms(0));
    append(&mut host, 1, &[1]);
    // A late notice does not lower the index.
    for required in [required, 2] {
        host.raft.abstain_until(index(required));
        host.drain(ms(0));
    }
    host
}

#[test]
fn hc18b_the_required_entry_ends_the_abstention_but_the_term_has_no_second_vote() {
    let host = &mut abstaining_until(3);
    append(host, 1, &[1, 1]);
    host.raft.receive(ms(0), member(1), Message::TimeoutNow { term: Term::from_wire(1) });
    assert!(host.raft.abstains() && host.raft.role() == Role::Follower);
    append(host, 1, &[1, 1, 1]);
    assert_eq!([votes_in(host, 1), votes_in(host, 2)], [false, true]);
}

#[test]
fn hc18b_in_later_terms_the_abstention_lasts_until_an_entry_of_the_leader() {
    let host = &mut abstaining_until(8);
    assert!(!votes_in(host, 2));
    append(host, 3, &[1, 1]);
    assert!(!votes_in(host, 4));
    append(host, 5, &[1, 1, 5]);
    assert!(votes_in(host, 6));
}
