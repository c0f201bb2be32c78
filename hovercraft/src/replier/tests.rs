//! Whom a leader chooses to answer.

use super::*;
use crate::entry::EntryKind;

fn node(number: u8) -> NodeId {
    NodeId::new(number).unwrap()
}

fn member(number: u8) -> Member {
    Member { id: node(number), incarnation: Incarnation::from_wire(1) }
}

fn index(number: u64) -> LogIndex {
    LogIndex::from_wire(number)
}

fn held(base: u64, last: u64) -> (LogIndex, LogIndex) {
    (index(base), index(last))
}

const ALL: NodeSet = NodeSet::from_wire(0b1110);

fn three(policy: ReplierPolicy, bound: u32) -> Repliers {
    let mut repliers = Repliers::new(policy, bound, 7);
    for n in 1..=3 {
        repliers.report(member(n), LogIndex::ZERO, held(0, 0), |_| Work::Nothing);
    }
    repliers
}

#[test]
fn hc4_the_leader_answers_while_nobody_has_anything_to_do() {
    let mut repliers = three(ReplierPolicy::Jbsq, 100);
    for _ in 0..3 {
        assert_eq!(repliers.choose(ALL, node(2)), Some(node(2)));
    }
    assert_eq!(repliers.choose(NodeSet::from_wire(0b1010), node(2)), Some(node(1)), "no voter");
    repliers.appended(Work::Write);
    let next = [(); 3].map(|()| repliers.choose(ALL, node(2)).unwrap().number());
    assert_eq!(next, [2, 3, 1], "in turn, once there is work");
    repliers.reset();
    assert_eq!(repliers.choose(ALL, node(2)), None, "R1");
}

#[test]
fn jbsq_rotates_among_equals() {
    let mut repliers = three(ReplierPolicy::JbsqRotating, 100);
    let mut chosen = Vec::new();
    for _ in 0..6 {
        chosen.push(repliers.choose(ALL, node(1)).unwrap().number());
        repliers.appended(Work::Write);
    }
    assert_eq!(chosen, [1, 2, 3, 1, 2, 3]);
}

#[test]
fn jbsq_prefers_the_shortest_queue() {
    let mut repliers = three(ReplierPolicy::Jbsq, 100);
    repliers.appended(Work::Read(node(1)));
    repliers.appended(Work::Read(node(2)));
    assert_eq!(repliers.choose(ALL, node(1)), Some(node(3)));
}

#[test]
fn jbsq_takes_queues_within_the_slack_as_equal() {
    let mut repliers = three(ReplierPolicy::Jbsq, 100);
    for _ in 0..3 {
        repliers.appended(Work::Write);
    }
    repliers.report(member(1), index(2), held(0, 3), |_| Work::Write);
    repliers.report(member(2), index(1), held(0, 3), |_| Work::Write);
    let mut choose = |slack| {
        repliers.set_slack(slack);
        [(); 4].map(|()| repliers.choose(ALL, node(1)).unwrap().number())
    };
    assert_eq!(choose(0), [1, 1, 1, 1]);
    assert_eq!(choose(1), [2, 1, 2, 1]);
    assert_eq!(choose(2), [2, 3, 1, 2]);
}

#[test]
fn hc4_a_node_at_its_bound_or_silent_in_this_term_gets_nothing_new() {
    let mut repliers = three(ReplierPolicy::Jbsq, 2);
    repliers.appended(Work::Write);
    repliers.appended(Work::Write);
    assert_eq!(repliers.choose(ALL, node(1)), None, "all full: the request waits");
    repliers.report(member(2), index(2), held(0, 2), |_| Work::Write);
    assert_eq!(repliers.choose(ALL, node(1)), Some(node(2)));
    repliers.reset();
    assert_eq!(repliers.choose(ALL, node(1)), None, "nobody has reported in this term");
}

