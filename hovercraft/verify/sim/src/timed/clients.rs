//! Clients with sessions and loss detection, in an open or a closed loop.
//!
//! Their CPUs are never a bottleneck. On kernel UDP, the kernel's work still delays each request and reply.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use dataplane::backend::Queue as _;
use figures::costs::Stack;
use hovercraft::replica::Mode;
use r2p2::client::{Client, ClientConfig, EVERY_SERVER, Event, Mode as ClientMode};
use r2p2::header::Policy;

use super::network::{Network, Packet};
use super::port::Port;
use super::retwis::{self, Keys, Transaction};
use super::service::{Request, place_of};
use super::{Mix, Setup, Workload};
use crate::cluster::{address, group};
use crate::random::Random;
use crate::switch;

/// The timeout of a request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout of a request that is tried once. It is longer than any answer that counts.
const GIVE_UP: Duration = Duration::from_millis(800);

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
    /// Those among `unknown` that ended with a refusal.
    pub refused: u64,
    /// Retries sent.
    pub retries: u64,
    /// The longest time between two answers.
    pub longest_gap: Duration,
    /// When each answered request was submitted, and its latency.
    pub(crate) answers: Vec<(Duration, Duration)>,
}

impl Outcomes {
    /// The latency that so many of a thousand answers stayed within.
    #[must_use]
    pub fn latency(&self, per_mille: usize) -> Duration {
        let rank = (self.latencies.len() * per_mille).div_ceil(1_000);
        self.latencies.get(rank.saturating_sub(1)).copied().unwrap_or(Duration::MAX)
    }
}

struct Host {
    client: Client,
    port: Port,
    /// The time of its next turn, which `Clients::due` has too.
    due_at: Duration,
}

pub(super) struct Clients {
    /// The place of the first one among all hosts.
    first: usize,
    hosts: Vec<Host>,
    due: BTreeSet<(Duration, usize)>,
    config: ClientConfig,
    coalesces: bool,
    /// Whether any server may take any request.
    is_routed: bool,
    /// The time from a reply's arrival until its client has it.
    receive_delay: Duration,
    workload: Option<Workload>,
    next_arrival: Duration,
    /// When each request was submitted, by its tag. `None` once it has ended.
    submitted: Vec<Option<Duration>>,
    keys: Keys,
    /// The transactions whose commit is in flight, by its tag.
    commits: BTreeMap<u64, Transaction>,
    not_executed: Vec<u64>,
    outcomes: Outcomes,
    answered_at: Option<Duration>,
    retries_taken: u64,
    random: Random,
}

impl Clients {
    pub(super) fn new(setup: &Setup) -> Self {
        let is_replicated = setup.mode != Mode::Unreplicated;
        let mode = match setup.load {
            _ if !is_replicated => ClientMode::Sessionless,
            Some(_) => ClientMode::Plain,
            None => ClientMode::Session,
        };
        let all_nodes = if setup.kernel.is_some() { EVERY_SERVER } else { group() };
        let config = ClientConfig {
            group: (setup.mode == Mode::Hovercraft).then_some(all_nodes),
            middleboxes: setup.middlebox.map(|_| switch::address()).into_iter().collect(),
            open_max: 4_096.min(65_536 / usize::from(setup.clients)),
            retry_after: Duration::from_millis(50),
            give_up_after: TIMEOUT,
            members_every: Some(Duration::from_secs(5)),
            ..ClientConfig::new(mode, (1..=setup.nodes).map(address).collect())
        };
        let once = ClientConfig { tries_max: 1, give_up_after: GIVE_UP, ..config.clone() };
        let config = if setup.load.is_some() { once } else { config };
        let (first, mut random) = (setup.nodes.into(), Random::new(setup.seed ^ 0xC11E));
        let stack = if setup.kernel.is_some() { setup.costs.stack } else { Stack::default() };
        let kernel = setup.kernel.unwrap_or_default();
        let host = |at| {
            let client = Client::new(config.clone(), random.draw(), Duration::ZERO);
            let mut client = client.expect("a configuration that makes a client");
            if setup.load.is_none() {
                client.enable_loss_detection();
                client.set_reachability_checks(true);
            }
            if setup.read_index && mode == ClientMode::Session {
                client.enable_read_index();
            }
            client.set_batching(setup.coalesces);
            client.set_retry_refused(setup.retries_refused);
            let port = Port::new(first + at, stack, kernel.tc_copy());
            Host { client, port, due_at: Duration::ZERO }
        };
        let receive = stack.receive.call() + stack.receive.datagram(0);
        Self {
            first,
            hosts: (0..setup.clients.into()).map(host).collect(),
            due: (0..setup.clients.into()).map(|at| (Duration::ZERO, at)).collect(),
            config,
            coalesces: setup.coalesces,
            is_routed: setup.load.is_some() && !is_replicated,
            receive_delay: kernel.interrupt + kernel.wake_up + receive,
            workload: None,
            next_arrival: Duration::MAX,
            submitted: Vec::new(),
            keys: Keys::default(),
            commits: BTreeMap::new(),
            not_executed: Vec::new(),
            outcomes: Outcomes::default(),
            answered_at: None,
            retries_taken: 0,
            random,
        }
    }

