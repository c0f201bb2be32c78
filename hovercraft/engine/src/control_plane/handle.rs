//! Queries to a running node, from any thread.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use crossbeam_channel::{self as channel, Receiver, Sender};
use hovercraft::replica::{FanOut, Leaving, NotNewer};
use hovercraft::spans::SpansReader;
use hovercraft::trace::TraceReader;
use hovercraft::wire::MemberAddress;
use hovercraft_config::Mode;
use hovercraft_health::of_replica;
use r2p2::service::snapshot_hash;
use raft_core::ids::{LogIndex, NodeId};
use thiserror::Error;

use super::divergence::Divergences;
use super::nic::Problems;
use super::rdma::Connections;
use crate::access::InForce;
use crate::data_path::board::Board;
use crate::data_path::kernel::Kernel;
use crate::data_path::link::{Asks, Shared};
use crate::data_path::questions::{
    ApplicationQuestion, AuditPage, HalfTotals, NetworkQuestion, View,
};
use crate::http::{Answer, Status as HttpStatus};
use crate::plan::{Plan, words};
use crate::report::{NodeStatus, Totals};
use crate::service::machine::{LastView, ServiceView};
use crate::storage::disk::Meter;
use crate::storage::recovery::running::Extender;

/// The timeout of a query. A thread reads its mailbox once per event loop iteration.
const PATIENCE: Duration = Duration::from_secs(1);

/// A handle for querying a node's threads. Any thread may hold one.
#[derive(Clone, Debug)]
pub struct Handle(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    network: Asks<NetworkQuestion>,
    application: Asks<ApplicationQuestion>,
    shared: Arc<Shared>,
    boards: Boards,
    plan: Plan,
    /// Held while a snapshot is being saved (`snapshots.rs`).
    saving: Mutex<()>,
    started: Instant,
}

/// The values that the network and application threads publish.
#[derive(Debug)]
pub(crate) struct Boards {
    pub(crate) network: Arc<Board>,
    pub(crate) application: Arc<Board>,
    /// The latest steps of requests. Empty when tracing is off.
    pub(crate) traces: Vec<TraceReader>,
    /// Latency histograms.
    pub(crate) spans: Vec<SpansReader>,
    /// Disk statistics. `None` in memory mode.
    pub(crate) disk: Option<Arc<Meter>>,
    /// The access list in force.
    pub(crate) access: Arc<InForce>,
    /// The kernel offloads. Set before any thread starts.
    pub(crate) kernel: OnceLock<Kernel>,
    /// Set if the node uses RDMA.
    pub(crate) rdma: OnceLock<Connections>,
    /// Problems with the NIC.
    pub(crate) nic: Problems,
    /// Whether a connection to the leader would report the death of its process.
    pub(crate) is_leader_watched: AtomicBool,
    /// Whether the members' states differ.
    pub(crate) divergence: Divergences,
    /// Whether another cluster lists this node as a voter.
    pub(crate) claim: super::health::LastClaim,
    /// Executes the unapplied log tail for a `whole-log` backup.
    pub(crate) extender: Extender,
    /// Held during the trial of a new version or new settings.
    pub(crate) migration_trial: Mutex<()>,
    /// The gateway's metrics.
    pub(crate) gateway: Arc<crate::gateway::Statistics>,
    /// `None` if the service has no version and no metrics.
    pub(crate) service_view: Option<LastView>,
    /// The program's description of each version of a typed service.
    pub(crate) interfaces: &'static [String],
    /// The lowest and the highest version of a state machine that the program supports.
    pub(crate) service_versions: Option<(u16, u16)>,
}

/// Why a query got no reply.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum AskError {
    /// The thread's mailbox is full, or the thread has ended.
    #[error("the {0} thread does not accept queries: its mailbox is full, or it has ended")]
    Refused(&'static str),
    /// The thread did not reply in time.
    #[error("no answer from the {0} thread within {PATIENCE:?}")]
    Silent(&'static str),
}

/// A service's state between two entries.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct StateReport {
    /// The index of the last executed entry.
    pub applied: u64,
    /// `r2p2::service::state_hash` of the service.
    pub state_hash: u64,
    /// The reply to the query. `None` if there was no query, or if the service refused it.
    pub reply: Option<Vec<u8>>,
}

impl Handle {
    pub(crate) fn new(
        network: Asks<NetworkQuestion>,
        application: Asks<ApplicationQuestion>,
        shared: Arc<Shared>,
        boards: Boards,
        plan: Plan,
    ) -> Self {
        let started = Instant::now();
        plan.credentials.follow(&boards.access);
        let saving = Mutex::new(());
        Self(Arc::new(Inner { network, application, shared, boards, plan, saving, started }))
    }

    /// The published values. Reading them needs no reply from a thread.
    pub(crate) fn boards(&self) -> &Boards {
        &self.0.boards
    }

