//! The reference implementation's long messages, built from wire.md 1, at our server and our client.

use core::assert_matches;
use std::net::SocketAddr;
use std::time::Duration;

use r2p2::Instant;
use r2p2::client::{Client, ClientConfig, Event, Mode};
use r2p2::drops::DropReason;
use r2p2::header::Policy;
use r2p2::reassembly::{self, Request};
use r2p2::server::{Server, ServerConfig};

const FULL: usize = 1_464;

/// `CC 08 <type and policy> <flags> <id> <order>`, then so many times this letter.
fn packet(head: &str, letter: u8, times: usize) -> Vec<u8> {
    let digits: Vec<u8> = head.bytes().filter(|byte| *byte != b' ').collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    let mut bytes: Vec<u8> = digits.chunks(2).map(byte).collect();
    assert_eq!(bytes.len(), 8);
    bytes.resize(8 + times, letter);
    bytes
}

/// Bytes as runs of a letter, like `a*14 b*1464`.
fn runs(bytes: &[u8]) -> String {
    let run = |run: &[u8]| format!("{}*{}", char::from(run[0]), run.len());
    bytes.chunk_by(|a, b| a == b).map(run).collect::<Vec<_>>().join(" ")
}

fn program() -> SocketAddr {
    SocketAddr::from(([10, 0, 1, 1], 33_000))
}

/// A server that hears one program.
struct Hears {
    server: Server,
    now: Instant,
}

impl Hears {
    fn new(reassembly: reassembly::Settings) -> Self {
        let config = ServerConfig { reassembly, ..ServerConfig::default() };
        Self { server: Server::new(config, 1), now: Duration::from_secs(1) }
    }

    fn wait(&mut self, time: Duration) {
        self.now += time;
        self.server.tick(self.now);
    }

    /// What is whole with this packet, and how many ACKs leave.
    fn hear(&mut self, from: SocketAddr, datagram: &[u8]) -> (String, usize) {
        let whole = self.server.receive(self.now, self.now, from, datagram);
        let whole = whole.map_or("-".to_owned(), |Request { body, .. }| {
            let whole = runs(&body);
            self.server.give_back(body);
            whole
        });
        let mut acks = 0;
        while let Some(sent) = self.server.poll_transmit() {
            let ack = [packet("cc0831c0 0001 0001", 0, 0), b"ACK".to_vec()].concat();
            assert_eq!([sent.head, sent.tail].concat(), ack);
            acks += 1;
        }
        (whole, acks)
    }

    fn says(&mut self, head: &str, letter: u8, times: usize) -> (String, usize) {
        self.hear(program(), &packet(head, letter, times))
    }

    fn drops(&self, reason: DropReason) -> u64 {
        self.server.drops().get(reason)
    }
}

fn ms(time: u64) -> Duration {
    Duration::from_millis(time)
}

fn usual() -> Hears {
    Hears::new(reassembly::Settings::default())
}

/// What the server made of a packet: the whole message, or `-`, and ACKs.
fn took(whole: &str, acks: usize) -> (String, usize) {
    (whole.to_owned(), acks)
}

/// wire.md 1.5: the reference server waits without limit.
#[test]
fn a_program_may_take_its_time_after_the_ack() {
    for pause in [3, 20, 200] {
        let mut server = usual();
        assert_eq!(server.says("cc080080 0001 0003", b'a', 14), took("-", 1));
        server.wait(ms(pause));
        assert_eq!(server.says("cc080000 0001 0001", b'b', FULL), took("-", 0));
        server.wait(ms(pause));
        let whole = server.says("cc080040 0001 0002", b'c', 1);
        assert_eq!(whole, took("a*14 b*1464 c*1", 0), "{pause} ms");
    }
}