    /// Replaces a client with a new one, which has no session.
    pub(super) fn replace(&mut self, now: Duration, at: usize) {
        let client = Client::new(self.config.clone(), self.random.draw(), now);
        self.hosts[at].client = client.expect("a configuration that makes a client");
        self.hosts[at].client.enable_loss_detection();
        self.hosts[at].client.set_reachability_checks(true);
        self.wake(at, now);
    }

    pub(super) fn are_connected(&self) -> bool {
        self.hosts.iter().all(|host| host.client.session().is_some())
    }

    pub(super) fn in_flight(&self) -> usize {
        self.hosts.iter().map(|host| host.client.open()).sum()
    }

    pub(super) fn answered(&self) -> usize {
        self.outcomes.latencies.len()
    }

    pub(super) fn offer(&mut self, now: Duration, workload: Option<Workload>) {
        self.workload = workload;
        self.next_arrival =
            if workload.is_some_and(|it| it.rate > 0) { now } else { Duration::MAX };
        (0..self.hosts.len()).for_each(|at| self.wake(at, now));
    }

    pub(super) fn not_executed(&self) -> &[u64] {
        &self.not_executed
    }

    pub(super) fn take_outcomes(&mut self) -> Outcomes {
        let retries: u64 = self.hosts.iter().map(|host| host.client.counters().repeated).sum();
        let mut outcomes = core::mem::take(&mut self.outcomes);
        outcomes.retries = retries - core::mem::replace(&mut self.retries_taken, retries);
        outcomes.latencies.sort_unstable();
        self.answered_at = None;
        outcomes
    }

    pub(super) fn next_event(&self) -> Duration {
        self.due.first().map_or(Duration::MAX, |(due, _)| *due).min(self.next_arrival)
    }

    pub(super) fn receive(&mut self, now: Duration, packet: Packet) {
        let at = packet.to - self.first;
        self.hosts[at].port.enqueue(now, packet);
        self.wake(at, self.hosts[at].due_at.min(now + self.receive_delay));
    }

    fn wake(&mut self, at: usize, due: Duration) {
        let before = core::mem::replace(&mut self.hosts[at].due_at, due);
        self.due.remove(&(before, at));
        self.due.insert((due, at));
    }

