//! Read-only access to a node's state, for the caller and for monitoring.

use core::fmt::Debug;

use crate::Instant;
use crate::counters::Counters;
use crate::election::Role;
use crate::entry::{Command, Configuration, Entry};
use crate::ids::{LogIndex, Member, NodeId, Round, Seq, Term};
use crate::progress::Progress;
use crate::raft::Raft;

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// This node's ID and incarnation.
    #[must_use]
    pub const fn me(&self) -> Member {
        self.me
    }

    /// Its role in the current term.
    #[must_use]
    pub const fn role(&self) -> Role {
        self.election.role
    }

    /// Its term.
    #[must_use]
    pub const fn term(&self) -> Term {
        self.election.term
    }

    /// The member that it voted for in the current term.
    #[must_use]
    pub const fn vote(&self) -> Option<Member> {
        self.election.vote
    }

    /// The leader of the current term, if known.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.election.leader.map(|leader| leader.id)
    }

    /// The ID and incarnation of the current term's leader, if known.
    #[must_use]
    pub const fn leader_member(&self) -> Option<Member> {
        self.election.leader
    }

    /// Entries up to here are committed.
    #[must_use]
    pub const fn commit(&self) -> LogIndex {
        self.commit.index()
    }

    /// The write that must be durable before sending a message that depends on this node's log up to `index`. Zero if
    /// there is none.
    #[must_use]
    pub fn needs(&self, index: LogIndex) -> Seq {
        self.disk.needs_entries(index)
    }

    /// The highest commit index that the leader or an aggregator has reported in this term.
    ///
    /// It is an upper bound on [`Self::commit`], which lags while this log is not verified that far (HC2b). It is
    /// `None` until it covers the term's first index, because until then a new leader may not know of all committed
    /// entries. A node that has applied up to it has seen every entry that was committed at the time of the report.
    #[must_use]
    pub fn leader_commit(&self) -> Option<LogIndex> {
        self.commit.leader_commit()
    }

    /// A former name of [`Self::leader_commit`].
    #[doc(hidden)]
    #[must_use]
    pub fn word_of_commit(&self) -> Option<LogIndex> {
        self.leader_commit()
    }

    /// A former name of [`Self::leader_commit`].
    #[doc(hidden)]
    #[must_use]
    pub fn commit_notification(&self) -> Option<LogIndex> {
        self.leader_commit()
    }

    /// When this term's leader last opened a round. `None` before its first one, and after [`Self::suspect_leader`].
    #[must_use]
    pub const fn leader_heard_at(&self) -> Option<Instant> {
        self.election.heard
    }

    /// The newest round of this term's leader that this node has heard (HC9b).
    #[must_use]
    pub const fn heard_round(&self) -> Round {
        self.commit.round()
    }

    /// The log is known to equal that of the term's leader up to here (verified(term), HC1b, HC2b).
    #[must_use]
    pub fn verified(&self) -> LogIndex {
        if self.election.role == Role::Leader { self.log.last() } else { self.commit.verified() }
    }

    /// Entries up to here are on stable storage (HC1c).
    #[must_use]
    pub const fn durable(&self) -> LogIndex {
        self.disk.index()
    }

    /// Index of the newest entry; zero when there never was one.
    #[must_use]
    pub const fn last_index(&self) -> LogIndex {
        self.log.last()
    }

    /// Term of the newest entry.
    #[must_use]
    pub const fn last_term(&self) -> Term {
        self.log.last_term()
    }

    /// Index of the oldest entry kept; `last_index + 1` when there is none.
    #[must_use]
    pub const fn first_index(&self) -> LogIndex {
        self.log.base().next()
    }

    /// Index of the term's no-op, once this node knows it (HC2a).
    #[must_use]
    pub const fn first_of_term(&self) -> Option<LogIndex> {
        self.commit.first_of_term()
    }

    /// The entry at `index`, when it is held.
    #[must_use]
    pub fn entry(&self, index: LogIndex) -> Option<&Entry<E>> {
        self.log.get(index)
    }

    /// The retained entries from `from` to `to`, as two slices. The second is empty unless the ring wraps around. This
    /// is cheaper than calling [`Self::entry`] for each.
    #[must_use]
    pub fn entries(&self, from: LogIndex, to: LogIndex) -> (&[Entry<E>], &[Entry<E>]) {
        self.log.runs(from, to)
    }

    /// Consecutive entries from the one after `previous` on. They end with the log, or where its ring wraps around. The
    /// slice is empty only if the first entry is not retained.
    #[must_use]
    #[inline(always)]
    pub fn entries_after(&self, previous: LogIndex) -> &[Entry<E>] {
        self.log.run_after(previous)
    }

    /// Term of the entry at `index`: known from the one before the first held on.
    #[must_use]
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.log.term_at(index)
    }

    /// The number of free log slots, and how many of them are reserved and not available to commands.
    #[must_use]
    pub fn room(&self) -> (usize, usize) {
        (self.log.room(), self.config.log_reserve as usize)
    }

    /// The configuration in force: the newest in the log, committed or not.
    #[must_use]
    pub fn configuration(&self) -> &Configuration<C> {
        self.configurations.newest()
    }

    /// The configuration that governs the entry at `index`.
    #[must_use]
    pub fn configuration_at(&self, index: LogIndex) -> &Configuration<C> {
        self.configurations.at(index)
    }

    /// The configuration from which this node learned of its membership before its own log had it (HC11c).
    #[must_use]
    pub fn adopted(&self) -> Option<&Configuration<C>> {
        self.adopted.as_ref()
    }

    /// The configurations that govern retained entries, oldest first. The last one is in force.
    #[must_use]
    pub fn configurations(&self) -> &[Configuration<C>] {
        self.configurations.as_slice()
    }

    /// The newest committed configuration.
    #[must_use]
    pub fn committed_configuration(&self) -> &Configuration<C> {
        self.configurations.at(self.commit.index())
    }

    /// The match index of the follower `id`, or the durable index for the leader itself. `None` if this node is not the
    /// leader or no member has that ID.
    #[must_use]
    pub fn match_index(&self, id: NodeId) -> Option<LogIndex> {
        if self.election.role != Role::Leader {
            return None;
        }
        if id == self.me.id {
            return Some(self.disk.index());
        }
        let mut all = self.leading.followers.iter();
        all.find(|progress| progress.member.id == id && progress.reachable)
            .map(|found| found.matched)
    }

    /// How far every member of the configuration in force is known to hold this leader's log; zero when this node does
    /// not lead.
    #[must_use]
    pub fn held_by_all(&mut self) -> LogIndex {
        if self.election.role != Role::Leader {
            return LogIndex::ZERO;
        }
        self.leading.least_matched().min(self.disk.index())
    }

    /// What the leader knows of its followers; empty when this node does not lead.
    #[must_use]
    pub fn followers(&self) -> &[Progress] {
        &self.leading.followers
    }

    /// Whether a leadership transfer is in progress.
    #[must_use]
    pub const fn is_transferring(&self) -> bool {
        self.leading.transfer.is_some()
    }

    /// Whether this node votes: named as a voter, id and incarnation, by the configuration in force (HC11a).
    #[must_use]
    pub const fn is_voter(&self) -> bool {
        self.election.standing.voter
    }

    /// Whether this node answers candidates and leaders at all: named by the newest configuration, in the log,
    /// committed or adopted (HC11b).
    #[must_use]
    pub const fn is_named(&self) -> bool {
        self.election.standing.named
    }

    /// The event counters.
    #[must_use]
    pub const fn counters(&self) -> &Counters {
        &self.counters
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::ids::Incarnation;

    #[test]
    fn former_names_report_the_leaders_commit_index() {
        let me = Member { id: NodeId::new(0).unwrap(), incarnation: Incarnation::from_wire(1) };
        let mut raft = Raft::<u64, ()>::outside(me, Config::default(), (), Instant::ZERO);
        raft.commit.name_first_of_term(LogIndex::from_wire(5));
        for (reported, expected) in [(4, None), (8, Some(LogIndex::from_wire(8)))] {
            raft.commit.hear(LogIndex::from_wire(reported));
            assert_eq!(raft.word_of_commit(), expected);
            assert_eq!(raft.commit_notification(), expected);
        }
        assert_eq!(raft.commit(), LogIndex::ZERO, "this log is not verified that far");
    }
}
