//! Whole replicas, both halves of each, and clients, stepped in one thread over the simulated network.
//!
//! One seed decides everything: weather, faults, pauses, what clients ask and when. Every node has a clock of its own. After each
//! step the checks look ([`crate::checks`]); the first thing wrong ends the run.

use core::net::SocketAddr;
use core::time::Duration;

use dataplane::backend::{Arrival as SimArrival, ArrivedAt};
use dataplane::sim::{SimNetwork, Weather};
use hovercraft::replica::{Arrival, Mode, Role, Status};
use hovercraft::wire::ClusterKeys;
use raft_core::ids::NodeId;

use crate::checks::{Checks, Found, Violation};
use crate::client::SimClient;
use crate::clock::TRUE_RATE;
use crate::hints::Hints;
use crate::knobs::Knobs;
use crate::lasting::Lasting;
use crate::node::Node;
use crate::random::Random;
use crate::stops::Stops;
use crate::switch::{self, Switch};
use crate::watches::Watcher;
use crate::workload::{Depth, Workload};

mod clients;
mod external;

/// The cluster's multicast address.
pub const GROUP: &str = "239.1.1.1:8000";

/// A run.
pub struct Cluster<W: Workload> {
    /// The service, its requests and its checks.
    pub(crate) workload: W,
    /// Whether the faults have ended.
    pub(crate) is_calm: bool,
    /// What it is made of.
    pub knobs: Knobs,
    /// All links.
    pub network: SimNetwork,
    /// By id, from 1.
    pub nodes: Vec<Node<W>>,
    /// Between them, in runs that have one.
    pub switch: Option<Switch>,
    /// Who asks.
    pub clients: Vec<SimClient<W>>,
    /// The true time.
    pub now: Duration,
    /// What the stepping draws from.
    pub random: Random,
    /// What is watched.
    pub checks: Checks,
    /// The first so many datagrams delivered to nodes, for tests that repeat and spoil them.
    pub tapped: Vec<Vec<u8>>,
    /// How many.
    pub tap_max: usize,
    /// Everything delivered to nodes, for tests that replay it; none = it is not kept.
    pub recorded: Option<Vec<Recorded>>,
    /// Who is to end, and to begin again.
    pub(crate) stops: Stops,
    pub(crate) hints: Hints,
    /// One for each node, or none.
    pub(crate) watchers: Vec<Watcher>,
    /// `None` except during the liveness check.
    pub(crate) lasting: Option<Lasting>,
    /// The endpoints that the caller drives, with the packets that it has not read.
    external: Vec<external::Inbox>,
    /// Turns of the loop: a run that does not end is a finding.
    turns: u64,
}

/// A datagram that was delivered to a node.
#[derive(Clone, Debug)]
pub struct Recorded {
    /// Place of the node.
    pub place: usize,
    /// Who sent it.
    pub from: SocketAddr,
    /// Whether to the group's address.
    pub group: bool,
    /// UDP payload.
    pub bytes: Vec<u8>,
}

impl Recorded {
    /// A copy of what has arrived at a node.
    #[must_use]
    pub fn new(place: usize, arrival: &SimArrival<'_>) -> Self {
        let group = arrival.to != ArrivedAt::Own;
        Self { place, from: arrival.from, group, bytes: arrival.bytes.to_vec() }
    }
}

/// Turns that a run may take.
const TURNS_MAX: u64 = 4_000_000;

/// A node's own data address.
#[must_use]
pub fn address(node: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, node], 8_000))
}

/// The group's address.
#[must_use]
pub fn group() -> SocketAddr {
    SocketAddr::from(([239, 1, 1, 1], 8_000))
}

impl<W: Workload> Cluster<W> {
    /// All members fresh, at time zero, without clients; the spares down until they are [restarted](Self::restart).
    #[must_use]
    pub fn new(knobs: Knobs, weather: Weather) -> Self
    where
        W: Default,
    {
        Self::with_workload(knobs, weather, W::default())
    }

    /// Like [`Self::new`], for any workload.
    #[must_use]
    pub fn with_workload(knobs: Knobs, weather: Weather, workload: W) -> Self {
        let mut network = SimNetwork::new(knobs.seed, weather);
        let mut random = Random::new(knobs.seed ^ 0x5EED);
        let mut nodes = Vec::new();
        for id in (1..=knobs.nodes + knobs.spares).filter_map(NodeId::new) {
            let endpoint = network.add_endpoint(address(id.number()), &[group()]);
            network.set_inbox_max(endpoint, knobs.room.inbox_max);
            let epoch = random.time_below(Duration::from_secs(1_000));
            let mut node = Node::with_disk(
                (id, endpoint),
                (None, switch::keys(&knobs)),
                (&knobs, &workload),
                0,
                epoch,
                Duration::ZERO,
            );
            node.alive = id.number() <= knobs.nodes;
            nodes.push(node);
        }
        let switch = (knobs.switch || knobs.middlebox.is_some()).then(|| {
            let endpoint = network.add_endpoint(switch::address(), &[]);
            Switch::new(&knobs, endpoint)
        });
        let mut checks = Checks::new(&knobs);
        if workload.depth() == Depth::Service {
            checks.turn_off();
        }
        Self {
            workload,
            is_calm: false,
            checks,
            hints: Hints::new(knobs.seed),
            watchers: Vec::new(),
            knobs,
            network,
            nodes,
            switch,
            clients: Vec::new(),
            now: Duration::ZERO,
            random,
            tapped: Vec::new(),
            tap_max: 0,
            recorded: None,
            stops: Stops::default(),
            lasting: None,
            external: Vec::new(),
            turns: 0,
        }
    }

