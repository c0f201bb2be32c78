//! A client of the simulation: r2p2's endpoint under a random workload, its history kept for the check.

use core::marker::PhantomData;
use core::net::SocketAddr;
use core::time::Duration;
use std::collections::BTreeMap;

use dataplane::sim::{EndpointId, SimNetwork};
use evidence::history::{Operation, OperationKind, OperationOutcome};

use r2p2::client::{Client, ClientConfig, ClientCounters, Event, Mode};
use r2p2::header::Policy;
use r2p2::refusal::Reason;
use r2p2::service::Outcome;
use r2p2::signed::ClientKey;

use crate::ordered::Submitted;
use crate::random::{Random, micros};
use crate::workload::{Asker, KeyValue, Request, Workload};

mod habits;

pub use habits::Habits;
use habits::new_client;

/// One client process after the other at one address.
pub struct SimClient<W> {
    /// Where it is on the network.
    pub endpoint: EndpointId,
    own: SocketAddr,
    config: ClientConfig,
    client: Client,
    key: Option<ClientKey>,
    /// What it does.
    pub habits: Habits,
    random: Random,
    seed: u64,
    next_at: Duration,
    open: BTreeMap<u64, Open>,
    next_tag: u64,
    /// What it asked and learned.
    pub history: Vec<Operation>,
    /// Asks nothing more of itself.
    pub stopping: bool,
    name: u64,
    /// Tags whose bodies a checker has not taken yet.
    fresh: Vec<u64>,
    /// Requests answered to earlier processes.
    past: u64,
    /// Since when each process after the first asks.
    lives: Vec<Duration>,
    /// Requests to make at once.
    burst: u16,
    /// It stands still until then.
    pub paused_until: Duration,
    /// If its sessions are ordered: the requests that have ended, by tag.
    pub(crate) ordered: Option<BTreeMap<u64, Submitted>>,
    /// Whether its processes send short requests only to the leader.
    seeks_leader: bool,
    checks_reachability: bool,
    /// Whether the service has reported a failure in the last reply.
    pub is_last_failed: bool,
    /// The reason for the last refusal.
    pub last_refusal: Option<Reason>,
    workload: PhantomData<fn() -> W>,
}

struct Open {
    tag: u64,
    body: Vec<u8>,
    kind: OperationKind,
    invoked: Duration,
    session: u64,
    number: u64,
}

impl<W: Workload> SimClient<W> {
    /// A client called `name`, which asks in its own time what `seed` says.
    ///
    /// # Errors
    ///
    /// The configuration makes no client.
    pub fn new(
        name: u64,
        seed: u64,
        (endpoint, own): (EndpointId, SocketAddr),
        config: ClientConfig,
        habits: Habits,
        now: Duration,
    ) -> Result<Self, r2p2::client::ConfigError> {
        let mut random = Random::new(seed ^ name.wrapping_mul(0x1234_5678_9ABC_DEF1));
        let config = ClientConfig {
            mode: habits.mode,
            open_max: habits.open_max,
            // A server without a log knows no repetitions.
            tries_max: if habits.mode == Mode::Sessionless { 1 } else { config.tries_max },
            retry_after: habits.retry_after,
            retry_max: habits.retry_after.max(config.retry_max),
            give_up_after: habits.give_up_after,
            ..config
        };
        // Plain clients' ids begin at the same one, or anywhere.
        let drawn = random.draw();
        let seed = if habits.same_ids { seed } else { drawn };
        Ok(Self {
            endpoint,
            own,
            client: new_client(config.clone(), seed, now)?,
            key: None,
            config,
            habits,
            next_at: now + random.time_below(Duration::from_millis(5)),
            random,
            seed,
            open: BTreeMap::new(),
            next_tag: 0,
            history: Vec::new(),
            stopping: false,
            name,
            fresh: Vec::new(),
            past: 0,
            lives: Vec::new(),
            burst: 0,
            paused_until: Duration::ZERO,
            ordered: None,
            seeks_leader: false,
            checks_reachability: false,
            is_last_failed: false,
            last_refusal: None,
            workload: PhantomData,
        })
    }

