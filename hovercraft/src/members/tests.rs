//! Each step of a change, and what is refused.

use super::*;
use crate::limits::Limits;
use raft_core::ids::LogIndex;

const TIMEOUT: Instant = Instant::from_millis(300);

fn member(id: u8, life: u64) -> Member {
    Member { id: NodeId::new(id).unwrap(), incarnation: Incarnation::from_wire(life) }
}

fn address(id: u8) -> MemberAddress {
    let at = SocketAddr::from(([10, 0, 0, id], 8_000));
    MemberAddress { id: NodeId::new(id).unwrap(), data: at, admin: at }
}

fn configuration(voters: &[Member], learners: &[Member]) -> Configuration<GroupConfig> {
    let ids = voters.iter().chain(learners).map(|member| member.id.number());
    let mut addresses = Vec::new();
    ids.for_each(|id| place_address(&mut addresses, address(id)));
    Configuration {
        epoch: LogIndex::from_wire(2),
        voters: voters.to_vec(),
        outgoing: Vec::new(),
        learners: learners.to_vec(),
        data: GroupConfig {
            limits: Limits::default(),
            addresses,
            name: "test".into(),
            wrapped_hash_key: crate::wire::WrappedHashKey::default(),
        },
    }
}

fn at(ms: u64) -> Instant {
    Instant::from_millis(ms)
}

/// Node 1 leads since time 0; `caught_up` applies to all members or to none.
fn standing(
    configuration: &Configuration<GroupConfig>,
    now: Instant,
    caught_up: bool,
) -> Standing<'_, impl Fn(Member) -> bool, impl Fn(NodeId) -> bool> {
    Standing {
        now,
        configuration,
        me: member(1, 1),
        since: at(0),
        timeout: TIMEOUT,
        caught_up: move |_| caught_up,
        may_leave: |_| true,
    }
}

fn three() -> Configuration<GroupConfig> {
    configuration(&[member(1, 1), member(2, 1), member(3, 1)], &[])
}

/// A roster to which an incarnation of node 3 applies, confirmed at 1 s.
fn applying(life: u64) -> Roster {
    let mut roster = Roster::new(7);
    let nonce = roster.asks(at(1_000), member(3, life)).unwrap();
    roster.answers(at(1_000), member(3, life), nonce);
    roster
}

#[test]
fn hc11a_a_life_that_was_lost_is_replaced_step_by_step() {
    let (old, fresh) = (member(3, 1), member(3, 9));
    let mut roster = applying(9);
    let learns = roster.next(&standing(&three(), at(1_000), true)).unwrap();
    assert_eq!((learns.voters.len(), &learns.learners[..]), (3, &[fresh][..]));
    assert!(roster.next(&standing(&learns, at(1_000), false)).is_none(), "M3");
    let joint = roster.next(&standing(&learns, at(1_000), true)).unwrap();
    assert_eq!(joint.voters, [member(1, 1), member(2, 1), fresh]);
    assert_eq!(joint.outgoing, [member(1, 1), member(2, 1), old]);
    assert!(joint.learners.is_empty());
    // Another leader, who knows nothing of all that, ends it (M4).
    let last = Roster::new(8).next(&standing(&joint, at(0), false)).unwrap();
    assert_eq!((&last.voters, last.outgoing.len()), (&joint.voters, 0));
    assert!(roster.next(&standing(&last, at(1_000), true)).is_none());
}

#[test]
fn hc11a_m1_who_lives_is_not_replaced() {
    let mut roster = applying(9);
    roster.heard(at(800), member(3, 1));
    assert!(roster.next(&standing(&three(), at(1_000), true)).is_none());
    assert!(roster.next(&standing(&three(), at(1_100), true)).is_some(), "silent for so long");
    let mut roster = applying(9);
    let three = three();
    let early = Standing { since: at(800), ..standing(&three, at(1_000), true) };
    assert!(roster.next(&early).is_none(), "a new leader has heard nobody yet");
}

