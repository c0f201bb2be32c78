//! A cluster and its client in one thread. Every packet sent in one step arrives in the next.
//!
//! The client submits a batch every second step. The leader therefore receives a batch in the same burst as the
//! acknowledgements of the previous batch, and its next append carries their commit (Table 1 of the paper).

use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use hovercraft::members::MemberChange;
use hovercraft::replica::{Role, Standing};
use hovercraft::wire::MemberAddress;
use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeId};

use crate::clients::Clients;
use crate::network::{Network, Node, Passed};
use crate::services::{Bodies, KEYS, ServiceName};
use crate::shape::Shape;
use crate::tape::Tape;

/// Where requests go, but in mode `raft`.
pub(crate) const GROUP: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(239, 1, 1, 1)), 8_000);
/// The client's address.
pub(crate) const CLIENT: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 2, 1)), 4_000);
/// Steps within which requests in flight must be answered. This allows many round trips.
const STEPS_MAX: u32 = 1_000;

/// A cluster, its network and its client.
pub(crate) struct World<N: Network> {
    shape: Shape,
    pub machines: Vec<N::Node>,
    pub network: N,
    pub clients: Clients,
    bodies: Bodies,
    pub now: Instant,
    step: u64,
    /// The node whose packets are counted and recorded: the leader, unless a follower was chosen.
    pub measured: usize,
    submitted: u64,
    /// Whether all requests are writes, whatever the shape says.
    is_preloading: bool,
    /// Packets that the leader got and sent.
    pub leader_rx: u64,
    pub leader_tx: u64,
}

impl<N: Network> World<N> {
    /// An elected cluster and a client with its session open.
    pub(crate) fn start(shape: Shape) -> Result<Self> {
        let mut network = N::open(shape)?;
        let now = Duration::from_secs(1);
        let mut machines = Vec::new();
        for id in 1..=shape.nodes {
            machines.push(network.start(shape, id, now)?);
        }
        let mut world = Self {
            shape,
            machines,
            network,
            clients: Clients::new(Shape { sessions: 0, ..shape }, 0, now)?,
            bodies: Bodies::new(shape)?,
            now,
            step: 0,
            measured: 0,
            submitted: 0,
            is_preloading: true,
            leader_rx: 0,
            leader_tx: 0,
        };
        if shape.learner {
            world.add_learner()?;
        }
        world.elect()?;
        if shape.sessions > 0 || shape.read_index {
            let reader = (world.measured + 1) % world.machines.len();
            world.clients = Clients::new(shape, reader, world.now)?;
            world.elect()?;
        }
        // Each session has written once, and each key exists.
        let keys = if shape.service == ServiceName::Kv { KEYS } else { 0 };
        world.run(keys.max(shape.sessions.into()).div_ceil(shape.batch as u64), None)?;
        world.is_preloading = false;
        Ok(world)
    }

    /// Runs a steady stream of `batches` batches, and waits for the requests in flight.
    ///
    /// # Errors
    ///
    /// A request was not answered. This network loses nothing, so that is a bug.
    pub(crate) fn run(&mut self, batches: u64, mut tape: Option<&mut Tape>) -> Result<()> {
        for _ in 0..batches {
            for _ in 0..self.shape.batch {
                let is_read = self.shape.is_read(self.submitted) && !self.is_preloading;
                let body = self.bodies.get(usize::try_from(self.submitted)?, is_read);
                self.clients.submit(self.now, is_read, body)?;
                self.submitted += 1;
            }
            for _ in 0..self.shape.period() {
                self.step(tape.as_deref_mut());
            }
            for _ in 0..STEPS_MAX {
                if !self.shape.alone || self.is_quiet() {
                    break;
                }
                self.step(tape.as_deref_mut());
            }
        }
        for _ in 0..STEPS_MAX {
            if self.clients.answered + self.clients.not_kept == self.submitted {
                let (lost, all) = (self.clients.not_kept, self.submitted);
                ensure!(
                    lost * 1_000 <= all,
                    "{lost} of {all} replies were dropped for lack of buffer space"
                );
                // Followers outside the quorum acknowledge last, and a commit notification may be delayed.
                let executed = |one: &N::Node| one.counters().executed;
                let first = executed(&self.machines[0]);
                if self.network.is_idle() && self.machines.iter().all(|it| executed(it) == first) {
                    return Ok(());
                }
            }
            self.step(tape.as_deref_mut());
        }
        let dropped: u64 =
            self.machines.iter().map(|one| one.counters().long_answers_dropped).sum();
        bail!(
            "{} of {} requests were answered, and {dropped} large replies were dropped for lack of buffer space",
            self.clients.answered,
            self.submitted,
        )
    }