/// wire.md 1.4: a second ACK for the same request aborts the program. Later it is another one with the same port and
/// id, which waits for an ACK of its own.
#[test]
fn the_networks_copy_of_a_first_packet_is_not_acked_and_another_programs_is() {
    let mut server = usual();
    assert_eq!(server.says("cc080080 0001 0002", b'a', 14), took("-", 1));
    assert_eq!(server.says("cc080080 0001 0002", b'a', 14), took("-", 0));
    server.wait(Duration::from_micros(4_900));
    assert_eq!(server.says("cc080080 0001 0002", b'a', 14), took("-", 0));
    server.wait(Duration::from_micros(100));
    assert_eq!(server.says("cc080080 0001 0002", b'a', 14), took("-", 1));
    assert_eq!(server.says("cc080040 0001 0001", b'b', FULL), took("a*14 b*1464", 0));
    assert_eq!(server.drops(DropReason::Duplicate), 2);
}

/// One program dies in the middle; the next begins with the same port, id and first packet.
#[test]
fn bytes_of_two_programs_are_never_put_together() {
    for pause in [0, 20] {
        let mut server = usual();
        server.says("cc080080 0001 0004", b'a', 14);
        server.says("cc080000 0001 0001", b'x', FULL);
        server.says("cc080000 0001 0002", b'x', FULL);
        server.wait(ms(pause));
        assert_eq!(server.says("cc080080 0001 0004", b'a', 14), took("-", 1));
        assert_eq!(server.says("cc080000 0001 0001", b'y', FULL), took("-", 0));
        assert_eq!(server.says("cc080000 0001 0002", b'z', FULL), took("-", 0));
        let whole = server.says("cc080040 0001 0003", b'q', 9);
        assert_eq!(whole, took("a*14 y*1464 z*1464 q*9", 0), "{pause} ms");
    }
}

/// A packet of the dead program is late, behind the first of the next: there is no telling which is right.
#[test]
fn two_packets_at_one_place_end_the_message() {
    let mut server = usual();
    server.says("cc080080 0001 0003", b'a', 14);
    server.says("cc080000 0001 0001", b'x', FULL);
    assert_eq!(server.says("cc080000 0001 0001", b'x', FULL), took("-", 0), "the network's copy");
    assert_eq!(server.says("cc080000 0001 0001", b'y', FULL), took("-", 0));
    assert_eq!(server.says("cc080040 0001 0002", b'y', 1), took("-", 0));
    assert_eq!(server.drops(DropReason::OtherMessage), 1);
    assert_eq!(server.drops(DropReason::NoFirst), 1);
}

/// wire.md 1.2: an application that gives an empty last piece makes an empty last packet. One in the middle is none of
/// the published sender's.
#[test]
fn a_last_packet_may_be_empty_and_others_are_full() {
    for (first, middle, whole) in [
        (14, 0, "a*14"),
        (14, 1, "a*14 b*1464"),
        (14, 3, "a*14 b*4392"),
        (FULL, 0, "a*1464"),
        (FULL, 2, "a*1464 b*2928"),
        (0, 0, ""),
    ] {
        let mut server = usual();
        let (packets, last) = (middle + 2, middle + 1);
        assert_eq!(server.says(&format!("cc080080 0001 {packets:04x}"), b'a', first), took("-", 1));
        for index in 1..=middle {
            let head = format!("cc080000 0001 {index:04x}");
            for short in [0, 1, FULL - 1] {
                server.says(&head, b'b', short);
            }
            assert_eq!(server.says(&head, b'b', FULL), took("-", 0));
        }
        let said = server.says(&format!("cc080040 0001 {last:04x}"), 0, 0);
        assert_eq!((said, server.drops(DropReason::Payload)), (took(whole, 0), 3 * middle));
    }
}

