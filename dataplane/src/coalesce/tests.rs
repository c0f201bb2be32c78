use std::sync::{Arc, Mutex};

use proptest::prelude::*;

use super::*;
use crate::sim::{SimNetwork, SimQueue, Weather};

/// A queue that drops datagrams above a configurable length.
struct Path(SimQueue, usize);

impl Queue for Path {
    fn now(&self) -> Instant {
        self.0.now()
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        self.0.receive(take)
    }

    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        head.len() + tail.len() > self.1 || self.0.send(to, head, tail)
    }

    fn flush(&mut self) {
        self.0.flush();
    }

    fn wait(&mut self, _: Duration) {}

    fn counters(&self) -> BackendCounters {
        self.0.counters()
    }
}

const GROUP: &str = "239.1.1.1:8000";

struct Lab {
    network: Arc<Mutex<SimNetwork>>,
    client: Coalescing<Path>,
    servers: Vec<Coalescing<SimQueue>>,
    at: Vec<SocketAddr>,
}

impl Lab {
    /// A client whose path carries datagrams of up to `longest` bytes, and servers in one multicast group.
    fn new(longest: usize, servers: u8) -> Self {
        let network = Arc::new(Mutex::new(SimNetwork::new(7, Weather::CALM)));
        let open = |host: u8, groups: &[SocketAddr]| {
            let own = SocketAddr::from(([10, 0, 0, host], 8_000));
            let endpoint = network.lock().unwrap().add_endpoint(own, groups);
            SimQueue::new(&network, endpoint)
        };
        let client = Coalescing::new(Path(open(100, &[]), longest));
        let groups = [GROUP.parse().unwrap()];
        let at = (1..=servers).map(|host| SocketAddr::from(([10, 0, 0, host], 8_000))).collect();
        let servers = (1..=servers).map(|host| Coalescing::new(open(host, &groups))).collect();
        Self { network, client, servers, at }
    }

    /// Lets the client probe and all queues receive for this long.
    fn pass(&mut self, time: Duration) {
        let end = self.client.now() + time;
        while self.client.now() < end {
            let later = self.client.now() + Duration::from_millis(5).max(time / 100);
            self.network.lock().unwrap().advance_to(later);
            let all = self.at.clone();
            self.client.ask(self.client.now(), Some(GROUP.parse().unwrap()), &all);
            for server in &mut self.servers {
                server.receive(&mut |arrival| panic!("{arrival:?}"));
            }
            self.client.receive(&mut |arrival| panic!("{arrival:?}"));
        }
    }

    /// Sends ten packets, checks that they reach the address or every server, and returns the number of datagrams.
    fn datagrams(&mut self, to: SocketAddr) -> u64 {
        let before = self.client.inner().counters().sent;
        for n in 0..10 {
            assert!(self.client.send(to, &[0xCC, 32, 0x12, 0xC0, 0, n], &[n; 40]));
        }
        self.client.flush();
        let later = self.client.now() + Duration::from_millis(5);
        self.network.lock().unwrap().advance_to(later);
        for (server, &at) in self.servers.iter_mut().zip(&self.at) {
            if to == at || to == GROUP.parse().unwrap() {
                let mut came = Vec::new();
                while server.receive(&mut |arrival| came.push(arrival.bytes.to_vec())) > 0 {}
                let numbers: Vec<u8> = came.iter().map(|bytes| bytes[5]).collect();
                assert_eq!(numbers, (0..10).collect::<Vec<_>>());
                assert!(came.iter().all(|bytes| bytes.len() == 46 && bytes[45] == bytes[5]));
            }
        }
        self.client.inner().counters().sent - before
    }
}

#[test]
fn s1_packets_share_datagrams_once_their_receivers_said_so() {
    let mut lab = Lab::new(2_000, 3);
    let (group, one) = (GROUP.parse().unwrap(), lab.at[0]);
    assert_eq!((lab.datagrams(group), lab.datagrams(one)), (10, 10));
    lab.pass(Duration::from_millis(50));
    assert_eq!((lab.datagrams(group), lab.datagrams(one)), (1, 1));
    // Replies are coalesced too, from any thread.
    let client = SocketAddr::from(([10, 0, 0, 100], 8_000));
    let transmit = lab.servers[0].inner().transmit_queue();
    let mut application = lab.servers[0].sibling(transmit);
    for _ in 0..10 {
        application.send(client, &[0xCC, 40, 0x11, 0xC0], &[7; 50]);
    }
    application.flush();
    assert_eq!((application.inner().counters().sent, application.counters().sent), (1, 10));
    let later = lab.client.now() + Duration::from_millis(5);
    lab.network.lock().unwrap().advance_to(later);
    assert_eq!(lab.client.receive(&mut |arrival| assert_eq!(arrival.bytes.len(), 54)), 10);
    lab.pass(Duration::from_secs(100));
    assert_eq!(lab.datagrams(group), 1, "who goes on asking keeps it");
}

