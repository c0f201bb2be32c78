//! Clients with sessions and loss detection, in an open or a closed loop. They cost no CPU time.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use hovercraft::replica::Mode;
use r2p2::client::{Client, ClientConfig, Event, Mode as ClientMode};
use r2p2::header::Policy;

use super::Setup;
use super::network::{Network, Packet};
use super::service::Request;
use crate::cluster::{address, group};
use crate::random::Random;

/// The timeout of a request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// The writes that clients send.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Workload {
    /// Poisson arrivals per second; zero for a closed loop.
    pub rate: u32,
    /// Requests that each client has open, at most. A closed loop keeps that many open.
    pub open: usize,
    /// The application thread's time for each.
    pub service_time: Duration,
    /// Bytes of each, at least 24.
    pub request_bytes: usize,
    /// Bytes of each reply.
    pub reply_bytes: usize,
}

impl Default for Workload {
    fn default() -> Self {
        Self {
            rate: 0,
            open: 4_096,
            service_time: Duration::from_micros(1),
            request_bytes: 24,
            reply_bytes: 8,
        }
    }
}

/// What has become of requests.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Outcomes {
    /// The latencies of those that were answered, ascending.
    pub latencies: Vec<Duration>,
    /// Those that are known not to have been executed.
    pub not_executed: u64,
    /// All others that have ended.
    pub unknown: u64,
    /// Retries sent.
    pub retries: u64,
    /// The longest time between two answers.
    pub longest_gap: Duration,
}

impl Outcomes {
    /// The latency that so many of a thousand answers stayed within.
    #[must_use]
    pub fn latency(&self, per_mille: usize) -> Duration {
        let rank = (self.latencies.len() * per_mille).div_ceil(1_000);
        self.latencies.get(rank.saturating_sub(1)).copied().unwrap_or(Duration::MAX)
    }
}

pub(super) struct Clients {
    /// The place of the first one among all hosts.
    first: usize,
    /// Each with its deadline, which `due` has too.
    clients: Vec<(Duration, Client)>,
    due: BTreeSet<(Duration, usize)>,
    workload: Option<Workload>,
    next_arrival: Duration,
    /// When each open request was submitted, by its tag.
    open: BTreeMap<u64, Duration>,
    tags: u64,
    not_executed: Vec<u64>,
    outcomes: Outcomes,
    answered_at: Option<Duration>,
    retries_taken: u64,
    random: Random,
}

impl Clients {
    pub(super) fn new(setup: &Setup) -> Self {
        let config = ClientConfig {
            group: (setup.mode == Mode::Hovercraft).then(group),
            open_max: 4_096.min(65_536 / usize::from(setup.clients)),
            retry_after: Duration::from_millis(50),
            give_up_after: TIMEOUT,
            ..ClientConfig::new(ClientMode::Session, (1..=setup.nodes).map(address).collect())
        };
        let mut random = Random::new(setup.seed ^ 0xC11E);
        let client = |_| {
            let client = Client::new(config.clone(), random.draw(), Duration::ZERO);
            let mut client = client.expect("a configuration that makes a client");
            client.enable_loss_detection();
            (Duration::ZERO, client)
        };
        Self {
            first: setup.nodes.into(),
            clients: (0..setup.clients).map(client).collect(),
            due: (0..setup.clients.into()).map(|at| (Duration::ZERO, at)).collect(),
            workload: None,
            next_arrival: Duration::MAX,
            open: BTreeMap::new(),
            tags: 0,
            not_executed: Vec::new(),
            outcomes: Outcomes::default(),
            answered_at: None,
            retries_taken: 0,
            random,
        }
    }

    pub(super) fn are_connected(&self) -> bool {
        self.clients.iter().all(|(_, client)| client.session().is_some())
    }

    pub(super) fn offer(&mut self, now: Duration, workload: Option<Workload>) {
        self.workload = workload;
        self.next_arrival =
            if workload.is_some_and(|it| it.rate > 0) { now } else { Duration::MAX };
        (0..self.clients.len()).for_each(|at| self.wake(at, now));
    }