    /// Runs until `end`; then the time is `end`.
    ///
    /// # Errors
    ///
    /// The first thing that a check finds wrong.
    pub fn run_until(&mut self, end: Duration) -> Found {
        // What was submitted since leaves now.
        self.step_clients();
        loop {
            let next = self.next_event().max(self.now);
            if next > end {
                // The last turn may have ended a little later.
                self.now = self.now.max(end);
                return Ok(());
            }
            // A turn of a busy poll: nothing happens twice within a microsecond, so time always passes.
            self.now = next.max(self.now + Duration::from_micros(1));
            self.turns += 1;
            if self.turns > TURNS_MAX {
                let text = format!("{TURNS_MAX} turns, and no end: somebody never rests");
                return Err(Violation::new("HC12", text));
            }
            self.wake();
            self.deliver();
            if let Some(switch) = &mut self.switch {
                switch.tick(self.now, &mut self.network);
            }
            self.step_hints();
            self.step_watchers();
            self.step_applications()?;
            self.step_nodes()?;
            self.step_stops()?;
            W::step(self)?;
            self.step_clients();
        }
    }

    /// Runs until `go_on` says no, asked every millisecond; `Ok(false)` when `limit` passed first.
    ///
    /// # Errors
    ///
    /// The first thing that a check finds wrong.
    pub fn run_while(
        &mut self,
        limit: Duration,
        mut go_on: impl FnMut(&Self) -> bool,
    ) -> Result<bool, Violation> {
        let end = self.now + limit;
        while self.now < end {
            if !go_on(self) {
                return Ok(true);
            }
            self.run_until(self.now + Duration::from_millis(1))?;
        }
        Ok(!go_on(self))
    }

    /// How a node stands.
    #[must_use]
    pub fn status(&self, node: u8) -> Status {
        self.nodes[usize::from(node - 1)].replica.status()
    }

    /// The living leader of the highest term.
    #[must_use]
    pub fn leader(&self) -> Option<u8> {
        let leads = |node: &&Node<W>| {
            node.alive && matches!(node.replica.status().role, Role::Leader | Role::Alone)
        };
        let leading = self.nodes.iter().filter(leads);
        let newest = leading.max_by_key(|node| node.replica.status().term);
        newest.map(|node| node.id.number())
    }

    /// Runs until a leader has committed an entry of its term.
    ///
    /// # Errors
    ///
    /// Nobody leads after 20 s, or something is wrong.
    pub fn settle(&mut self) -> Result<u8, Violation> {
        if self.knobs.mode == Mode::Unreplicated {
            return Ok(1);
        }
        let led = |cluster: &Self| {
            cluster.leader().is_none_or(|leader| cluster.status(leader).commit.to_wire() < 2)
        };
        let settled = self.run_while(Duration::from_secs(20), led)?;
        let leader = self.leader().filter(|_| settled);
        leader.ok_or_else(|| Violation::new("liveness", "no leader within 20 s of the birth"))
    }

    /// What the node's own clock shows.
    #[must_use]
    pub fn own_time(&self, node: u8) -> Duration {
        self.nodes[usize::from(node - 1)].clock.own(self.now)
    }

    /// The node has other cluster keys from now on.
    pub fn set_keys(&mut self, node: u8, first: [u8; 32], second: Option<[u8; 32]>) {
        self.reload(node, &ClusterKeys::new(first, second));
    }

    /// A node gets once more what was delivered before, as if it came now.
    pub fn replay(&mut self, node: u8, recorded: &Recorded) {
        let now = self.own_time(node);
        let Recorded { from, group, ref bytes, .. } = *recorded;
        let node = &mut self.nodes[usize::from(node - 1)];
        node.touched = true;
        node.replica.receive(now, &Arrival { from, group, not_before: now, bytes });
    }

    /// The node's memory is gone.
    pub fn crash(&mut self, node: u8) {
        self.end(node, None);
    }

    /// Like [`Self::crash`]. `loses_power` says whether its disk loses unsynced writes, which is otherwise random.
    pub fn end(&mut self, node: u8, loses_power: Option<bool>) {
        let place = usize::from(node - 1);
        let dead = &mut self.nodes[place];
        self.checks.coverage.add_totals(dead);
        dead.die(loses_power);
        self.network.set_paused(dead.endpoint, false);
        self.network.clear_inbox(dead.endpoint);
        self.wake_watchers(node);
    }

    /// It comes back: with a fresh life (HC11a), or with the one that its disk remembers (HC11d).
    pub fn restart(&mut self, node: u8) {
        self.start(node, switch::keys(&self.knobs));
    }

