//! The neighbour table with many hosts (B2 and B3).

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use dataplane::net::{DeviceSays, MacAddress, Stack, StackConfig, StackEvent};
use etherparse::ArpOperation;

use super::arp::questions;
use super::frames::{BROADCAST, IpFrame, arp, arp_reply, host, ip, mac, polled, seconds, settled};

const NOW: Duration = Duration::from_secs(10);

/// More hosts than the largest table holds.
const TOO_MANY: u32 = 160_000;

fn stack(prefix: u8) -> Stack {
    let config =
        StackConfig { gateway: Some(ip(254)), ..StackConfig::new(mac(1), host(1), prefix) };
    let mut stack = settled(Stack::new(config, Duration::ZERO).unwrap());
    take(&mut stack, NOW, &arp_reply((mac(254), ip(254)), 1));
    stack
}

/// The hosts from 10.0.1.0 on.
fn client(n: u32) -> (MacAddress, Ipv4Addr) {
    let [a, b, c, d] = n.to_be_bytes();
    (MacAddress([6, 0, a, b, c, d]), Ipv4Addr::from_bits(0x0a00_0100 + n))
}

fn take(stack: &mut Stack, now: Duration, frame: &[u8]) {
    stack.take(now, frame, DeviceSays::default());
}

fn request(stack: &mut Stack, now: Duration, (from_mac, from): (MacAddress, Ipv4Addr)) {
    let frame =
        IpFrame::udp_between((from_mac, SocketAddrV4::new(from, 1)), (mac(1), host(1)), b"");
    take(stack, now, &frame.bytes());
}

/// A request that gets a reply, from a host that then confirms its address.
fn serve(stack: &mut Stack, now: Duration, client: (MacAddress, Ipv4Addr)) {
    request(stack, now, client);
    take(stack, now, &arp_reply(client, 1));
    assert_eq!(stack.neighbours().find(client.1), Some(client.0), "{}", client.1);
}

#[test]
fn all_hosts_of_a_16_bit_subnet_keep_their_entries() {
    let (mut stack, clients) = (stack(16), (0..65_279).map(client));
    clients.clone().for_each(|client| serve(&mut stack, NOW, client));
    let reader = stack.neighbours();
    assert!(clients.clone().all(|(mac, ip)| reader.find(ip) == Some(mac)));
    assert_eq!(stack.counters().of(StackEvent::NeighboursFull), 0);

    // All are due for revalidation. That is paced, and delays neither a member nor any one client for ever.
    let start = NOW + seconds(30);
    stack.pin([ip(2)].into_iter());
    assert!(reader.ask(ip(2)));
    let (mut asked, mut now) = (Vec::new(), start);
    while now < start + Duration::from_millis(2_500) {
        asked.extend(questions(&polled(&mut stack, now)).into_iter().map(|(ip, _)| ip));
        now = stack.deadline();
    }
    assert_eq!(asked.iter().filter(|&&asked| asked == ip(2)).count(), 3);
    assert!((700..=801).contains(&asked.len()), "{}", asked.len());
    assert!(asked.iter().collect::<BTreeSet<_>>().len() >= asked.len() - 4);
}

#[test]
fn a_full_table_serves_new_hosts_and_keeps_the_members() {
    let mut stack = stack(8);
    stack.pin([ip(2), ip(3), ip(4)].into_iter());
    serve(&mut stack, NOW, (mac(2), ip(2)));
    request(&mut stack, NOW, (mac(3), ip(3)));
    (0..TOO_MANY).for_each(|n| serve(&mut stack, NOW + seconds(1), client(n)));
    assert!(stack.counters().of(StackEvent::NeighboursFull) > 28_000);
    let reader = stack.neighbours();
    assert_eq!([2, 3, 254].map(|n| reader.find(ip(n))), [2, 3, 254].map(|n| Some(mac(n))));
    assert!(reader.ask(ip(4)));
    assert!(questions(&polled(&mut stack, NOW + seconds(1))).contains(&(ip(4), BROADCAST)));
}

#[test]
fn made_up_senders_displace_no_confirmed_host_and_keep_nobody_out() {
    let (mut stack, later) = (stack(8), NOW + seconds(1));
    serve(&mut stack, NOW, (mac(2), ip(2)));
    for n in 0..TOO_MANY {
        if n % 2 == 0 {
            request(&mut stack, later, client(n));
        } else {
            let target = (MacAddress::NOBODY, ip(1));
            take(&mut stack, later, &arp(ArpOperation::REQUEST, client(n), target, BROADCAST));
        }
    }
    polled(&mut stack, later);
    let reader = stack.neighbours();
    assert_eq!([2, 254].map(|n| reader.find(ip(n))), [2, 254].map(|n| Some(mac(n))));
    assert!(reader.ask(ip(77)));
    assert!(questions(&polled(&mut stack, later)).contains(&(ip(77), BROADCAST)));
    serve(&mut stack, later, (mac(88), ip(88)));
}
