//! A client's checks of which members it hears (design HC27c).

use std::net::SocketAddr;
use std::time::Duration;

use r2p2::client::{Client, ClientConfig, Mode};
use r2p2::members::{self, Contact, MemberList};
use r2p2::packet::Packet;

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn address(id: u8) -> SocketAddr {
    ([10, 0, 0, id], 8_000).into()
}

/// A client that tries to open a session with the members 1, 2 and 9. They answer only its queries.
struct Stalled {
    client: Client,
    now: Duration,
    leader: u8,
    heard: Vec<u8>,
    is_link_full: bool,
    /// The payloads of its checks' queries, and the times of its attempts to open a session.
    queries: Vec<Vec<u8>>,
    openings: Vec<Duration>,
}

impl Stalled {
    fn new(heard: &[u8]) -> Self {
        let config = ClientConfig {
            members_every: Some(ms(5_000)),
            ..ClientConfig::new(Mode::Session, [1, 2, 9].map(address).to_vec())
        };
        let mut client = Client::new(config, 1, Duration::ZERO).unwrap();
        client.set_reachability_checks(true);
        let (now, heard) = (Duration::ZERO, heard.to_vec());
        Self {
            client,
            now,
            leader: 1,
            heard,
            is_link_full: false,
            queries: Vec::new(),
            openings: Vec::new(),
        }
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.client.tick(self.now);
            while let Some(sent) = self.client.poll_transmit() {
                let (to, datagram) = (sent.to, [sent.head, sent.tail].concat());
                self.deliver(to, &Packet::parse(&datagram).unwrap());
            }
            let deadline = self.client.deadline().unwrap();
            assert!(deadline > self.now, "the client would spin");
            self.now = deadline.min(end);
        }
    }

    fn deliver(&mut self, to: SocketAddr, packet: &Packet<'_>) {
        let Some(nonce) = members::question(packet) else { return self.openings.push(self.now) };
        if members::reported_silent(packet).is_some() {
            self.queries.push(packet.payload.to_vec());
        }
        if self.heard.iter().any(|&id| address(id) == to) {
            let members = [1, 2, 9].map(|id| Contact { id, data: address(id) });
            let list = MemberList::new(7, 1, self.leader, members.into_iter()).unwrap();
            let list = if self.is_link_full { list.with_full_link(packet) } else { list };
            self.client.receive(self.now, to, &list.emit(nonce));
        }
    }

    /// The members that the client has reported since the last call, as the first bytes of the payload.
    fn take_report(&mut self) -> Option<[u8; 3]> {
        let queries = core::mem::take(&mut self.queries);
        assert!(!queries.is_empty(), "the client has not checked");
        assert!(queries.iter().all(|it| it.len() == 199 && it[3..].iter().all(|&byte| byte == 0)));
        let starts = queries.iter().map(|it| *it.first_chunk().unwrap());
        starts.rev().find(|&start| start != [4, 0, 0])
    }
}

#[test]
fn a_report_names_the_silent_members_until_they_answer() {
    let mut stalled = Stalled::new(&[2]);
    stalled.run_for(ms(700));
    assert_eq!(stalled.take_report(), Some([4, 2, 2]));
    stalled.heard.push(9);
    stalled.run_for(ms(700));
    assert_eq!(stalled.take_report(), Some([4, 0, 2]));
    stalled.heard.push(1);
    stalled.run_for(ms(1_000));
    assert_eq!(stalled.take_report(), None);
}

#[test]
fn a_client_that_hears_nobody_blames_nobody() {
    let mut stalled = Stalled::new(&[]);
    stalled.run_for(ms(1_000));
    assert_eq!(stalled.take_report(), None);
}

#[test]
fn a_full_link_suspends_the_checks() {
    let mut stalled = Stalled::new(&[1, 2, 9]);
    stalled.is_link_full = true;
    stalled.run_for(ms(5_000));
    assert_eq!(stalled.queries.len(), 1);
    stalled.run_for(ms(2_000));
    assert_eq!(stalled.queries.len(), 2);
}

#[test]
fn a_new_leader_restarts_the_backoff() {
    let mut stalled = Stalled::new(&[1, 2, 9]);
    stalled.run_for(ms(1_500));
    let mut openings_in_a_second = |leader| {
        stalled.leader = leader;
        stalled.openings.clear();
        stalled.run_for(ms(1_000));
        stalled.openings.len()
    };
    let (same, new) = (openings_in_a_second(1), openings_in_a_second(2));
    assert!(same <= 3 && new >= 5, "{same}, then {new}");
}

#[test]
fn a_retry_follows_each_check_that_the_leader_answers() {
    let [with_leader, without] = [[1, 2], [2, 9]].map(|heard| {
        let mut stalled = Stalled::new(&heard);
        stalled.run_for(ms(1_000));
        stalled.openings.clear();
        stalled.run_for(ms(2_000));
        stalled.openings.len()
    });
    assert!(with_leader > without && with_leader <= 6, "{with_leader} and {without}");
}

#[test]
fn a_long_outage_causes_few_checks() {
    let mut stalled = Stalled::new(&[1, 2, 9]);
    stalled.run_for(ms(10_000));
    stalled.queries.clear();
    stalled.run_for(ms(10_000));
    let checks = stalled.queries.len() / 3;
    assert!((1..=10).contains(&checks), "{checks}");
}
