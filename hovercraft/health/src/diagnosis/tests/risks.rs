//! Findings about a cluster that serves.

use hovercraft_integrity::comparison::StateHash;

use super::*;
use crate::known_observers::KnownObserver;
use crate::observer_states::ObserverVerdict;
use crate::paths::Ends;
use crate::report::MemberReport;

/// Five voters that all count. Node 1 leads.
fn five_voters() -> Facts {
    let mut facts = probed(cluster(), &ALL);
    for id in [4, 5] {
        let mut added = facts.members[2].clone();
        added.id = id;
        added.admin = admin(id);
        added.status.as_mut().unwrap().incarnation = id.to_string();
        facts.members.push(added);
        let view = facts.views.answers[0].1.as_mut().unwrap();
        view.members.push(MemberReport {
            id,
            incarnation: id.to_string(),
            ..view.members[2].clone()
        });
    }
    let report = facts.probe.as_mut().unwrap().report.as_mut().unwrap();
    report.voters = vec![1, 2, 3, 4, 5];
    report.counted = Some(report.voters.clone());
    report.tolerated_failures = Some(2);
    facts
}

#[test]
fn cut_paths_limit_the_tolerated_failures() {
    let tolerated = |mut facts: Facts, cut: &[Ends]| {
        facts.paths.cut = cut.to_vec();
        assert_eq!(checks(&facts, 0).contains(&Check::Paths), !cut.is_empty());
        health(&facts).tolerated_failures
    };
    assert_eq!(tolerated(probed(cluster(), &ALL), &[[2, 3]]), Some(0));
    assert_eq!(tolerated(five_voters(), &[]), Some(2));
    assert_eq!(tolerated(five_voters(), &[[2, 3]]), Some(1));
    assert_eq!(tolerated(five_voters(), &[[2, 3], [2, 4], [2, 5]]), Some(1));
    // Only node 2 reaches a majority, and the others may have longer logs.
    assert_eq!(tolerated(five_voters(), &[[3, 4], [3, 5], [4, 5]]), Some(0));

    let mut facts = probed(cluster(), &ALL);
    facts.paths.untested = vec![[2, 3]];
    assert!(health(&facts).healthy && notes(&facts).contains("between nodes 2 and 3"));
}

#[test]
fn a_file_must_list_a_majority_of_the_voters() {
    let with_file = |listed: &[u8]| {
        let mut facts = five_voters();
        noticed(&mut facts, 2).listed_members = Some(listed.to_vec());
        checks(&facts, 0)
    };
    assert_eq!(with_file(&[1, 2, 3]), []);
    assert_eq!(with_file(&[1, 2]), [Check::MemberList]);
    assert_eq!(with_file(&[1, 2, 6]), [Check::MemberList]);
}

fn observer(id: u64) -> KnownObserver {
    KnownObserver::new(admin(9), [id, id], "0".to_owned(), None)
}

#[test]
fn only_a_majority_that_agrees_judges_an_observer() {
    let is_equal = |states: &[&[u8]], is_same: bool| {
        let members = compared(7, states, &[]);
        let mut hash = StateHash::default();
        hash.state_hash.clone_from(&members.states[0].state_hash);
        if !is_same {
            hash.state_hash.push('1');
        }
        Some(ObserverVerdict::judge(&observer(1), &hash, &members, &ALL)?.is_equal)
    };
    assert_eq!(is_equal(&[&[1, 2]], true), Some(true));
    assert_eq!(is_equal(&[&[1, 2]], false), Some(false));
    assert_eq!(is_equal(&[&[1]], false), None);
    assert_eq!(is_equal(&[&[1, 2], &[3]], false), None);
}

#[test]
fn the_newest_verdict_on_an_observers_directory_counts() {
    let verdict = |index, is_equal| {
        vec![ObserverVerdict { address: admin(9), id: observer(1).id, index, is_equal }]
    };
    let mut facts = cluster();
    noticed(&mut facts, 1).observers = vec![observer(1)];
    assert!(health(&facts).comparison.unwrap().ends_with("has not been compared yet"));
    noticed(&mut facts, 2).observer_verdicts = verdict(7, false);
    noticed(&mut facts, 3).observer_verdicts = verdict(6, true);
    assert_eq!(checks(&facts, 0), [Check::ObserverDiverged]);
    noticed(&mut facts, 1).observers = vec![observer(2)];
    assert_eq!(checks(&facts, 0), []);
    noticed(&mut facts, 1).observers = vec![observer(1)];
    noticed(&mut facts, 3).observer_verdicts = verdict(8, true);
    assert_eq!(checks(&facts, 0), []);
}
