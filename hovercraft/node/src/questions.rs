//! What the control thread and the admin endpoint ask of the two halves, and what they are answered.

use core::net::SocketAddr;
use core::time::Duration;

use crossbeam::channel::Sender;
use dataplane::backend::{Instant, Queue};
use hovercraft::access::AccessList;
use hovercraft::audit::AuditEntry;
use hovercraft::limits::Limits;
use hovercraft::members::{ChangeError, MemberChange, MemberState};
use hovercraft::replica::{
    AccessError, Counters, Leaving, NotNewer, ReconfigureError, Replica, Rules, Status, Suspicions,
};
use hovercraft::snapshot::Taken;
use hovercraft::wire::{ClusterKeys, MemberAddress, NoSnapshot};
use r2p2::service::Snapshot;
use raft_core::ids::{LogIndex, NodeId, NodeSet, Term};

use crate::board::queue_totals;
use crate::recovery::running::Tail;
use crate::report::Namesake;

/// Entries of an audit that are copied in one turn.
pub(crate) const AUDIT_PAGE: usize = 4_096;

/// What the network half is asked.
#[derive(Debug)]
pub(crate) enum NetworkQuestion {
    /// How things are.
    View(Sender<View>),
    /// What happened how often; asks the kernel, too, so not for every look.
    Totals(Sender<HalfTotals>),
    /// The entries of the audit from this index on, at most [`AUDIT_PAGE`].
    Audit(LogIndex, Sender<AuditPage>),
    /// Hand leadership over; whether it began.
    HandOver(Option<NodeId>, Sender<bool>),
    /// The rules of this release are to decide; whether that changed anything.
    Upgrade(Sender<Result<bool, NotNewer>>),
    /// These clients from now on; whether that is in force.
    Access(AccessList, Sender<Result<bool, AccessError>>),
    /// The node is to end; whether it may.
    Leave(Sender<Leaving>),
    /// Other cluster keys from now on.
    Keys(ClusterKeys, Sender<()>),
    /// Who takes part.
    Members(Sender<MembersView>),
    /// A member of the file has another address now.
    Moved(MemberAddress),
    /// The operator wants a change; whether it is under way.
    MemberChange(MemberChange, Sender<Result<(), ChangeError>>),
    /// Take a snapshot for the operator; whether it is under way.
    Snapshot(Sender<Result<(), NoSnapshot>>),
    /// The entries that are not applied, for a recovery.
    Tail(Sender<Tail>),
    /// These limits from now on; whether they are in force.
    Limits(Box<Limits>, Sender<Result<bool, ReconfigureError>>),
    /// A member answers at another admin address.
    AdminAddress(NodeId, SocketAddr, Sender<Result<(), ReconfigureError>>),
    /// The states of these members differ from the majority's.
    Diverged(NodeSet, Sender<()>),
    /// The term and the admin address of the leader that this node follows.
    LeaderAdmin(Sender<Option<(Term, SocketAddr)>>),
    /// The leader of this term seems dead.
    SuspectLeader(Term),
    /// The same, unless the leader was heard again since this heartbeat.
    SuspectSilentLeader(Term, Instant),
    /// End the thread.
    Stop,
}

/// Who takes part, at one moment.
#[derive(Clone, Debug)]
pub(crate) struct MembersView {
    pub(crate) status: Status,
    pub(crate) members: Vec<MemberState>,
    pub(crate) wish: Option<MemberChange>,
    pub(crate) committed: bool,
}

/// One moment of the network half.
#[derive(Clone, Debug)]
pub(crate) struct View {
    pub(crate) status: Status,
    pub(crate) rules: Option<Rules>,
    pub(crate) counters: Counters,
    /// Who last spoke another version, and which.
    pub(crate) other_version: Option<(SocketAddr, u8)>,
    pub(crate) stranger: Option<SocketAddr>,
    pub(crate) namesake: Option<Namesake>,
    /// Which member's fresh life asked last, and from where.
    pub(crate) applicant: Option<(NodeId, SocketAddr)>,
    /// Who runs another mode.
    pub(crate) other_mode: Option<NodeId>,
    /// Who keeps its log elsewhere, in memory or on disk.
    pub(crate) other_durability: Option<NodeId>,
    /// Who leads another cluster that has this node's address, and its id.
    pub(crate) other_leader: Option<(NodeId, u64)>,
    /// Hash of the state with which its cluster begins, or began; 0 = an empty one.
    pub(crate) origin: u64,
    /// Who would begin with another one.
    pub(crate) other_origin: Option<(NodeId, u64)>,
    /// Whether this incarnation was one of the cluster's first members.
    pub(crate) is_founder: bool,
    /// The limits in force.
    pub(crate) limits: Limits,
    /// Term and index of the last entry.
    pub(crate) log_end: (Term, LogIndex),
    pub(crate) suspicions: Suspicions,
}

impl View {
    pub(crate) fn of(replica: &Replica, now: Duration) -> Self {
        Self {
            status: replica.status(),
            rules: replica.rules(),
            counters: *replica.counters(),
            other_version: replica.other_version(),
            stranger: replica.stranger(),
            namesake: replica.namesake(now).map(|(id, member, other)| Namesake {
                node: id.number(),
                member,
                other,
            }),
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
        }
    }
}

/// What happened how often on one thread: in its half, and in its queue.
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

/// What the application half is asked.
#[derive(Debug)]
pub(crate) enum ApplicationQuestion {
    /// What happened how often.
    Totals(Sender<HalfTotals>),
    /// The state, and the answer to a query.
    State(Option<Vec<u8>>, Sender<StateView>),
    /// The state at an index of the log is wanted, or no more; answered once that is known here.
    AtIndex(Wanted, Sender<()>),
    /// These limits are in force; answered once that is known here.
    Limits(Box<Limits>, Sender<()>),
    /// The next snapshot for an operator goes there; answered once that is known here.
    Snapshot(Sender<Box<Taken>>, Sender<()>),
    /// End the thread.
    Stop,
}

/// The service's state between two commands.
pub(crate) struct StateView {
    /// Last entry executed.
    pub(crate) applied: LogIndex,
    /// The state, to be hashed by whoever asked.
    pub(crate) snapshot: Box<dyn Snapshot>,
    /// The query's answer; `None` when the service refused it.
    pub(crate) reply: Option<Vec<u8>>,
}

/// The service's state, to be read on a thread that nobody waits for.
pub(crate) struct State {
    pub(crate) snapshot: Box<dyn Snapshot>,
    /// How long the service stood still to give it.
    pub(crate) stall: Duration,
}

/// What is said of a wanted state.
#[derive(Debug)]
pub(crate) enum Wanted {
    /// It goes there; the channel ends without it when the application is past the index.
    At(LogIndex, Sender<State>),
    /// All that there is up to the index is done.
    Reached(LogIndex),
    /// It is wanted no more.
    No,
}