    /// All its processes speak under this key.
    pub(crate) fn set_key(&mut self, key: ClientKey) {
        self.client.set_key(key.clone());
        self.key = Some(key);
    }

    /// All its processes ask for ordered sessions.
    pub(crate) fn set_ordered(&mut self) {
        self.client.set_ordered();
        self.ordered = Some(BTreeMap::new());
    }

    /// All its processes send short requests only to the leader.
    pub(crate) fn send_short_requests_to_leader(&mut self) {
        self.client.send_short_requests_to_leader();
        self.seeks_leader = true;
    }

    /// Sets whether its processes report the members that they do not hear. Clients of 0.3.0 do not.
    pub fn set_reachability_checks(&mut self, is_enabled: bool) {
        self.client.set_reachability_checks(is_enabled);
        self.checks_reachability = is_enabled;
    }

    /// All its processes send ReadIndex reads.
    pub(crate) fn enable_read_index(&mut self) {
        self.client.enable_read_index();
    }

    /// What has become of its present process's reads, if they use ReadIndex.
    #[must_use]
    pub fn read_index_counters(&self) -> Option<r2p2::client::ReadIndexCounters> {
        self.client.read_index_counters()
    }

    /// Whether the cluster has declined its ordered session.
    #[must_use]
    pub fn is_order_denied(&self) -> bool {
        self.client.is_order_denied()
    }

