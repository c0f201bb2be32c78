//! Clients that set and cancel timers, change streams, read, close their sessions, or disappear.

use core::net::SocketAddr;
use core::time::Duration;

use dataplane::sim::{EndpointId, SimNetwork};
use hovercraft::replica::Mode;
use r2p2::client::{Client, ClientConfig, Event, Mode as ClientMode};
use r2p2::header::Policy;

use super::oracle::Oracle;
use super::probe::{Action, STREAM_IDS, TIMER_IDS};
use crate::cluster::{address, group};
use crate::knobs::Knobs;
use crate::random::Random;

pub(super) struct Visitor {
    pub(super) endpoint: EndpointId,
    pub(super) client: Client,
    next_at: Duration,
    /// The requests that it sends before it leaves.
    left: u64,
    closes: bool,
}

impl Visitor {
    pub(super) fn new(
        number: u16,
        knobs: &Knobs,
        network: &mut SimNetwork,
        (now, random): (Duration, &mut Random),
    ) -> Self {
        let endpoint = network.add_endpoint(SocketAddr::from(([10, 0, 2, 1], 4_000 + number)), &[]);
        let usual =
            ClientConfig::new(ClientMode::Session, (1..=knobs.nodes).map(address).collect());
        let group = (knobs.mode == Mode::Hovercraft).then(group);
        let config = ClientConfig { group, pool_bytes: 16 << 20, ..usual };
        let client = Client::new(config, random.draw(), now).expect("a valid configuration");
        Self { endpoint, client, next_at: now, left: random.below(40), closes: random.chance(50) }
    }

    /// Whether it has disappeared or closed its session.
    pub(super) fn has_left(&self) -> bool {
        self.next_at == Duration::MAX && (!self.closes || self.client.deadline().is_none())
    }

    pub(super) fn next_event(&self) -> Duration {
        self.client.deadline().unwrap_or(Duration::MAX).min(self.next_at)
    }

    pub(super) fn step(
        &mut self,
        now: Duration,
        network: &mut SimNetwork,
        oracle: &Oracle,
        random: &mut Random,
    ) {
        if self.next_at <= now {
            self.act(now, oracle, random);
        }
        self.client.tick(now);
        while let Some(event) = self.client.poll_event() {
            if let Event::Answered { tag: session @ 1.., body, .. } = event {
                assert_eq!(*body, session.to_be_bytes(), "HC23b: a read is told its caller");
            }
        }
        while let Some(packet) = self.client.poll_transmit() {
            network.send(now, self.endpoint, packet.to, &[packet.head, packet.tail].concat());
        }
    }

    fn act(&mut self, now: Duration, oracle: &Oracle, random: &mut Random) {
        let Some(left) = self.left.checked_sub(1) else {
            self.next_at = Duration::MAX;
            return if self.closes {
                self.client.close(now)
            };
        };
        let pause = Duration::from_millis(random.one_of(&[1, 20, 100]));
        (self.left, self.next_at) = (left, now + random.time_below(pause));
        let (id, range_us) = (random.below(TIMER_IDS), random.one_of(&[1, 300, 50_000, 900_000]));
        let stream = random.below(STREAM_IDS);
        let action = match random.below(100) {
            0..14 => Action::Cancel { id },
            14..56 => Action::Set { id, after_us: random.below(range_us) },
            56..58 => Action::Close { stream },
            58..66 => Action::Open { stream },
            66..74 => {
                let number = (oracle.last_number(stream) + 1).saturating_sub(random.below(8));
                Action::Acknowledge { stream, number }
            }
            _ => Action::Emit { stream, count: random.one_of(&[1, 1, 3, 5]) },
        };
        let (policy, tag) = match self.client.session() {
            Some(session) if random.chance(40) => (Policy::ReplicatedRead, session),
            Some(_) => (Policy::Replicated, 0),
            None => return,
        };
        // A full window only skips the request.
        let _ =
            self.client.submit(now, policy, &serde_json::to_vec(&action).expect("plain data"), tag);
    }
}
