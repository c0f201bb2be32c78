//! Tests of the detours' tables.

use r2p2::extension::Flags;

use super::*;

fn incoming(client: ClientAddress, id: RequestId, flags: Flags) -> Incoming {
    Incoming {
        id,
        client,
        plain: false,
        policy: Policy::Replicated,
        flags,
        above_floor: 0,
        body: r2p2::buffer::Body::EMPTY,
        age_from: Instant::ZERO,
    }
}

fn detours() -> Detours {
    Detours::new(&crate::replica::fixtures::settings())
}

#[test]
fn attempts_to_open_a_session_belong_together_until_a_long_pause() {
    let client = ClientAddress::from(core::net::SocketAddr::from(([10, 0, 0, 1], 7)));
    let (mut detours, interval) = (detours(), Duration::from_millis(75));
    let again = |second| detours.opens_again(Duration::from_secs(second), client, interval);
    assert_eq!([1, 2, 4, 30, 31].map(again), [false, true, true, false, true]);
}

#[test]
fn many_sessions_of_one_address_are_no_retries() {
    let client = ClientAddress::from(core::net::SocketAddr::from(([10, 0, 0, 1], 7)));
    let (mut detours, interval) = (detours(), Duration::from_millis(75));
    let count = |(micros, number)| {
        let flags = Flags { opens: true, ..Flags::NONE };
        let request = incoming(client, RequestId::new(client, 0, number), flags);
        detours
            .count_retry(Duration::from_micros(micros), &request, interval)
            .map_or(0, |it| it.count)
    };
    let openings = [(1_000, 1), (1_100, 2), (1_200, 3), (501_200, 4), (501_300, 4)];
    assert_eq!(openings.map(count), [0, 0, 0, 1, 2]);
}

#[test]
fn the_single_retries_of_an_overload_do_not_displace_an_opening() {
    let client = ClientAddress::from(core::net::SocketAddr::from(([10, 0, 0, 1], 7)));
    let (mut detours, interval) = (detours(), Duration::from_millis(75));
    let mut count = |millis, session, number| {
        let flags = Flags { opens: session == 0, repeats: session != 0, ..Flags::NONE };
        let request = incoming(client, RequestId::new(client, session, number), flags);
        detours.count_retry(Duration::from_millis(millis), &request, interval).map(|it| it.count)
    };
    assert_eq!(count(0, 0, 1), None);
    for number in 1..10_000 {
        count(number / 10, 9, number);
    }
    assert_eq!(count(1_000, 0, 2), Some(1));
}

#[test]
fn only_a_new_term_extends_a_relay() {
    let mut detours = detours();
    let ends = [(1, 10), (1, 20), (2, 30)].map(|(term, until)| {
        detours.start_relay(7, Term::from_wire(term), Duration::from_secs(until));
        detours.hosts[7].until.as_secs()
    });
    assert_eq!((ends, detours.active), ([10, 10, 30], 1));
}
