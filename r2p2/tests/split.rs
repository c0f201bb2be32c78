//! A client whose servers belong to two clusters.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use r2p2::answer;
use r2p2::client::{Client, ClientConfig, Mode};
use r2p2::members::{self, Contact, MemberList};
use r2p2::opening::OpeningReply;
use r2p2::packet::Packet;

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn address(id: u8) -> SocketAddr {
    ([10, 0, 0, id], 8_000).into()
}

/// A running node.
#[derive(Clone, Copy)]
struct Server {
    cluster: u64,
    members: &'static [u8],
    /// The time that its answers take.
    delay: Duration,
}

const WHOLE: Server = Server { cluster: 0x7000, members: &[1, 2, 3], delay: Duration::ZERO };
const ALONE: Server = Server { cluster: 0x8000, members: &[1], delay: Duration::ZERO };

/// A client whose file lists the servers 1, 2 and 3. It asks server 1 for a session first.
struct Site {
    client: Client,
    now: Duration,
    servers: BTreeMap<SocketAddr, Server>,
    /// The arrival time, sender and bytes of each answer in flight.
    answers: Vec<(Duration, SocketAddr, Vec<u8>)>,
}

impl Site {
    fn new(servers: &[(u8, Server)]) -> Self {
        let config = ClientConfig {
            members_every: Some(ms(5_000)),
            ..ClientConfig::new(Mode::Session, [1, 2, 3].map(address).to_vec())
        };
        let mut client = Client::new(config, 1, Duration::ZERO).unwrap();
        client.enable_split_detection();
        let servers = servers.iter().map(|&(id, server)| (address(id), server)).collect();
        Self { client, now: Duration::ZERO, servers, answers: Vec::new() }
    }

    /// Runs until the session's cluster changes, or for `time`. Returns that cluster.
    fn run_for(&mut self, time: Duration) -> Option<u64> {
        let end = self.now + time;
        let before = self.client.cluster_id();
        while self.now < end && self.client.cluster_id() == before {
            self.now += ms(1);
            self.client.tick(self.now);
            while let Some(sent) = self.client.poll_transmit() {
                let to = sent.to;
                let datagram = [sent.head, sent.tail].concat();
                if let Some(server) = self.servers.get(&to) {
                    self.answers.push((self.now + server.delay, to, server.answer(&datagram)));
                }
            }
            assert!(self.client.deadline().unwrap() > self.now, "the client would spin");
            for (_, from, bytes) in self.answers.extract_if(.., |answer| answer.0 <= self.now) {
                self.client.receive(self.now, from, &bytes);
            }
        }
        self.client.cluster_id()
    }
}

impl Server {
    fn answer(&self, datagram: &[u8]) -> Vec<u8> {
        let packet = Packet::parse(datagram).unwrap();
        if let Some(nonce) = members::question(&packet) {
            let contacts = self.members.iter().map(|&id| Contact { id, data: address(id) });
            return MemberList::new(self.cluster, 1, 1, contacts).unwrap().emit(nonce).to_vec();
        }
        let reply = OpeningReply { window: 64, expiry_ms: 600_000 };
        // HC7b: the session is the index of its opening XOR the cluster's ID.
        answer::opened(self.cluster ^ 5, packet.extension.unwrap().number, 5, reply).to_vec()
    }
}

#[test]
fn p3_a_client_uses_neither_cluster_until_one_has_stopped() {
    let slow = Server { delay: ms(50), ..WHOLE };
    let mut site = Site::new(&[(1, ALONE), (2, slow), (3, slow)]);
    assert_eq!(site.run_for(ms(10_000)), None);
    assert_eq!(
        site.client.two_clusters().unwrap().to_string(),
        "10.0.0.1:8000 belongs to cluster 0000000000008000, and 10.0.0.2:8000 to cluster 0000000000007000"
    );
    site.servers.remove(&address(1));
    assert_eq!(site.run_for(ms(20_000)), Some(WHOLE.cluster));
    assert_eq!(site.client.two_clusters(), None);
}

#[test]
fn p3_a_late_answer_of_another_cluster_ends_the_session() {
    let slow = Server { delay: ms(50), members: &[3], ..ALONE };
    let mut site = Site::new(&[(1, WHOLE), (2, WHOLE), (3, slow)]);
    assert_eq!(site.run_for(ms(1)), Some(WHOLE.cluster));
    assert_eq!(site.run_for(ms(100)), None);
    assert_eq!(site.run_for(ms(10_000)), None);
}

#[test]
fn p3_a_periodic_query_finds_a_cluster_that_appears_later() {
    let mut site = Site::new(&[(1, WHOLE), (2, WHOLE)]);
    assert_eq!(site.run_for(ms(1)), Some(WHOLE.cluster));
    site.servers.insert(address(3), Server { members: &[3], ..ALONE });
    assert_eq!(site.run_for(ms(60_000)), None);
    assert!(site.client.two_clusters().is_some());
}

#[test]
fn p4_a_session_waits_briefly_for_former_members_and_not_for_members() {
    assert_eq!(Site::new(&[(1, WHOLE)]).run_for(ms(1)), Some(WHOLE.cluster));
    let mut site = Site::new(&[(1, ALONE)]);
    assert_eq!(site.run_for(ms(199)), None);
    assert_eq!(site.run_for(ms(5)), Some(ALONE.cluster));
}

#[test]
fn p1_a_successor_is_no_second_cluster() {
    let mut site = Site::new(&[(1, WHOLE), (2, WHOLE), (3, WHOLE)]);
    assert_eq!(site.run_for(ms(1)), Some(WHOLE.cluster));
    site.servers.values_mut().for_each(|server| server.cluster = 0x9000);
    assert_eq!(site.run_for(ms(60_000)), None);
    assert_eq!(site.run_for(ms(2)), Some(0x9000));
}