    pub(super) fn not_executed(&self) -> &[u64] {
        &self.not_executed
    }

    pub(super) fn take_outcomes(&mut self) -> Outcomes {
        let retries: u64 = self.clients.iter().map(|(_, client)| client.counters().repeated).sum();
        let mut outcomes = core::mem::take(&mut self.outcomes);
        outcomes.retries = retries - core::mem::replace(&mut self.retries_taken, retries);
        outcomes.latencies.sort_unstable();
        self.answered_at = None;
        outcomes
    }

    pub(super) fn next_event(&self) -> Duration {
        self.due.first().map_or(Duration::MAX, |(due, _)| *due).min(self.next_arrival)
    }

    pub(super) fn receive(&mut self, now: Duration, packet: &Packet) {
        let at = packet.to - self.first;
        self.clients[at].1.receive(now, packet.from, &packet.bytes);
        self.wake(at, now);
    }

    fn wake(&mut self, at: usize, due: Duration) {
        let before = core::mem::replace(&mut self.clients[at].0, due);
        self.due.remove(&(before, at));
        self.due.insert((due, at));
    }

    pub(super) fn step(&mut self, now: Duration, network: &mut Network) {
        while let Some(workload) = self.workload.filter(|_| self.next_arrival <= now) {
            let even = f64::from(u32::try_from(self.random.below(1 << 30) + 1).expect("30 bits"))
                / 2_f64.powi(30);
            self.next_arrival += Duration::from_secs_f64(-even.ln() / f64::from(workload.rate));
            let at =
                usize::try_from(self.random.below(self.clients.len() as u64)).expect("a client");
            self.outcomes.not_executed += u64::from(!self.submit(now, at, &workload));
            self.wake(at, now);
        }
        while let Some(&(_, at)) = self.due.first().filter(|(due, _)| *due <= now) {
            self.clients[at].1.tick(now);
            self.take_events(now, at);
            while let Some(workload) = self.workload.filter(|workload| workload.rate == 0)
                && self.submit(now, at, &workload)
            {}
            let client = &mut self.clients[at].1;
            while let Some(packet) = client.poll_transmit() {
                network.send(now, self.first + at, packet.to, [packet.head, packet.tail].concat());
            }
            let due = client.deadline().unwrap_or(Duration::MAX);
            self.take_events(now, at);
            self.wake(at, due.max(now + Duration::from_micros(1)));
        }
    }

    fn submit(&mut self, now: Duration, at: usize, workload: &Workload) -> bool {
        let Workload { service_time, reply_bytes, request_bytes, open, .. } = *workload;
        let (client, tag) = (&mut self.clients[at].1, self.tags);
        let body = || Request { tag, service_time, reply_bytes }.encode(request_bytes);
        let is_taken =
            client.open() < open && client.submit(now, Policy::Replicated, &body(), tag).is_ok();
        if is_taken {
            self.open.insert(tag, now);
            self.tags += 1;
        }
        is_taken
    }

    fn take_events(&mut self, now: Duration, at: usize) {
        let outcomes = &mut self.outcomes;
        while let Some(event) = self.clients[at].1.poll_event() {
            match event {
                Event::Answered { tag, .. } => {
                    let submitted =
                        self.open.remove(&tag).expect("C1: one outcome for each request");
                    outcomes.latencies.push(now.saturating_sub(submitted));
                    let before = self.answered_at.replace(now).unwrap_or(now);
                    outcomes.longest_gap = outcomes.longest_gap.max(now.saturating_sub(before));
                }
                Event::NotSent { tag, .. } => {
                    self.open.remove(&tag);
                    self.not_executed.push(tag);
                    outcomes.not_executed += 1;
                }
                Event::Refused { tag, .. } | Event::Unknown { tag, .. } => {
                    self.open.remove(&tag);
                    outcomes.unknown += 1;
                }
                Event::SessionOpened { .. } | Event::SessionLost { .. } | Event::Closed => {}
            }
        }
    }
}
