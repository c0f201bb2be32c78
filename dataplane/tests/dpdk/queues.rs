//! Queues of one port on several threads, and what a node sees of them.

use core::time::Duration;

use dataplane::backend::{ArrivedAt, Queue};
use dataplane::capture::{Capture, CaptureConfig};
use dataplane::clock::Clock;
use dataplane::coalesce::Coalescing;
use dataplane::dpdk::cable::{PlugConfig, Wire};
use dataplane::dpdk::packet::{Pool, room_for};
use dataplane::dpdk::port::{Device, Port, PortConfig};
use dataplane::dpdk::queue::Pools;
use dataplane::dpdk::{Dpdk, DpdkConfig};
use dataplane::net::{AddressingEvent, HOLD_FOR, StackEvent};
use pcap_parser::traits::PcapNGPacketBlock as _;
use pcap_parser::{Block, parse_block_be};

use super::host::{Host, acquaint, address, group, host, host_holding};
use super::support::{eal, pool};

#[test]
fn neighbours_are_looked_for_and_packets_wait_meanwhile() {
    let pool = pool(4_096);
    let mut wire = Wire::new(pool.clone());
    let mut a = host(&mut wire, 1, &pool, PlugConfig::default());
    let mut b = host(&mut wire, 2, &pool, PlugConfig::default());
    acquaint(&mut wire, &mut a, &mut b);
    assert_eq!(a.queue.addressing_counters().of(AddressingEvent::Released), 1);
    assert_eq!(b.queue.stack_counters().of(StackEvent::ArpRequest), 1);
    assert_eq!((a.queue.counters().sent, a.queue.counters().dropped_send), (1, 0));
    // The ARP request taught the receiver the sender's address.
    assert!(b.queue.send(a.own, b"back", &[]));
    b.queue.flush();
    wire.settle();
    assert_eq!(a.received(), [b"back"]);
}

/// The lengths cover the fast path and the general one. The invalid address ends the fast path within a call.
#[test]
fn t4_each_destination_gets_one_packet_of_any_length() {
    let pool = pool(4_096);
    let mut wire = Wire::new(pool.clone());
    let mut a = host(&mut wire, 1, &pool, PlugConfig::default());
    let mut b = host(&mut wire, 2, &pool, PlugConfig::default());
    acquaint(&mut wire, &mut a, &mut b);
    let (no_port, before) = ((b.own.ip(), 0).into(), a.queue.counters().sent);
    for len in 0..600 {
        let bytes: Vec<_> = (1..=250_u8).rev().cycle().take(len).collect();
        let (head, tail) = bytes.split_at(len / 3);
        assert_eq!(a.queue.send_all(&[b.own, no_port, b.own], head, tail), 2);
        a.queue.flush();
        wire.settle();
        assert_eq!(b.received(), [&bytes[..]; 2]);
    }
    let counters = a.queue.counters();
    assert_eq!((counters.sent - before, counters.dropped_send), (1_200, 600));
    assert_eq!(a.queue.addressing_counters().of(AddressingEvent::BadDestination), 600);
}

/// A packet for an unassigned address is eventually dropped, because ARP gets no reply.
#[test]
fn t1_a_packet_for_nobody_is_counted_as_dropped_in_the_end() {
    let pool = pool(4_096);
    let mut wire = Wire::new(pool.clone());
    let mut a = host_holding(&mut wire, 1, &pool, PlugConfig::default(), HOLD_FOR);
    let begin = std::time::Instant::now();
    assert!(a.queue.send(address(99), b"anyone?", &[]));
    a.queue.flush();
    assert!(a.queue.counters().dropped_send == 0 || begin.elapsed() >= HOLD_FOR, "dropped early");
    for _ in 0..60 {
        a.queue.wait(Duration::from_millis(100));
        a.received();
        if a.queue.counters().dropped_send > 0 {
            break;
        }
    }
    assert_eq!((a.queue.counters().sent, a.queue.counters().dropped_send), (0, 1));
}

