//! A client's loss detection, congestion window and cancellations.

use std::time::Duration;

use r2p2::answer::AnswerForm;
use r2p2::client::{Client, ClientConfig, Event, Mode};
use r2p2::header::Policy;
use r2p2::packet::Packet;
use r2p2::refusal::{Reason, Refusal};
use r2p2::server::ServerConfig;

use crate::support::{Weather, World, server_address};

const OVERLOAD: Refusal = Refusal { reason: Reason::Overload, retry_after_us: 10_000 };

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A client with an open session, which has measured the round trip.
fn world(detects: bool, late_us: u64) -> World {
    let config = ClientConfig {
        give_up_after: ms(2_000),
        ..ClientConfig::new(Mode::Session, vec![server_address()])
    };
    let mut client = Client::new(config, 1, Duration::ZERO).unwrap();
    if detects {
        client.enable_loss_detection();
    }
    let weather = Weather { late_us, ..Weather::default() };
    let mut world = World::new(client, ServerConfig::default(), weather, 1);
    for _ in 0..100 {
        call(&mut world);
    }
    world.events.clear();
    world.trace.clear();
    world
}

/// Makes one request; how long it takes.
fn call(world: &mut World) -> Duration {
    let began = world.now;
    world.client.submit(began, Policy::Replicated, b"x", 0).unwrap();
    assert!(world.run(began + ms(3_000), |world| world.client.open() == 0));
    world.now.saturating_sub(began)
}

fn refuse(world: &mut World, number: u64, refusal: Refusal) {
    let session = world.client.session().unwrap();
    let packet = AnswerForm::Extended { session, number }.refusal(refusal);
    world.client.receive(world.now, server_address(), &packet);
}

#[test]
fn a_lost_packet_costs_a_few_round_trips_unless_the_timer_is_explicit() {
    for (detects, least, most) in [(true, ms(0), ms(5)), (false, ms(22), ms(200))] {
        let mut world = world(detects, 0);
        world.weather.loss = 10;
        let longest = (0..500).map(|_| call(&mut world)).max().unwrap();
        assert!(world.client.counters().repeated > 2);
        assert!((least..most).contains(&longest), "{longest:?}");
    }
}

#[test]
fn without_loss_at_most_one_request_in_a_hundred_is_retried() {
    for late_us in [0, 3_000, 200_000] {
        let mut world = world(true, late_us);
        let before = world.client.counters().repeated;
        for _ in 0..3_000 {
            call(&mut world);
        }
        let retries = world.client.counters().repeated - before;
        assert!(retries <= 30, "{retries} retries with delays of up to {late_us} us");
    }
}

#[test]
fn refusals_for_overload_do_not_make_a_client_leave_the_multicast_group() {
    let group = "239.0.0.1:8000".parse().unwrap();
    let config = ClientConfig {
        group: Some(group),
        or_copies: true,
        ..ClientConfig::new(Mode::Session, vec![server_address()])
    };
    let client = Client::new(config, 1, Duration::ZERO).unwrap();
    let mut world = World::new(client, ServerConfig::default(), Weather::default(), 1);
    call(&mut world);
    world.now += ms(100);
    world.trace.clear();
    let number = world.client.submit(world.now, Policy::Replicated, b"x", 0).unwrap();
    world.weather.loss = 1_000;
    for tries in 1..=4 {
        assert!(world.run(world.now + ms(1_000), |world| world.trace.len() == tries));
        refuse(&mut world, number, OVERLOAD);
    }
    world.weather.loss = 0;
    assert!(world.run(world.now + ms(1_000), |world| world.client.open() == 0));
    let is_copy = |packet: &Vec<u8>| Packet::parse(packet).unwrap().extension.unwrap().flags.copies;
    assert!(!world.trace.iter().any(is_copy));
    world.client.submit(world.now, Policy::Replicated, b"x", 0).unwrap();
    assert_eq!(world.client.poll_transmit().unwrap().to, group);
}

#[test]
fn several_refusals_of_one_attempt_delay_its_retry_only_once() {
    let mut world = world(false, 0);
    let number = world.client.submit(world.now, Policy::Replicated, b"x", 0).unwrap();
    world.weather.loss = 1_000;
    assert!(world.run(world.now + ms(10), |world| world.trace.len() == 1));
    (0..4).for_each(|_| refuse(&mut world, number, OVERLOAD));
    assert!(world.run(world.now + ms(25), |world| world.trace.len() == 2));
}

#[test]
fn a_silent_server_is_probed_with_one_request() {
    let mut world = world(true, 0);
    world.weather.loss = 1_000;
    for tag in 0..100 {
        world.client.submit(world.now, Policy::Replicated, b"x", tag).unwrap();
    }
    world.run(world.now + ms(20), |_| false);
    let retries = world.client.counters().repeated;
    assert!((2..=5).contains(&retries), "{retries}");
}

#[test]
fn hc20_a_refused_request_is_cancelled_and_what_waits_behind_it_is_not_sent() {
    for is_confirmed in [true, false] {
        let mut world = world(true, 0);
        world.serve = |body| if body == b"x" { Err(OVERLOAD) } else { Ok(Vec::new()) };
        let number = world.client.submit(world.now, Policy::Replicated, b"x", 1).unwrap();
        world.run(world.now + ms(5), |_| false);
        world.client.submit(world.now, Policy::Replicated, b"y", 2).unwrap();
        // A confirmation that was not asked for proves nothing.
        refuse(&mut world, number, Refusal::NOT_EXECUTED);
        let cancels =
            |world: &World| world.trace.last().is_some_and(|it| it.ends_with(&r2p2::cancel::BODY));
        assert!(world.run(world.now + ms(2_000), cancels));
        let cancellation = Packet::parse(world.trace.last().unwrap()).unwrap();
        assert_eq!(cancellation.extension.unwrap().floor(), number + 1);
        assert_eq!(cancellation.header.policy, Policy::ReplicatedRead);
        world.run(world.now + ms(10), |_| false);
        if is_confirmed {
            refuse(&mut world, number, Refusal::NOT_EXECUTED);
        }
        assert!(world.run(world.now + ms(2_000), |world| world.client.open() == 0));
        let first = if is_confirmed {
            Event::NotSent { tag: 1, number }
        } else {
            Event::Unknown { tag: 1, number }
        };
        let events: Vec<_> = world.events.iter().map(|(_, event)| event.clone()).collect();
        let second = Event::NotSent { tag: 2, number: number + 1 };
        assert!(
            events.len() == 2 && events.contains(&first) && events.contains(&second),
            "{events:?}"
        );
        assert!(!world.trace.iter().any(|packet| packet.ends_with(b"y")), "it never left");
    }
}