#[test]
fn hc4_a_first_report_counts_what_the_node_has_left_from_the_log() {
    let mut repliers = Repliers::new(ReplierPolicy::Jbsq, 10, 1);
    let work = |at: LogIndex| match at.to_wire() % 3 {
        0 => Work::Nothing,
        1 => Work::Write,
        _ => Work::Read(node(2)),
    };
    repliers.report(member(1), index(3), held(0, 9), work);
    repliers.report(member(2), index(3), held(0, 9), work);
    assert_eq!((repliers.depth(node(1)), repliers.depth(node(2))), (Some(2), Some(4)));
    repliers.report(member(2), index(9), held(0, 9), work);
    assert_eq!(repliers.depth(node(2)), Some(0));
    repliers.report(member(2), index(5), held(0, 9), work);
    assert_eq!(repliers.depth(node(2)), Some(0), "a late report changes nothing");
}

/// The log ring holds the last six of twenty entries, then the last four of twenty-one.
#[test]
fn hc4_what_fell_out_of_the_log_counts_against_a_laggard() {
    let mut repliers = Repliers::new(ReplierPolicy::Jbsq, 100, 1);
    let work = |base: u64| {
        move |at: LogIndex| match at.to_wire() {
            at if at <= base => Work::Nothing,
            at if at % 2 == 0 => Work::Write,
            _ => Work::Read(node(2)),
        }
    };
    repliers.report(member(1), index(3), held(14, 20), work(14));
    assert_eq!(repliers.depth(node(1)), Some(17), "each of them, at most");
    repliers.report(member(1), index(8), held(14, 20), work(14));
    assert_eq!(repliers.depth(node(1)), Some(12), "it made way, and nobody knows how far");
    repliers.report(member(1), index(15), held(14, 20), work(14));
    assert_eq!(repliers.depth(node(1)), Some(3), "16, 18 and 20: as the log says");
    repliers.appended(Work::Write);
    repliers.report(member(1), index(19), held(17, 21), |_| Work::Write);
    assert_eq!(repliers.depth(node(1)), Some(2), "counted anew: 15 is no more in the log");
}

#[test]
fn leader_and_random_choose_among_the_eligible_only() {
    let mut repliers = three(ReplierPolicy::Leader, 1);
    assert_eq!(repliers.choose(ALL, node(2)), Some(node(2)));
    repliers.appended(Work::Write);
    assert_eq!(repliers.choose(ALL, node(2)), None);
    let mut repliers = three(ReplierPolicy::Random, 1_000);
    let mut seen = NodeSet::EMPTY;
    for _ in 0..100 {
        seen.insert(repliers.choose(NodeSet::from_wire(0b1010), node(1)).unwrap());
    }
    assert_eq!(seen, NodeSet::from_wire(0b1010));
}

/// What is remembered of the shortest queues changes no choice.
#[test]
fn hc4_who_remembers_the_shortest_queues_chooses_alike() {
    let mut random = 1_u64;
    let mut draw = |below: u64| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (random >> 33) % below
    };
    for policy in [ReplierPolicy::Jbsq, ReplierPolicy::JbsqRotating, ReplierPolicy::Leader] {
        let mut repliers = three(policy, 8);
        let (mut last, mut works) = (0, vec![Work::Nothing]);
        let mut chosen = 0;
        for _ in 0..20_000 {
            match draw(12) {
                0 => {
                    let node = member(u8::try_from(draw(3) + 1).unwrap());
                    let applied = repliers.applied(node.id).unwrap().to_wire();
                    let applied = index(applied + draw(last - applied + 1));
                    let work = |index: LogIndex| works[usize::try_from(index.to_wire()).unwrap()];
                    repliers.report(node, applied, held(0, last), work);
                }
                1 => repliers.set_slack(draw(4) / 3 * 2),
                _ => {
                    let eligible = [ALL, NodeSet::from_wire(0b1010)][usize::from(draw(20) == 0)];
                    let mut forgetful = repliers.clone();
                    forgetful.shortest = Shortest::UNKNOWN;
                    let replier = repliers.choose(eligible, node(1));
                    assert_eq!(replier, forgetful.choose(eligible, node(1)));
                    let Some(replier) = replier else { continue };
                    let work = if draw(4) == 0 { Work::Read(replier) } else { Work::Write };
                    repliers.appended(work);
                    works.push(work);
                    (last, chosen) = (last + 1, chosen + 1);
                }
            }
        }
        assert!(chosen > 1_000, "{policy:?}: {chosen}");
    }
}

