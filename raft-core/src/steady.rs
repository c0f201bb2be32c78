//! The fast path for the steady state in memory mode: one term, one configuration, and all followers keeping up.
//!
//! Four inputs have the same effect as their general counterparts in that state, but return their results instead of
//! queuing outputs. Entries are durable as soon as they are appended.
//!
//! Invariants:
//! - S1. An input that returns `None` has changed nothing. The caller then uses the general input.
//! - S2. Otherwise, state and counters equal those after the general input, with each
//!   [`Output::Persist`](crate::output::Output) reported immediately.

use core::fmt::Debug;

use planted::Plant;

use crate::election::Role;
use crate::entry::{Command, Entry, Payload};
use crate::ids::{LogIndex, Member, NodeSet, Round, Seq, Term};
use crate::message::Append;
use crate::raft::Raft;

/// What an acknowledgement has changed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Acknowledged {
    /// The follower holds more than was known.
    pub is_news: bool,
    /// The commit index, if it rose.
    pub committed: Option<LogIndex>,
}

/// What an append has changed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Appended {
    /// Set if the append requires a reply. The reply acknowledges the whole append, and this write must be durable
    /// first.
    pub needs: Option<Seq>,
    /// The commit index, if it rose.
    pub committed: Option<LogIndex>,
}

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// The fast path of [`Self::receive`] for a voter's acknowledgement that answers no new round.
    #[inline(always)]
    pub fn steady_ack(
        &mut self,
        from: Member,
        term: Term,
        index: LogIndex,
        round: Round,
    ) -> Option<Acknowledged> {
        let (last, commit, now_at) = (self.log.last(), self.commit.index(), self.leading.round);
        let is_settled = self.leads_steadily() && self.leading.unison.is_over();
        if !is_settled || term != self.election.term || index > last {
            return None;
        }
        let progress = self.leading.follower(from)?;
        if round > progress.answered || !progress.keeps_up() || !progress.votes {
            return None;
        }
        let is_news = progress.acknowledged(index, round, now_at);
        let is_owed =
            (progress.next <= last && progress.may_send()) || progress.lacks_news_of(commit);
        self.counters.acks_received += 1;
        let mut committed = None;
        if is_news && index > commit {
            let held = self.majority_of(|progress| progress.votes, true);
            self.commit.hear(if planted::is(Plant::Hc2Steady) { index } else { held });
            self.commit.verify(last);
            committed = self.commit.advance();
        }
        self.leading.due |= is_owed || committed.is_some();
        Some(Acknowledged { is_news, committed })
    }

    /// The fast path of [`Self::receive`] for an aggregator's [`Message::QuorumAck`](crate::message::Message). Returns
    /// the commit index if it rose.
    #[inline(always)]
    pub fn steady_quorum_ack(
        &mut self,
        epoch: LogIndex,
        term: Term,
        index: LogIndex,
        set: NodeSet,
    ) -> Option<Option<LogIndex>> {
        self.is_steady().then(|| {
            let committed =
                self.hear_quorum(epoch, term, index, set).then(|| self.commit.advance())?;
            self.leading.due |= committed.is_some();
            committed
        })
    }

    /// The fast path of [`Self::end_burst`], if all proposals of the burst go to all followers in one append. Outputs
    /// may follow.
    #[inline(always)]
    pub fn steady_send(&mut self) -> Option<(NodeSet, Append)> {
        let (next, last) = (self.disk.written().next(), self.log.last());
        let is_one_append = last.since(next) < self.config.append_entries_max.into();
        if next > last || !is_one_append || !self.leading.due || !self.leads_steadily() {
            return None;
        }
        let append = self.append_from(next);
        if append.last_index() != last {
            return None;
        }
        let unison = &mut self.leading.unison;
        let to = if unison.is_over() {
            self.send_to_each(&append)?
        } else {
            (unison.next() == Some(next)).then(|| unison.sent(&append))?
        };
        self.leading.due = false;
        self.count_append(to, &append);
        self.disk.write_at_once(last);
        self.count_own();
        Some((to, append))
    }

    /// To all followers, if it is what each of them takes next.
    #[inline(always)]
    fn send_to_each(&mut self, append: &Append) -> Option<NodeSet> {
        let (next, mut to) = (append.previous_index.next(), NodeSet::EMPTY);
        for progress in &self.leading.followers {
            if progress.next != next || !progress.keeps_up() || progress.room() == 0 {
                return None;
            }
            to.insert(progress.member.id);
        }
        for progress in &mut self.leading.followers {
            progress.sent(append.last_index(), append.commit, append.round);
        }
        (!to.is_empty()).then_some(to)
    }

    /// The fast path of [`Self::append`] for commands from the known leader that extend the log, in a round that was
    /// seen before.
    #[inline(always)]
    pub fn steady_append(
        &mut self,
        from: Member,
        append: &Append,
        entries: &[Entry<E>],
    ) -> Option<Appended> {
        let election = &self.election;
        let is_expected = election.role == Role::Follower
            && election.standing.named
            && (election.term, election.leader) == (append.term, Some(from))
            && self.commit.first_of_term() == Some(append.first_of_term)
            && append.round <= self.commit.round()
            && append.previous_index == self.log.last()
            && append.previous_term == self.log.last_term();
        let is_command = |entry: &Entry<E>| {
            entry.term == append.term && matches!(entry.payload, Payload::Command(_))
        };
        let fits = entries.len() == usize::from(append.count) && entries.len() <= self.log.room();
        if !is_expected || !fits || !self.is_steady() || !entries.iter().all(is_command) {
            return None;
        }
        self.log.extend(entries);
        let last = self.log.last();
        let needs = if entries.is_empty() { Seq::ZERO } else { self.disk.write_at_once(last) };
        self.commit.hear(append.commit);
        self.commit.verify(last);
        self.counters.acks_sent += u64::from(append.answer);
        Some(Appended { needs: append.answer.then_some(needs), committed: self.commit.advance() })
    }

    /// Nothing waits to be done or to become durable, and the members do not change.
    #[inline(always)]
    fn is_steady(&self) -> bool {
        let (members, commit) = (self.configurations.newest(), self.commit.index());
        self.outputs.is_empty()
            && !self.election.unsaved
            && self.disk.is_idle()
            && self.adopted.as_ref().is_none_or(|told| told.epoch <= commit)
            && members.epoch <= commit
            && !members.is_joint()
    }

    /// And this node leads, with a vote of its own and an entry of its term committed (L4).
    #[inline(always)]
    fn leads_steadily(&self) -> bool {
        self.election.role == Role::Leader
            && self.leading.votes
            && self.leading.transfer.is_none()
            && self.commit.first_of_term().is_some_and(|first| first <= self.commit.index())
            && self.is_steady()
    }
}
