//! The workload for any boxed service, with listeners, an observer, upgrades and a restore.
//!
//! | file | job |
//! |---|---|
//! | `simulation.rs` | draws a seed's cluster and faults, and runs them |
//! | `recorder.rs` | wraps each instance of the service, and records its calls |
//! | `ledger.rs` | compares all instances with a reference that never restarts, and shows that to the [`Model`] |
//! | `operator.rs` | replaces programs, raises the service's version, and waits for the end of the run |
//! | `observer.rs` | follows the members' applied entries, and takes the backup |
//! | `gateway.rs`, `listeners.rs`, `histories.rs` | deliver event streams, and check what listeners receive |
//! | `faulty.rs` | runs a deliberately faulty service, with other participants and checks |

use core::any::Any;
use core::time::Duration;

use hovercraft::snapshot::Beginning;
use hovercraft_streams::{Listen, Mirror};
use r2p2::service::change::SIMULATED_START_US;
use r2p2::service::{Service as _, SnapshotBytes};
use raft_core::ids::{LogIndex, NodeId};

use crate::checks::{Found, Violation};
use crate::cluster::Cluster;
use crate::coverage::Coverage;
use crate::disk::Saved;
use crate::node::Node;
use crate::random::Random;
use crate::workload::{Asker, Depth, Request, Workload};

pub mod faulty;
mod gateway;
mod histories;
mod ledger;
mod listeners;
mod observer;
mod operator;
mod recorder;
mod simulation;

pub use gateway::Gateway;
pub use histories::{Emitted, Histories, Opening};
use ledger::Ledger;
use listeners::Listeners;
use observer::Observer;
pub use recorder::{Call, Input, Recorder};
pub use simulation::Simulation;

/// The states that every service can reach. See [`Coverage::declare`].
const STATES: &[&str] = &[
    "events_delivered",
    "listener_gaps",
    "listeners_moved",
    "listeners_of_closed_streams",
    "observer_entries",
    "observer_leaves_leader",
    "observer_resumes",
    "observer_snapshots",
    "programs_replaced",
    "restores",
    "restores_refused_cursors",
    "service_states_compared",
    "service_upgrades",
    "service_upgrades_refused",
    "sessions_closed_by_client",
];

/// The indexes that a restore skips, as a node does at least.
const RESTORE_GAP: u64 = 100_000_000_000;

/// The bytes of applied entries that a member's tap holds. It is small, so that the observer falls behind.
const TAP_BYTES: usize = 4 << 10;

/// The requests of one service, and what must hold for it beyond equal replies, states and events.
pub trait Model {
    /// The next request of some client.
    fn request(&mut self, random: &mut Random) -> Request;

    /// Checks a call. The model gets the calls in log order, and may not get the reads.
    ///
    /// # Errors
    ///
    /// The rule that the call breaks.
    fn check(&mut self, step: &mut Step<'_>) -> Found;

    /// Whether all timers and sessions have ended. With `Some`, that must happen after the last request, timers must be
    /// punctual without faults, and the log must then stop growing.
    fn is_at_rest(&self) -> Option<bool> {
        None
    }

    /// The states that [`Self::check`] counts.
    fn states(&self) -> &'static [&'static str] {
        &[]
    }
}

/// A call, after the reference instance has executed it.
#[non_exhaustive]
pub struct Step<'a> {
    /// The call, with its reply.
    pub call: &'a Call,
    /// The reference instance.
    pub service: &'a dyn Any,
    /// Its streams so far.
    pub streams: &'a Histories,
    /// The events of this call, each with its stream.
    pub emitted: &'a [(u64, Emitted)],
    /// The true time at which a node first executed the call.
    pub executed_at: Duration,
    /// The true time at which its client submitted it, if that is known.
    pub sent_at: Option<Duration>,
    /// The highest rate of any node's clock, in parts per million.
    pub fastest_clock: u64,
    /// The counts of [`Model::states`].
    pub coverage: &'a mut Coverage,
}

/// The workload. [`Simulation`] creates it.
pub struct Services {
    simulation: Simulation,
    depth: Depth,
    ledger: Ledger,
    /// The highest version that each node's program supports, and those of the old and the new program.
    releases: Vec<u16>,
    old: u16,
    new: u16,
    /// The highest version that the operator has appended together with settings.
    proposed: u16,
    /// Whether the operator completes the upgrade now.
    finishes: bool,
    listeners: Listeners,
    observer: Option<Box<Observer>>,
    /// The next turn of the operator, the observer and the listeners.
    next_at: Duration,
    random: Random,
    /// A backup of this cluster.
    backup: Option<Saved>,
    /// The backup that this cluster bootstraps from, and the positions of the earlier cluster's listeners.
    origin: Option<(Vec<u8>, Vec<Listen>)>,
    /// For a faulty service. It replaces the ledger, the operator, the observer and the listeners.
    faulty: Option<Box<faulty::Control>>,
}

impl Workload for Services {
    type Service = Recorder;
    type Local = Gateway;

    /// It is low, so that a turn often ends inside an entry.
    const BATCH_MAX: u64 = 4;

    fn depth(&self) -> Depth {
        self.depth
    }

    fn service(&self, node: NodeId) -> Recorder {
        if let Some(control) = &self.faulty {
            return control.process(node).instance();
        }
        self.simulation.instance(self.releases[usize::from(node.number() - 1)])
    }

