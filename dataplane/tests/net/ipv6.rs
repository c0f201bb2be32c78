//! The IPv6 stack. Host `n` is [fd00::n]:8000, at 02:00:00:00:00:n.

use std::net::{Ipv6Addr, SocketAddr, SocketAddrV6};
use std::time::Duration;

use dataplane::backend::ArrivedAt;
use dataplane::net::ipv6::{Config, HEADERS_MAX, Stack};
use dataplane::net::{DeviceSays, MacAddress, NarrowPaths, Refused, StackEvent};
use etherparse::{
    Icmpv6Type, LinkSlice, NetSlice, PacketBuilder, SlicedPacket, TransportSlice, UdpHeader,
};

use crate::frames::{mac, seconds};

const QUERY: u8 = 130;
const REPORT_V1: u8 = 131;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
const REPORT_V2: u8 = 143;

/// Where the UDP checksum is in an untagged frame.
const CHECKSUM_AT: usize = 14 + 40 + 6;

type End = (MacAddress, Ipv6Addr);

fn ip(text: &str) -> Ipv6Addr {
    text.parse().unwrap()
}

fn host(n: u8) -> End {
    (mac(n), Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, n.into()))
}

fn group(text: &str) -> End {
    let [.., a, b, c, d] = ip(text).octets();
    (MacAddress([0x33, 0x33, a, b, c, d]), ip(text))
}

fn port((_, ip): End) -> SocketAddrV6 {
    SocketAddrV6::new(ip, 8000, 0, 0)
}

fn new_stack() -> Stack {
    let mut config = Config::new(mac(1), port(host(1)));
    config.groups = vec![(3, port(group("ff15::7")))];
    Stack::new(config, Duration::ZERO).unwrap()
}

/// Host 1, after its announcements and first reports.
fn settled() -> Stack {
    let mut stack = new_stack();
    (0..10).for_each(|second| drop(polled(&mut stack, seconds(second))));
    stack
}

fn udp(from: End, to: End, payload: &[u8]) -> Vec<u8> {
    let ip = PacketBuilder::ethernet2(from.0.0, to.0.0).ipv6(from.1.octets(), to.1.octets(), 64);
    let mut frame = Vec::new();
    ip.udp(8000, 8000).write(&mut frame, payload).unwrap();
    frame
}

fn icmp(from: End, to: End, hops: u8, (kind, word): (u8, [u8; 4]), body: &[u8]) -> Vec<u8> {
    let ip = PacketBuilder::ethernet2(from.0.0, to.0.0).ipv6(from.1.octets(), to.1.octets(), hops);
    let mut frame = Vec::new();
    ip.icmpv6_raw(kind, 0, word).write(&mut frame, body).unwrap();
    frame
}

/// The body of a neighbour discovery message, with a link-layer address option.
fn discovery(target: Ipv6Addr, option: u8, mac: MacAddress) -> Vec<u8> {
    [&target.octets()[..], &[option, 1], &mac.0].concat()
}

#[derive(Debug, PartialEq)]
struct Sent {
    to: End,
    hops: u8,
    kind: u8,
    word: [u8; 4],
    body: Vec<u8>,
}

/// The ICMPv6 messages that are due. Checks their checksums.
fn polled(stack: &mut Stack, now: Duration) -> Vec<Sent> {
    let mut sent = Vec::new();
    stack.poll(now, &mut |frame| {
        let SlicedPacket { link, net, transport, .. } = SlicedPacket::from_ethernet(frame).unwrap();
        let (
            Some(LinkSlice::Ethernet2(link)),
            Some(NetSlice::Ipv6(net)),
            Some(TransportSlice::Icmpv6(icmp)),
        ) = (link, net, transport)
        else {
            panic!("not ICMPv6: {frame:?}");
        };
        let ip = net.header();
        assert!(icmp.is_checksum_valid(ip.source(), ip.destination()), "{frame:?}");
        sent.push(Sent {
            to: (MacAddress(link.destination()), ip.destination_addr()),
            hops: ip.hop_limit(),
            kind: icmp.type_u8(),
            word: icmp.bytes5to8(),
            body: icmp.payload().to_vec(),
        });
    });
    sent
}

fn take(stack: &mut Stack, frame: &[u8]) -> Option<(SocketAddr, ArrivedAt, Vec<u8>)> {
    let datagram = stack.take(seconds(10), frame, DeviceSays::default())?;
    Some((datagram.from, datagram.to, datagram.bytes.to_vec()))
}

#[test]
fn datagrams_for_the_node_and_its_groups_are_received() {
    let (mut stack, from) = (settled(), port(host(2)).into());
    let mut to = |end| take(&mut stack, &udp(host(2), end, b"odd"));
    assert_eq!(to(host(1)), Some((from, ArrivedAt::Own, b"odd".to_vec())));
    assert_eq!(to(group("ff15::7")), Some((from, ArrivedAt::Group(3), b"odd".to_vec())));
    assert_eq!((to(host(3)), to(group("ff15::8")), to(group("ff05::7"))), (None, None, None));
}

