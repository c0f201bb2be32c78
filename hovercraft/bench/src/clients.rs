//! The sessions of a row. They share one address, and take turns in a scattered order.

use core::net::SocketAddr;
use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use hovercraft::access::ClientKey;
use r2p2::Instant;
use r2p2::client::{Client, ClientConfig, Event, Mode};
use r2p2::header::Policy;
use r2p2::refusal::Reason;
use r2p2::service::Outcome;

use crate::network::Network;
use crate::services::ServiceName;
use crate::shape::Shape;
use crate::world::{GROUP, address};

/// Maximum number of batches in flight: about four steps of a round trip, plus a margin.
const BATCHES_OPEN: usize = 8;
/// The distance between consecutive sessions. It is a prime above the limit of `--sessions`.
const STRIDE: usize = 100_003;
/// The tag of a write.
const WRITE: u64 = 1;

/// The clients, and what they have received.
#[derive(Debug)]
pub(crate) struct Clients {
    all: Vec<Client>,
    /// The position of each open session. Sessions open one after the other.
    open: BTreeMap<u64, usize>,
    /// The client that sends the next request.
    next: usize,
    /// The clients that have had input in this step.
    busy: Vec<usize>,
    /// The length of every reply, if it is fixed.
    reply: Option<usize>,
    reader: Option<SocketAddr>,
    pub answered: u64,
    pub writes_answered: u64,
    /// Requests that were executed, without buffer space for their long replies.
    pub not_kept: u64,
}

impl Clients {
    /// `reader` is the node that gets ReadIndex reads.
    pub(crate) fn new(shape: Shape, reader: usize, now: Instant) -> Result<Self> {
        let count = shape.sessions.max(1) as usize;
        let servers = (0..usize::from(shape.nodes)).map(address).collect();
        let mut config = ClientConfig {
            group: shape.mode.is_multicast().then_some(GROUP),
            open_max: BATCHES_OPEN * shape.batch.div_ceil(count),
            ..ClientConfig::new(Mode::Session, servers)
        };
        if count > 1 {
            config.reassembly.messages_max = config.open_max;
            config.pacing.messages_max = config.open_max;
        }
        let client = |seed| {
            let mut client = Client::new(config.clone(), seed, now)?;
            if let Some(key) = client_key(shape) {
                client.set_key(key);
            }
            if shape.read_index {
                client.enable_read_index();
            }
            Ok(client)
        };
        Ok(Self {
            // The seeds differ from that of a client before the election.
            all: (now.as_secs() * 1_000_000_000 + u64::from(now.subsec_nanos())..)
                .take(count)
                .map(client)
                .collect::<Result<_>>()?,
            open: BTreeMap::new(),
            next: 0,
            busy: Vec::new(),
            reply: (shape.service != ServiceName::Kv).then_some(shape.reply),
            reader: shape.read_index.then(|| address(reader)),
            answered: 0,
            writes_answered: 0,
            not_kept: 0,
        })
    }

    pub(crate) fn are_open(&self) -> bool {
        self.open.len() == self.all.len()
    }

    /// The client that is opening its session, or the last one.
    fn newest(&self) -> usize {
        self.open.len().min(self.all.len() - 1)
    }

    /// The next timer of that client. The others need none, because the network loses nothing.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.all[self.newest()].deadline()
    }

    pub(crate) fn submit(&mut self, now: Instant, is_read: bool, body: &[u8]) -> Result<()> {
        let policy = if is_read { Policy::ReplicatedRead } else { Policy::Replicated };
        let taken = self.all[self.next].submit(now, policy, body, if is_read { 0 } else { WRITE });
        taken.context("the client's window is full: no replies arrive")?;
        if self.all.len() > 1 {
            self.busy.push(self.next);
            self.next = (self.next + STRIDE) % self.all.len();
        }
        Ok(())
    }

    /// Receives the packets of the last step, and sends those of this one.
    pub(crate) fn step(&mut self, now: Instant, network: &mut impl Network) {
        let (newest, is_alone) = (self.newest(), self.all.len() == 1);
        network.client_takes(&mut |from, bytes| {
            let mut place = newest;
            if !is_alone {
                let session = bytes.get(8..).and_then(|it| it.first_chunk().copied());
                let found = session.and_then(|it| self.open.get(&u64::from_be_bytes(it)));
                place = found.copied().unwrap_or(newest);
                self.busy.push(place);
            }
            self.all[place].receive(now, from, bytes);
        });
        while let Some(place) = self.busy.pop() {
            self.turn(place, now, network);
        }
        self.turn(newest, now, network);
        if self.newest() != newest {
            self.turn(self.newest(), now, network);
        }
        network.client_done();
    }

    fn turn(&mut self, place: usize, now: Instant, network: &mut impl Network) {
        let client = &mut self.all[place];
        if client.deadline().is_some_and(|at| at <= now) {
            client.tick(now);
        }
        while let Some(event) = client.poll_event() {
            match event {
                Event::SessionOpened { session, .. } => _ = self.open.insert(session, place),
                Event::Answered { body, outcome, tag, .. } => {
                    assert_eq!(outcome, Outcome::Done, "the service refused a request");
                    assert_eq!(body.len(), self.reply.unwrap_or(body.len()), "a reply's size");
                    self.answered += 1;
                    self.writes_answered += tag;
                }
                Event::Refused { reason: Reason::NotKept, .. } => self.not_kept += 1,
                _ => {}
            }
        }
        while let Some(packet) = client.poll_transmit() {
            let reader = self.reader.filter(|_| r2p2::read_index::has_flag(packet.head));
            network.client_sends(reader.unwrap_or(packet.to), packet.head, packet.tail);
            client.transmit_run(|to, head, tail| {
                to.iter().for_each(|&to| network.client_sends(to, head, tail));
            });
        }
    }
}

pub(crate) fn client_key(shape: Shape) -> Option<ClientKey> {
    let key = ClientKey::new([8; 16]);
    if shape.encryption { Some(key.encrypting()) } else { shape.client_key.then_some(key) }
}
