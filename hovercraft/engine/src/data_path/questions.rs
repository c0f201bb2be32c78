//! The queries that the control thread and the admin endpoint send to the two halves, and the replies.

use core::net::SocketAddr;
use core::time::Duration;

use crossbeam_channel::{self as channel, Sender};
use dataplane::backend::Queue;
use hovercraft::access::{ClientKey, KeyId, ListChange};
use hovercraft::audit::AuditEntry;
use hovercraft::leader_watch::Evidence;
use hovercraft::limits::Limits;
use hovercraft::members::{ChangeError, MemberChange, MemberState};
use hovercraft::replica::{
    AccessError, ConfigureError, Counters, Leaving, NotNewer, ReconfigureError, RepairStatus,
    Replica, RestoreRefusal, RotationStatus, Rules, Status, StepFate, StepWish, Suspicions,
};
use hovercraft::restore::{Operation, Upload};
use hovercraft::snapshot::Taken;
use hovercraft::verdict::{Lease, Position, Verdicts};
use hovercraft::wire::{ClusterKeys, MemberAddress, NoSnapshot};
use hovercraft_health::of_replica::ProgressQuery;
use r2p2::service::Snapshot;
use raft_core::ids::{LogIndex, NodeId, NodeSet, Term};

use super::board::queue_totals;
use super::link::Asks;
use crate::admin_client::progress::ProgressReport;
use crate::admin_client::responses::Namesake;
use crate::service::machine::ServiceView;
use crate::service::steps::{Log, PATIENCE};
use crate::shipping::tap::Tap;
use crate::storage::recovery::running::Tail;

/// Number of audit entries copied per turn.
pub(crate) const AUDIT_PAGE: usize = 4_096;

/// A query to the network half.
#[derive(Debug)]
pub(crate) enum NetworkQuestion {
    /// The current status.
    View(Sender<View>),
    /// The progress of this node and of its cluster.
    Progress(ProgressQuery, Sender<ProgressReport>),
    /// Probe the paths to the other voters. Replies with the echoes so far.
    Paths(Sender<Vec<(NodeId, u32)>>),
    /// The members, for the gateway. It also says whether it has listeners.
    Listeners(bool, Sender<MembersView>),
    /// The counters. This also queries the kernel, so it is too expensive for every poll.
    Totals(Sender<HalfTotals>),
    /// The entries of the audit from this index on, at most [`AUDIT_PAGE`].
    Audit(LogIndex, Sender<AuditPage>),
    /// Transfer leadership. Replies whether the transfer started.
    HandOver(Option<NodeId>, Sender<bool>),
    /// Take part in a bootstrap. Replies false if the node knows of a cluster.
    Bootstrap(Sender<bool>),
    /// Activate this release's protocol rules. Replies whether that changed anything.
    Upgrade(Sender<Result<bool, NotNewer>>),
    /// Change the client access list, for a client key or the cluster key. Replies whether the change is in force.
    Access(ListChange, Option<ClientKey>, Sender<Result<bool, AccessError>>),
    /// The time since the last packet under each client key.
    KeyUses(Sender<Vec<(KeyId, Duration)>>),
    /// Change the service's version, or its settings, or both. Replies with the index of the entry.
    Configure(u16, Option<String>, Sender<Result<LogIndex, ConfigureError>>),
    /// Read the wall clock again, for the date of a typed service.
    ReadClock,
    /// The record of restores.
    Restores(Sender<RestoreView>),
    /// The backup that is being uploaded.
    Upload(Sender<Option<Upload>>),
    /// Take a step of a restore. Replies with the index at which it is in force.
    Restore(Operation, Sender<Result<LogIndex, RestoreRefusal>>),
    /// The service holds a step. Replies with what the log says about it, and about the next ones.
    Step(Position, StepWish, Sender<(StepFate, Verdicts)>),
    /// The node wants to stop. Replies whether it may.
    Leave(Sender<Leaving>),
    /// Replace the cluster keys.
    Keys(ClusterKeys, Sender<()>),
    /// The progress of a key rotation.
    Rotation(Sender<Option<RotationStatus>>),
    /// The membership.
    Members(Sender<MembersView>),
    /// A member in the configuration file has a new address.
    Moved(MemberAddress),
    /// Change the membership. Replies whether the change started.
    MemberChange(MemberChange, Sender<Result<(), ChangeError>>),
    /// Take a snapshot for the operator. Replies whether it started.
    Snapshot(Sender<Result<(), NoSnapshot>>),
    /// The entries that are not applied, for a recovery.
    Tail(Sender<Tail>),
    /// Replace the tap for observers. Replies with the old one and the applied index.
    Tap(Box<Tap>, Sender<(Tap, u64)>),
    /// Change the limits. Replies whether they are active.
    Limits(Box<Limits>, Sender<Result<bool, ReconfigureError>>),
    /// A member has a new admin address.
    AdminAddress(NodeId, SocketAddr, Sender<Result<(), ReconfigureError>>),
    /// The states of these members differ from the majority's.
    Diverged(NodeSet, Sender<()>),
    /// Replace the state with a snapshot from one of these members. Replies whether that started.
    Repair(NodeSet, Sender<bool>),
    /// End that repair.
    CancelRepair,
    /// The term and the admin address of the leader that this node follows.
    LeaderAdmin(Sender<Option<(Term, SocketAddr)>>),
    /// The leader of this term seems dead.
    SuspectLeader(Term, Evidence),
    /// Stop the thread.
    Stop,
}