    /// Whether a clone of this handle exists.
    pub(crate) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// The lock that is held while a snapshot is being saved.
    pub(crate) fn saving(&self) -> &Mutex<()> {
        &self.0.saving
    }

    /// The time since the node was created.
    pub(crate) fn uptime(&self) -> Duration {
        self.0.started.elapsed()
    }

    /// The plan that the node was started with.
    #[must_use]
    pub fn plan(&self) -> &Plan {
        &self.0.plan
    }

    /// Whether one thread runs both halves.
    pub(crate) fn is_inline(&self) -> bool {
        !self.0.shared.is_apart()
    }

    /// Records whether each half has its own thread.
    pub(crate) fn set_apart(&self, is_apart: bool) {
        self.0.shared.set_apart(is_apart);
    }

    /// Whether the service is running. False after a panic has stopped it.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        !self.0.shared.is_stopped()
    }

    /// The node's status.
    ///
    /// # Errors
    ///
    /// [`AskError`] if one of its threads does not reply.
    pub fn status(&self) -> Result<NodeStatus, AskError> {
        let network = self.view()?;
        let plan = self.plan();
        let node = &plan.group.node;
        let of_replica = of_replica::status(&network.status, network.rules);
        Ok(NodeStatus {
            group: plan.group.name.clone(),
            mode: plan.group.mode_name().0,
            multicast: plan.group.multicast.filter(|_| plan.group.mode == Mode::Hovercraft),
            deaf: self.is_deaf(),
            narrow: self.is_narrow(),
            fan_out: self.fan_out().map(str::to_owned),
            service: plan.group.service.clone(),
            serving: self.is_serving() && of_replica.serving,
            threads: if self.is_inline() { "inline" } else { "split" }.to_owned(),
            idle: words::idle(node.idle).to_owned(),
            card: self.plan().card.clone(),
            uptime_s: self.uptime().as_secs(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            counters: self.totals()?,
            ..of_replica
        })
    }

    /// How client requests reach all nodes, as a value of `fan_out`. `None` before the first request.
    pub(crate) fn fan_out(&self) -> Option<&'static str> {
        let way = self.boards().network.read().get("way");
        [(FanOut::Multicast, "multicast"), (FanOut::Unicast, "unicast")]
            .into_iter()
            .find_map(|(of, word)| (of as u64 == way).then_some(word))
    }

    /// Whether the node receives small packets from other members but no large ones.
    pub(crate) fn is_narrow(&self) -> bool {
        self.boards().network.read().get("narrow") != 0
    }

    /// Whether the node has detected that client multicast does not reach it.
    pub(crate) fn is_deaf(&self) -> bool {
        self.boards().network.read().get("deaf") != 0
    }

    /// The counters since the node started.
    ///
    /// # Errors
    ///
    /// [`AskError`] if one of its threads does not reply.
    pub fn totals(&self) -> Result<Totals, AskError> {
        let network = self.ask_network(NetworkQuestion::Totals)?;
        // A slow step is no failure. Questions would also fill the thread's mailbox meanwhile.
        let published = || self.is_in_slow_step().then(|| self.boards().application.totals());
        let ask = || self.ask_application(ApplicationQuestion::Totals);
        let application =
            published().map_or_else(|| ask().or_else(|error| published().ok_or(error)), Ok)?;
        let mut totals = totals(&network, &application);
        totals.backend.extend(self.boards().kernel.get().into_iter().flat_map(Kernel::numbers));
        totals.backend.extend(self.boards().rdma.get().into_iter().flat_map(Connections::paths));
        Ok(totals)
    }

    /// The replica's role and log position.
    ///
    /// # Errors
    ///
    /// [`AskError`] if the network thread does not reply.
    pub(crate) fn view(&self) -> Result<View, AskError> {
        self.ask_network(NetworkQuestion::View)
    }

    /// Has a snapshot written, so that a restart does not replay the entry at the replay floor (HC23a, HC26d).
    pub(crate) fn follow_replay_floor(&self, view: &View) {
        let (boards, floor) = (self.boards(), view.replay_floor);
        if let Some(disk) = boards.disk.as_ref().filter(|_| floor.to_wire() > 0) {
            // A tick follows each entry of a server. Another log may end at the floor.
            disk.replace_snapshot_after(if self.plan().profile.runs_a_server {
                floor
            } else {
                floor.prev()
            });
        }
    }

    /// Reports a new address for a member in the cluster file.
    pub(crate) fn moved(&self, to: MemberAddress) {
        // If the mailbox is full, the next lookup reports it again.
        self.0.network.put(NetworkQuestion::Moved(to));
    }

    /// Starts a leadership transfer to `to`, or to the member with the most complete log. Returns whether it started.
    /// The transfer is complete when [`Self::status`] shows another role.
    ///
    /// # Errors
    ///
    /// [`AskError`] if the network thread does not reply.
    pub fn hand_leadership_over(&self, to: Option<NodeId>) -> Result<bool, AskError> {
        self.ask_network(|answer| NetworkQuestion::HandOver(to, answer))
    }

    /// Activates the rules of this release. Returns whether that changed anything.
    ///
    /// # Errors
    ///
    /// [`AskError`] if the network thread does not reply. The inner error explains why the cluster keeps its rules.
    pub fn take_newer_rules(&self) -> Result<Result<bool, NotNewer>, AskError> {
        self.ask_network(NetworkQuestion::Upgrade)
    }

    /// Lets a node without state take part in a bootstrap. Returns false if the node knows of a cluster.
    ///
    /// # Errors
    ///
    /// [`AskError`].
    pub fn permit_bootstrap(&self) -> Result<bool, AskError> {
        self.ask_network(NetworkQuestion::Bootstrap)
    }

    /// Starts a graceful shutdown, in which the node keeps asking its leader for permission. Returns the progress.
    ///
    /// # Errors
    ///
    /// [`AskError`] if the network thread does not reply.
    pub(crate) fn wants_leave(&self) -> Result<Leaving, AskError> {
        self.ask_network(NetworkQuestion::Leave)
    }

    /// Whether the node keeps an audit. That requires `audit: true` and a replicated mode.
    #[must_use]
    pub fn keeps_audit(&self) -> bool {
        let group = &self.plan().group;
        group.node.audit && group.mode != Mode::Unreplicated
    }

    /// At most one page of audit entries, starting at `from`.
    ///
    /// # Errors
    ///
    /// [`AskError`] if the network thread does not reply.
    pub(crate) fn audit(&self, from: LogIndex) -> Result<AuditPage, AskError> {
        self.ask_network(|answer| NetworkQuestion::Audit(from, answer))
    }

    /// The service's state after the last executed entry, and its reply to a query at that moment. The state is hashed
    /// on the calling thread.
    ///
    /// # Errors
    ///
    /// [`AskError`] if the application thread does not reply.
    ///
    /// # Panics
    ///
    /// On the calling thread, if the service's snapshot panics. The node keeps serving.
    pub fn state(&self, query: Option<Vec<u8>>) -> Result<StateReport, AskError> {
        let mut view = self.ask_application(|answer| ApplicationQuestion::State(query, answer))?;
        Ok(StateReport {
            applied: view.applied.to_wire(),
            state_hash: snapshot_hash(&mut *view.snapshot),
            reply: view.reply,
        })
    }

    pub(crate) fn ask_network<T>(
        &self,
        question: impl FnOnce(Sender<T>) -> NetworkQuestion,
    ) -> Result<T, AskError> {
        ask(&self.0.network, "network", question)
    }

    /// Sends a message that needs no reply. It is lost if the mailbox is full.
    pub(crate) fn tell_network(&self, message: NetworkQuestion) {
        self.0.network.put(message);
    }

    /// Like [`Self::tell_network`], for the application thread.
    pub(crate) fn tell_application(&self, message: ApplicationQuestion) {
        self.0.application.put(message);
    }

    pub(crate) fn ask_application<T>(
        &self,
        question: impl FnOnce(Sender<T>) -> ApplicationQuestion,
    ) -> Result<T, AskError> {
        ask(&self.0.application, "application", question)
    }

    /// The service's version, settings and metrics, if it has any. They are outdated while its thread is busy.
    pub(crate) fn service_view(&self) -> Option<Arc<ServiceView>> {
        let ask = |to| _ = self.0.application.put(ApplicationQuestion::Service(to));
        Some(self.boards().service_view.as_ref()?.refresh(ask))
    }

    /// Asks both threads to stop. This is harmless if they have stopped already.
    pub(crate) fn stop(&self) {
        self.plan().execution.steps.stop();
        self.0.network.put(NetworkQuestion::Stop);
        self.0.application.put(ApplicationQuestion::Stop);
    }
}

fn ask<Q, T>(
    thread: &Asks<Q>,
    name: &'static str,
    question: impl FnOnce(Sender<T>) -> Q,
) -> Result<T, AskError> {
    let (sender, answer): (Sender<T>, Receiver<T>) = channel::bounded(1);
    if !thread.put(question(sender)) {
        return Err(AskError::Refused(name));
    }
    answer.recv_timeout(PATIENCE).map_err(|_| AskError::Silent(name))
}

fn totals(network: &HalfTotals, application: &HalfTotals) -> Totals {
    let mut backend = BTreeMap::new();
    for &(name, total) in network.backend.iter().chain(&application.backend) {
        *backend.entry(name.to_owned()).or_insert(0) += total;
    }
    let named = |(name, total): (&str, u64)| (name.to_owned(), total);
    Totals {
        replica: network.totals.iter().copied().map(named).collect(),
        application: application.totals.iter().copied().map(named).collect(),
        backend,
    }
}

/// The admin endpoint's response if a thread does not reply.
pub(crate) fn unavailable(error: AskError) -> Answer {
    Answer::text(HttpStatus::ServiceUnavailable, &error.to_string())
}