#[test]
fn hc11b_m2_a_reply_from_an_earlier_term_does_not_replace_a_later_learner() {
    let learns = configuration(&three().voters, &[member(3, 10)]);
    let mut roster = applying(9);
    roster.reset();
    let again = Standing { since: at(1_100), ..standing(&learns, at(1_500), false) };
    assert!(roster.next(&again).is_none());
}

#[test]
fn hc11b_m2_a_life_counts_only_by_a_fresh_answer() {
    let mut roster = Roster::new(7);
    let nonce = roster.asks(at(1_000), member(3, 9)).unwrap();
    assert!(roster.asks(at(1_010), member(3, 9)).is_none(), "asked already");
    roster.answers(at(1_000), member(3, 9), nonce ^ 1);
    roster.answers(at(1_000), member(3, 8), nonce);
    assert!(roster.next(&standing(&three(), at(1_000), true)).is_none());
    roster.answers(at(1_000), member(3, 9), nonce);
    assert!(roster.next(&standing(&three(), at(1_601), true)).is_none(), "too long ago");
    assert!(roster.next(&standing(&three(), at(1_599), true)).is_some());
    let mut roster = applying(9);
    let stranger = configuration(&[member(1, 1), member(2, 1)], &[]);
    assert!(roster.next(&standing(&stranger, at(1_000), true)).is_none(), "no member's number");
}

#[test]
fn a_learner_that_dies_on_the_way_is_replaced_by_its_next_life() {
    let mut roster = applying(10);
    let under_way = configuration(&[member(1, 1), member(2, 1), member(3, 1)], &[member(3, 9)]);
    roster.heard(at(600), member(3, 9));
    let next = roster.next(&standing(&under_way, at(1_000), false)).unwrap();
    assert_eq!(next.learners, [member(3, 10)]);
}

#[test]
fn a_new_node_learns_and_is_promoted() {
    let mut roster = Roster::new(7);
    let now = at(1_000);
    roster.take(MemberChange::Add(address(4)), &standing(&three(), now, true)).unwrap();
    assert_eq!(roster.awaited(), Some(address(4)));
    assert!(roster.next(&standing(&three(), now, true)).is_none(), "nobody is there");
    let busy =
        roster.take(MemberChange::Remove(NodeId::new(2).unwrap()), &standing(&three(), now, true));
    assert_eq!(busy, Err(ChangeError::Busy));
    let nonce = roster.asks(now, member(4, 5)).unwrap();
    roster.answers(now, member(4, 5), nonce);
    let learns = roster.next(&standing(&three(), now, true)).unwrap();
    assert_eq!((learns.learners[0], learns.data.addresses.len()), (member(4, 5), 4));
    let four = NodeId::new(4).unwrap();
    let behind = roster.take(MemberChange::Promote(four), &standing(&learns, now, false));
    assert_eq!(behind, Err(ChangeError::Behind(four)));
    roster.take(MemberChange::Promote(four), &standing(&learns, now, true)).unwrap();
    let joint = roster.next(&standing(&learns, now, true)).unwrap();
    assert_eq!((joint.voters.len(), joint.outgoing.len(), joint.learners.len()), (4, 3, 0));
}

#[test]
fn members_are_removed_and_moved() {
    let mut roster = Roster::new(7);
    let (two, now) = (NodeId::new(2).unwrap(), at(1_000));
    roster.take(MemberChange::Remove(two), &standing(&three(), now, true)).unwrap();
    let joint = roster.next(&standing(&three(), now, true)).unwrap();
    assert_eq!((joint.voters.len(), joint.outgoing.len(), joint.data.addresses.len()), (2, 3, 3));
    let last = roster.next(&standing(&joint, now, true)).unwrap();
    assert_eq!((last.voters.len(), last.data.addresses.len()), (2, 2), "nobody needs its address");
    roster.heard(at(900), member(2, 1));
    let elsewhere = MemberAddress { data: "10.9.9.9:1".parse().unwrap(), ..address(2) };
    let lives = roster.take(MemberChange::Replace(elsewhere), &standing(&three(), now, true));
    assert_eq!(lives, Err(ChangeError::Lives(two)));
    roster.take(MemberChange::Replace(elsewhere), &standing(&three(), at(2_000), true)).unwrap();
    let moved = roster.next(&standing(&three(), at(2_000), true)).unwrap();
    assert_eq!(moved.voters, three().voters);
    assert!(moved.data.addresses.contains(&elsewhere));
}

