//! What a leader knows about each member, and the decisions that follow from it (design HC4, HC19e, HC27a).
//!
//! A [`Peer`] collects the evidence of the other modules. Each decision is one function of that record:
//!
//! | decision | function |
//! |---|---|
//! | who counts towards a majority | [`Peer::counts`] |
//! | who may reply to clients | [`Peer::may_reply`] |
//! | who succeeds the leader | [`Peer::successor_rank`] |
//!
//! Invariants:
//! - P1. A voter counts only if it has answered a round of the last election timeout, and has acknowledged all entries
//!   that were committed at its start. On disk, an acknowledgement means that the entry is synced.
//! - P2. While nothing commits, a voter must also have acknowledged the entries that were pending then.
//! - P3. A voter whose disk is full does not count, because a majority that needs it refuses writes.
//! - P4. A voter whose service hangs still counts, but the cluster cannot rely on it for long. It has already failed.
//! - P5. The leader judges itself by the same record as its followers.

use core::cmp::Reverse;

use planted::Bug;
use raft_core::ids::{LogIndex, Member, NodeSet, Round};
use raft_core::progress::Progress;

use super::{Core, Replica};
use crate::disk::Room;

/// A follower has answered recently if at most this many later rounds have begun.
const RECENT_ROUNDS: u64 = 3;

/// One incarnation of a member, as its leader sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer {
    pub(super) member: Member,
    /// Whether it votes in the configuration in force, also as an outgoing voter.
    pub(super) is_voter: bool,
    /// Whether a membership change is taking its vote away.
    is_outgoing: bool,
    /// Whether the configuration or its own reports name another incarnation with its ID.
    has_namesake: bool,
    /// Whether it has permission to shut down (HC11e).
    is_leaving: bool,
    /// The newest round that it has answered.
    answered: Round,
    /// P1: whether that round is of the last election timeout.
    answers: bool,
    /// The last entry that it has acknowledged.
    pub(super) stored: LogIndex,
    /// P1, P2: whether it has the entries of an election timeout ago.
    stores: bool,
    pub(super) applied: Option<LogIndex>,
    /// P4: whether it has applied all that any member had an election timeout ago.
    pub(super) executes: bool,
    /// Whether it has neither diverged nor lost entries (HC18).
    pub(super) is_trusted: bool,
    pub(super) space: Room,
    /// Whether long messages pass between it and this leader, as far as probes tell (HC27d).
    has_open_path: bool,
}

/// How well a member could lead. The fields are in the order of importance, and greater is better.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Fitness {
    is_present: bool,
    stores: bool,
    executes: bool,
    is_trusted: bool,
    space: Reverse<Room>,
}

/// The order of a leader's successors. Greater is better.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct SuccessorRank {
    fitness: Fitness,
    /// This is no part of the fitness, because the leader's end of the path may be at fault.
    has_open_path: bool,
    /// On an idle cluster, a follower that has just died differs from the others only in this.
    has_answered_lately: bool,
    stored: LogIndex,
    applied: Option<LogIndex>,
    answered: Round,
}

impl Peer {
    /// Whether it counts towards a majority that holds the entry at `through` (P1 to P3).
    pub(super) fn counts(&self, through: LogIndex) -> bool {
        self.is_voter
            && self.answers
            && self.stores
            && self.stored >= through
            && self.space == Room::Writes
    }

    pub(super) fn answers(&self) -> bool {
        self.answers
    }

    /// Whether it answers, keeps up with the log (P1, P2), and has applied the entry at `through`.
    pub(super) fn keeps_up(&self, through: LogIndex) -> bool {
        self.answers && self.stores && self.applied.unwrap_or_default() >= through
    }

    /// Whether an entry may name it as the replier. An entry names only an ID, so that must be unambiguous (HC3a).
    pub(super) fn may_reply(&self) -> bool {
        self.is_voter && !self.is_outgoing && !self.has_namesake && !self.is_leaving
    }