    /// Whether all requests are answered, and no packet is in flight.
    fn is_quiet(&self) -> bool {
        self.clients.answered + self.clients.not_kept == self.submitted && self.network.is_idle()
    }

    /// [`Self::run`] under a separate name, which callgrind uses to select the counted part.
    ///
    /// # Errors
    ///
    /// As for `run`.
    #[inline(never)]
    pub(crate) fn run_counted(&mut self, batches: u64) -> Result<()> {
        self.run(batches, None)
    }

    /// Records the node after the leader from now on.
    pub(crate) fn measure_follower(&mut self) {
        self.measured = (self.measured + 1) % self.machines.len();
    }

    /// Every node's service has executed the same.
    pub(crate) fn check(&self) -> Result<()> {
        let executed = |machine: &N::Node| (machine.counters().executed, machine.state());
        let (count, first) = executed(&self.machines[0]);
        for (place, machine) in self.machines.iter().enumerate() {
            let (other, state) = executed(machine);
            ensure!(
                other == count && state == first,
                "node {} executed {other} writes and node 1 executed {count}: the counts or the writes differ",
                place + 1
            );
        }
        let writes = self.clients.writes_answered;
        ensure!(count >= writes, "{count} writes were executed, and {writes} answered");
        Ok(())
    }

    /// Runs until there is a leader and all sessions are open.
    fn elect(&mut self) -> Result<()> {
        for _ in 0..5_000_000 {
            let role = |machine: &N::Node| machine.replica().status().role;
            let leader = self.machines.iter().position(|machine| role(machine) == Role::Leader);
            if let Some(leader) = leader.filter(|_| self.clients.are_open()) {
                self.measured = leader;
                return Ok(());
            }
            self.skip_idle_time(self.clients.deadline());
            self.step(None);
        }
        bail!("no leader after five million steps")
    }

    /// Runs the nodes until the last one has joined as a learner. The client must not have started, because the learner
    /// would then need a snapshot, which this loop cannot transfer.
    fn add_learner(&mut self) -> Result<()> {
        let (number, last) = (self.shape.nodes, self.machines.len() - 1);
        let id = NodeId::new(number).context("the learner has no valid ID")?;
        let admin = SocketAddr::from(([10, 0, 1, number], 9_000));
        let change = MemberChange::Add(MemberAddress { id, data: address(last), admin });
        for _ in 0..100_000 {
            let status = self.machines[last].replica().status();
            if status.standing == Standing::Learner && status.applied > LogIndex::ZERO {
                return Ok(());
            }
            for replica in self.machines.iter_mut().filter_map(Node::replica_mut) {
                // Only the leader accepts it, and only once.
                let _ = replica.wish(self.now, change);
            }
            self.skip_idle_time(None);
            self.step_nodes(None);
        }
        bail!("the learner has not joined after 100,000 steps")
    }

    /// Advances the time to the next deadline, if no packet is in flight.
    fn skip_idle_time(&mut self, client_deadline: Option<Instant>) {
        if self.network.is_idle() {
            let next = self.machines.iter().map(Node::deadline).chain(client_deadline).min();
            self.now = self.now.max(next.unwrap_or(self.now));
        }
    }

    /// Every host processes the packets sent in the previous step.
    fn step(&mut self, tape: Option<&mut Tape>) {
        self.step_nodes(tape);
        self.clients.step(self.now, &mut self.network);
    }

    fn step_nodes(&mut self, mut tape: Option<&mut Tape>) {
        self.now += self.shape.step_time();
        self.step += 1;
        self.network.deliver(self.now);
        for place in 0..self.machines.len() {
            let machine = &mut self.machines[place];
            if !self.network.waits_for(place) && machine.deadline() > self.now {
                continue;
            }
            let tape = tape.as_deref_mut().filter(|_| place == self.measured);
            let Passed { came, left } = self.network.turn(place, machine, self.now, tape);
            if place == self.measured {
                self.leader_rx += came;
                self.leader_tx += left;
            }
        }
    }
}

/// Where the node of this place is.
pub(crate) fn address(place: usize) -> SocketAddr {
    let number = u8::try_from(place + 1).unwrap_or(u8::MAX);
    SocketAddr::from(([10, 0, 0, number], 8_000))
}
