//! Version 1 of the service: the timer, wake-up events, and flow control for publishers.

use hovercraft_streams::Streams;
use r2p2::service::events::Event;
use r2p2::service::{Service, Upcoming, state_hash};
use redis_machine::actions::{READ, STREAM, WRITE};
use redis_service::Redis;

use crate::commands::{Draw, PLAIN};
use crate::replicas::{Log, apply};
use crate::support::encoded;

fn begin<const N: usize>() -> (Log, [impl Service; N]) {
    let mut log = Log::default();
    let nodes = [(); N].map(|()| {
        let mut node = Redis::start().unwrap().into_machine();
        log.greet(&mut node);
        node.handle_event(&log.context, Event::Configure { version: 1, settings: None });
        node
    });
    (log, nodes)
}

fn timer_us(node: &impl Service) -> Option<u64> {
    node.machine_info().unwrap().status().next_timer_us
}

/// Appends a tick at the time of the timer.
fn tick(log: &mut Log, nodes: &mut [impl Service]) {
    log.context.index += 1;
    log.context.log_time_us = log.context.log_time_us.max(timer_us(&nodes[0]).unwrap());
    for node in nodes {
        node.handle_event(&log.context, Event::Tick { cluster: 1 });
    }
}

/// The proxies that the last entry has woken, with the reasons.
fn woken(log: &Log, node: &impl Service) -> Vec<(u8, u8)> {
    let streams: &Streams = node.machine_info().unwrap().streams().unwrap().downcast_ref().unwrap();
    let events = streams.events(1, STREAM).into_iter();
    events.filter(|it| it.index == log.context.index).map(|it| (it.key[7], it.body[0])).collect()
}

#[test]
fn other_proxies_are_woken_for_messages_elements_and_timeouts() {
    testing::needs!("redis-server");
    let (mut log, mut nodes) = begin::<1>();
    log.write(&mut nodes[0], 1, "subscribe c");
    log.write(&mut nodes[0], 2, "subscribe c");
    log.write(&mut nodes[0], 0, "publish c a; publish c b");
    assert_eq!(woken(&log, &nodes[0]), [(2, READ)]);
    log.write(&mut nodes[0], 7, "blpop q 0");
    assert_eq!(timer_us(&nodes[0]), None);
    log.write(&mut nodes[0], 0, "rpush q a");
    assert_eq!(woken(&log, &nodes[0]), [(2, WRITE)]);
    assert!(log.write(&mut nodes[0], 9, "blpop q 2").ends_with("[7]: *[q a]"));
    assert_eq!(timer_us(&nodes[0]), Some(2_000_000));
    tick(&mut log, &mut nodes);
    // The timer does not fire again if that proxy has died.
    assert_eq!((woken(&log, &nodes[0]), timer_us(&nodes[0])), (vec![(2, WRITE)], None));
    assert_eq!(log.write(&mut nodes[0], 11, "ping"), "+PONG; [9]: nil");
}

#[test]
fn a_mass_expiry_takes_several_entries_and_no_command_sees_an_expired_key() {
    testing::needs!("redis-server");
    let (mut log, mut nodes) = begin::<1>();
    let fill = "eval for~n=1,5000~do~redis.call('set',n,'v','px',50)~end 0";
    log.write(&mut nodes[0], 0, &format!("config set notify-keyspace-events Ex; {fill}"));
    log.write(&mut nodes[0], 1, "subscribe __keyevent@0__:expired");
    assert_eq!(timer_us(&nodes[0]), Some(60_000));
    tick(&mut log, &mut nodes);
    assert_eq!(woken(&log, &nodes[0]), [(2, READ)]);
    assert_eq!(log.say(&mut nodes[0], 0, "get 999", true), "AsWrite");
    log.write(&mut nodes[0], 1, "ping");
    let expired = log.heads[1].mail;
    assert!((2_000..2_010).contains(&expired), "{expired}");
    assert_eq!(log.write(&mut nodes[0], 0, "watch 998; get 999; exists 997"), "+OK; nil; :0");
    assert_eq!(log.write(&mut nodes[0], 0, "dbsize"), ":0");
    assert_eq!(timer_us(&nodes[0]), None);
}

#[test]
fn m1_timers_have_the_same_effect_inside_and_outside_a_batch() {
    testing::needs!("redis-server");
    const TIMED: &str = "set k@ v px 9|set k@ v px 30|blpop l@ 0.02|subscribe c|publish c m";
    let mut draw = Draw::seeds().next().unwrap();
    let (mut log, mut nodes) = begin::<2>();
    log.write(&mut nodes[0], 0, "config set notify-keyspace-events EA; psubscribe *");
    nodes[1].restore(&mut *nodes[0].snapshot()).unwrap();
    for _ in 0..60 {
        let [single, batched] = &mut nodes;
        let mut batch = Vec::new();
        for _ in 0..=draw.below(12) {
            log.context.log_time_us += draw.below(8_000) as u64;
            let commands = if draw.below(2) == 0 { PLAIN } else { TIMED };
            let entry = log.entry(draw.below(6), &encoded(&draw.command(commands)), false);
            batch.push((apply(single, &entry, false), entry));
        }
        batched.begin_batch(&mut batch.iter().map(|(_, (context, request))| Upcoming {
            context: *context,
            request,
            is_read: false,
        }));
        for (reply, entry) in &batch {
            assert_eq!(apply(batched, entry, false), *reply);
        }
        assert_eq!(
            (woken(&log, single), timer_us(single)),
            (woken(&log, batched), timer_us(batched))
        );
        if timer_us(single).is_some_and(|due_us| due_us < log.context.log_time_us + 20_000) {
            tick(&mut log, &mut nodes);
        }
    }
    assert_eq!(state_hash(&nodes[0]), state_hash(&nodes[1]));
}

#[test]
fn a_publisher_waits_for_a_proxy_that_is_behind_unless_it_is_silent() {
    testing::needs!("redis-server");
    let (mut log, [mut node]) = begin();
    log.write(&mut node, 1, "subscribe c");
    let publish = format!("publish c {}", "m".repeat(200_000));
    let fill = |log: &mut Log, node: &mut _| {
        (0..100).position(|_| log.write(node, 0, &publish) == "Later").unwrap()
    };
    assert_eq!(fill(&mut log, &mut node), 42);
    log.heads[1].mail = 10;
    log.write(&mut node, 7, "ping");
    log.heads[1].mail = 10;
    assert_eq!(fill(&mut log, &mut node), 10);
    log.context.log_time_us += 3_000_000;
    assert_eq!(log.write(&mut node, 0, &publish), ":1");
}