/// A device with one transmit queue: another thread's frames pass through the network thread.
#[test]
fn frames_of_a_second_thread_pass_through_the_network_thread() {
    let pool = pool(8_192);
    let mut wire = Wire::new(pool.clone());
    let single = PlugConfig { tx_queues: 1, ..PlugConfig::default() };
    let mut a = host(&mut wire, 1, &pool, single);
    let mut b = host(&mut wire, 2, &pool, PlugConfig::default());
    acquaint(&mut wire, &mut a, &mut b);
    let mut application = a.queue.transmit_queue().unwrap();
    assert!(
        a.queue.description().contains("pass through the network thread"),
        "{}",
        a.queue.description()
    );
    let to = b.own;
    let mut application = std::thread::spawn(move || {
        for number in 0..100_u8 {
            assert!(application.send(to, &[number], &[]));
        }
        application.flush();
        application
    })
    .join()
    .unwrap();
    assert_eq!(application.counters().sent, 100);
    wire.settle();
    assert_eq!(b.received(), Vec::<Vec<u8>>::new(), "the network thread has not looked yet");
    a.queue.wait(Duration::ZERO);
    wire.settle();
    let numbers: Vec<_> = (0..100_u8).map(|number| vec![number]).collect();
    assert_eq!(b.received(), numbers);
    // Frames that fit in neither the ring nor the backlog are dropped and counted.
    for _ in 0..1_000 {
        application.send(to, b"flood", &[]);
    }
    application.flush();
    a.queue.receive(&mut |_| ());
    application.flush();
    let counters = application.counters();
    assert_eq!((counters.sent, counters.dropped_send), (100 + 512 + 256, 1_000 - 512 - 256));
    a.queue.receive(&mut |_| ());
    wire.settle();
    assert_eq!(b.received().len() as u64, counters.sent - 100);
    // On a device with two transmit queues, the second thread gets its own.
    b.queue.transmit_queue().unwrap();
    assert!(b.queue.description().contains("queue of its own"), "{}", b.queue.description());
    drop((a, b, application));
    wire.settle();
    assert_eq!(pool.available(), pool.count());
}

#[test]
fn another_thread_ends_a_wait_and_a_packet_does() {
    let pool = pool(4_096);
    let mut wire = Wire::new(pool.clone());
    let mut a = host(&mut wire, 1, &pool, PlugConfig::default());
    let mut b = host(&mut wire, 2, &pool, PlugConfig::default());
    acquaint(&mut wire, &mut a, &mut b);
    let mut application = b.queue.transmit_queue().unwrap();
    for sleeper in [&mut application, &mut b.queue] {
        let waker = sleeper.waker();
        let begin = std::time::Instant::now();
        let other = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(30));
            waker.wake();
        });
        sleeper.wait(Duration::from_secs(20));
        other.join().unwrap();
        assert!((30..5_000).contains(&begin.elapsed().as_millis()), "{:?}", begin.elapsed());
    }
    assert!(a.queue.send(b.own, b"wake up", &[]));
    a.queue.flush();
    wire.settle();
    let begin = std::time::Instant::now();
    b.queue.wait(Duration::from_secs(20));
    assert!(begin.elapsed() < Duration::from_secs(5));
    assert_eq!(b.received(), [b"wake up"]);
}

/// One long payload for many leaves as one buffer behind headers, and arrives whole at each.
#[test]
fn a_long_payload_for_many_is_shared_and_arrives() {
    let pool = pool(4_096);
    let mut wire = Wire::new(pool.clone());
    let mut hosts: Vec<_> =
        (1..=4).map(|n| host(&mut wire, n, &pool, PlugConfig::default())).collect();
    let (first, others) = hosts.split_first_mut().unwrap();
    for other in &mut *others {
        acquaint(&mut wire, first, other);
    }
    let payload: Vec<u8> = (0..1_400_u32).map(|i| i.to_le_bytes()[0]).collect();
    let to: Vec<_> = others.iter().map(|host| host.own).chain([group()]).collect();
    // A transmit-only queue sends no control frames, and returns its spare buffers when it sleeps.
    let mut sender = first.queue.transmit_queue().unwrap();
    let before = pool.available();
    assert_eq!(sender.send_all(&to, &payload[..100], &payload[100..]), 4);
    sender.wait(Duration::ZERO);
    assert_eq!(before - pool.available(), 4 + 1, "four headers, one payload");
    sender.flush();
    wire.settle();
    for other in others {
        let mut to = Vec::new();
        let count = other.queue.receive(&mut |arrival| {
            assert_eq!(arrival.bytes, payload);
            to.push(arrival.to);
        });
        assert_eq!((count, &to[..]), (2, &[ArrivedAt::Own, ArrivedAt::Group(0)][..]));
    }
    // After a stall, a repeated IGMP report or ARP announcement may be on its way.
    for _ in 0..10 {
        if pool.available() == pool.count() {
            break;
        }
        wire.settle();
        assert!(hosts.iter_mut().all(|host| host.received().is_empty()));
    }
    assert_eq!(pool.available(), pool.count(), "nothing waits any more");
}

/// A sender whose transmit ring holds 63 frames, and the receiver.
fn with_a_short_ring(wire: &mut Wire, pool: &Pool, hold_for: Duration) -> (Host, Dpdk, Host) {
    let short = PlugConfig { outbox: 63, ..PlugConfig::default() };
    let mut a = host_holding(wire, 1, pool, short, hold_for);
    let mut b = host(wire, 2, pool, PlugConfig::default());
    acquaint(wire, &mut b, &mut a);
    let sender = a.queue.transmit_queue().unwrap();
    (a, sender, b)
}