    /// Whether it is at work on the entries up to `index`.
    pub(super) fn will_apply(&self, index: LogIndex) -> bool {
        self.answers && self.stores && self.applied < Some(index)
    }

    pub(super) fn fitness(&self) -> Fitness {
        Fitness {
            is_present: self.answers && !self.is_leaving,
            stores: self.stores,
            executes: self.executes,
            is_trusted: self.is_trusted,
            space: Reverse(self.space),
        }
    }

    /// Its rank as the next leader, or `None` if it cannot lead. `newest` is the newest round that any follower has
    /// answered.
    pub(super) fn successor_rank(&self, newest: Round) -> Option<SuccessorRank> {
        assert!(self.answered <= newest, "a follower has answered after the newest answer");
        (self.is_voter && !self.is_outgoing).then(|| SuccessorRank {
            fitness: self.fitness(),
            has_open_path: self.has_open_path,
            has_answered_lately: self.answered.next() >= newest,
            stored: self.stored,
            applied: self.applied,
            answered: self.answered,
        })
    }
}

impl Replica {
    /// The record of this leader (P5).
    #[inline(always)]
    pub(super) fn own_peer(&self) -> Peer {
        let (newest, _) = self.core.newest_round();
        let (stored, applied) = (self.core.durable(), Some(self.dispatch.applied()));
        Peer { answers: true, ..self.peer(self.core.me(), newest, stored, applied) }
    }

    /// The records of the followers that this leader's messages reach.
    pub(super) fn followers(&self) -> impl Iterator<Item = Peer> {
        self.reachable().map(|progress| self.follower(progress))
    }

    fn reachable(&self) -> impl Iterator<Item = &Progress> {
        self.core.followers().iter().filter(|progress| progress.reachable())
    }

    #[inline(always)]
    fn follower(&self, progress: &Progress) -> Peer {
        let applied = self.ordering.repliers().applied(progress.member.id);
        self.peer(progress.member, progress.answered, progress.matched, applied)
    }

    /// The members whose records meet a condition, including this leader.
    pub(super) fn peers_that(&self, holds: impl Fn(&Peer) -> bool) -> NodeSet {
        let mut set = NodeSet::EMPTY;
        for progress in self.reachable() {
            if holds(&self.follower(progress)) {
                set = set.or(NodeSet::only(progress.member.id));
            }
        }
        if holds(&self.own_peer()) { set.or(NodeSet::only(self.core.me().id)) } else { set }
    }

    /// Whether a set of IDs includes this voter. While a member is replaced, its ID has two incarnations (HC3a). A leader
    /// then includes those that answer it, and a follower the newer one.
    pub(super) fn includes(&self, ids: NodeSet, voter: Member) -> bool {
        let configuration = self.core.configuration();
        let is_present = || match self.leads() {
            true => (self.followers().chain([self.own_peer()]))
                .any(|peer| peer.member == voter && peer.answers),
            false => configuration.voters.contains(&voter),
        };
        ids.contains(voter.id) && (configuration.incarnation_of(voter.id).is_some() || is_present())
    }

    /// Whether the voters that these IDs include are a majority.
    pub(super) fn is_majority(&self, ids: NodeSet) -> bool {
        self.core.is_quorum(|voter| self.includes(ids, voter))
    }

    /// Inlining leaves out the fields that a decision does not read.
    #[inline(always)]
    fn peer(
        &self,
        member: Member,
        answered: Round,
        stored: LogIndex,
        applied: Option<LogIndex>,
    ) -> Peer {
        let configuration = self.core.configuration();
        let required = self.monitor.required(self.core.term(), self.core.commit());
        let is_voter = configuration.is_voter(member);
        Peer {
            member,
            is_voter,
            is_outgoing: is_voter && !configuration.voters.contains(&member),
            has_namesake: configuration.incarnation_of(member.id) != Some(member)
                || self.ordering.repliers().is_of_another_life(member),
            is_leaving: self.membership.let_go() == Some(member),
            answered,
            answers: answered > required.round,
            stored,
            stores: stored >= required.stored,
            applied,
            executes: applied >= Some(required.applied) || Bug::EveryVoterCounts.is_planted(),
            is_trusted: self.membership.trusts(member.id),
            space: self.space_of(member.id),
            has_open_path: !self.monitor.is_path_blocked(member.id),
        }
    }