/// The membership at one point in time.
#[derive(Clone, Debug)]
pub(crate) struct MembersView {
    pub(crate) status: Status,
    pub(crate) members: Vec<MemberState>,
    pub(crate) wish: Option<MemberChange>,
    pub(crate) committed: bool,
}

/// The status of the network half at one point in time.
#[derive(Clone, Debug)]
pub(crate) struct View {
    pub(crate) status: Status,
    pub(crate) rules: Option<Rules>,
    pub(crate) counters: Counters,
    /// The last peer that used another protocol version, and that version.
    pub(crate) other_version: Option<(SocketAddr, u8)>,
    pub(crate) stranger: Option<SocketAddr>,
    pub(crate) namesake: Option<Namesake>,
    /// The last member whose new incarnation asked to join, and its address.
    pub(crate) applicant: Option<(NodeId, SocketAddr)>,
    /// A peer that runs in another mode.
    pub(crate) other_mode: Option<NodeId>,
    /// A peer with another `durability`.
    pub(crate) other_durability: Option<NodeId>,
    /// The leader of another cluster that lists this node's address, and that cluster's ID.
    pub(crate) other_leader: Option<(NodeId, u64)>,
    /// Hash of the cluster's initial state, or 0 for an empty state.
    pub(crate) origin: u64,
    /// A peer with a different initial state.
    pub(crate) other_origin: Option<(NodeId, u64)>,
    /// Whether this incarnation was one of the cluster's first members.
    pub(crate) is_founder: bool,
    /// The limits in force.
    pub(crate) limits: Limits,
    /// Term and index of the last entry.
    pub(crate) log_end: (Term, LogIndex),
    pub(crate) suspicions: Suspicions,
    pub(crate) repair: RepairStatus,
    pub(crate) replay_floor: LogIndex,
    pub(crate) lease: Option<Lease>,
}

impl View {
    pub(crate) fn of(replica: &Replica, now: Duration) -> Self {
        Self {
            status: replica.status(),
            rules: replica.rules(),
            counters: *replica.counters(),
            other_version: replica.other_version(),
            stranger: replica.stranger(),
            namesake: replica
                .namesake(now)
                .map(|(id, member, other)| Namesake::new(id.number(), member, other)),
            applicant: replica.applicant(),
            other_mode: replica.other_mode(),
            other_durability: replica.other_durability(),
            other_leader: replica.other_leader(),
            origin: replica.origin(),
            other_origin: replica.other_origin(),
            is_founder: replica.is_founder(),
            limits: replica.limits(),
            log_end: replica.log_end(),
            suspicions: replica.suspicions(now),
            repair: replica.repair_status(),
            replay_floor: replica.replay_floor(),
            lease: replica.lease(),
        }
    }
}

