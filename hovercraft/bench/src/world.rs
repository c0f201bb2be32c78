//! A cluster and its client in one thread. Every packet sent in one step arrives in the next.
//!
//! The client submits a batch every second step. The leader therefore receives a batch in the same burst as the
//! acknowledgements of the previous batch, and its next append carries their commit (Table 1 of the paper).

use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::time::Duration;
use std::path::Path;

use anyhow::{Result, bail, ensure};
use hovercraft::access::{AccessList, KeyGrant, Right};
use hovercraft::application::{Application, ApplicationSettings};
use hovercraft::limits::Limits;
use hovercraft::replica::{Replica, Role, Settings};
use hovercraft::wire::ClusterKeys;
use hovercraft::wire::keys::Encryption;
use hovercraft_config::Cluster;
use hovercraft_engine::Plan;
use r2p2::Instant;
use r2p2::service::Service as _;
use raft_core::ids::Incarnation;

use crate::clients::{Clients, client_key};
use crate::machine::Machine;
use crate::network::{Network, Passed};
use crate::services::{Bodies, KEYS, Running, ServiceName};
use crate::shape::{Mode, Shape, word};
use crate::switch::SWITCH;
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
pub(crate) struct World<N> {
    shape: Shape,
    pub machines: Vec<Machine>,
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
        let cluster = cluster(shape)?;
        let now = Duration::from_secs(1);
        let mut machines = Vec::new();
        for id in 1..=shape.nodes {
            machines.push(machine(&cluster, shape, id, now)?);
        }
        let mut world = Self {
            shape,
            machines,
            network: N::open(shape)?,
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
        }
        for _ in 0..STEPS_MAX {
            if self.clients.answered + self.clients.not_kept == self.submitted {
                let (lost, all) = (self.clients.not_kept, self.submitted);
                ensure!(
                    lost * 1_000 <= all,
                    "{lost} of {all} replies were dropped for lack of buffer space"
                );
                // Followers outside the quorum acknowledge last, and a commit notification may be delayed.
                let executed = |one: &Machine| one.application.counters.executed;
                let first = executed(&self.machines[0]);
                if self.network.is_idle() && self.machines.iter().all(|it| executed(it) == first) {
                    return Ok(());
                }
            }
            self.step(tape.as_deref_mut());
        }
        let dropped: u64 =
            self.machines.iter().map(|one| one.application.counters.long_answers_dropped).sum();
        bail!(
            "{} of {} requests were answered, and {dropped} large replies were dropped for lack of buffer space",
            self.clients.answered,
            self.submitted,
        )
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
        let executed = |machine: &Machine| {
            (machine.application.counters.executed, machine.application.service().clone())
        };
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
            let role = |machine: &Machine| machine.replica.status().role;
            let leader = self.machines.iter().position(|machine| role(machine) == Role::Leader);
            if let Some(leader) = leader.filter(|_| self.clients.are_open()) {
                self.measured = leader;
                return Ok(());
            }
            if self.network.is_idle() {
                let next = self.machines.iter().map(Machine::deadline).min();
                let next = next.into_iter().chain(self.clients.deadline()).min();
                self.now = self.now.max(next.unwrap_or(self.now));
            }
            self.step(None);
        }
        bail!("no leader after five million steps")
    }

    /// Every host processes the packets sent in the previous step.
    fn step(&mut self, mut tape: Option<&mut Tape>) {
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
        self.clients.step(self.now, &mut self.network);
    }
}

/// Where the node of this place is.
pub(crate) fn address(place: usize) -> SocketAddr {
    let number = u8::try_from(place + 1).unwrap_or(u8::MAX);
    SocketAddr::from(([10, 0, 0, number], 8_000))
}

/// The configuration as a file would give it, with the usual defaults for everything else.
fn cluster(shape: Shape) -> Result<Cluster> {
    let members: String = (1..=shape.nodes)
        .map(|id| format!("(id: {id}, data: \"10.0.0.{id}:8000\", admin: \"10.0.1.{id}:9000\"),"))
        .collect();
    let (mode, replier, service) = (word(shape.mode), word(shape.replier), word(shape.service));
    let switches = match shape.mode {
        Mode::HovercraftPlusPlus => format!("switches: [\"{SWITCH}\"],"),
        Mode::Raft | Mode::Hovercraft => String::new(),
    };
    // One more session waits for the election.
    let sessions = (shape.sessions + 1).max(Limits::default().sessions_max);
    let text = format!(
        "(name: \"bench\", groups: [(name: \"bench\", mode: \"{mode}\", {switches} multicast: \"{GROUP}\", \
         service: {service}, replier: {replier}, limits: (sessions_max: {sessions}), members: [{members}])])"
    );
    Ok(Cluster::from_str_at(Path::new("bench.ron"), &text)?)
}

/// What messages between nodes and aggregator are signed with.
pub(crate) fn keys(shape: Shape) -> Option<ClusterKeys> {
    let encryption = if shape.encryption { Encryption::Required } else { Encryption::Off };
    shape.key.then(|| ClusterKeys::listed(Some([7; 32]), None, encryption))
}

fn machine(cluster: &Cluster, shape: Shape, id: u8, now: Instant) -> Result<Machine> {
    let plan = Plan::new(cluster.clone(), None, Some(id))?;
    // The same run every time.
    let settings = Settings {
        incarnation: Incarnation::from_wire(1_000 + u64::from(id)),
        seed: u64::from(id),
        keys: keys(shape),
        ..plan.replica().clone()
    };
    ensure!(settings.me.number() == id, "node {id} has the wrong ID");
    let application = ApplicationSettings { seed: u64::from(id), ..*plan.application() };
    let (service, mut replica) = (Running::new(shape.service), Replica::new(settings, now));
    replica.bootstrap_with_newest_rules();
    if let Some(info) = service.machine_info() {
        replica.set_machine(now, info, "");
    }
    let mut machine = Machine::new(replica, Application::new(service, application));
    if shape.sessions > 0 {
        machine.use_defaults();
    }
    if let Some(key) = client_key(shape) {
        let list = AccessList::new(
            vec![KeyGrant { name: "bench".into(), key, may: Right::Write }],
            Vec::new(),
        )?;
        machine.replica.set_first_access(list.clone());
        machine.signer.follow(&list.into());
    }
    Ok(machine)
}