    pub(super) fn step(&mut self, now: Duration, network: &mut Network) {
        while let Some(workload) = self.workload.filter(|_| self.next_arrival <= now) {
            self.next_arrival += workload.draw_gap(&mut self.random);
            for _ in 0..workload.burst {
                let at = self.random.below(self.hosts.len() as u64);
                let at = usize::try_from(at).expect("a client");
                self.outcomes.not_executed += u64::from(!self.submit(now, at, &workload));
                self.wake(at, now);
            }
        }
        while let Some(&(_, at)) = self.due.first().filter(|(due, _)| *due <= now) {
            let Host { client, port, .. } = &mut self.hosts[at];
            port.set_time(now);
            while port.has_packets() {
                port.receive(|arrival| client.receive(now, arrival.from, arrival.bytes));
            }
            client.tick(now);
            self.take_events(now, at);
            while let Some(workload) = self.workload.filter(|workload| workload.rate == 0)
                && self.submit(now, at, &workload)
            {}
            self.transmit(now, at, network);
            let due = self.hosts[at].client.deadline().unwrap_or(Duration::MAX);
            self.take_events(now, at);
            self.wake(at, due.max(now + Duration::from_micros(1)));
        }
    }

    fn transmit(&mut self, now: Duration, at: usize, network: &mut Network) {
        let Host { client, port, .. } = &mut self.hosts[at];
        if self.coalesces && client.open() > 1 {
            port.queue.ask(now, self.config.group, &self.config.servers);
        }
        while let Some(packet) = client.poll_transmit() {
            let to = if packet.copies.is_empty() { &[packet.to] } else { packet.copies };
            if packet.repeats() {
                port.queue.send_alone(to, packet.head, packet.tail);
            } else {
                port.queue.send_all(to, packet.head, packet.tail);
            }
        }
        port.flush(now, network);
    }

    fn submit(&mut self, now: Duration, at: usize, workload: &Workload) -> bool {
        let (client, tag) = (&mut self.hosts[at].client, self.submitted.len() as u64);
        if client.open() >= workload.open {
            return false;
        }
        let (policy, body) = workload.draw_request(tag, &mut self.random);
        let policy = if self.is_routed { Policy::Unrestricted } else { policy };
        let is_taken = client.submit(now, policy, &body, tag).is_ok();
        if is_taken {
            self.submitted.push(Some(now));
        }
        is_taken
    }

    /// Continues the transaction of an answered request that began at `began`. Returns whether it has committed. A
    /// request of another workload always has.
    fn has_committed(&mut self, now: Duration, at: usize, tag: u64, began: Duration) -> bool {
        if let Some(transaction) = self.commits.remove(&tag) {
            return self.keys.commit(&transaction);
        }
        let Some(Workload { mix: Mix::RetwisAddUser, service_time, .. }) = self.workload else {
            return true;
        };
        let (tag, (request_bytes, reply_bytes)) = (self.submitted.len() as u64, retwis::COMMIT);
        let body = Request { tag, service_time, reply_bytes }.encode(request_bytes);
        if self.hosts[at].client.submit(now, Policy::Replicated, &body, tag).is_ok() {
            self.submitted.push(Some(began));
            self.commits.insert(tag, self.keys.read(&mut self.random));
        } else {
            self.outcomes.not_executed += 1;
        }
        false
    }

    fn take_events(&mut self, now: Duration, at: usize) {
        while let Some(event) = self.hosts[at].client.poll_event() {
            let mut end = |tag| {
                self.submitted[place_of(tag)].take().expect("C1: one outcome for each request")
            };
            let outcomes = &mut self.outcomes;
            match event {
                Event::Answered { tag, .. } => {
                    let began = end(tag);
                    if !self.has_committed(now, at, tag, began) {
                        continue;
                    }
                    let outcomes = &mut self.outcomes;
                    outcomes.latencies.push(now.saturating_sub(began));
                    outcomes.answers.push((began, now.saturating_sub(began)));
                    let before = self.answered_at.replace(now).unwrap_or(now);
                    outcomes.longest_gap = outcomes.longest_gap.max(now.saturating_sub(before));
                }
                Event::NotSent { tag, .. } => {
                    end(tag);
                    self.not_executed.push(tag);
                    outcomes.not_executed += 1;
                }
                Event::Refused { tag, .. } | Event::Unknown { tag, .. } => {
                    end(tag);
                    outcomes.unknown += 1;
                    outcomes.refused += u64::from(matches!(event, Event::Refused { .. }));
                }
                Event::SessionOpened { .. } | Event::SessionLost { .. } | Event::Closed => {}
            }
        }
    }
}
