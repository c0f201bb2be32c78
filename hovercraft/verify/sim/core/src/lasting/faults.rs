//! Chooses the core of the liveness check, repairs it, and draws the faults that stay around it.

use core::time::Duration;

use dataplane::sim::{EndpointId, Weather};
use r2p2::client::Mode as ClientMode;

use super::{Lasting, TIMEOUT};
use crate::checks::Violation;
use crate::client::Habits;
use crate::clock::TRUE_RATE;
use crate::cluster::Cluster;
use crate::disk::DiskFault;
use crate::node::Node;
use crate::random::Random;
use crate::steps::{links, ms};
use crate::stops::has_quorum;
use crate::workload::Workload;

/// Longer than any run.
const FOREVER: Duration = Duration::from_secs(3_600);

/// The longest pause between two requests of a light load.
const LIGHT_PAUSE: Duration = ms(200);

/// The share of the runs in which the faults come with an overload.
const OVERLOADED_PERCENT: u64 = 10;

/// The service time and the requests in flight of an overload. They make ten times the leader's target delay.
const SLOW_SERVICE: Duration = ms(2);
const OVERLOAD_IN_FLIGHT: usize = 100;

/// The UDP payload that every path must carry (design HC27d).
const PATH_MIN: usize = 1_200;

impl<W: Workload> Cluster<W> {
    /// Returns false if the run has no majority left, or has nodes that wait to stop.
    pub(super) fn begin_lasting_faults(&mut self) -> Result<bool, Violation> {
        if !self.are_stops_over() {
            // A node that has been told to stop cannot be in the core.
            self.calm();
            self.mend_disks();
            self.end_stops()?;
        } else if !self.has_majority() {
            self.mend_disks();
        }
        if !self.are_stops_over() || !self.has_majority() {
            return Ok(false);
        }
        self.is_calm = false;
        let mut random = Random::new(self.knobs.seed ^ 0x11FE);
        let core = self.choose_core(&mut random);
        let loss_ppm = random.one_of(&[0, 0, 10_000]);
        self.network.set_weather(Weather { loss_ppm, ..links(self.knobs.seed) });
        let clients = self.choose_clients(&mut random);
        self.lasting = Some(Lasting {
            random,
            core: core.clone(),
            clients: clients.clone(),
            without_tcp: Vec::new(),
            without_udp: Vec::new(),
            late_until: self.nodes.iter().map(|it| self.network.last_due(it.endpoint)).collect(),
            truth: super::verdict::Truth::new(self.nodes.len()),
            leaders: 0,
            story: Vec::new(),
        });
        self.tell_lasting(format!("nodes {core:?} and clients {clients:?} are repaired"));
        let others: Vec<_> = (1..=self.knobs.nodes).filter(|it| !core.contains(it)).collect();
        for &node in &others {
            self.make_faults_last(node);
            for _ in 0..self.lasting().random.one_of(&[0, 1, 1, 2]) {
                self.add_lasting_fault(node);
            }
        }
        self.repair_core();
        self.add_faults_of_core();
        Ok(true)
    }

    fn has_majority(&self) -> bool {
        let is_member = |node: &Node<W>| node.alive && node.replica.core().is_some();
        self.nodes.iter().any(is_member) && has_quorum(self, |_| true)
    }

    /// Mostly a smallest majority, and mostly one without the leader.
    fn choose_core(&self, random: &mut Random) -> Vec<u8> {
        let alive = self.nodes.iter().filter(|node| node.alive);
        let mut core: Vec<_> = alive.map(|node| node.id.number()).collect();
        let mut order = core.clone();
        order.sort_by_cached_key(|&node| {
            if Some(node) == self.leader() && random.chance(60) { 0 } else { random.draw() }
        });
        for node in order {
            let rest: Vec<_> = core.iter().copied().filter(|&it| it != node).collect();
            if random.chance(90) && has_quorum(self, |it| rest.contains(&it.id.number())) {
                core = rest;
            }
        }
        core
    }

