use core::assert_matches;

use super::*;
use crate::noticed::DiskReport;
use crate::probe::Measurement;
use crate::readiness::Fault;
use crate::testing::{ALL, admin, cluster, led_by, member, noticed, probed, status_of, stop};

/// One survey, and the step after its examination.
fn round(drain: &mut Drain, facts: &Facts) -> Step {
    match drain.on_survey(&facts.views) {
        Step::Examine => drain.on_facts(facts),
        refusal => refusal,
    }
}

fn need(facts: &Facts, node: u8) -> Option<Need> {
    match round(&mut Drain::new(node), facts) {
        Step::Refuse(Refusal::Needed { reason, .. }) => Some(reason),
        Step::Approve(_) | Step::Transfer { .. } => None,
        step => panic!("{step:?}"),
    }
}

/// A drain of node 1 after its transfer.
fn transferred(result: Result<(), String>) -> Drain {
    let mut drain = Drain::new(1);
    assert_eq!(round(&mut drain, &probed(cluster(), &ALL)), Step::Transfer { admin: admin(1) });
    assert_eq!(drain.on_transfer(result), Step::Survey { after: Duration::ZERO });
    drain
}

#[test]
fn a_drain_needs_a_leader_and_a_member() {
    assert_eq!(round(&mut Drain::new(2), &led_by(None)), Step::Refuse(Refusal::NoLeader));
    let unknown = Refusal::NoSuchMember { node: 4 };
    assert_eq!(round(&mut Drain::new(4), &cluster()), Step::Refuse(unknown));
}

#[test]
fn only_the_voter_that_does_not_count_may_stop() {
    let facts = probed(cluster(), &[1, 2]);
    let uncounted = Some(Need::Uncounted(vec![3]));
    assert_eq!(ALL.map(|id| need(&facts, id)), [uncounted.clone(), uncounted, None]);
}

#[test]
fn a_voter_that_counts_must_also_report_that_it_serves() {
    let mut facts = probed(cluster(), &ALL);
    status_of(&mut facts, 3).serving = false;
    assert!(
        matches!(need(&facts, 2), Some(Need::TooFewServe { unchecked, .. }) if unchecked.is_empty())
    );
    stop(&mut facts, 3);
    assert!(
        matches!(need(&facts, 2), Some(Need::TooFewServe { unchecked, .. }) if unchecked == [3])
    );
}

#[test]
fn a_stop_does_not_leave_the_majority_to_a_short_disk() {
    let mut facts = probed(cluster(), &ALL);
    let short = DiskReport { free_bytes: Some(1), wanted_bytes: 2, ..DiskReport::default() };
    noticed(&mut facts, 3).disk = Some(short.clone());
    assert_eq!([2, 3].map(|id| need(&facts, id)), [Some(Need::DiskSpace(vec![3])), None]);
    noticed(&mut facts, 2).disk = Some(short);
    assert_eq!([2, 3].map(|id| need(&facts, id)), [None, None], "either disk may be enlarged");
}

#[test]
fn the_successor_decides_on_the_stop_of_a_leader() {
    let approval = Approval { node: 1, successor: Some(2), evidence: Evidence::Probe };
    for result in [Ok(()), Err("timed out".to_owned())] {
        let step = round(&mut transferred(result), &probed(led_by(Some(2)), &ALL));
        assert_eq!(step, Step::Approve(approval.clone()));
    }
    let needed = Refusal::Needed { node: 1, successor: Some(2), reason: Need::Uncounted(vec![3]) };
    let step = round(&mut transferred(Ok(())), &probed(led_by(Some(2)), &[1, 2]));
    assert_eq!(step, Step::Refuse(needed));
}

#[test]
fn a_leader_is_asked_to_transfer_only_once() {
    let why = "timed out".to_owned();
    for (result, refusal) in [
        (Ok(()), Refusal::LeadsAgain { node: 1 }),
        (Err(why.clone()), Refusal::TransferFailed(why)),
    ] {
        let step = round(&mut transferred(result), &probed(cluster(), &ALL));
        assert_eq!(step, Step::Refuse(refusal));
    }
}

#[test]
fn the_followers_of_an_earlier_release_get_time_to_miss_the_successor() {
    let mut facts = led_by(Some(2));
    facts.probe = Some(Measurement::new(Err(ProbeError::EarlierRelease), Duration::ZERO));
    let mut drain = transferred(Ok(()));
    assert_eq!(round(&mut drain, &facts), Step::Survey { after: Duration::from_millis(600) });
    let approval = Approval { node: 1, successor: Some(2), evidence: Evidence::OwnReports };
    assert_eq!(round(&mut drain, &facts), Step::Approve(approval));
    member(&mut facts, 3).faults.push(Fault::NoLeader);
    assert_matches!(need(&facts, 1), Some(Need::TooFewKnowLeader(_)));
}