#[test]
fn a_wrong_or_missing_checksum_is_refused() {
    let (mut stack, intact) = (settled(), udp(host(2), host(1), b"payload"));
    let (mut changed, mut without) = (intact.clone(), intact.clone());
    *changed.last_mut().unwrap() ^= 1;
    without[CHECKSUM_AT..][..2].fill(0);
    assert_eq!((take(&mut stack, &changed), take(&mut stack, &without)), (None, None));
    (0..intact.len()).for_each(|len| assert_eq!(take(&mut stack, &intact[..len]), None));
}

#[test]
fn sent_datagrams_have_correct_checksums_up_to_the_mtu() {
    let mut addressing = settled().addressing();
    assert_eq!(addressing.payload_max(), 1_452);
    assert!(addressing.payload(&[0; 1_000], &[0; 453], 1).is_none());
    // One of the two-byte payloads makes the checksum zero, which is sent as 0xffff.
    let words = (0..=u16::MAX).map(|word| word.to_be_bytes().to_vec());
    for bytes in words.chain([vec![], vec![7; 1_451], vec![0xff; 1_452]]) {
        let (head, tail) = bytes.split_at(bytes.len() / 2);
        let (payload, mut headers) = (addressing.payload(head, tail, 1).unwrap(), [0; HEADERS_MAX]);
        let len = addressing.write(port(group("ff15::7")), payload, &mut headers).unwrap();
        let (sent, _) = UdpHeader::from_slice(&headers[len - 8..]).unwrap();
        let expected = udp(host(1), group("ff15::7"), &bytes);
        assert_eq!(sent, UdpHeader::from_slice(&expected[CHECKSUM_AT - 6..]).unwrap().0);
    }
}

#[test]
fn a_solicitation_from_the_link_is_answered() {
    let mut stack = settled();
    let body = discovery(host(1).1, 1, mac(2));
    let solicit =
        |hops| icmp(host(2), group("ff02::1:ff00:1"), hops, (SOLICITATION, [0; 4]), &body);
    take(&mut stack, &solicit(254));
    assert_eq!(polled(&mut stack, seconds(10)), [], "a router has forwarded it");
    take(&mut stack, &solicit(255));
    let (word, body) = ([0x60, 0, 0, 0], discovery(host(1).1, 2, mac(1)));
    let answer = Sent { to: host(2), hops: 255, kind: ADVERTISEMENT, word, body };
    assert_eq!(polled(&mut stack, seconds(10)), [answer]);
}

#[test]
fn a_packet_waits_for_neighbour_discovery() {
    let mut stack = settled();
    let mut addressing = stack.addressing();
    let payload = addressing.payload(b"held", b"", 1).unwrap();
    let written = addressing.write(port(host(2)), payload, &mut [0; HEADERS_MAX]);
    assert_eq!(written, Err(Refused::Unresolved));
    assert!(addressing.hold(seconds(10), port(host(2)), b"held", b""));
    let (to, body) = (group("ff02::1:ff00:2"), discovery(host(2).1, 1, mac(1)));
    let solicitation = Sent { to, hops: 255, kind: SOLICITATION, word: [0; 4], body };
    assert_eq!(polled(&mut stack, seconds(10)), [solicitation]);
    let body = discovery(host(2).1, 2, mac(2));
    take(&mut stack, &icmp(host(2), host(1), 255, (ADVERTISEMENT, [0x60, 0, 0, 0]), &body));
    let mut released = Vec::new();
    addressing.release(seconds(10), &mut |frame| released.push(frame.to_vec()));
    assert_eq!(released, [udp(host(1), host(2), b"held")]);
}

#[test]
fn a_second_owner_of_the_address_is_reported() {
    let (mut stack, body) = (settled(), discovery(host(1).1, 2, mac(9)));
    assert_eq!(stack.duplicate(), None);
    let from = (mac(9), host(1).1);
    take(&mut stack, &icmp(from, group("ff02::1"), 255, (ADVERTISEMENT, [0x20, 0, 0, 0]), &body));
    assert_eq!(stack.duplicate(), Some(mac(9)));
}