    /// Some of the clients that retry for long enough, and a new one. The others send a light load, or an overload.
    fn choose_clients(&mut self, random: &mut Random) -> Vec<usize> {
        let is_overloaded = self.has_fair_admission()
            && Random::new(self.knobs.seed ^ 0x0E4D).chance(OVERLOADED_PERCENT);
        let mut chosen = Vec::new();
        for (place, client) in self.clients.iter_mut().enumerate() {
            let Habits { mode, give_up_after, .. } = client.habits;
            client.habits.pause = LIGHT_PAUSE;
            client.hurry(self.now, 0);
            if mode == ClientMode::Session && give_up_after >= 3 * TIMEOUT && random.chance(50) {
                chosen.push(place);
            }
        }
        if self.do_sessions_expire() {
            self.free_sessions(&mut chosen, 1 + usize::from(is_overloaded));
        }
        let short_answers = self.knobs.clients.iter().any(|it| it.short_answers);
        let habits = Habits { short_answers, open_max: 1, ..Habits::USUAL };
        if is_overloaded {
            self.add_overload(habits);
        }
        chosen.push(self.clients.len());
        self.add_client(habits);
        self.knobs.clients.push(habits);
        chosen
    }

    /// Stops clients until the table of sessions can hold the others, and `added` new ones.
    fn free_sessions(&mut self, chosen: &mut Vec<usize>, added: usize) {
        let places = (self.knobs.limits.sessions_max as usize).saturating_sub(added);
        if self.clients.len() <= places {
            return;
        }
        chosen.truncate(places);
        for client in self.clients.iter_mut().filter(|it| it.habits.mode == ClientMode::Session) {
            client.stopping = true;
        }
    }

    /// Whether an overload leaves each client some progress (HC20f). A full middlebox turns all released clients away
    /// alike, and they never bypass it.
    fn has_fair_admission(&self) -> bool {
        !self.has_released_clients()
            || self.knobs.middlebox.is_none_or(|limit| limit as usize > OVERLOAD_IN_FLIGHT)
    }

    /// Slows all services down, and adds a client that offers several times what they can execute.
    fn add_overload(&mut self, light: Habits) {
        self.checks.coverage.note("lasting_overloads");
        for node in &mut self.nodes {
            node.service_time = SLOW_SERVICE;
        }
        let open_max = OVERLOAD_IN_FLIGHT.min(self.knobs.limits.session_window as usize);
        let habits = Habits { open_max, pause: SLOW_SERVICE / 2, ..light };
        self.add_client(habits);
        self.knobs.clients.push(habits);
    }