/// M3: a lone first packet holds no more memory than its own size.
#[test]
fn thousands_of_first_packets_leave_room_for_a_request() {
    let settings =
        reassembly::Settings { messages_max: 4_096, bytes_max: 1 << 20, ..Default::default() };
    let mut server = Hears::new(settings);
    let knock = packet("cc080080 0001 00b4", b'a', 14);
    for client in 0..4_095u16 {
        let from = SocketAddr::from(([10, 0, 2, 1], 10_000 + client));
        assert_eq!(server.hear(from, &knock), took("-", 1), "{client}");
    }
    server.says("cc080080 0001 0002", b'a', 14);
    assert_eq!(server.says("cc080040 0001 0001", b'b', FULL), took("a*14 b*1464", 0));
    // Full of them. One that is slow keeps its place for 50 ms, a dead one no longer.
    server.says("cc080080 0001 0002", b'a', 14);
    let other = SocketAddr::from(([10, 0, 3, 1], 33_000));
    server.wait(ms(20));
    assert_eq!(server.hear(other, &knock), took("-", 0));
    server.wait(ms(30));
    assert_eq!(server.hear(other, &knock), took("-", 1));
}

/// The same at our client, from a reference server: its answers have no small first packet.
#[test]
fn an_answer_with_an_empty_last_packet_is_taken() {
    for (middle, whole) in [(0, "a*1464"), (2, "a*1464 b*2928")] {
        let there = SocketAddr::from(([10, 0, 0, 1], 8_000));
        let now = Duration::ZERO;
        let mut client = Client::new(ClientConfig::new(Mode::Plain, vec![there]), 1, now).unwrap();
        let id = client.submit(now, Policy::Unrestricted, b"?", 7).unwrap();
        while client.poll_transmit().is_some() {}
        let packets = middle + 2;
        // The network's copy of the first one comes behind the second.
        let first = packet(&format!("cc081180 {id:04x} {packets:04x}"), b'a', FULL);
        client.receive(now, there, &first);
        for index in 1..=middle {
            client.receive(
                now,
                there,
                &packet(&format!("cc081100 {id:04x} {index:04x}"), b'b', FULL),
            );
            client.receive(now, there, &first);
        }
        // A server that is slow to go on.
        let now = Duration::from_millis(200);
        client.tick(now);
        client.receive(now, there, &packet(&format!("cc081140 {id:04x} {:04x}", middle + 1), 0, 0));
        let Some(Event::Answered { body: answer, .. }) = client.poll_event() else {
            panic!("{middle}")
        };
        assert_eq!(runs(&answer), whole);
    }
}

/// The reference server does not detect duplicates, and ours treats a later equal request as a new one.
#[test]
fn our_plain_client_sends_each_request_once() {
    let there = [1, 2].map(|host| SocketAddr::from(([10, 0, 0, host], 8_000)));
    let mut now = Duration::ZERO;
    let config =
        ClientConfig { give_up_after: ms(900), ..ClientConfig::new(Mode::Plain, there.to_vec()) };
    let mut client = Client::new(config, 1, now).unwrap();
    let sent = |client: &mut Client| {
        let mut to = Vec::new();
        while let Some(packet) = client.poll_transmit() {
            to.push(packet.to);
        }
        to
    };
    client.submit(now, Policy::Unrestricted, b"once", 7).unwrap();
    client.submit(now, Policy::Unrestricted, &[0; 2_000], 8).unwrap();
    assert_eq!(sent(&mut client), [there[0]; 2]);
    while let Some(next) = client.deadline() {
        now = next.max(now + Duration::from_micros(1));
        client.tick(now);
        assert_eq!(sent(&mut client), []);
    }
    assert_matches!(client.poll_event(), Some(Event::Unknown { tag: 7, .. }));
    assert_matches!(client.poll_event(), Some(Event::Unknown { tag: 8, .. }));
    assert!(now < ms(910));
    // An unresponsive server is not asked next.
    let id = client.submit(now, Policy::Unrestricted, b"refused", 9).unwrap();
    assert_eq!(sent(&mut client), [there[1]]);
    // A refusal speaks of one packet (HC10): it is told, and nothing is sent again.
    let drop = [packet(&format!("cc0841c0 {id:04x} 0001"), 0, 0), b"DROP".to_vec()].concat();
    client.receive(now, there[1], &drop);
    assert_matches!(client.poll_event(), Some(Event::Refused { tag: 9, .. }));
    assert_eq!((client.deadline(), client.counters().repeated), (None, 0));
}