    fn request(&mut self, _: Asker<'_>, random: &mut Random) -> Request {
        self.ledger.model.request(random)
    }

    fn probe(&mut self, _: &str, random: &mut Random) -> Request {
        self.ledger.model.request(random)
    }

    /// It follows `hovercraft-node`.
    fn prepare(&self, node: &mut Node<Self>, may_bootstrap: bool) {
        node.courier.process = self.faulty.as_ref().map(|it| it.process(node.id).clone());
        let Node { replica, application, clock, looked, .. } = node;
        application.set_limits(&self.ledger.knobs.limits);
        let machine = application.service().machine_info();
        if let Some(machine) = machine {
            let elapsed_us = u64::try_from(looked.as_micros()).unwrap_or(u64::MAX);
            replica
                .set_wall_clock(clock.own(*looked), SIMULATED_START_US.saturating_add(elapsed_us));
            let oldest = self.releases.iter().copied().fold(self.new, u16::min);
            replica.set_machine(clock.own(*looked), machine, self.simulation.settings_of(oldest));
        }
        // A typed service may use the date from its first call on.
        let is_typed = machine.is_some_and(|machine| !machine.support().interfaces.is_empty());
        if is_typed || !crate::ordered::upgrades_late(self.ledger.knobs.seed) {
            replica.bootstrap_with_newest_rules();
        }
        replica.set_tap(Some(Vec::with_capacity(TAP_BYTES)));
        if let Some((backup, _)) = self.origin.as_ref().filter(|_| may_bootstrap) {
            let service = self.simulation.instance(application.service().release);
            let origin = Beginning::read(service, &mut SnapshotBytes::new(backup.clone()));
            let origin = origin.expect("the service restores its backup");
            replica.begin_with(match self.simulation.is_renumbered {
                true => origin.renumbered(|index, _| index.plus(RESTORE_GAP)),
                false => origin,
            });
        }
    }

    fn restarts(&mut self, node: &Node<Self>) -> bool {
        self.faulty.as_mut().is_none_or(|control| control.restart(node))
    }

    fn receives(&mut self, node: &Node<Self>, index: LogIndex) {
        self.faulty.iter_mut().for_each(|control| control.receive(node, index));
    }

    fn served(&mut self, now: Duration, node: &mut Node<Self>) -> Found {
        if let Some(control) = &mut self.faulty {
            control.follow(node);
            return Ok(());
        }
        node.local.publish(&node.application);
        self.ledger.see(now, Some(node.id), &node.application)
    }

    fn next_event(&self) -> Duration {
        self.next_at
    }

    fn step(cluster: &mut Cluster<Self>) -> Found {
        if cluster.workload.faulty.is_some() {
            return cluster.step_faulty();
        }
        cluster.see_started()?;
        if cluster.workload.next_at > cluster.now {
            return Ok(());
        }
        let Self { next_at, random, simulation, .. } = &mut cluster.workload;
        *next_at = cluster.now + random.time_below(simulation.turn_max());

        // Every simulated cluster bootstraps without faults. Its clients come afterwards.
        if cluster.clients.is_empty() {
            cluster.checks.coverage.declare(STATES);
            return Ok(());
        }
        if cluster.lasting.is_none() {
            cluster.operate()?;
        }
        cluster.see_started()?;
        cluster.step_observer()?;
        cluster.step_listeners()?;
        cluster.step_nodes()
    }

    fn expect_delivery(cluster: &mut Cluster<Self>) {
        let Self { ledger, listeners, .. } = &mut cluster.workload;
        listeners.target = Some(ledger.calls.last().map_or(0, |(_, call)| call.context.index));
    }

    fn is_delivered(cluster: &Cluster<Self>) -> bool {
        let Self { observer, listeners, ledger, .. } = &cluster.workload;
        observer.as_ref().is_some_and(|it| Some(it.applied) >= listeners.target)
            && listeners.have_all(&ledger.streams)
    }

    fn come_to_rest(cluster: &mut Cluster<Self>) -> Found {
        cluster.finish_upgrade()?;
        cluster.finish_timers()?;
        cluster.finish_delivery()
    }

    fn judge(cluster: &mut Cluster<Self>, _: bool) -> Result<bool, Violation> {
        let Self { ledger, simulation, .. } = &mut cluster.workload;
        for node in cluster.nodes.iter().filter(|node| node.alive) {
            ledger.sample_state(Some(node.id), &node.application);
        }
        cluster.checks.coverage.merge(&ledger.verify(simulation, &cluster.clients)?);
        Ok(true)
    }
}

impl Cluster<Services> {
    /// A node that has just started may have executed entries of its stored log that no node had executed before.
    fn see_started(&mut self) -> Found {
        let mut started = self.nodes.iter_mut().filter(|it| it.application.service().has_calls());
        started.try_for_each(|node| self.workload.served(self.now, node))
    }

    /// A copy of a node's streams, unless it has none or is inside an entry. Only for a cluster without listeners of
    /// its own.
    #[must_use]
    pub fn streams(&self, node: u8) -> Option<Mirror> {
        gateway::streams_of(&self.node(node).application).map(|(it, applied)| it.mirror(applied))
    }
}