#[test]
fn o1_frames_that_a_full_ring_refuses_leave_later_and_in_order() {
    let pool = pool(4_096);
    let mut wire = Wire::new(pool.clone());
    let (_a, mut sender, mut b) = with_a_short_ring(&mut wire, &pool, Duration::from_secs(600));
    let packets: Vec<_> = (0..300_u16).map(u16::to_be_bytes).collect();
    for (number, packet) in packets.iter().enumerate() {
        assert!(sender.send(b.own, packet, &[]));
        if number % 7 == 0 {
            sender.flush();
        }
        if number == 200 {
            wire.settle();
        }
    }
    for _ in 0..5 {
        sender.flush();
        wire.settle();
    }
    assert_eq!(b.received(), packets);
    assert_eq!((sender.counters().sent, sender.counters().dropped_send), (300, 0));
}

#[test]
fn o1_a_frame_that_has_waited_too_long_is_dropped() {
    let pool = pool(4_096);
    let mut wire = Wire::new(pool.clone());
    let (_a, mut sender, mut b) = with_a_short_ring(&mut wire, &pool, Duration::from_millis(5));
    assert_eq!(sender.send_all(&[b.own; 100], b"soon", &[]), 100);
    sender.flush();
    std::thread::sleep(Duration::from_millis(6));
    for _ in 0..2 {
        wire.settle();
        sender.flush();
    }
    assert_eq!((b.received().len(), sender.counters().dropped_send), (63, 37));
}

#[test]
fn o1_frames_of_a_second_thread_expire_too_and_are_counted() {
    let pool = pool(4_096);
    let mut wire = Wire::new(pool.clone());
    let short = PlugConfig { outbox: 63, tx_queues: 1, ..PlugConfig::default() };
    let mut a = host_holding(&mut wire, 1, &pool, short, Duration::from_millis(5));
    let mut b = host(&mut wire, 2, &pool, PlugConfig::default());
    acquaint(&mut wire, &mut b, &mut a);
    let mut application = a.queue.transmit_queue().unwrap();
    assert_eq!(application.send_all(&[b.own; 100], b"soon", &[]), 100);
    application.flush();
    a.received();
    std::thread::sleep(Duration::from_millis(6));
    wire.settle();
    let in_time = b.received().len() as u64;
    a.received();
    wire.settle();
    assert!(in_time <= 63 && b.received().is_empty(), "late frames were sent");
    assert_eq!(a.queue.counters().dropped_send, 100 - in_time);
}

#[test]
fn ports_with_a_large_mtu_exchange_jumbo_frames() {
    let pool = Pool::new(eal(), 2_048, room_for(9_000), None).unwrap();
    let mut wire = Wire::new(pool.clone());
    let mut open = |number, mtu, datagram_max| {
        let device = Device::Plugged(wire.plug_in(PlugConfig::default()).unwrap());
        let pools = Some(Pools { receive: pool.clone(), transmit: pool.clone() });
        let mut config =
            DpdkConfig { pools, datagram_max, ..DpdkConfig::new(address(number), 24, device) };
        (config.port.mtu, config.port.is_watched) = (mtu, false);
        Dpdk::open(eal(), config).unwrap()
    };
    assert!(!open(3, 8_895, 1_472).has_jumbo_frames() && !open(4, 9_000, 1_372).has_jumbo_frames());
    let [mut a, mut b] = [open(1, 8_896, 1_472), open(2, 9_000, 1_472)].map(Coalescing::new);
    a.pin_peers(&[address(2)]);
    let packet: Vec<u8> = [0xCC, 40, 0x11].into_iter().cycle().take(1_472).collect();
    // A stall of the machine lets a confirmation expire, and the next probe renews it.
    let end = a.now() + Duration::from_secs(60);
    loop {
        a.receive_at(a.now(), |_| ());
        let before = b.inner().counters().received;
        assert!(a.now() < end, "no jumbo frame has arrived");
        a.send_all(&[address(2); 6], &packet[..40], &packet[40..]);
        a.flush();
        wire.settle();
        let came = b.receive(&mut |arrival| assert_eq!(arrival.bytes, packet));
        if (came, b.inner().counters().received - before) == (6, 1) {
            break;
        }
        wire.settle();
    }
}

