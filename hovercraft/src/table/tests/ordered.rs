//! HC22a and HC22d: ordered sessions, and the upgrade entry that enables them.

use proptest::prelude::*;

use super::*;

fn upgrade(replica: &mut Replica) {
    let own = Request { client: crate::access::CLUSTER, ..request(EntryKind::Open, 0, 1) };
    assert_eq!(replica.apply(Request { above_floor: 5, ..own }), Decision::Dropped);
}

fn open_ordered(replica: &mut Replica, nonce: u64) -> u64 {
    let opening = Request { above_floor: 1, ..request(EntryKind::Open, 0, nonce) };
    let Decision::Opened { session, .. } = replica.apply(opening) else { panic!("not opened") };
    session
}

fn words(image: &[u8]) -> Vec<u64> {
    image.as_chunks().0.iter().map(|word| u64::from_be_bytes(*word)).collect()
}

#[test]
fn hc22d_before_the_upgrade_the_option_changes_no_byte() {
    let (mut asked, mut not_asked) = (Replica::new(), Replica::new());
    let session = open_ordered(&mut asked, 5);
    assert_eq!(not_asked.open(5, 0), session);
    assert_eq!(executed(asked.write(session, 2, 1)), executed(not_asked.write(session, 2, 1)));
    assert_eq!(asked.table.image(), not_asked.table.image());
    assert!(asked.table.image().starts_with(b"HCTABLE1"));
}

#[test]
fn hc22a_the_image_has_the_level_and_the_expected_number() {
    let mut replica = Replica::new();
    upgrade(&mut replica);
    let session = open_ordered(&mut replica, 5);
    let read = Request { stamp_us: 2 * WINDOW_US, ..request(EntryKind::Read, session, 1) };
    assert_eq!(replica.apply(read), Decision::ExecuteRead);
    let (magic, time) = (u64::from_be_bytes(*b"HCTABLE2"), 2 * WINDOW_US);
    let expected = [magic, 5, time, 0, 1, session, 1, time, 2, 0, 1, 0];
    assert_eq!(words(&replica.table.image()), expected);
    let restored = |changes: &[(usize, u64)]| {
        let mut words = expected;
        changes.iter().for_each(|&(at, word)| words[at] = word);
        let table = Table::restore(words.map(u64::to_be_bytes).as_flattened(), &replica.limits, 1);
        table.ok().map(|table| (table.expected_number(session), table.has_ordered_sessions()))
    };
    assert_eq!(restored(&[]), Some((Some(2), true)));
    assert_eq!(restored(&[(8, 0)]), Some((None, false)));
    assert_eq!(restored(&[(6, 3)]), None, "an expected number below the floor");
    assert_eq!([0, 4, 7].map(|level| restored(&[(1, level)])), [None; 3], "an unknown level");
}

#[test]
fn hc22a_the_place_of_an_ordered_session_serves_an_ordinary_one_afterwards() {
    let mut replica = Replica::new();
    upgrade(&mut replica);
    open_ordered(&mut replica, 5);
    let session = replica.open(6, 2 * EXPIRY_US);
    assert_eq!((replica.table.sessions(), replica.table.has_ordered_sessions()), (1, false));
    executed(replica.write(session, 2, 1));
}

proptest! {
    /// Every third number is a read. A second table is restored from its image before each entry, and tries the fast
    /// path first.
    #[test]
    fn hc22a_numbers_take_effect_in_order_and_only_the_floor_skips_one(
        entries in prop::collection::vec((0..4_u64, 0..6_u16), 0..80),
    ) {
        let mut replica = Replica::new();
        upgrade(&mut replica);
        let session = open_ordered(&mut replica, 5);
        let (mut other, mut last, mut floor) = (replica.clone(), 0, 1);
        for (offset, above_floor) in entries {
            let number = (last + offset).max(1 + u64::from(above_floor));
            let kind = if number % 3 == 0 { EntryKind::Read } else { EntryKind::Write };
            let entry = Request { above_floor, ..request(kind, session, number) };
            floor = entry.floor().max(floor);
            let decision = replica.apply(entry);
            let is_next = number == floor.max(last + 1);
            let is_retried_read = kind == EntryKind::Read && (floor..=last).contains(&number);
            let ran = matches!(decision, Decision::Execute { .. } | Decision::ExecuteRead);
            prop_assert_eq!(ran, is_next || is_retried_read, "{:?} after {}", entry, last);
            last = if is_next { number } else { last };

            other.table = Table::restore(&other.table.image(), &other.limits, 2).unwrap();
            other.last = replica.last - 1;
            prop_assert_eq!(other.apply(entry), decision);
            prop_assert_eq!(&other.table, &replica.table);
        }
    }
}
