//! Clusters in virtual time. They run the real replicas and the real storage code in the test's own thread, and need no
//! privileges. The same seed gives the same run.
//!
//! [`TestCluster::simulated`] runs the faults that a test names, and [`FaultSearch`] draws them from seeds.
//!
//! ```
//! use hovercraft_testkit::TestCluster;
//!
//! let cluster = TestCluster::simulated(counter::Counter::default).start();
//! assert_eq!(cluster.write("add 5")?.body, b"5");
//!
//! cluster.cut_power(&[1, 2, 3])?;
//! (1..=3).for_each(|node| cluster.start(node));
//! assert_eq!(cluster.write("add 2")?.body, b"7");
//! cluster.assert_equal_states();
//! # Ok::<(), hovercraft_testkit::Error>(())
//! ```
//!
//! Every call of the service on every node is compared with a reference instance. A difference is a panic.

use core::cell::{Ref, RefCell};
use core::time::Duration;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::SystemTime;

use dataplane::sim::Weather;
use evidence::history::OperationOutcome;
use hovercraft::replica::{Mode, Standing};
use hovercraft_client::reason_text;
use hovercraft_sim_core::checks::Found;
use hovercraft_sim_core::client::Habits;
use hovercraft_sim_core::cluster::Cluster;
use hovercraft_sim_core::disk::DiskKnobs;
use hovercraft_sim_core::knobs::Knobs;
use hovercraft_sim_core::services::{Model, Services, Simulation, Step};
use hovercraft_streams::wire::Record;
use hovercraft_streams::{Feed, Fill, Notification, Subscription};
use r2p2::refusal::Reason;
use r2p2::service::{Service, state_hash};

use crate::TestCluster;
use crate::backend::{Backend, Error, Event, Kind, Listen, Reply, Status};

mod client;
mod search;
#[cfg(test)]
mod tests;

pub use client::SimulatedQueue;
pub use hovercraft_sim_core::random::Random;
pub use hovercraft_sim_core::workload::Request;
pub use search::{Failure, FaultSearch};

/// The time between two looks at a request in flight.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The back end of a cluster in virtual time.
pub struct Simulated(Rc<RefCell<Cluster<Services>>>);

/// Describes a cluster in virtual time. By default it has three nodes with disks.
#[must_use]
pub struct SimulatedBuilder {
    simulation: Simulation,
    nodes: u8,
    has_disks: bool,
    seed: u64,
    weather: Weather,
}

/// A subscription in a cluster in virtual time.
pub struct SimulatedListener {
    subscription: Subscription,
    received: VecDeque<Result<Event, Error>>,
}

/// The model of a cluster whose only requests are the test's.
struct Scripted;

impl Model for Scripted {
    fn request(&mut self, _: &mut Random) -> Request {
        unreachable!("the client draws no requests")
    }

    fn check(&mut self, _: &mut Step<'_>) -> Found {
        Ok(())
    }
}

impl TestCluster<Simulated> {
    /// Describes a cluster in virtual time. `make` creates the service in its initial state. For a `Machine`, it creates
    /// the `Runtime`.
    pub fn simulated<S: Service + Send + 'static>(
        make: impl Fn() -> S + Send + Sync + 'static,
    ) -> SimulatedBuilder {
        SimulatedBuilder {
            simulation: Simulation::new(make, || Scripted),
            nodes: 3,
            has_disks: true,
            seed: 1,
            weather: Weather::CALM,
        }
    }

    /// Restarts the nodes one by one with a program that has this version, and then switches to it. It returns when
    /// all nodes run that version.
    ///
    /// # Panics
    ///
    /// If a node is not running, if the service lacks the version, or if the migration fails.
    #[track_caller]
    pub fn upgrade(&self, version: u16) {
        let (cluster, nodes) = (&self.backend.0, self.running());
        assert_eq!(nodes.len(), cluster.borrow().nodes.len(), "an upgrade needs all nodes");
        for &node in &nodes {
            cluster.borrow_mut().install_release(node, version);
            self.restart(node);
            self.wait_until("the restarted node", || {
                self.status(node).is_some_and(|it| it.is_voter)
            });
            self.leader();
        }
        let is_in_force =
            || nodes.iter().all(|&it| cluster.borrow().service_version(it) >= version);
        let mut proposed_in = None;
        self.wait_until(
            &format!("version {version}. Does the service have it, and migrate?"),
            || {
                // A new leader may lack the entry.
                let term = self.status(self.leader()).map(|status| status.term);
                if proposed_in != term && cluster.borrow_mut().propose_version(version) {
                    proposed_in = term;
                }
                is_in_force()
            },
        );
    }
}

impl TestCluster<Simulated> {
    /// Sets a running node's wall clock, until it restarts. All clocks begin at 2030-01-01T00:00:00Z.
    pub fn set_clock(&self, node: u8, date: impl Into<SystemTime>) {
        let since_1970 = date.into().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let date_us = u64::try_from(since_1970.as_micros()).unwrap_or(u64::MAX);
        self.backend.0.borrow_mut().set_wall_clock(node, date_us);
    }
}