    pub(crate) fn start(&mut self, node: u8, keys: Option<ClusterKeys>) {
        let place = usize::from(node - 1);
        let epoch = self.random.time_below(Duration::from_secs(1_000));
        let old = &mut self.nodes[place];
        if !self.workload.restarts(old) {
            return;
        }
        let lives = old.lives + 1;
        let mut fresh = Node::with_disk(
            (old.id, old.endpoint),
            (old.disk.take(), keys),
            (&self.knobs, &self.workload),
            lives,
            epoch,
            self.now,
        );
        fresh.past_audits = core::mem::take(&mut old.past_audits);
        self.checks.coverage.add("resumed_from_disk", fresh.replica.core().is_some().into());
        *old = fresh;
        self.checks.begins_anew(place);
        let endpoint = self.nodes[place].endpoint;
        self.network.clear_inbox(endpoint);
    }

    /// It stands still; its packets wait.
    pub fn pause(&mut self, node: u8, until: Duration) {
        let node = &mut self.nodes[usize::from(node - 1)];
        node.paused_until = node.paused_until.max(until);
        self.network.set_paused(node.endpoint, true);
    }

    /// All clocks run, at their own rates or truly; nobody stands still any more.
    pub fn calm(&mut self) {
        self.is_calm = true;
        self.network.heal();
        self.network.set_weather(Weather::CALM);
        for node in &mut self.nodes {
            node.service_time = Duration::ZERO;
            node.paused_until = self.now;
            (node.application_paused_until, node.hangs_until) = (self.now, None);
            node.clock.set_rate(self.now, TRUE_RATE);
            self.network.set_paused(node.endpoint, false);
        }
        for client in &mut self.clients {
            client.paused_until = self.now;
            self.network.set_paused(client.endpoint, false);
        }
    }

    pub(crate) fn next_event(&self) -> Duration {
        let network = self.network.next_due().unwrap_or(Duration::MAX);
        let nodes = self.nodes.iter().map(Node::next_event);
        // Whoever stands still wakes up when it is time, to find what waits.
        let sleeping = self.nodes.iter().filter(|node| node.paused_until > self.now);
        let wakes = sleeping.map(|node| node.paused_until);
        let clients = self.clients.iter().map(SimClient::deadline);
        let switch = self.switch.iter().filter_map(Switch::deadline);
        let planned = self.stops.next_event().into_iter().chain(self.hints.next_event());
        let planned = planned.chain(self.watchers.iter().map(|it| it.wake_at));
        nodes
            .chain(wakes)
            .chain(clients)
            .chain(switch)
            .chain(planned)
            .fold(network.min(self.workload.next_event()), Duration::min)
    }

    fn wake(&mut self) {
        for node in self.nodes.iter().filter(|node| node.paused_until <= self.now) {
            self.network.set_paused(node.endpoint, false);
        }
        for client in self.clients.iter().filter(|client| client.paused_until <= self.now) {
            self.network.set_paused(client.endpoint, false);
        }
    }

    fn deliver(&mut self) {
        while let Some(delivery) = self.network.pop_due(self.now) {
            let arrival = delivery.arrival();
            let place = delivery.to.place();
            if self.tapped.len() < self.tap_max {
                self.tapped.push(arrival.bytes.to_vec());
            }
            if let Some(switch) = self.switch.as_mut().filter(|one| one.endpoint == delivery.to) {
                switch.receive(self.now, &arrival, &mut self.network);
            } else if self.kernel_takes(place, arrival.from, arrival.bytes) {
                // Its node is not woken.
            } else if let Some(node) = self.nodes.get_mut(place) {
                if let Some(recorded) = &mut self.recorded {
                    recorded.push(Recorded::new(place, &arrival));
                }
                if node.alive {
                    self.checks.delivered(self.now, place, arrival.bytes);
                    let now = node.clock.own(self.now);
                    let stamp = if self.knobs.stamps {
                        arrival.not_before
                    } else {
                        node.looked_last(self.now)
                    };
                    node.touched = true;
                    node.replica.receive(
                        now,
                        &Arrival {
                            from: arrival.from,
                            group: arrival.to != ArrivedAt::Own,
                            not_before: node.clock.own(stamp).min(now),
                            bytes: arrival.bytes,
                        },
                    );
                }
            } else if let Some(client) =
                self.clients.iter_mut().find(|client| client.endpoint == delivery.to)
            {
                client.receive(self.now, arrival.from, arrival.bytes);
            } else if let Some(inbox) = self.external.iter_mut().find(|it| it.is_of(delivery.to)) {
                inbox.push(delivery);
                continue;
            }
            self.network.recycle(delivery);
        }
        for node in self.nodes.iter_mut().filter(|it| it.alive && it.paused_until <= self.now) {
            node.looked = self.now;
        }
    }

    fn step_clients(&mut self) {
        for client in &mut self.clients {
            client.step_with(self.now, &mut self.network, &mut self.workload);
            let checks = &mut self.checks;
            let now = self.now;
            client.take_submitted(|body| checks.submitted(now, body));
        }
    }
}
