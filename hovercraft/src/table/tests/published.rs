//! HC7c: IDs of standard R2P2 clients, which are reused.

use super::*;

/// A standard R2P2 client's write, copies of which may have come up to `back_us` before its stamp.
fn published(number: u64, stamp_us: u64, back_us: u64) -> Request {
    let above_floor = u16::try_from(back_us / 16).unwrap();
    Request { plain: true, above_floor, ..plain(number, stamp_us) }
}

#[test]
fn hc7c_an_id_that_comes_again_later_than_copies_do_is_another_request() {
    let mut replica = Replica::new();
    let first = executed(replica.apply(published(1, 0, 320)));
    let copy = published(1, 320, 320);
    assert_eq!(replica.known(&copy, 320), Known::Copy);
    assert_eq!(replica.apply(copy), Decision::Dropped);
    let second = published(1, 321, 320);
    assert_eq!(replica.known(&second, 321), Known::New);
    assert_ne!(executed(replica.apply(second)), first);
    assert_eq!(replica.apply(published(1, 600, 320)), Decision::Dropped, "of the last one");
    let restored = Table::restore(&replica.table.image(), &replica.limits, 9).unwrap();
    assert!(restored == replica.table);
    // The first use goes, the second stays.
    let late = published(1, WINDOW_US + 1, 999_984);
    assert_eq!(replica.apply(late), Decision::Dropped);
    assert_eq!(replica.table.plain_ids(), 1);
}

#[test]
fn hc7c_where_clients_repeat_an_equal_request_is_a_repetition() {
    let mut replica = Replica::new();
    replica.limits.copies_within = Duration::ZERO;
    let slot = executed(replica.apply(published(1, 0, 0)));
    assert_eq!(repeated(replica.apply(published(1, WINDOW_US, 0))), (slot, 1));
}