#[test]
fn what_makes_no_sense_is_refused() {
    let now = at(1_000);
    let alone = configuration(&[member(1, 1)], &[]);
    let id = |number| NodeId::new(number).unwrap();
    let cases = [
        (MemberChange::Remove(id(1)), ChangeError::Last(id(1))),
        (MemberChange::Remove(id(5)), ChangeError::NoMember(id(5))),
        (MemberChange::Promote(id(1)), ChangeError::Votes(id(1))),
        (MemberChange::Promote(id(5)), ChangeError::NoMember(id(5))),
        (MemberChange::Add(address(1)), ChangeError::Taken(id(1))),
        (MemberChange::Replace(address(5)), ChangeError::NoMember(id(5))),
        (MemberChange::Replace(address(1)), ChangeError::Lives(id(1))),
    ];
    for (wish, why) in cases {
        assert_eq!(Roster::new(1).take(wish, &standing(&alone, now, true)), Err(why));
    }
    let nine: Vec<Member> = (1..=9).map(|id| member(id, 1)).collect();
    let full = configuration(&nine, &[member(10, 1)]);
    let refused = Roster::new(1).take(MemberChange::Promote(id(10)), &standing(&full, now, true));
    assert_eq!(refused, Err(ChangeError::Full(9)));
}

#[test]
fn hc13_a_recorded_question_of_a_dead_life_takes_no_place_from_a_later_one() {
    let mut roster = applying(9);
    assert_eq!(roster.asks(at(1_050), member(3, 5)), None);
    assert!(roster.next(&standing(&three(), at(1_060), true)).is_some());
    // Nothing was heard of the later one for long: its clock may have been wrong.
    assert!(roster.asks(at(2_100), member(3, 5)).is_some());
}

#[test]
fn a_pending_addition_is_corrected_or_cancelled_and_blocks_other_changes() {
    use MemberChange::{Add, Promote, Remove};

    let (three, four) = (three(), address(4));
    let now = standing(&three, at(1_000), true);
    let other_port = MemberAddress { data: ([10, 0, 0, 4], 800).into(), ..four };
    let other_id = MemberAddress { id: address(5).id, ..four };
    let taken = MemberAddress { id: address(3).id, ..four };
    for (wish, result, left) in [
        (Add(other_port), Ok(()), Some(Add(other_port))),
        (Add(other_id), Ok(()), Some(Add(other_id))),
        (Remove(four.id), Ok(()), None),
        (Add(taken), Err(ChangeError::Taken(taken.id)), Some(Add(four))),
        (Add(address(5)), Err(ChangeError::Busy), Some(Add(four))),
        (Add(four), Err(ChangeError::Busy), Some(Add(four))),
        (Remove(taken.id), Err(ChangeError::Busy), Some(Add(four))),
        (Promote(four.id), Err(ChangeError::Busy), Some(Add(four))),
    ] {
        let mut roster = Roster::new(7);
        roster.take(Add(four), &now).unwrap();
        let nonce = roster.asks(at(1_000), member(4, 9)).unwrap();
        roster.answers(at(1_000), member(4, 9), nonce);
        assert_eq!((roster.take(wish, &now), roster.wish()), (result, left), "{wish:?}");
        assert_eq!(roster.next(&now).is_some(), result.is_err(), "{wish:?}");
    }
}