#[test]
fn s1_to_a_group_they_do_when_each_member_said_so() {
    let mut lab = Lab::new(2_000, 3);
    let (group, one) = (GROUP.parse().unwrap(), lab.at[0]);
    let other = lab.servers.pop();
    lab.pass(Duration::from_secs(3));
    assert_eq!((lab.datagrams(group), lab.datagrams(one)), (10, 1));
    lab.servers.extend(other);
    lab.servers[2].receive(&mut |_| ());
    lab.pass(Duration::from_secs(20));
    assert_eq!(lab.datagrams(group), 1);
    // An older release replaces a member.
    let other = lab.servers.pop();
    lab.pass(Duration::from_secs(61));
    assert_eq!((lab.datagrams(group), lab.datagrams(one)), (10, 1));
    drop(other);
}

#[test]
fn s1_a_path_has_to_carry_what_they_share() {
    let mut lab = Lab::new(DATAGRAM_MAX - 1, 1);
    lab.pass(Duration::from_secs(30));
    assert_eq!(lab.datagrams(lab.at[0]), 10);
}

#[test]
fn s2_nobody_speaks_for_another() {
    let mut lab = Lab::new(2_000, 1);
    let (server, client) = (lab.at[0], SocketAddr::from(([10, 0, 0, 100], 8_000)));
    for (host, from, to) in [(1, client, server), (2, server, client)] {
        let mut network = lab.network.lock().unwrap();
        let now = network.now();
        let forger = network.add_endpoint(SocketAddr::from(([10, 0, 9, host], 9)), &[]);
        for kind in 1..=3 {
            let mut probe = [5; DATAGRAM_MAX];
            probe[..4].copy_from_slice(&shared::head(kind));
            let len = if kind == 3 { 20 } else { DATAGRAM_MAX };
            network.send_as(now, (forger, from), to, &probe[..len]);
        }
    }
    for _ in 0..5 {
        let later = lab.client.now() + Duration::from_millis(5);
        lab.network.lock().unwrap().advance_to(later);
        assert_eq!(lab.client.receive(&mut |_| ()) + lab.servers[0].receive(&mut |_| ()), 0);
    }
    assert_eq!(lab.datagrams(server), 10);
    for _ in 0..10 {
        lab.servers[0].send(client, &[0xCC, 40, 0x11, 0xC0], &[7; 50]);
    }
    lab.servers[0].flush();
    assert_eq!(
        lab.servers[0].inner().counters().sent,
        1 + 10,
        "an answer to the question, and these"
    );
}

#[test]
fn s3_standard_or_long_packets_are_not_coalesced() {
    let mut lab = Lab::new(2_000, 1);
    lab.pass(Duration::from_millis(50));
    let to = lab.at[0];
    let before = lab.client.inner().counters().sent;
    for (head, len) in [([0xCC, 8, 0x12, 0xC0], 50), ([0xCC, 32, 0x12, 0xC0], SHORT_MAX)] {
        assert_eq!(lab.client.send_all(&[to, to], &head, &vec![1; len]), 2);
    }
    assert_eq!(lab.client.send_alone(&[to, to], &[0xCC, 32, 0x12, 0xC0], &[1; 50]), 2);
    lab.client.flush();
    assert_eq!(lab.client.inner().counters().sent - before, 6);
}

#[test]
fn packets_for_more_than_fit_all_leave() {
    let mut lab = Lab::new(2_000, 12);
    lab.pass(Duration::from_millis(50));
    let before = lab.client.counters().sent;
    for n in 0..240_usize {
        let to = lab.at[n * 7 % 12];
        assert!(lab.client.send(to, &[0xCC, 32, 0x12, 0xC0], &vec![1; 10 + n]));
    }
    lab.client.flush();
    assert_eq!(lab.client.counters().sent - before, 240, "D2");
    let later = lab.client.now() + Duration::from_millis(5);
    lab.network.lock().unwrap().advance_to(later);
    for server in &mut lab.servers {
        let mut came = 0;
        while let count @ 1.. = server.receive(&mut |_| ()) {
            came += count;
        }
        assert_eq!(came, 20);
    }
}

proptest! {
    #[test]
    fn any_bytes_are_taken_or_left(mut bytes in prop::collection::vec(any::<u8>(), 0..1_300), kind in 0..5_u8) {
        let head = shared::head(if kind == 4 { 0xC0 } else { kind });
        let len = bytes.len().min(4);
        bytes[..len].copy_from_slice(&head[..len]);
        let inside: usize = packets(&bytes).map(|packet| packet.len() + 2).sum();
        prop_assert!(inside + len <= bytes.len() && (kind == 4 || inside == 0));
        let _ = Probe::parse(&bytes);
    }
}