    /// Whether nothing that it asked is open.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.open.is_empty()
    }

    pub(crate) fn has_session(&self) -> bool {
        self.client.session().is_some()
    }

    /// Whether the cluster has told it that the table of sessions is full.
    pub(crate) fn is_denied_session(&self) -> bool {
        self.client.opening_refusal() == Some(Reason::AboveWindow)
    }

    /// What its present process counts.
    #[must_use]
    pub fn counters(&self) -> &ClientCounters {
        self.client.counters()
    }

    /// The nodes that its present process knows.
    #[must_use]
    pub fn servers(&self) -> &[SocketAddr] {
        self.client.servers()
    }

    /// Requests answered to all its processes.
    #[must_use]
    pub fn answered(&self) -> u64 {
        self.past + self.client.counters().answered
    }

    /// Whether it used the ids of plain clients beyond the last one, and began again at the first.
    #[must_use]
    pub fn wrapped(&self) -> bool {
        let plain = self.habits.mode == Mode::Plain;
        plain && self.history.windows(2).any(|two| two[0].number > two[1].number + 60_000)
    }

    /// When it next has something to do.
    #[must_use]
    pub fn deadline(&self) -> Duration {
        let own = self.client.deadline().unwrap_or(Duration::MAX);
        let may_ask = !self.stopping && self.open.len() < self.habits.open_max;
        let next = if may_ask { own.min(self.next_at) } else { own };
        next.max(self.paused_until)
    }

    /// A packet came.
    pub fn receive(&mut self, now: Duration, from: SocketAddr, bytes: &[u8]) {
        self.client.receive(now, from, bytes);
        self.take_events(now);
    }

    /// Does what is due.
    pub fn step(&mut self, now: Duration, network: &mut SimNetwork)
    where
        W: Default,
    {
        self.step_with(now, network, &mut W::default());
    }

    pub(crate) fn step_with(&mut self, now: Duration, network: &mut SimNetwork, workload: &mut W) {
        if now < self.paused_until {
            return;
        }
        let due = self.client.deadline().is_some_and(|at| at <= now);
        if due {
            self.client.tick(now);
        }
        self.take_events(now);
        while !self.stopping && self.next_at <= now && self.open.len() < self.habits.open_max {
            self.ask(now, workload);
        }
        self.transmit(now, network);
    }

    /// Closes the session of an idle client without waiting, as a dropped client does. Another process follows.
    pub(crate) fn close(&mut self, now: Duration, network: &mut SimNetwork) {
        self.client.close(now);
        self.transmit(now, network);
        self.begin_anew(now).expect("it made a client before");
    }

    /// The bodies of the requests in flight.
    pub(crate) fn in_flight(&self) -> impl Iterator<Item = &[u8]> {
        self.open.values().map(|open| &open.body[..])
    }

    fn transmit(&mut self, now: Duration, network: &mut SimNetwork) {
        while let Some(packet) = self.client.poll_transmit() {
            let bytes = [packet.head, packet.tail].concat();
            let one = [packet.to];
            let all = if packet.copies.is_empty() { &one[..] } else { packet.copies };
            all.iter().for_each(|&to| network.send(now, self.endpoint, to, &bytes));
        }
    }

    /// Puts one value, beside its habits.
    pub fn put(&mut self, now: Duration, key: &[u8], value: &[u8])
    where
        W: KeyValue,
    {
        self.submit(now, W::put(key, value));
    }

    /// Asks for everything.
    pub fn scan(&mut self, now: Duration)
    where
        W: KeyValue,
    {
        self.submit(now, W::scan());
    }

    /// The next `count` requests follow each other without a pause.
    pub fn hurry(&mut self, now: Duration, count: u16) {
        self.burst = count;
        self.next_at = self.next_at.min(now.max(self.asks_from()));
    }

    /// The process ends, what it had open with it, and another one begins at the same address with the same numbers; a plain one
    /// when the ids of the one before are forgotten (HC7c).
    ///
    /// # Errors
    ///
    /// None: the configuration made a client before.
    pub fn begin_anew(&mut self, now: Duration) -> Result<(), r2p2::client::ConfigError> {
        for (_, open) in core::mem::take(&mut self.open) {
            let unknown = (OperationOutcome::Unknown, None);
            let number = open.number;
            // Without its session nothing was sent.
            if self.habits.mode != Mode::Session || open.session != 0 {
                self.note(open, number, unknown, 0, &[]);
            }
        }
        self.past += self.client.counters().answered;
        // A session's opening is told from others by its nonce.
        if self.habits.mode != Mode::Plain {
            self.seed = self.random.draw();
        }
        let uses_read_index = self.read_index_counters().is_some();
        self.client = new_client(self.config.clone(), self.seed, now)?;
        if uses_read_index {
            self.enable_read_index();
        }
        self.client.set_reachability_checks(self.checks_reachability);
        if self.seeks_leader {
            self.client.send_short_requests_to_leader();
        }
        if let Some(key) = self.key.clone() {
            self.client.set_key(key);
        }
        if self.ordered.is_some() {
            self.client.set_ordered();
        }
        let forgotten = now + 2 * (self.config.plain_window + self.config.packet_life);
        self.next_at = if self.habits.mode == Mode::Session { now } else { forgotten };
        self.lives.push(self.next_at);
        self.name += 100;
        self.next_tag += 1 << 20;
        Ok(())
    }

    /// Since when its present process may ask: a plain one's ids are forgotten by then.
    #[must_use]
    pub fn asks_from(&self) -> Duration {
        self.lives.last().copied().unwrap_or_default()
    }

    /// Bodies submitted since this was asked last.
    pub fn take_submitted(&mut self, mut take: impl FnMut(&[u8])) {
        for tag in self.fresh.drain(..) {
            if let Some(open) = self.open.get(&tag) {
                take(&open.body);
            }
        }
    }

    /// Its address, with a port for each of its processes, whose plain ids are the same: `at` is when a request of it was ordered.
    #[must_use]
    pub fn address_at(&self, at: Duration) -> SocketAddr {
        let life = self.lives.iter().filter(|from| **from <= at).count();
        self.address_of(life)
    }

    /// Where it really is.
    #[must_use]
    pub fn own(&self) -> SocketAddr {
        self.own
    }

    fn address_of(&self, life: usize) -> SocketAddr {
        let life = u16::try_from(life).expect("few lives");
        SocketAddr::new(self.own.ip(), self.own.port() + life)
    }

    /// Submits the next request of its habits.
    pub(crate) fn ask(&mut self, now: Duration, workload: &mut W) {
        let pause = if self.burst > 0 {
            self.burst -= 1;
            Duration::ZERO
        } else {
            self.random.time_below(self.habits.pause)
        };
        self.next_at = now + pause.max(Duration::from_micros(1));
        let asker = Asker { habits: &self.habits, name: self.name, count: self.next_tag };
        let request = workload.request(asker, &mut self.random);
        self.submit(now, request);
    }

    /// Submits a request, beside its habits. The client ignores it if it is too long, or if too many are in flight.
    pub fn submit(&mut self, now: Duration, Request { body, is_read }: Request) {
        let (policy, kind) = match is_read {
            true => (Policy::ReplicatedRead, OperationKind::Read),
            false => (Policy::Replicated, OperationKind::Write),
        };
        let tag = self.next_tag;
        if let Ok(number) = self.client.submit(now, policy, &body, tag) {
            let session = self.client.session().unwrap_or(0);
            self.open.insert(tag, Open { tag, body, kind, invoked: now, session, number });
            self.fresh.push(tag);
            self.next_tag += 1;
        }
    }

    fn take_events(&mut self, now: Duration) {
        while let Some(event) = self.client.poll_event() {
            match event {
                Event::SessionOpened { session, .. } => {
                    // What was submitted before goes out in this session.
                    for open in self.open.values_mut().filter(|open| open.session == 0) {
                        open.session = session;
                    }
                }
                Event::Answered { tag, number, executed, outcome, body, .. } => {
                    self.is_last_failed = outcome == Outcome::Failed;
                    let known = (OperationOutcome::Answered, Some(now));
                    self.finish(tag, number, known, executed, &body);
                }
                Event::Refused { tag, number, reason } => {
                    self.last_refusal = Some(reason);
                    let outcome = if reason == Reason::UnknownSession {
                        (OperationOutcome::Refused, Some(now))
                    } else {
                        (OperationOutcome::Unknown, None)
                    };
                    self.finish(tag, number, outcome, 0, &[]);
                }
                Event::Unknown { tag, number } => {
                    self.finish(tag, number, (OperationOutcome::Unknown, None), 0, &[]);
                }
                // HC20c: the check of histories finds it if such a write was executed after all.
                Event::NotSent { tag, number } if self.is_session_write(tag) => {
                    self.finish(tag, number, (OperationOutcome::Refused, Some(now)), 0, &[]);
                }
                Event::NotSent { tag, .. } => {
                    self.open.remove(&tag);
                }
                Event::SessionLost { .. } | Event::Closed => {}
            }
        }
    }

    fn is_session_write(&self, tag: u64) -> bool {
        self.open
            .get(&tag)
            .is_some_and(|open| open.session != 0 && open.kind == OperationKind::Write)
    }

    fn finish(
        &mut self,
        tag: u64,
        number: u64,
        outcome: (OperationOutcome, Option<Duration>),
        index: u64,
        reply: &[u8],
    ) {
        let open = self.open.remove(&tag).expect("HC3d: an event of a request that is open");
        self.note(open, number, outcome, index, reply);
    }

    fn note(
        &mut self,
        open: Open,
        number: u64,
        (outcome, completed): (OperationOutcome, Option<Duration>),
        index: u64,
        reply: &[u8],
    ) {
        let plain = self.habits.mode != Mode::Session;
        if let Some(ordered) = &mut self.ordered {
            let (process, session) = (self.name, open.session);
            ordered.insert(open.tag, Submitted { process, session, number, index });
        }
        let may_lack_entry =
            open.kind == OperationKind::Read && self.read_index_counters().is_some();
        self.history.push(Operation {
            client: self.name,
            session: if plain || may_lack_entry { 0 } else { open.session },
            number,
            address: plain.then(|| self.address_of(self.lives.len())),
            kind: open.kind,
            invoked_us: micros(open.invoked),
            completed_us: completed.map(micros),
            outcome,
            index,
            request: open.body,
            reply: reply.to_vec(),
        });
    }
}
