//! A read that runs twice gives two replies with index 0. The client must return one of them, and no mixture (HC3d).

use std::time::Duration;

use r2p2::Instant;
use r2p2::answer::AnswerForm;
use r2p2::client::{Client, ClientConfig, Event, Mode};
use r2p2::header::Policy;
use r2p2::server::{Server, ServerConfig};

use crate::support::{client_address, server_address};

type Datagram = Vec<u8>;

/// A reply of three packets.
const LEN: usize = 4_000;

/// A client with one read in flight.
struct Reader {
    client: Client,
    now: Instant,
}

impl Reader {
    fn new(policy: Policy) -> Self {
        let config = ClientConfig::new(Mode::Sessionless, vec![server_address()]);
        let now = Instant::ZERO;
        let mut client = Client::new(config, 1, now).unwrap();
        client.submit(now, policy, b"read", 0).unwrap();
        Self { client, now }
    }

    /// Waits for the read's next attempt. Requests for missing packets are lost.
    fn attempt(&mut self) -> Datagram {
        loop {
            while let Some(packet) = self.client.poll_transmit() {
                if packet.tail == b"read" {
                    return [packet.head, packet.tail].concat();
                }
            }
            self.now += Duration::from_millis(1);
            self.client.tick(self.now);
        }
    }

    fn receive(&mut self, packets: &[Datagram]) {
        packets.iter().for_each(|packet| self.client.receive(self.now, server_address(), packet));
    }

    /// The distinct bytes of the reply, if the read has ended.
    fn reply(&mut self) -> Option<Vec<u8>> {
        let Event::Answered { body, .. } = self.client.poll_event()? else { panic!("no reply") };
        let mut bytes = body.to_vec();
        bytes.dedup();
        Some(bytes)
    }
}

fn server() -> Server {
    Server::new(ServerConfig::default(), 1)
}

/// Executes an attempt in a state that fills the reply with `byte`.
fn execute(server: &mut Server, now: Instant, attempt: &[u8], byte: u8) -> Vec<Datagram> {
    let request = server.receive(now, now, client_address(), attempt).unwrap();
    server.answer(now, client_address(), AnswerForm::new(&request.id, false), 0, &[byte; LEN]);
    std::iter::from_fn(|| server.poll_transmit().map(|it| [it.head, it.tail].concat())).collect()
}

#[test]
fn a_retry_that_crosses_the_reply_gets_the_same_bytes() {
    for policy in [Policy::ReplicatedRead, Policy::Fixed] {
        let (mut reader, mut server) = (Reader::new(policy), server());
        let attempts = [reader.attempt(), reader.attempt()];
        let first = execute(&mut server, reader.now, &attempts[0], 1);
        let second = execute(&mut server, reader.now, &attempts[1], 2);
        reader.receive(&first[1..]);
        reader.receive(&second);
        assert_eq!(reader.reply(), Some(vec![1]));
    }
}

#[test]
fn an_expired_reply_is_not_repeated() {
    let (mut reader, mut server) = (Reader::new(Policy::ReplicatedRead), server());
    let attempt = reader.attempt();
    execute(&mut server, Instant::ZERO, &attempt, 1);
    reader.receive(&execute(&mut server, ServerConfig::default().pacing.keep_for, &attempt, 2));
    assert_eq!(reader.reply(), Some(vec![2]));
}

/// A new server stands for one that has dropped the first reply, or never repeats it.
#[test]
fn a_retry_discards_the_packets_that_came_before_it() {
    for policy in [Policy::ReplicatedRead, Policy::Fixed] {
        let mut reader = Reader::new(policy);
        let attempt = reader.attempt();
        reader.receive(&execute(&mut server(), reader.now, &attempt, 1)[1..]);
        let retry = reader.attempt();
        reader.receive(&execute(&mut server(), reader.now, &retry, 2));
        assert_eq!(reader.reply(), Some(vec![2]));
    }
}

#[test]
fn a_packet_that_contradicts_a_stored_one_discards_the_reply() {
    let mut reader = Reader::new(Policy::ReplicatedRead);
    let attempts = [reader.attempt(), reader.attempt()];
    let first = execute(&mut server(), reader.now, &attempts[0], 1);
    let second = execute(&mut server(), reader.now, &attempts[1], 2);
    reader.receive(&first[..2]);
    reader.receive(&second[1..]);
    assert_eq!(reader.reply(), None);
    reader.receive(&second);
    assert_eq!(reader.reply(), Some(vec![2]));
}
