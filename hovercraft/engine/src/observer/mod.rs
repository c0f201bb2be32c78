//! An observer: a replica outside the configuration that follows the committed log over TCP (`--observe`).
//!
//! | thread | job | file |
//! |---|---|---|
//! | receiver | reads the stream of one source, and fails over | `receiver.rs` |
//! | standby | keeps a second source ready | `sources.rs` |
//! | executor | stores and executes entries, and answers queries | `executor.rs`, `store.rs`, `retention.rs` |
//! | monitor, reporter | notice that the observer is stale, and tell its sources | `staleness.rs` |
//! | announcer | keeps the observer in the cluster's record | `presence.rs` |
//! | main | signals | `start.rs` |
//!
//! [`Feed`] in `hovercraft-health` makes the decisions of all but the executor.
//!
//! The stream is executed on a replica that gets no packets and no ticks, as a node replays its disk (HC25).
//!
//! Invariants:
//! - V1. The state is the cluster's state at one committed index, and that index never decreases.
//! - V2. The first snapshot fixes the cluster ID. No later input of another cluster is accepted.
//! - V3. With a data directory, an entry is durable before it is executed, and a snapshot before its index is reported.
//!   The exception is a received state whose snapshot the service cannot write. That is a finding.
//! - V4. After an entry that it cannot execute, the observer executes nothing more, and reports why.

mod connection;
mod executor;
mod hash;
mod migration;
mod presence;
mod receiver;
pub(crate) mod retained;
mod retention;
mod routes;
mod sources;
mod staleness;
mod start;
mod store;

use core::net::SocketAddr;
use core::time::Duration;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use crossbeam_channel::{self as channel, Sender};
use hovercraft::replica::RotationStatus;
use hovercraft::snapshot::Taken;
use hovercraft::wire::ClusterKeys;
use hovercraft_config::MemberFinder;
use hovercraft_health::observer::{CUT_OFF, Feed, Position, STALE_AFTER};
use raft_core::ids::Incarnation;
use serde::Serialize;
use tracing::error;

use self::retention::RetentionStatus;
pub(crate) use self::start::{Options, closed_list, plan, run};
use crate::access::{Access, InForce};
use crate::admin::keys::KeyUser;
use crate::data_path::questions;
use crate::gateway::{Host, HostStatus, Question};
use crate::http::probes::Check;
use crate::plan::Plan;
use crate::shipping::Source;
use crate::shipping::tap::Tap;

/// The timeout of a query to the executor. It may be waiting for the disk, or executing a long request.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// How long listeners stay while no source is connected. A fail-over takes several round trips between sites.
const FAIL_OVER_TIME: Duration = Duration::from_secs(5);

/// What the threads of an observer share.
pub(crate) struct Observer {
    /// The plan of the group's first member, with an incarnation that no configuration names.
    pub(crate) plan: Plan,
    options: Options,
    access: Arc<InForce>,
    state: Mutex<State>,
    /// The admin addresses of the members.
    finder: Mutex<MemberFinder>,
    queries: Sender<Query>,
    /// Held while a snapshot is being sent.
    saving: Mutex<()>,
    /// Held while a state is being hashed. The leader's periodic comparison must not make a backup fail.
    hashing: Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    /// The incarnation of the data directory, once that is read.
    directory_id: Option<Incarnation>,
    /// The cluster of the first snapshot that was received or loaded (V2).
    bound_to: Option<u64>,
    /// The same, once that snapshot is installed.
    cluster_id: Option<u64>,
    applied: u64,
    replay_floor: u64,
    /// Whether the state has a change of version or settings from the replay of its own log. Another program may have
    /// undone that change on the members (HC23a), so a snapshot must replace this state.
    has_replayed_change: bool,
    /// The admin addresses in the last applied configuration.
    members: Vec<SocketAddr>,
    feed: Feed,
    /// Why no source is connected.
    problem: Option<String>,
    stopped: Option<String>,
    snapshots_received: u64,
    retained_log: Option<RetentionStatus>,
}