/// The state of restores at one point in time.
#[derive(Clone, Debug)]
pub(crate) struct RestoreView {
    pub(crate) status: hovercraft_health::restore::Status,
    /// The most bytes of a backup in one entry.
    pub(crate) chunk_max: usize,
}

impl RestoreView {
    pub(crate) fn of(replica: &Replica) -> Self {
        let status = hovercraft_health::restore::Status::of(replica);
        Self { status, chunk_max: replica.restore_chunk_max() }
    }
}

/// The counters of one thread's half and of its queue.
#[derive(Clone, Debug)]
pub(crate) struct HalfTotals {
    pub(crate) totals: Vec<(&'static str, u64)>,
    pub(crate) backend: Vec<(&'static str, u64)>,
}

impl HalfTotals {
    pub(crate) fn new(totals: Vec<(&'static str, u64)>, queue: &impl Queue) -> Self {
        let mut backend = Vec::new();
        queue_totals(queue, &mut |name, total| backend.push((name, total)));
        Self { totals, backend }
    }
}

/// A part of the audit.
#[derive(Clone, Debug)]
pub(crate) struct AuditPage {
    pub(crate) entries: Vec<AuditEntry>,
    /// Entries up to here are decided and applied.
    pub(crate) applied: LogIndex,
}

/// A query to the application half.
#[derive(Debug)]
pub(crate) enum ApplicationQuestion {
    /// The counters.
    Totals(Sender<HalfTotals>),
    /// The streams, or replies to reads, for the gateway.
    Gateway(crate::gateway::Question),
    /// The state, and the answer to a query.
    State(Option<Vec<u8>>, Sender<StateView>),
    /// The service's version, settings and metrics.
    Service(Sender<ServiceView>),
    /// Whether this version of the service accepts these settings.
    CheckSettings(u16, String, Sender<Result<(), String>>),
    /// Request or cancel a capture of the state at a log index. Replies with the entry that the service has reached.
    AtIndex(Wanted, Sender<LogIndex>),
    /// The service's output hash at an applied index, if it is still known.
    OutputHash(LogIndex, Sender<Option<u64>>),
    /// These limits are now active. Acknowledged on receipt.
    Limits(Box<Limits>, Sender<()>),
    /// Send the next operator snapshot to this channel. Acknowledged on receipt.
    Snapshot(Sender<Box<Taken>>, Sender<()>),
    /// Stop the thread.
    Stop,
}

/// The service's state between two commands.
pub(crate) struct StateView {
    /// Last entry executed.
    pub(crate) applied: LogIndex,
    /// The state. The requester hashes it.
    pub(crate) snapshot: Box<dyn Snapshot>,
    /// The query's answer; `None` when the service refused it.
    pub(crate) reply: Option<Vec<u8>>,
}

/// The service's state, to be read on a background thread.
pub(crate) struct State {
    pub(crate) snapshot: Box<dyn Snapshot>,
    /// How long the service stalled to provide it.
    pub(crate) stall: Duration,
}

/// An update on a request for the state at an index.
#[derive(Debug)]
pub(crate) enum Wanted {
    /// Send the state to this channel. The channel closes without it if the application is already past the index.
    At(LogIndex, Sender<State>),
    /// The same for the entry that the service has reached.
    Current(Sender<State>),
    /// All commands up to the index have been executed.
    Reached(LogIndex),
    /// The request is cancelled.
    No,
}

/// The reply to [`NetworkQuestion::Step`].
pub(crate) fn decide(
    replica: &mut Replica,
    now: Duration,
    step: Position,
    wish: StepWish,
) -> (StepFate, Verdicts) {
    (replica.decide_step(now, step, wish), replica.verdicts_from(step))
}

impl Log for Asks<NetworkQuestion> {
    fn decide(&self, step: Position, wish: StepWish) -> Option<(StepFate, Verdicts)> {
        let (to, answer) = channel::bounded(1);
        let question = NetworkQuestion::Step(step, wish, to);
        self.put(question).then(|| answer.recv_timeout(PATIENCE).ok())?
    }
}