    /// The voters that this leader counts. They must also have its term's first entry, and the entry at `through`.
    pub(super) fn counted(&self, through: LogIndex) -> NodeSet {
        if Bug::EveryVoterCounts.is_planted() {
            return self.core.configuration().electorate();
        }
        let through = through.max(self.core.first_of_term().unwrap_or(LogIndex::ZERO));
        self.peers_that(|peer| peer.counts(through))
    }

    /// The members whose services keep up (P4).
    pub(super) fn executing(&self) -> NodeSet {
        self.peers_that(|peer| peer.executes)
    }

    /// The members that may be repliers. One that is not trusted replies only if no other can (HC18).
    #[cold]
    pub(super) fn find_repliers(&self) -> NodeSet {
        assert!(self.leads(), "only a leader has records of the other members");
        let trusted = self.peers_that(|peer| peer.may_reply() && peer.is_trusted);
        if trusted.is_empty() { self.peers_that(Peer::may_reply) } else { trusted }
    }
}

/// Whether a follower has answered one of the last rounds of this term.
pub(super) fn answered_recently(core: &Core, follower: &Progress) -> bool {
    follower.answered > Round::ZERO && is_recent(core, follower.answered)
}

/// Whether the term has just begun, and a follower's first answer may still be on its way.
pub(super) fn has_yet_to_answer(core: &Core, follower: &Progress) -> bool {
    follower.answered == Round::ZERO && is_recent(core, Round::ZERO)
}

fn is_recent(core: &Core, round: Round) -> bool {
    let (newest, _) = core.newest_round();
    round.to_wire() + RECENT_ROUNDS >= newest.to_wire()
}

#[cfg(test)]
mod tests {
    use raft_core::ids::{Incarnation, NodeId};

    use super::*;

    const NEWEST: Round = Round::from_wire(9);

    /// A voter without any fault, whose log ends at `index`.
    fn sound(index: u64) -> Peer {
        let index = LogIndex::from_wire(index);
        Peer {
            member: Member { id: NodeId::default(), incarnation: Incarnation::from_wire(1) },
            is_voter: true,
            is_outgoing: false,
            has_namesake: false,
            is_leaving: false,
            answered: NEWEST,
            answers: true,
            stored: index,
            stores: true,
            applied: Some(index),
            executes: true,
            is_trusted: true,
            space: Room::Writes,
            has_open_path: true,
        }
    }

    #[test]
    fn any_fault_outweighs_a_longer_log() {
        let worst_first = [
            Peer { is_outgoing: true, ..sound(20) },
            Peer { answers: false, ..sound(19) },
            Peer { is_leaving: true, ..sound(20) },
            Peer { stores: false, ..sound(18) },
            Peer { executes: false, ..sound(17) },
            Peer { is_trusted: false, ..sound(16) },
            Peer { space: Room::Elections, ..sound(15) },
            Peer { space: Room::Reads, ..sound(14) },
            Peer { has_open_path: false, ..sound(14) },
            Peer { answered: Round::from_wire(7), ..sound(13) },
            sound(11),
            Peer { applied: None, ..sound(12) },
            sound(12),
        ];
        let ranks = worst_first.map(|peer| peer.successor_rank(NEWEST));
        assert!(ranks.is_sorted_by(|worse, better| worse < better), "{ranks:#?}");
        assert_eq!(ranks[0], None);
    }
}