/// RFC 4862, 5.4.
#[test]
fn a_tentative_address_is_only_probed() {
    let (own, body) = (group("ff02::1:ff00:1"), discovery(host(1).1, 2, mac(9)));
    let owner = (mac(9), host(1).1);
    let objections = [
        icmp(owner, group("ff02::1"), 255, (ADVERTISEMENT, [0x20, 0, 0, 0]), &body),
        icmp((mac(9), ip("::")), own, 255, (SOLICITATION, [0; 4]), &body[..16]),
    ];
    let question = icmp(host(2), own, 255, (SOLICITATION, [0; 4]), &discovery(owner.1, 1, mac(2)));
    for objection in objections {
        let mut stack = new_stack();
        stack.probe_address(seconds(10));
        let kinds = |stack: &mut Stack, millis| {
            let sent = polled(stack, seconds(10) + Duration::from_millis(millis));
            sent.iter().map(|one| one.kind).filter(|&kind| kind != REPORT_V2).collect::<Vec<_>>()
        };
        assert_eq!(kinds(&mut stack, 0), [SOLICITATION]);
        for frame in [&question, &udp(host(2), host(1), b"early"), &objection] {
            assert_eq!(take(&mut stack, frame), None);
        }
        assert_eq!((stack.duplicate(), kinds(&mut stack, 900)), (Some(mac(9)), vec![]));
        let sent = [1_000, 1_100, 1_200, 1_300].map(|millis| kinds(&mut stack, millis));
        assert_eq!(sent, [[SOLICITATION], [SOLICITATION], [SOLICITATION], [ADVERTISEMENT]]);
        assert_eq!((stack.is_tentative(), stack.duplicate()), (false, None));
    }
}

/// M1.
#[test]
fn packet_too_big_narrows_the_path_of_a_packet_that_this_node_can_have_sent() {
    let (mut stack, paths) = (settled(), NarrowPaths::default());
    stack.discover_paths(paths.clone());
    let mut limit_after = |mtu: u32, from| {
        let quoted = &udp(from, host(7), &[0; 1_452])[14..1_246];
        take(&mut stack, &icmp(host(9), host(1), 64, (2, mtu.to_be_bytes()), quoted));
        paths.payload_max(seconds(10), host(7).1.into())
    };
    for (mtu, from) in [(1_279, 1), (1_500, 1), (u32::MAX, 1), (1_400, 2)] {
        assert_eq!(limit_after(mtu, host(from)), None, "{mtu}");
    }
    assert_eq!(limit_after(1_400, host(1)), Some(1_232));
}

#[test]
fn more_hosts_than_the_table_holds_are_served_and_displace_no_member() {
    let mut stack = settled();
    let mut addressing = stack.addressing();
    let payload = addressing.payload(b"", b"", 1).unwrap();
    stack.pin([host(2).1].into_iter());
    take(&mut stack, &udp(host(2), host(1), b""));
    for n in 1..12_000_u64 {
        let id = u128::from(n.wrapping_mul(0x2545_f491_4f6c_dd1d));
        let client = (mac(9), Ipv6Addr::from_bits(0xfd00 << 112 | id));
        stack.take(seconds(11), &udp(client, host(1), b""), DeviceSays::default());
        for to in [client, host(2)].into_iter().take(if n == 11_999 { 2 } else { 1 }) {
            assert!(addressing.write(port(to), payload, &mut [0; HEADERS_MAX]).is_ok());
        }
    }
    assert!(stack.counters().of(StackEvent::NeighboursFull) > 3_000);
}

#[test]
fn groups_are_joined_and_queries_are_answered_in_their_version() {
    let groups = [ip("ff02::1:ff00:1"), ip("ff15::7")];
    let reported = |sent: &[Sent], kind| {
        let reports = sent.iter().filter(|one| one.kind == kind && one.hops == 1);
        let records = reports.flat_map(|one| one.body.chunks(20));
        let mut found: Vec<_> =
            records.map(|record| Ipv6Addr::from(*record.last_chunk::<16>().unwrap())).collect();
        found.sort_unstable();
        found
    };
    assert_eq!(reported(&polled(&mut new_stack(), Duration::ZERO), REPORT_V2), groups);
    for (len, kind) in [(20, REPORT_V2), (16, REPORT_V1)] {
        let (mut stack, router) = (settled(), (mac(9), ip("fe80::9")));
        take(
            &mut stack,
            &icmp(router, group("ff02::1"), 1, (QUERY, [3, 232, 0, 0]), &vec![0; len]),
        );
        assert_eq!(reported(&polled(&mut stack, seconds(11)), kind), groups);
    }
}

#[test]
fn an_echo_request_is_answered() {
    let mut stack = settled();
    let word = [0, 1, 0, 2];
    take(&mut stack, &icmp(host(2), host(1), 64, (128, word), b"ping!"));
    let kind = Icmpv6Type::EchoReply(etherparse::IcmpEchoHeader::from_bytes(word)).type_u8();
    let reply = Sent { to: host(2), hops: 64, kind, word, body: b"ping!".to_vec() };
    assert_eq!(polled(&mut stack, seconds(10)), [reply]);
}
