//! The status of a replica, for operators.

use raft_core::ids::{LogIndex, NodeId, Term};

use crate::recovery::LostBody;
use crate::replica::{CoreRole, KeysStatus, Leaving, Replica, Stage, is_leader};

/// The role of a node in its cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Role {
    /// The node is in no cluster yet, and runs cluster discovery (HC11c).
    Joining,
    /// A cluster exists, but this incarnation is not a member yet. The node waits to be added (HC11b).
    Silent,
    /// The node follows a leader, or waits for one.
    Follower,
    /// The node is a candidate in an election.
    Candidate,
    /// The node is the leader.
    Leader,
    /// The node serves alone, in mode `unreplicated`.
    Alone,
}

impl Role {
    /// All roles, in the order of their declaration.
    pub const ALL: [Self; 6] =
        [Self::Joining, Self::Silent, Self::Follower, Self::Candidate, Self::Leader, Self::Alone];

    /// The name that tools print.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Silent => "silent",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
            Self::Alone => "alone",
        }
    }
}

/// The membership of this incarnation in the configuration in force (HC11).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Standing {
    /// The node votes.
    Voter,
    /// The node receives the log without voting. It becomes a voter when it has caught up and replaces its previous
    /// incarnation, or when the operator promotes it.
    Learner,
    /// A cluster exists, but does not know this incarnation yet.
    Silent,
    /// The node is in no cluster yet.
    Joining,
    /// The node was removed from the cluster.
    Removed,
    /// The node serves alone, in mode `unreplicated`.
    Alone,
}

impl Standing {
    /// The name that tools print.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
            Self::Silent => "silent",
            Self::Joining => "joining",
            Self::Removed => "removed",
            Self::Alone => "alone",
        }
    }
}

/// The status of a replica at one moment.
#[derive(Clone, Debug)]
pub struct Status {
    /// The ID of this node.
    pub id: NodeId,
    /// The incarnation of this node.
    pub incarnation: u64,
    /// The ID of the cluster, or 0 until it is known.
    pub cluster_id: u64,
    /// The role of this node.
    pub role: Role,
    /// Its membership in the configuration in force.
    pub standing: Standing,
    /// The progress of a graceful shutdown.
    pub leaving: Leaving,
    /// The current term.
    pub term: Term,
    /// The leader, if it is known.
    pub leader: Option<NodeId>,
    /// The position in [`Settings::aggregators`](crate::replica::Settings::aggregators) of the aggregator that this
    /// leader uses. `None` if appends go directly, or if this node is not the leader.
    pub aggregator: Option<usize>,
    /// The commit index.
    pub commit: LogIndex,
    /// The applied index.
    pub applied: LogIndex,
    /// The last index of the log.
    pub last: LogIndex,
    /// Requests that wait to be ordered.
    pub unordered: u32,
    /// Missing bodies.
    pub missing_bodies: usize,
    /// Appends that wait for a body.
    pub parked: usize,
    /// Open sessions.
    pub sessions: usize,
    /// A body that no member has. This node has stopped, and needs an operator (HC1d).
    pub lost_body: Option<LostBody>,
    /// The highest log time seen, in microseconds.
    pub log_time_us: u64,
    /// The cluster keys, if the cluster has any.
    pub keys: Option<KeysStatus>,
    /// On a leader: the applied index and queue of each member that has reported in this term (HC4).
    pub queues: Vec<Queue>,
}

/// A member as its leader sees it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Queue {
    /// The ID of the member.
    pub id: NodeId,
    /// The number of entries that the member has yet to execute.
    pub depth: u64,
    /// The applied index that the member last reported.
    pub applied: LogIndex,
    /// The index up to which its log is known to match the leader's.
    pub matched: LogIndex,
}

impl Replica {
    /// The current status.
    #[must_use]
    pub fn status(&self) -> Status {
        let core = &self.core;
        let (commit, last) = self.ends();
        Status {
            id: self.settings.me,
            incarnation: self.settings.incarnation.to_wire(),
            cluster_id: self.membership.cluster_id(),
            role: self.role(),
            standing: self.standing(),
            leaving: self.leaving(),
            term: core.term(),
            leader: core.leader(),
            aggregator: self.aggregator_in_use(),
            commit,
            applied: self.dispatch.applied(),
            last,
            unordered: self.store.unordered(),
            missing_bodies: self.replication.recovery().len(),
            parked: self.replication.parked().len(),
            sessions: self.dispatch.table().sessions(),
            lost_body: self.replication.lost_body(),
            log_time_us: self.heard.us(),
            keys: self.keys_status(),
            queues: self.queues(),
        }
    }

    /// The commit index and the last index. In mode `unreplicated`, both are the last dispatched index.
    pub(super) fn ends(&self) -> (LogIndex, LogIndex) {
        match self.membership.stage() {
            Stage::Unreplicated => (self.dispatch.dispatched(), self.dispatch.dispatched()),
            Stage::Joining | Stage::Member => (self.core.commit(), self.core.last_index()),
        }
    }

    /// The membership of this incarnation in the configuration in force.
    #[must_use]
    pub fn standing(&self) -> Standing {
        match self.membership.stage() {
            Stage::Unreplicated => return Standing::Alone,
            Stage::Joining if self.is_silent() => return Standing::Silent,
            Stage::Joining => return Standing::Joining,
            Stage::Member => {}
        }
        let core = &self.core;
        let (me, configuration) = (core.me(), core.configuration());
        if configuration.is_voter(me) {
            Standing::Voter
        } else if configuration.names(me)
            || core.adopted().is_some_and(|told| told.epoch > configuration.epoch)
        {
            // The log of a node that has just joined does not name it yet.
            Standing::Learner
        } else {
            Standing::Removed
        }
    }

    /// Whether the committed configuration gives this incarnation its final role. This is false for a learner that has
    /// yet to take over the vote of its previous incarnation. Until then, the loss of one more voter may cost the
    /// cluster its data (HC11).
    #[must_use]
    pub fn is_in_place(&self) -> bool {
        if self.membership.stage() != Stage::Member {
            return self.membership.stage() == Stage::Unreplicated;
        }
        let core = &self.core;
        let (me, committed) = (core.me(), core.committed_configuration());
        // The log of a node that has just joined does not name it yet.
        let told = core.adopted().filter(|told| told.epoch > committed.epoch);
        let configuration = told.unwrap_or(committed);
        let mut voters = configuration.voters.iter().chain(&configuration.outgoing);
        configuration.names(me) && !voters.any(|voter| voter.id == me.id && *voter != me)
    }

    pub(super) fn role(&self) -> Role {
        match (self.membership.stage(), self.core.role()) {
            (Stage::Unreplicated, _) => Role::Alone,
            (Stage::Joining, _) if self.is_silent() => Role::Silent,
            (Stage::Joining, _) => Role::Joining,
            (Stage::Member, CoreRole::Leader) => Role::Leader,
            (Stage::Member, CoreRole::Follower) => Role::Follower,
            (Stage::Member, _) => Role::Candidate,
        }
    }

    fn queues(&self) -> Vec<Queue> {
        let core = &self.core;
        if !is_leader(core) {
            return Vec::new();
        }
        core.configuration().everybody().iter().filter_map(|id| self.queue_of(id)).collect()
    }
}