/// What `--pcap` writes: every frame in and out of both threads' queues.
#[test]
fn a_capture_has_every_frame() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let pool = pool(4_096);
    let mut wire = Wire::new(pool.clone());
    let mut a = host(&mut wire, 1, &pool, PlugConfig::default());
    let mut b = host(&mut wire, 2, &pool, PlugConfig::default());
    acquaint(&mut wire, &mut a, &mut b);
    let mut application = a.queue.transmit_queue().unwrap();
    let config = CaptureConfig::new(file.path(), "cable");
    let (capture, mut taps) = Capture::start(config, Clock::start(), 2).unwrap();
    application.capture(taps.pop().unwrap());
    a.queue.capture(taps.pop().unwrap());
    assert_eq!(a.queue.send_all(&[b.own, b.own], &[b'x'; 900], b"from the network thread"), 2);
    assert!(application.send(b.own, b"from the application", &[]));
    assert!(b.queue.send(a.own, b"to the node", &[]));
    for queue in [&mut a.queue, &mut application, &mut b.queue] {
        queue.flush();
    }
    wire.settle();
    assert_eq!((a.received().len(), b.received().len()), (1, 3));
    let written = capture.stop().unwrap().written;
    let bytes = std::fs::read(&file).unwrap();
    let (mut rest, mut frames) = (&bytes[..], Vec::new());
    while !rest.is_empty() {
        let (next, block) = parse_block_be(rest).unwrap();
        if let Block::EnhancedPacket(packet) = block {
            frames.push(packet.packet_data().to_vec());
        }
        rest = next;
    }
    assert_eq!(frames.len() as u64, written);
    // A host repeats its IGMP report and its ARP announcement in its first seconds.
    let is_arp_or_igmp = |frame: &[u8]| frame[12..14] == [8, 6] || frame[23] == 2;
    assert_eq!(frames.iter().filter(|frame| !is_arp_or_igmp(frame)).count(), 4);
    let has = |words: &[u8]| bytes.windows(words.len()).any(|window| window == words);
    assert!(has(b"from the network thread") && has(b"from the application") && has(b"to the node"));
}

/// The metrics for each pool's used and free buffers.
#[test]
fn a_queue_tells_how_many_buffers_are_out() {
    let pool = pool(1_024);
    let mut wire = Wire::new(pool.clone());
    let mut a = host(&mut wire, 1, &pool, PlugConfig::default());
    let buffers = |queue: &Dpdk| {
        let mut found = Vec::new();
        queue.details(&mut |name, number| {
            if name.contains("_buffers_") {
                found.push((name, number));
            }
        });
        found
    };
    let told = |out: u64| {
        let names = ["receive_buffers_in_use", "receive_buffers_free"];
        let names = names.into_iter().chain(["transmit_buffers_in_use", "transmit_buffers_free"]);
        // The same pool serves both directions here.
        names.zip([out, 1_024 - out].repeat(2)).collect::<Vec<_>>()
    };
    assert_eq!(buffers(&a.queue), told(0));
    let taken: Vec<_> = (0..7).map(|_| pool.take().unwrap()).collect();
    assert_eq!(buffers(&a.queue), told(7));
    drop(taken);
    assert_eq!(buffers(&a.queue), told(0));
    assert_eq!(buffers(&a.queue.transmit_queue().unwrap()), [], "one thread tells it");
}

/// Each thread allocates a burst of buffers in advance, which must not look like a leak.
#[test]
fn spare_transmit_buffers_are_not_in_use() {
    let pool = pool(1_024);
    let mut wire = Wire::new(pool.clone());
    let mut a = host(&mut wire, 1, &pool, PlugConfig::default());
    let mut b = host(&mut wire, 2, &pool, PlugConfig::default());
    acquaint(&mut wire, &mut a, &mut b);
    let mut application = a.queue.transmit_queue().unwrap();
    for queue in [&mut a.queue, &mut application] {
        assert!(queue.send(b.own, b"one", &[]));
        queue.flush();
    }
    wire.settle();
    assert_eq!(b.received().len(), 2);
    drop(b);
    wire.settle();
    assert!(a.received().is_empty());
    let in_use = |queue: &Dpdk| {
        let mut found = None;
        queue.details(&mut |name, number| {
            found = found.or((name == "transmit_buffers_in_use").then_some(number));
        });
        found
    };
    assert!(pool.available() < pool.count());
    assert_eq!(in_use(&a.queue), Some(0));
    drop(application);
    let _taken = pool.take().unwrap();
    assert_eq!(in_use(&a.queue), Some(1));
}

/// Only one queue is polled, so a device that spreads packets over two would lose half of them.
#[test]
fn a_device_that_spreads_packets_over_unread_queues_is_refused() {
    let line = |pairs: u8| format!("net_af_packet7,iface=lo,qpairs={pairs}");
    let open = |pairs| {
        let config =
            PortConfig { patience: Duration::ZERO, ..PortConfig::new(Device::Added(line(pairs))) };
        Port::open(config, vec![pool(1_024)]).map(drop)
    };
    if let Err(error) = open(1) {
        testing::skip(format_args!("no packet socket here: {error}"));
        return;
    }
    let refused = open(2).unwrap_err().to_string();
    assert!(refused.contains("remove qpairs"), "{refused}");
}
