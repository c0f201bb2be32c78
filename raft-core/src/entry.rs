//! The log's contents: fixed-size entries, and the configurations stored beside them.

use alloc::vec::Vec;

use crate::ids::{LogIndex, Member, NodeId, NodeSet, Term};

/// The value that the caller replicates. It should be small, because it is copied freely.
pub trait Command: Copy + Eq + core::fmt::Debug {
    /// Bytes that this entry takes in an append, for [`crate::ids`]-independent packet budgets.
    fn wire_len(&self) -> usize;
}

/// One log entry.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Entry<E> {
    /// Term of the leader that appended it.
    pub term: Term,
    /// What it holds.
    pub payload: Payload<E>,
}

/// What an entry holds.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Payload<E> {
    /// Opens a term (Raft, section 8).
    NoOp,
    /// A membership change. Its value is stored beside the log, see [`Configuration`].
    Configuration,
    /// A command of the caller.
    Command(E),
}

/// The membership from the entry at `epoch` on. It takes effect as soon as it is appended to the log.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Configuration<C> {
    /// Log index of its entry. Zero is the bootstrap configuration, which has only voters (design HC7a).
    pub epoch: LogIndex,
    /// The voting members.
    pub voters: Vec<Member>,
    /// The previous voters during a membership change (joint consensus). Empty otherwise.
    pub outgoing: Vec<Member>,
    /// Members that receive the log but do not vote.
    pub learners: Vec<Member>,
    /// The caller's data: limits, addresses, hash key.
    pub data: C,
}

impl<C> Configuration<C> {
    /// Whether this is a joint configuration, so that a membership change is in progress.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether `member` is a voter. Both ID and incarnation must match.
    #[must_use]
    pub fn is_voter(&self, member: Member) -> bool {
        self.voters.contains(&member) || self.outgoing.contains(&member)
    }

    /// Whether `member` has any role in this configuration. Both ID and incarnation must match.
    #[must_use]
    pub fn names(&self, member: Member) -> bool {
        self.is_voter(member) || self.learners.contains(&member)
    }

    /// The incarnation of `id` in this configuration. `None` if there is none, or if there are two (HC3a).
    #[must_use]
    pub fn incarnation_of(&self, id: NodeId) -> Option<Member> {
        let mut found = None;
        for part in [&self.voters, &self.outgoing, &self.learners] {
            for member in part {
                if member.id == id && *found.get_or_insert(*member) != *member {
                    return None;
                }
            }
        }
        found
    }

    /// The IDs of all members.
    #[must_use]
    pub fn everybody(&self) -> NodeSet {
        let mut set = NodeSet::EMPTY;
        for member in self.voters.iter().chain(&self.outgoing).chain(&self.learners) {
            set.insert(member.id);
        }
        set
    }

    /// The IDs of all voters.
    #[must_use]
    pub fn electorate(&self) -> NodeSet {
        let mut set = NodeSet::EMPTY;
        for member in self.voters.iter().chain(&self.outgoing) {
            set.insert(member.id);
        }
        set
    }

    /// Whether the configuration is valid: it has voters, neither half has two incarnations of one ID, and no learner
    /// votes.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        let distinct = |members: &[Member]| {
            let mut seen = NodeSet::EMPTY;
            members.iter().all(|member| {
                let fresh = !seen.contains(member.id);
                seen.insert(member.id);
                fresh
            })
        };
        !self.voters.is_empty()
            && distinct(&self.voters)
            && distinct(&self.outgoing)
            && distinct(&self.learners)
            && !self.learners.iter().any(|&learner| self.is_voter(learner))
    }

    /// Whether `set`, of members of this configuration, is a majority of the voters, and of the outgoing ones too.
    #[must_use]
    pub fn is_quorum(&self, set: NodeSet) -> bool {
        let majority = |members: &[Member]| {
            members.iter().filter(|member| set.contains(member.id)).count() * 2 > members.len()
        };
        majority(&self.voters) && (self.outgoing.is_empty() || majority(&self.outgoing))
    }
}