/// A query to the executor.
enum Query {
    /// Take a snapshot. The flag allows the state that a panic left.
    Snapshot(bool, Sender<Result<Box<Taken>, String>>),
    /// Capture the state after this entry. The channel closes if that is impossible.
    State(u64, Sender<questions::State>),
    /// Replace the tap. Replies with the applied index.
    Tap(Box<Tap>, Sender<u64>),
    Keys(ClusterKeys, Sender<()>),
    Rotation(Sender<Option<RotationStatus>>),
    Gateway(Question),
}

/// The response to `GET /status`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ObserverStatus {
    role: &'static str,
    group: String,
    service: String,
    cluster_id: Option<String>,
    pub(crate) applied: u64,
    pub(crate) lag: u64,
    pub(crate) connected: bool,
    source: Option<SocketAddr>,
    problem: Option<String>,
    pub(crate) stalled: bool,
    pub(crate) stopped: Option<String>,
    has_replayed_change: bool,
    data_dir: Option<String>,
    pub(crate) connections: u64,
    pub(crate) snapshots_received: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    retained_log: Option<RetentionStatus>,
    version: &'static str,
}

impl State {
    /// The distance from a member, or [`CUT_OFF`] if new entries do not arrive.
    fn hops(&self) -> u8 {
        if self.stopped.is_some() { CUT_OFF } else { self.feed.hops() }
    }

    /// Says so if the observer has a state, and does not keep up with its source.
    fn stall(&self) -> Option<String> {
        (self.cluster_id.is_some() && self.applied < self.feed.overdue()).then(|| {
            format!(
                "it is at index {}, but its source had index {} more than {:?} ago. Its disk, its service or its link \
                 hangs or is too slow",
                self.applied,
                self.feed.overdue(),
                STALE_AFTER
            )
        })
    }

    fn has_caught_up(&self) -> bool {
        self.cluster_id.is_some() && self.applied >= self.feed.catch_up_to()
    }
}

impl Observer {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Duration {
        self.plan.udp.clock.now()
    }

    fn finder(&self) -> MutexGuard<'_, MemberFinder> {
        self.finder.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The cluster keys in force, if the cluster has any.
    pub(crate) fn keys(&self) -> Option<ClusterKeys> {
        self.plan.credentials.keys()
    }

    /// The client access list as of the last applied entry.
    pub(crate) fn access(&self) -> Access {
        self.access.get()
    }

    /// V4.
    fn stop(&self, why: String) {
        let mut state = self.state();
        if state.stopped.is_none() {
            error!(applied = state.applied, "the observer has stopped: {why}");
            state.stopped = Some(why);
        }
    }

    fn is_stopped(&self) -> bool {
        self.state().stopped.is_some()
    }

    fn query<T>(&self, query: impl FnOnce(Sender<T>) -> Query) -> Result<T, String> {
        let (to, answer) = channel::bounded(1);
        let sent = self.queries.try_send(query(to)).ok();
        sent.and_then(|()| answer.recv_timeout(QUERY_TIMEOUT).ok()).ok_or_else(|| {
            "the observer is loading its data directory, or its service is busy. Try again"
                .to_owned()
        })
    }

    fn lock_snapshots(&self) -> Result<MutexGuard<'_, ()>, String> {
        match self.saving.try_lock() {
            Ok(only) => Ok(only),
            Err(TryLockError::Poisoned(poisoned)) => Ok(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => {
                Err("another snapshot is being saved from this observer. Try again".to_owned())
            }
        }
    }

    /// Takes a snapshot. No other one is taken until the guard is dropped.
    pub(crate) fn snapshot(
        &self,
        after_panic: bool,
    ) -> Result<(Box<Taken>, MutexGuard<'_, ()>), String> {
        let only = self.lock_snapshots()?;
        Ok((self.query(|to| Query::Snapshot(after_panic, to))??, only))
    }

