//! Released inputs for the steady state in memory mode: one term, one configuration, and all followers keeping up.
//!
//! Each checks for that state, calls the general input, and returns its outputs as a result. No timer changes in that
//! state, so the general input does not read its time. New code uses the general inputs and [`Raft::set_volatile`].
//!
//! Invariants:
//! - S1. An input that returns `None` has changed nothing. The caller then uses the general input.
//! - S2. Otherwise, state and counters equal those after the general input, with each
//!   [`Output::Persist`](crate::output::Output) reported immediately.

use core::fmt::Debug;

use crate::Instant;
use crate::election::Role;
use crate::entry::{Command, Entry, Payload};
use crate::ids::{LogIndex, Member, NodeSet, Round, Seq, Term};
use crate::message::Append;
use crate::output::Output;
use crate::progress::Progress;
use crate::raft::Raft;
use crate::rounds::Leading;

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

/// The outputs of one input in the steady state.
#[derive(Default)]
struct Results {
    committed: Option<LogIndex>,
    reply_needs: Option<Seq>,
    append: Option<(NodeSet, Append)>,
}

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// [`Self::receive`] for a voter's acknowledgement that answers no new round.
    pub fn steady_ack(
        &mut self,
        from: Member,
        term: Term,
        index: LogIndex,
        round: Round,
    ) -> Option<Acknowledged> {
        let is_settled = self.leads_steadily() && self.leading.unison.is_over();
        if !is_settled || term != self.election.term || index > self.log.last() {
            return None;
        }
        let progress = self.leading.follower(from)?;
        if round > progress.answered || !progress.keeps_up() || !progress.votes {
            return None;
        }
        let is_news = self.receive_ack(Instant::ZERO, from, term, index, round).is_news;
        Some(Acknowledged { is_news, committed: self.take_results().committed })
    }

    /// [`Self::receive`] for an aggregator's [`Message::QuorumAck`](crate::message::Message). Returns the commit index
    /// if it rose.
    pub fn steady_quorum_ack(
        &mut self,
        epoch: LogIndex,
        term: Term,
        index: LogIndex,
        set: NodeSet,
    ) -> Option<Option<LogIndex>> {
        self.is_steady().then(|| {
            self.on_quorum_ack(epoch, term, index, set);
            self.take_results().committed
        })
    }

    /// [`Self::end_burst`], if all proposals of the burst go to all followers in one append. Outputs may follow.
    pub fn steady_send(&mut self) -> Option<(NodeSet, Append)> {
        let (next, last) = (self.disk.written().next(), self.log.last());
        if next > last || !self.leading.due || !self.leads_steadily() {
            return None;
        }
        if !self.all_take(next) || self.append_from(next).last_index() != last {
            return None;
        }
        self.end_burst(Instant::ZERO);
        let Results { committed, append, .. } = self.take_results();
        if let Some(index) = committed {
            self.outputs.push(Output::Committed(index));
        }
        append
    }

    /// Whether there are followers, and each can accept an append that begins at `next`.
    fn all_take(&self, next: LogIndex) -> bool {
        let Leading { unison, followers, .. } = &self.leading;
        if !unison.is_over() {
            return unison.next() == Some(next);
        }
        let takes = |one: &Progress| one.next == next && one.keeps_up() && one.room() > 0;
        !followers.is_empty() && followers.iter().all(takes)
    }

    /// [`Self::append`] for commands from the known leader that extend the log, in a round that was seen before.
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
        self.append(Instant::ZERO, from, *append, entries, None);
        let Results { committed, reply_needs, .. } = self.take_results();
        Some(Appended { needs: reply_needs, committed })
    }

    /// Drains the outputs, and reports each write as durable.
    fn take_results(&mut self) -> Results {
        let mut results = Results::default();
        while let Some(&output) = self.poll_output() {
            match output {
                Output::Persist { seq, .. } => self.persisted(Instant::ZERO, seq),
                Output::Committed(index) => results.committed = Some(index),
                Output::Send { needs, .. } => results.reply_needs = Some(needs),
                Output::Append { to, append, .. } => {
                    assert!(results.append.is_none(), "S2: one append serves all followers");
                    results.append = Some((to, append));
                }
                other => unreachable!("S2: {other:?} in the steady state"),
            }
        }
        results
    }

    /// Nothing waits to be done or to become durable, and the members do not change.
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
    fn leads_steadily(&self) -> bool {
        self.election.role == Role::Leader
            && self.leading.votes
            && self.leading.transfer.is_none()
            && self.commit.first_of_term().is_some_and(|first| first <= self.commit.index())
            && self.is_steady()
    }
}
