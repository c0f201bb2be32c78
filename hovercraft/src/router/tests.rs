use r2p2::header::{MessageKind, Policy};

use super::*;

const SLOTS: u32 = 2;

fn address(host: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host], 8_000))
}

fn ms(ms: u64) -> Instant {
    Duration::from_millis(1_000 + ms)
}

/// One server, all its slots taken by requests 1 and 2.
fn full() -> Router {
    let mut router = Router::new(Routing::Jbsq, SLOTS, 100);
    router.take_servers(&[address(1)]);
    assert_eq!(asks(&mut router, ms(0), 1), [1]);
    assert_eq!(asks(&mut router, ms(0), 2), [2]);
    router
}

/// A client's request; what leaves for the server.
fn asks(router: &mut Router, now: Instant, id: u16) -> Vec<u16> {
    let mut left = Vec::new();
    let header = Header::single(MessageKind::Request, Policy::Unrestricted, id);
    let mut send = |sent: Sent<'_>| left.push(u16::from(sent.bytes[0]));
    let bytes = [id.to_be_bytes()[1]];
    assert!(router.route(now, address(100), &header, &bytes, &mut send));
    left
}

/// The server says that it finished this one; what leaves for it.
fn finishes(router: &mut Router, now: Instant, id: u16) -> Vec<u16> {
    let mut left = Vec::new();
    let word = Feedback::new(1, id, address(100).into(), false);
    let mut send = |sent: Sent<'_>| left.push(u16::from(sent.bytes[0]));
    assert!(router.finished(now, address(1), &word, &mut send));
    left
}

#[test]
fn hc10_a_word_frees_the_slots_of_all_that_left_before_what_it_names() {
    let mut router = full();
    assert_eq!(asks(&mut router, ms(0), 3), []);
    assert_eq!(asks(&mut router, ms(0), 4), []);
    // The first one, or the word about it, was lost.
    assert_eq!(finishes(&mut router, ms(0), 2), [3, 4]);
    assert_eq!(finishes(&mut router, ms(0), 3), []);
    assert_eq!(asks(&mut router, ms(0), 5), [5]);
    assert_eq!(asks(&mut router, ms(0), 6), []);
}

#[test]
fn hc10_a_word_said_again_frees_what_was_lost_on_its_way_since() {
    let mut router = full();
    assert_eq!(finishes(&mut router, ms(0), 2), []);
    assert_eq!(asks(&mut router, ms(1), 3), [3]);
    assert_eq!(asks(&mut router, ms(2), 4), [4]);
    assert_eq!(asks(&mut router, ms(2), 5), []);
    // The fourth may still be in flight.
    assert_eq!(finishes(&mut router, ms(2), 2), [5]);
    assert_eq!(asks(&mut router, ms(2), 6), []);
    assert_eq!(finishes(&mut router, ms(4), 2), [6]);
}

#[test]
fn hc10_a_late_word_frees_nothing_that_came_after_it() {
    let mut router = full();
    // Both took longer than a slot lives.
    let late = ms(0) + SLOT_LIFE;
    assert_eq!(asks(&mut router, late, 3), [3]);
    assert_eq!(asks(&mut router, late, 4), [4]);
    assert_eq!(asks(&mut router, late, 5), []);
    assert_eq!(finishes(&mut router, late + ms(5), 2), []);
}

#[test]
fn hc10_without_any_word_a_slot_is_free_after_its_life() {
    let mut router = full();
    assert_eq!(asks(&mut router, ms(0), 3), []);
    let due = router.deadline().expect("somebody waits");
    assert_eq!(due, ms(0) + SLOT_LIFE);
    let mut left = 0;
    router.tick(due, &mut |_| left += 1);
    assert_eq!((left, router.deadline()), (1, None));
}