impl SimulatedBuilder {
    /// Sets the number of nodes, from 1 to 9.
    pub fn nodes(self, nodes: u8) -> Self {
        Self { nodes, ..self }
    }

    /// Leaves out the disks, as `durability: memory` does.
    pub fn in_memory(self) -> Self {
        Self { has_disks: false, ..self }
    }

    /// Sets the text of a machine's settings.
    pub fn settings(mut self, text: &str) -> Self {
        text.clone_into(&mut self.simulation.settings);
        self
    }

    /// Starts with an earlier version of the service. [`TestCluster::upgrade`] raises it.
    pub fn version(mut self, version: u16) -> Self {
        self.simulation.required_versions = Some(version..=version);
        let has_it = self.simulation.versions().map_or(true, |versions| !versions.is_empty());
        assert!(has_it, "the service has no version {version}");
        self
    }

    /// Loses 2 % of all packets, duplicates 2 %, and reorders others.
    pub fn lossy(self) -> Self {
        Self { weather: Weather::ROUGH, ..self }
    }

    /// Sets the seed, which decides timeouts, delays and the writes that a power cut loses.
    pub fn seed(self, seed: u64) -> Self {
        Self { seed, ..self }
    }

    /// Starts the nodes, and waits for a leader.
    ///
    /// # Panics
    ///
    /// If the number of nodes is out of range, or the service rejects its settings.
    #[must_use]
    pub fn start(self) -> TestCluster<Simulated> {
        assert!(
            (1..=9).contains(&self.nodes),
            "a cluster has 1 to 9 nodes, and not {}",
            self.nodes
        );
        let disk = DiskKnobs { latency: Duration::from_micros(200), snapshot_after: 1 << 20 };
        let usual = Knobs::usual(self.seed, self.nodes, Mode::Hovercraft);
        let mut knobs = Knobs { disk: self.has_disks.then_some(disk), key: false, ..usual };
        knobs.room.log_entries = 1_024;
        let mut cluster = self.simulation.cluster(knobs);
        passes(cluster.settle().map(drop));
        cluster.network.set_weather(self.weather);
        cluster.add_client(Habits { give_up_after: Duration::from_secs(10), ..Habits::USUAL });
        cluster.clients[0].stopping = true;
        TestCluster::new(Simulated(Rc::new(RefCell::new(cluster))))
    }
}

fn passes(found: Found) {
    found.unwrap_or_else(|violation| panic!("the simulated cluster breaks a rule. {violation}"));
}

impl Simulated {
    fn check_ids(&self, nodes: &[u8]) {
        let count = self.0.borrow().knobs.nodes;
        for node in nodes {
            assert!(
                (1..=count).contains(node),
                "there is no node {node}. The IDs are 1 to {count}"
            );
        }
    }

    /// The cluster, if this node is running and not paused.
    fn if_running(&self, node: u8) -> Option<Ref<'_, Cluster<Services>>> {
        self.check_ids(&[node]);
        Some(self.0.borrow())
            .filter(|it| it.node(node).alive && it.node(node).paused_until <= it.now)
    }

    fn end(&self, node: u8, loses_power: bool) {
        let cluster = &mut *self.0.borrow_mut();
        if cluster.node(node).alive {
            cluster.end(node, Some(loses_power));
        } else if loses_power {
            cluster.nodes[usize::from(node - 1)]
                .disk
                .iter_mut()
                .for_each(|disk| disk.end(Some(true)));
        }
    }

    /// Fetches what the node that is furthest ahead has for the listener. Returns whether there is such a node.
    fn fetch(&self, SimulatedListener { subscription, received }: &mut SimulatedListener) -> bool {
        let cluster = self.0.borrow();
        let streams =
            self.running().into_iter().filter_map(|node| Some((node, cluster.streams(node)?)));
        let Some((node, mirror)) =
            streams.max_by_key(|(_, it)| it.applied()).filter(|(_, it)| it.applied() > 0)
        else {
            return false;
        };
        let (id, mut frame) = (cluster.status(node).cluster_id, Vec::new());
        match Feed::new(subscription.listen().clone(), id, None) {
            Ok(mut feed) => while feed.fill(&mirror, usize::MAX, &mut frame) == Fill::More {},
            Err(refusal) => refusal.write(&mut frame),
        }
        subscription.receive(&Record::Accepted { cluster: id, members: Vec::new() });
        let mut rest = &frame[..];
        while let Some(record) = Record::take(&mut rest) {
            received.extend(match (subscription.receive(&record), &record) {
                (Some(Notification::Event(event)), _) => Some(Ok(event)),
                (Some(Notification::Gap { .. }), _) => {
                    Some(Err(Error::Stream("the stream has dropped events".into())))
                }
                (_, Record::End(end, _)) => {
                    Some(Err(Error::Stream(format!("the stream has ended: {end:?}"))))
                }
                _ => None,
            });
        }
        true
    }
}

impl Backend for Simulated {
    type Listener = SimulatedListener;

