use alloc::vec::Vec;

use super::*;
use crate::ids::{Incarnation, NodeId};
use crate::output::Persist;
use crate::{Config, Start};

const NOW: Instant = Instant::from_secs(60);
const TERM: Term = Term::from_wire(1);

fn member(id: u8, incarnation: u64) -> Member {
    Member { id: NodeId::new(id).unwrap(), incarnation: Incarnation::from_wire(incarnation) }
}

fn index(number: u64) -> LogIndex {
    LogIndex::from_wire(number)
}

/// Reports only votes as durable.
fn drain(raft: &mut Raft<u64, ()>) -> Vec<Output> {
    let mut outputs = Vec::new();
    while let Some(&output) = raft.poll_output() {
        match output {
            Output::Persist { seq, what: Persist::Vote { .. } } => raft.persisted(NOW, seq),
            other => outputs.push(other),
        }
    }
    outputs
}

/// Node 1, just elected. It has not sent its no-op yet.
fn leader(voters: u8, learners: &[Member]) -> Raft<u64, ()> {
    let birth = Configuration {
        voters: (1..=voters).map(|id| member(id, 1)).collect(),
        learners: learners.into(),
        ..Configuration::default()
    };
    let mut raft =
        Raft::new(member(1, 1), Config::default(), birth, Start::default(), 0, Instant::ZERO);
    raft.tick(NOW);
    drain(&mut raft);
    for pre in [true, false] {
        raft.receive(NOW, member(2, 1), Message::Vote { term: TERM, pre, granted: true });
        drain(&mut raft);
    }
    assert_eq!(raft.role(), Role::Leader);
    raft
}

fn acknowledge(raft: &mut Raft<u64, ()>, from: Member, last: u64) -> AckEffect {
    raft.receive_ack(NOW, from, TERM, index(last), Round::ZERO.next())
}

#[test]
fn d3_a_leader_counts_itself_without_a_report_only_if_its_log_is_volatile() {
    for is_volatile in [false, true] {
        let mut raft = leader(3, &[]);
        raft.set_volatile(is_volatile);
        raft.end_burst(NOW);
        let writes = drain(&mut raft).iter().any(|it| matches!(it, Output::Persist { .. }));
        acknowledge(&mut raft, member(2, 1), 1);
        assert_eq!((writes, raft.commit()), (!is_volatile, index(is_volatile.into())));
    }
}

#[test]
fn d3_a_single_voter_commits_at_the_end_of_the_burst() {
    let mut raft = leader(1, &[]);
    raft.set_volatile(true);
    raft.propose(NOW, 7).unwrap();
    raft.end_burst(NOW);
    assert_eq!(drain(&mut raft), [Output::Committed(index(2))]);
}

#[test]
fn a_commit_needs_no_output() {
    let mut raft = leader(3, &[]);
    raft.set_volatile(true);
    raft.omit_commit_outputs();
    raft.end_burst(NOW);
    drain(&mut raft);
    acknowledge(&mut raft, member(2, 1), 1);
    assert_eq!((raft.commit(), raft.has_output()), (index(1), false));
}

#[test]
fn an_acknowledgement_says_what_is_new_about_its_sender() {
    let mut raft = leader(3, &[member(3, 2)]);
    raft.end_burst(NOW);
    drain(&mut raft);
    let nothing = AckEffect::default();
    let all = AckEffect { is_news: true, answers_new_round: true, is_current: true };
    assert_eq!(acknowledge(&mut raft, member(2, 1), 2), nothing, "beyond the log");
    assert_eq!(acknowledge(&mut raft, member(2, 2), 1), nothing, "not a member");
    assert_eq!(acknowledge(&mut raft, member(2, 1), 1), all);
    assert_eq!(acknowledge(&mut raft, member(2, 1), 1), AckEffect { is_current: true, ..nothing });
    assert_eq!(acknowledge(&mut raft, member(3, 2), 1), all, "a learner");
    let replaced = AckEffect { answers_new_round: true, ..nothing };
    assert_eq!(acknowledge(&mut raft, member(3, 1), 1), replaced);
}

/// The lengths of the appends for 200 commands, with `other` after the first 70.
fn append_counts(command_len: Option<usize>, other: fn(&mut Raft<u64, ()>)) -> Vec<u16> {
    let mut raft = leader(2, &[]);
    raft.set_volatile(true);
    command_len.into_iter().for_each(|len| raft.set_command_len(len));
    raft.end_burst(NOW);
    drain(&mut raft);
    acknowledge(&mut raft, member(2, 1), 1);
    drain(&mut raft);
    for number in 0..200 {
        if number == 70 {
            other(&mut raft);
            drain(&mut raft);
        }
        raft.propose(NOW, number).unwrap();
    }
    raft.end_burst(NOW);
    let count = |output| match output {
        Output::Append { append, .. } => Some(append.count),
        _ => None,
    };
    drain(&mut raft).into_iter().filter_map(count).collect()
}

#[test]
fn k1_a_known_command_length_changes_no_append() {
    assert_eq!(append_counts(Some(8), |_| {}), [64, 64, 64, 8]);
    let reconfigure = |raft: &mut Raft<u64, ()>| {
        let next =
            Configuration { learners: [member(5, 1)].into(), ..raft.configuration().clone() };
        raft.propose_configuration(NOW, next).unwrap();
    };
    assert_eq!(append_counts(Some(8), reconfigure), append_counts(None, reconfigure));
}