#[test]
fn hc4c_a_leader_that_is_spared_has_its_turn_when_the_others_have_one_more() {
    let mut repliers = three(ReplierPolicy::JbsqRotating, 2);
    repliers.spare_leader(true);
    let writes = [(); 3].map(|()| repliers.choose_for(EntryKind::Write, ALL, node(1)));
    assert_eq!(writes, [1, 2, 3].map(NodeId::new), "everybody executes those");
    let mut read = || {
        let chosen = repliers.choose_for(EntryKind::Read, ALL, node(1))?;
        repliers.appended(Work::Read(chosen));
        Some(chosen.number())
    };
    let chosen: Vec<u8> = core::iter::from_fn(&mut read).collect();
    assert_eq!(chosen, [2, 3, 1, 2, 3, 1], "its room is as large as theirs");
}

/// Reports of remembered writes leave the same queues as reports that read the log.
#[test]
fn hc4_remembered_writes_agree_with_the_log() {
    let mut random = 1_u64;
    let mut draw = |below: u64| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (random >> 33) % below
    };
    let no_op = Assigned { work: Work::Nothing, replier: None };
    let (mut remembers, mut log) = (three(ReplierPolicy::Jbsq, 8), vec![no_op]);
    let (mut walks, mut without_log) = (remembers.clone(), 0);
    for _ in 0..5_000 {
        let longest = if draw(50) == 0 { 3_000 } else { 8 };
        for _ in 0..draw(longest) {
            let replier = node(u8::try_from(draw(3) + 1).unwrap());
            let entry = match draw(10_000) {
                0 => no_op,
                1 => Assigned { work: Work::Write, replier: None },
                2 => Assigned { work: Work::Read(replier), replier: None },
                _ => Assigned { work: Work::Write, replier: Some(replier) },
            };
            remembers.assign(entry);
            walks.assign(entry);
            log.push(entry);
        }
        let (from, last) = (member(u8::try_from(draw(3) + 1).unwrap()), log.len() as u64);
        let before = walks.applied(from.id).unwrap().to_wire();
        let applied = index(before + draw(2 * (last - before) + 1));
        let walk = |before: LogIndex, last: LogIndex| {
            let [before, last] = [before, last].map(|it| usize::try_from(it.to_wire()).unwrap());
            let mut load = Load::default();
            log[before..last].iter().for_each(|&entry| load.add(from.id, entry));
            load
        };
        walks.report_assigned(from, applied, held(0, last), walk);
        if remembers.report_writes(from, applied, held(0, last)) {
            without_log += u32::from(applied > index(before));
        } else {
            remembers.report_assigned(from, applied, held(0, last), walk);
        }
        let state = |it: &Repliers| (it.applied(from.id), it.depth(from.id), it.of_others(from.id));
        assert_eq!(state(&remembers), state(&walks));
    }
    assert!(without_log > 1_000, "{without_log}");
}

#[test]
fn hc4_the_writes_of_an_earlier_term_are_forgotten() {
    let write = Assigned { work: Work::Write, replier: Some(node(1)) };
    let mut repliers = three(ReplierPolicy::Jbsq, 8);
    assert!(!repliers.report_writes(member(1), index(1), held(0, 1)), "a no-op");
    repliers.report(member(1), index(1), held(0, 1), |_| Work::Nothing);
    repliers.assign(write);
    assert!(repliers.report_writes(member(1), index(2), held(0, 2)));
    // The next term's no-op replaces the write, and is followed by no entry.
    repliers.reset();
    repliers.report(member(1), index(1), held(0, 2), |_| Work::Nothing);
    assert!(!repliers.report_writes(member(1), index(2), held(0, 2)));
}