    fn running(&self) -> Vec<u8> {
        (1..=self.0.borrow().knobs.nodes).filter(|&node| self.if_running(node).is_some()).collect()
    }

    fn status(&self, node: u8) -> Option<Status> {
        let status = self.if_running(node)?.status(node);
        Some(Status {
            leader: status.leader.map(|leader| leader.number()),
            term: status.term.to_wire(),
            commit: status.commit.to_wire(),
            applied: status.applied.to_wire(),
            is_voter: status.standing == Standing::Voter,
        })
    }

    fn state(&self, node: u8) -> Option<(u64, u64)> {
        let cluster = self.if_running(node)?;
        let (applied, application) =
            (cluster.status(node).applied, &cluster.node(node).application);
        (application.started() <= applied)
            .then(|| (applied.to_wire(), state_hash(application.service())))
    }

    fn start(&self, node: u8) {
        self.check_ids(&[node]);
        let cluster = &mut *self.0.borrow_mut();
        assert!(!cluster.node(node).alive, "node {node} is already running. Kill it first");
        let is_empty = |other| !cluster.node(other).alive || cluster.status(other).cluster_id == 0;
        assert!(
            cluster.knobs.disk.is_some() || !(1..=cluster.knobs.nodes).all(is_empty),
            "all nodes have lost their memory, so the state is gone. Leave out `in_memory`, or keep a node running"
        );
        cluster.restart(node);
    }

    fn kill(&self, node: u8) {
        self.check_ids(&[node]);
        self.end(node, false);
    }

    fn set_paused(&self, node: u8, paused: bool) {
        self.check_ids(&[node]);
        let cluster = &mut *self.0.borrow_mut();
        assert!(cluster.node(node).alive, "node {node} is not running");
        let until = if paused { Duration::MAX } else { cluster.now };
        cluster.nodes[usize::from(node - 1)].paused_until = until;
        cluster.network.set_paused(cluster.endpoint(node), paused);
    }

    fn partition(&self, side: &[u8]) -> Result<(), Error> {
        self.check_ids(side);
        let cluster = &mut *self.0.borrow_mut();
        cluster.network.heal();
        cluster.cut_off(side);
        Ok(())
    }

    fn cut_power(&self, nodes: &[u8]) -> Result<(), Error> {
        self.check_ids(nodes);
        if self.0.borrow().knobs.disk.is_none() {
            return Err(Error::Unsupported(
                "this cluster has no disks. Leave out `in_memory`".to_owned(),
            ));
        }
        nodes.iter().for_each(|&node| self.end(node, true));
        Ok(())
    }

    fn call(&self, kind: Kind, request: &[u8]) -> Result<Reply, Error> {
        let cluster = &mut *self.0.borrow_mut();
        let limit = cluster.knobs.limits.request_max;
        if request.len() > limit as usize {
            return Err(Error::NotExecuted(format!(
                "it is longer than the limit of {limit} bytes"
            )));
        }
        let request =
            if kind == Kind::Read { Request::read(request) } else { Request::write(request) };
        cluster.clients[0].last_refusal = None;
        cluster.clients[0].submit(cluster.now, request);
        while !cluster.clients[0].is_idle() {
            passes(cluster.run_for(POLL_INTERVAL));
        }
        let client = &mut cluster.clients[0];
        match client.history.pop().map(|it| (it.outcome, it.index, it.reply)) {
            Some((OperationOutcome::Answered, index, body)) => {
                Ok(Reply { body, index, is_failed: client.is_last_failed })
            }
            Some(_)
                if let Some(reason @ (Reason::ChangesState | Reason::TooLarge)) =
                    client.last_refusal =>
            {
                Err(Error::NotExecuted(reason_text(reason).to_owned()))
            }
            Some((OperationOutcome::Unknown, ..)) => {
                let cause = client.last_refusal.map_or("it got no reply in time", reason_text);
                Err(Error::Unknown(cause.to_owned()))
            }
            _ => Err(Error::NotExecuted("the client has no session".to_owned())),
        }
    }

    fn listen(&self, listen: Listen) -> Result<SimulatedListener, Error> {
        listen.defect().map_or(Ok(()), |defect| Err(Error::Stream(defect)))?;
        let mut listener = SimulatedListener {
            subscription: Subscription::new(listen),
            received: VecDeque::new(),
        };
        // A node may be starting, or inside an entry.
        let is_accepted = (0..1_000).any(|_| {
            self.advance(POLL_INTERVAL);
            self.fetch(&mut listener)
        });
        is_accepted.then_some(listener).ok_or_else(|| {
            Error::Stream("no running node has event streams. Only a `Machine` has them".to_owned())
        })
    }

    fn poll(&self, listener: &mut SimulatedListener) -> Result<Option<Event>, Error> {
        if listener.received.is_empty() {
            self.fetch(listener);
        }
        listener.received.pop_front().transpose()
    }

    fn advance(&self, time: Duration) {
        passes(self.0.borrow_mut().run_for(time));
    }

    fn elapsed(&self) -> Duration {
        self.0.borrow().now
    }
}
