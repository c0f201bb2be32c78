//! What an operator may ask of a replica.

use raft_core::ids::{LogIndex, NodeId, Term};

use crate::recovery::LostBody;
use crate::replica::{CoreRole, KeysStatus, Leaving, Replica, Stage, is_leader};

/// What a node does in its cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Role {
    /// In no cluster yet: asks the other members for their lives (HC11c).
    Joining,
    /// Its present life is not a member of the cluster that lives: it says nothing and waits (HC11b).
    Silent,
    /// Follows a leader, or waits for one.
    Follower,
    /// Stands for election.
    Candidate,
    /// Leads.
    Leader,
    /// Serves alone, mode `unreplicated`.
    Alone,
}

impl Role {
    /// All of them, in their order.
    pub const ALL: [Self; 6] =
        [Self::Joining, Self::Silent, Self::Follower, Self::Candidate, Self::Leader, Self::Alone];

    /// As tools print it.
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

/// What the configuration in force says of a node, in the life that it has (HC11).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Standing {
    /// It votes.
    Voter,
    /// It gets the log, and votes once it has caught up and its number has no other life that votes, or the operator promotes it.
    Learner,
    /// The cluster lives, and does not know this life yet.
    Silent,
    /// It is in no cluster yet.
    Joining,
    /// It was a member, and is none any more.
    Removed,
    /// It serves alone, mode `unreplicated`.
    Alone,
}

impl Standing {
    /// As tools print it.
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

/// One moment of a replica.
#[derive(Clone, Debug)]
pub struct Status {
    /// This node.
    pub id: NodeId,
    /// This life.
    pub incarnation: u64,
    /// The cluster; 0 before it is known.
    pub cluster_id: u64,
    /// What it does.
    pub role: Role,
    /// What the configuration says of it.
    pub standing: Standing,
    /// Whether it was asked to end.
    pub leaving: Leaving,
    /// Its term.
    pub term: Term,
    /// Whom it follows.
    pub leader: Option<NodeId>,
    /// The aggregator by way of which it leads, by its place in the settings; none: it sends appends directly, or none at all.
    pub aggregator: Option<usize>,
    /// Committed up to here.
    pub commit: LogIndex,
    /// Applied up to here.
    pub applied: LogIndex,
    /// Last entry of the log.
    pub last: LogIndex,
    /// Requests that wait to be ordered.
    pub unordered: u32,
    /// Bodies missed.
    pub missing_bodies: usize,
    /// Appends that wait for a body.
    pub parked: usize,
    /// Sessions open.
    pub sessions: usize,
    /// A body that nobody has: this node has stopped, and only an operator can help (HC1d).
    pub lost_body: Option<LostBody>,
    /// Highest log time heard, in microseconds.
    pub log_time_us: u64,
    /// Cluster keys; none in a cluster without.
    pub keys: Option<KeysStatus>,
    /// The leader's view: each member's applied index and queue, where it has reported in this term (HC4).
    pub queues: Vec<Queue>,
}

/// A member as its leader sees it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Queue {
    /// Number of the member.
    pub id: NodeId,
    /// Entries that it has yet to execute.
    pub depth: u64,
    /// How far it said it has applied.
    pub applied: LogIndex,
    /// How far its log is known to equal the leader's.
    pub matched: LogIndex,
}

impl Replica {
    /// As it is now.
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

    /// The last entries committed and appended; without a log the last one executed.
    pub(super) fn ends(&self) -> (LogIndex, LogIndex) {
        match self.membership.stage() {
            Stage::Unreplicated => (self.dispatch.dispatched(), self.dispatch.dispatched()),
            Stage::Joining | Stage::Member => (self.core.commit(), self.core.last_index()),
        }
    }

    /// What the configuration in force says of this node.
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
            // Whoever was just taken in has a log that does not say so yet.
            Standing::Learner
        } else {
            Standing::Removed
        }
    }

    /// Whether this life takes part as it is to for good, by what is committed: a learner whose number another life votes under is
    /// on its way to that vote, and until then the loss of one more voter may cost the cluster its memory (HC11).
    #[must_use]
    pub fn is_in_place(&self) -> bool {
        if self.membership.stage() != Stage::Member {
            return self.membership.stage() == Stage::Unreplicated;
        }
        let core = &self.core;
        let (me, committed) = (core.me(), core.committed_configuration());
        // Whoever was just taken in has a log that does not say so yet.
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