    /// Listeners can catch up with the newest event only when events are rare.
    pub(super) fn end_overload(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.service_time = Duration::ZERO);
        for client in self.clients.iter_mut().filter(|client| !client.stopping) {
            client.habits.pause = LIGHT_PAUSE;
        }
    }

    fn repair_core(&mut self) {
        let Lasting { core, clients, .. } = self.lasting().clone();
        for node in &mut self.nodes {
            // A clock that is wrong for good is outside the fault model.
            node.clock.set_rate(self.now, TRUE_RATE);
        }
        for &node in &core {
            self.mend_disk(node);
            let node = &mut self.nodes[usize::from(node - 1)];
            (node.paused_until, node.application_paused_until) = (self.now, self.now);
        }
        for &place in &clients {
            (self.clients[place].paused_until, self.clients[place].stopping) = (self.now, true);
        }
        let ends = self.ends(&core, &clients);
        for &from in &ends {
            self.network.set_paused(from, false);
            ends.iter().for_each(|&to| self.network.unblock(from, to));
        }
        // A middlebox forwards the clients' requests, so its links are theirs.
        if let Some(switch) = self.switch.as_ref().filter(|_| self.knobs.middlebox.is_some()) {
            for &end in &ends {
                self.network.unblock(end, switch.endpoint);
                self.network.unblock(switch.endpoint, end);
            }
        }
    }

    fn ends(&self, nodes: &[u8], clients: &[usize]) -> Vec<EndpointId> {
        let clients = clients.iter().map(|&place| self.clients[place].endpoint);
        nodes.iter().map(|&node| self.endpoint(node)).chain(clients).collect()
    }

    /// A pause or a stall that this node is in never ends.
    fn make_faults_last(&mut self, node: u8) {
        let (now, node) = (self.now, &mut self.nodes[usize::from(node - 1)]);
        if core::mem::replace(&mut node.application_paused_until, now) > now {
            node.hangs_until = Some(now + FOREVER);
        }
        let stall = node.disk.as_mut().map(|disk| &mut disk.stalled_until);
        for until in stall.into_iter().chain([&mut node.paused_until]).filter(|it| **it > now) {
            *until = now + FOREVER;
        }
    }

    fn add_lasting_fault(&mut self, node: u8) {
        let all: Vec<_> = (1..=self.knobs.nodes).filter(|&it| it != node).collect();
        let served = self.lasting().clients.clone();
        let (own, nodes, clients) =
            (self.endpoint(node), self.ends(&all, &[]), self.ends(&[], &served));
        let has_disk = self.knobs.disk.is_some();
        let Self { network, lasting: Some(lasting), .. } = self else { return };
        let random = &mut lasting.random;
        let what = match random.below(if has_disk { 14 } else { 11 }) {
            0 => {
                nodes.iter().for_each(|&to| network.block(own, to));
                "reaches no node".to_owned()
            }
            1 | 2 => {
                let links = nodes.iter().flat_map(|&other| [(own, other), (other, own)]);
                let cut: Vec<_> = links.filter(|_| random.chance(30)).collect();
                cut.iter().for_each(|&(from, to)| network.block(from, to));
                let cut: Vec<_> =
                    cut.iter().map(|(from, to)| (from.place() + 1, to.place() + 1)).collect();
                format!("loses the links {cut:?}")
            }
            3 | 4 => {
                clients.iter().for_each(|&to| network.block(own, to));
                "reaches none of those clients".to_owned()
            }
            5 => {
                clients.iter().for_each(|&to| network.partition(own, to));
                "is cut off from those clients".to_owned()
            }
            6 | 7 => {
                let limit = random.one_of(&[300, 700, PATH_MIN, 1_372]);
                let (sends, receives) =
                    random.one_of(&[(true, true), (true, false), (false, true)]);
                for &other in nodes.iter().chain(&clients) {
                    if sends {
                        network.limit_size(own, other, limit);
                    }
                    if receives {
                        network.limit_size(other, own, limit);
                    }
                }
                format!("loses packets above {limit} bytes (sent: {sends}, received: {receives})")
            }
            8 => {
                network.isolate(own);
                lasting.without_udp.push(node);
                "has TCP but no UDP".to_owned()
            }
            9 => {
                lasting.without_tcp.push(node);
                "has UDP but no TCP".to_owned()
            }
            10 => {
                self.node_mut(node).hangs_until = Some(self.now + FOREVER);
                "has a service that hangs".to_owned()
            }
            11 => {
                self.strike_disk(node, DiskFault::Full(true));
                "has a full disk".to_owned()
            }
            _ => {
                self.strike_disk(node, DiskFault::Stalls(FOREVER));
                "has a disk that hangs".to_owned()
            }
        };
        self.tell_lasting(format!("for good, n{node} {what}"));
    }

    /// The faults that leave the core able to serve: small MTUs between its nodes, lost multicast, and no aggregator.
    fn add_faults_of_core(&mut self) {
        let core = self.lasting().core.clone();
        let ends = self.ends(&core, &[]);
        let random = &mut self.lasting().random;
        let limit = random.chance(30).then(|| random.one_of(&[PATH_MIN, 1_372]));
        let deaf: Vec<_> = core.iter().copied().filter(|_| random.chance(15)).collect();
        let loses_aggregator = random.chance(30);
        if let Some(limit) = limit {
            for &from in &ends {
                ends.iter().for_each(|&to| self.network.limit_size(from, to, limit));
            }
            self.tell_lasting(format!(
                "for good, the core's links lose packets above {limit} bytes"
            ));
        }
        for node in deaf {
            self.network.set_deaf(self.endpoint(node), true);
            self.tell_lasting(format!("for good, n{node} hears no multicast"));
        }
        let aggregator = self.switch.as_ref().filter(|_| self.knobs.middlebox.is_none());
        if let Some(switch) = aggregator.filter(|_| loses_aggregator).map(|it| it.endpoint) {
            ends.iter().for_each(|&to| self.network.limit_size(switch, to, 300));
            self.tell_lasting(
                "for good, the aggregator's packets above 300 bytes are lost".to_owned(),
            );
        }
    }
}