    pub(crate) fn status(&self) -> ObserverStatus {
        let state = self.state();
        ObserverStatus {
            role: "observer",
            group: self.plan.group.name.clone(),
            service: self.plan.group.service.clone(),
            cluster_id: state.cluster_id.map(|id| format!("{id:016x}")),
            applied: state.applied,
            lag: state.feed.announced().saturating_sub(state.applied),
            connected: state.hops() < CUT_OFF,
            source: state.feed.source(),
            problem: state.problem.clone().or_else(|| state.stall()),
            stalled: state.stall().is_some(),
            stopped: state.stopped.clone(),
            data_dir: self.options.data_dir.as_ref().map(|path| path.display().to_string()),
            has_replayed_change: state.has_replayed_change,
            connections: state.feed.connections(),
            snapshots_received: state.snapshots_received,
            retained_log: state.retained_log.clone(),
            version: env!("CARGO_PKG_VERSION"),
        }
    }

    pub(crate) fn ready_checks(&self) -> Vec<Check> {
        let state = self.state();
        let problem = || {
            let unknown = "no source that is up to date is connected";
            state.problem.as_deref().unwrap_or(unknown).to_owned()
        };
        vec![
            Check { name: "service", trouble: state.stopped.clone() },
            Check::new("source", state.hops() < CUT_OFF, problem),
            Check::new("caught-up", state.has_caught_up(), || match state.cluster_id {
                Some(_) => {
                    format!("it has applied {} of {}", state.applied, state.feed.catch_up_to())
                }
                None => "it has no state yet".to_owned(),
            }),
            Check { name: "progress", trouble: state.stall() },
        ]
    }

    /// Why the observer is stale. One that is receiving its first snapshot is not.
    fn staleness(&self) -> Option<String> {
        self.ready_checks()
            .into_iter()
            .filter(|it| it.name != "caught-up")
            .find_map(|it| it.trouble)
    }
}

const NO_STATE: &str = "this observer has no state yet. Its /status shows why";

impl Source for Arc<Observer> {
    fn position(&self) -> Result<Position, String> {
        let state = self.state();
        let cluster_id = state.cluster_id.ok_or(NO_STATE)?;
        let hops = if state.stall().is_some() { CUT_OFF } else { state.hops() };
        Ok(Position::new(cluster_id, state.applied, hops))
    }

    fn replay_floor(&self) -> Result<u64, String> {
        Ok(self.state().replay_floor)
    }

    fn set_tap(&self, tap: Tap) -> Result<u64, String> {
        self.query(|to| Query::Tap(Box::new(tap), to))
    }

    fn snapshot(&self, send: &mut dyn FnMut(&mut Taken) -> io::Result<()>) -> io::Result<()> {
        let mut taken = Observer::snapshot(self, false).map_err(io::Error::other)?.0;
        send(&mut taken)
    }

    fn cluster_keys(&self) -> Option<ClusterKeys> {
        self.keys()
    }
}

impl KeyUser for Observer {
    fn rotation_status(&self) -> Result<Option<RotationStatus>, String> {
        let mut status = self.query(Query::Rotation)?;
        // Without a state, it has nothing that needs the old key.
        status.iter_mut().for_each(|it| it.is_rewrapped |= it.keys.wraps.is_none());
        Ok(status)
    }

    fn use_keys(&self, keys: ClusterKeys) -> Result<(), String> {
        self.query(|to| Query::Keys(keys, to))
    }
}

impl Host for Arc<Observer> {
    fn status(&self, _: bool) -> HostStatus {
        let stall = self.ready_checks().into_iter().find_map(|check| check.trouble);
        let (access, cluster_keys, state) = (Observer::access(self), self.keys(), self.state());
        HostStatus {
            cluster: state.cluster_id.unwrap_or(0),
            applied: state.applied,
            members: state.members.clone(),
            votes: None,
            defect: state.stopped.clone(),
            stall,
            patience: FAIL_OVER_TIME,
            access,
            cluster_keys,
        }
    }

    fn access(&self) -> Access {
        Observer::access(self)
    }

    fn ask(&self, question: Question) {
        let _ = self.queries.try_send(Query::Gateway(question));
    }
}
