//! The leader's log replication and commit rule (Raft, sections 5.3 and 5.4, and design HC2a).
//!
//! Invariants:
//! - L4. The leader commits by counting only from the first index of its term on (HC2a).
//! - L5. It counts itself only for what is durable, and only when it votes (HC1c).
//! - L6. Followers that need the same entries get one append, named as a set.

use core::fmt::Debug;
use core::hint::cold_path;

use planted::Plant;

use crate::Instant;
use crate::counters::Counters;
use crate::election::Role;
use crate::entry::{Command, Configuration, Entry, Payload};
use crate::ids::{LogIndex, Member, NodeSet, Round, Seq, Term};
use crate::message::{Append, Message};
use crate::output::Output;
use crate::progress::Progress;
use crate::quorum::majority_above;
use crate::raft::{ProposeError, Raft};
use crate::rounds::Leading;

/// What [`Raft::receive_ack`] has learned about the sender.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct AckEffect {
    /// Its [`Raft::match_index`] rose.
    pub is_news: bool,
    /// It answered a round for the first time, so it is alive (HC9b).
    pub answers_new_round: bool,
    /// The acknowledgement is valid in this leader's term. Its sender is a voter or learner, and no newer incarnation
    /// replaces it.
    pub is_current: bool,
}

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// A majority has voted for this node: it opens its term with a no-op (Raft, section 8).
    pub(crate) fn become_leader(&mut self, now: Instant) {
        self.counters.terms_led += 1;
        self.election.role = Role::Leader;
        self.election.leader = Some(self.me);
        self.election.votes.clear();
        let term = self.election.term;
        let first = self.log.push(Entry { term, payload: Payload::NoOp });
        self.commit.name_first_of_term(first);
        self.packing.note_other(first);
        self.election.terms_without_leader = 0;
        self.leading.start(now, &self.config, now.saturating_sub(self.election.timer_from));
        self.follow_configuration();
        self.outputs.push(Output::BecameLeader { term, first });
    }

    #[inline(always)]
    pub(crate) fn append_payload(
        &mut self,
        build: impl FnOnce() -> Payload<E>,
    ) -> Result<LogIndex, ProposeError> {
        self.room_for_proposals()?;
        self.leading.due = true;
        let (index, payload) = self.log.push_in_place(self.election.term);
        *payload = build();
        Ok(index)
    }

    /// Processes a [`Message::Ack`], like [`Self::receive`].
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained.
    #[inline(always)]
    pub fn receive_ack(
        &mut self,
        now: Instant,
        from: Member,
        term: Term,
        index: LogIndex,
        round: Round,
    ) -> AckEffect {
        self.assert_drained();
        if from.id == self.me.id {
            cold_path();
            self.counters.impossible += 1;
            return AckEffect::default();
        }
        if !self.is_answer(now, from, term) {
            self.save_vote();
            return AckEffect::default();
        }
        self.counters.acks_received = self.counters.acks_received.wrapping_add(1);
        let (last, commit, now_at) = (self.log.last(), self.commit.index(), self.leading.round);
        // A reply from another term of this leader can name a round that is not open yet.
        let of_round = round <= now_at || planted::is(Plant::R29);
        if index > last || !of_round {
            cold_path();
            self.counters.impossible += 1;
            return AckEffect::default();
        }
        let Some(progress) = self.leading.follower(from) else {
            cold_path();
            self.counters.stale += 1; // HC11a
            return AckEffect::default();
        };
        let answers_new_round = round > progress.answered;
        if answers_new_round {
            cold_path();
            progress.answered(round);
            self.counters.rounds_answered += 1;
        }
        let has_risen = progress.acknowledged(index, round, now_at);
        let effect = AckEffect {
            is_news: has_risen && progress.reachable,
            answers_new_round,
            is_current: progress.reachable && (progress.votes || !progress.outgoing),
        };
        let is_unblocked = progress.next <= last && progress.may_send();
        if is_unblocked || progress.lacks_news_of(commit) || self.leading.transfer.is_some() {
            self.leading.due = true;
        }
        if has_risen && index > commit {
            if planted::is(Plant::Hc2Steady) && self.commit.leader_commit().is_some() {
                self.commit.hear(index);
            }
            self.count_commit();
        }
        effect
    }

    pub(crate) fn on_reject(&mut self, now: Instant, from: Member, refusal: Message) {
        let Message::Reject { term, previous_index, hint, round } = refusal else {
            return;
        };
        if !self.is_answer(now, from, term) {
            return;
        }
        self.counters.rejects_received += 1;
        if previous_index > self.log.last() || round > self.leading.round {
            self.counters.impossible += 1;
            return;
        }
        let hint = self.newest_agreement(previous_index, hint);
        let Some(progress) = self.leading.follower(from) else {
            self.counters.stale += 1;
            return;
        };
        let first = round > progress.answered;
        progress.answered(round);
        if progress.refused(previous_index, hint, round) {
            self.leading.due = true;
        }
        self.counters.rounds_answered += u64::from(first);
    }

    /// Where a follower's log may match, after it rejected the entries after `previous` with `hint`. If it has an entry
    /// at `previous`, that entry is older than the leader's. Its log then has none of the leader's earlier entries of
    /// that term either.
    fn newest_agreement(&self, previous: LogIndex, hint: LogIndex) -> LogIndex {
        match self.log.term_at(previous) {
            Some(refused) if hint >= previous => {
                self.log.newest(previous.prev(), |term| term < refused)
            }
            _ => hint,
        }
    }

    /// Makes a leader treat the committed entries up to `index` as compacted: a follower that lacks one of them needs
    /// a snapshot. The log keeps them.
    pub fn set_replay_floor(&mut self, index: LogIndex) {
        self.replay_floor = index.min(self.commit());
    }

    /// The last entry that a follower can get only as part of a snapshot.
    #[must_use]
    #[inline]
    pub fn snapshot_floor(&self) -> LogIndex {
        self.log.base().max(self.replay_floor)
    }

    /// Resumes replication to a follower that needed a snapshot and reports having applied up to `index`. The leader
    /// probes the next entry, and counts nothing as replicated until the follower replies.
    pub fn resume(&mut self, member: Member, index: LogIndex) {
        let (base, last) = (self.snapshot_floor(), self.log.last());
        let Some(progress) = self.leading.follower(member) else { return };
        if progress.needs_snapshot && index >= base && index <= last {
            progress.resume(index.next());
            self.leading.due = true;
        }
    }

    /// Sends each voter that lacks `index` the first append that it has not acknowledged, once more. Nothing else
    /// changes, so to the follower this is like a duplicate. Returns how many appends that takes.
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained.
    pub fn retransmit(&mut self, index: LogIndex) -> u64 {
        self.assert_drained();
        self.leading.settle();
        let mut appends = 0;
        for at in 0..self.leading.followers.len() {
            let progress = &self.leading.followers[at];
            let next = if progress.keeps_up() { progress.matched.next() } else { progress.next };
            let counts = progress.reachable && (progress.votes || progress.outgoing);
            let is_in_log = next > self.snapshot_floor() && next <= self.disk.written();
            if counts && progress.matched < index && is_in_log {
                self.send_append(NodeSet::only(progress.member.id), self.append_from(next));
                appends += 1;
            }
        }
        appends
    }

    /// Records the match indexes that an aggregator reports for these follower incarnations. They do not count as
    /// replies to a round (HC9b).
    pub fn held(&mut self, heard: &[(Member, LogIndex)]) {
        let (last, now_at) = (self.log.last(), self.leading.round);
        let all = heard.len() >= self.leading.followers.len();
        let least = heard.iter().map(|one| one.1).min().filter(|_| all);
        self.leading.settle_above(least.unwrap_or(LogIndex::ZERO));
        let Leading { followers, due, .. } = &mut self.leading;
        let mut at = 0;
        for progress in followers {
            // Mostly in the same order.
            let places = (at..heard.len()).chain(0..at);
            let place = { places }.find(|&place| heard[place].0 == progress.member);
            let Some(place) = place.filter(|&place| heard[place].1 <= last) else { continue };
            at = place + 1;
            if planted::is(Plant::Hc9bRound) {
                progress.answered(now_at);
            }
            let round = progress.answered;
            progress.acknowledged(heard[place].1, round, now_at);
            *due |= progress.next <= last && progress.may_send();
        }
    }

    /// Whether a reply of `term` is meant for this leader. A later term makes it step down.
    #[inline(always)]
    fn is_answer(&mut self, now: Instant, from: Member, term: Term) -> bool {
        let leads = self.election.role == Role::Leader;
        if term == self.election.term && leads {
            return true;
        }
        cold_path();
        if term > self.election.term && self.configurations.newest().names(from) {
            self.become_follower(now, term, None);
            return false;
        }
        let answers = leads && planted::is(Plant::R29);
        self.counters.stale += u64::from(!answers);
        answers
    }

    /// More of the leader's own log is durable, which may complete a majority.
    #[inline(always)]
    pub(crate) fn count_own(&mut self) {
        let commit = self.commit.index();
        let mut followers = self.leading.followers.iter();
        if self.leading.alone || followers.any(|progress| progress.matched > commit) {
            self.count_commit();
        }
    }

    /// Commits what a majority holds.
    #[inline(never)]
    fn count_commit(&mut self) {
        let Configuration { voters, outgoing, .. } = self.configurations.newest();
        let mut held = self.majority_of(voters, |progress| progress.votes, self.leading.votes);
        if !outgoing.is_empty() {
            cold_path();
            let own = self.leading.outgoing;
            held = held.min(self.majority_of(outgoing, |progress| progress.outgoing, own));
        }
        if self.commit.first_of_term().is_some_and(|first| held >= first || planted::is(Plant::R3))
        {
            self.commit.hear(held); // L4
            self.commit.verify(self.log.last());
            self.advance_commit();
        }
    }

    /// The highest index that a majority of `half` of the configuration holds, or the commit index if that is higher.
    /// `is_in` says whether a follower belongs to that half, and `own` whether this leader does.
    #[inline(always)]
    fn majority_of(&self, half: &[Member], is_in: fn(&Progress) -> bool, own: bool) -> LogIndex {
        let counts = |one: &&Progress| {
            is_in(one) || (planted::is(Plant::R16) && !one.votes && !one.outgoing)
        };
        let others = self.leading.followers.iter().filter(counts).map(|one| one.matched);
        let own = own.then_some(self.disk.index()); // L5
        majority_above(self.commit.index(), half.len(), others.chain(own))
    }

    /// Sends pending entries to the followers that can accept them, and a commit notification to the others.
    #[inline(never)]
    pub(crate) fn send_all(&mut self) {
        self.leading.due = false;
        self.save_entries();
        if self.leading.unison.is_over() || !self.send_in_unison() {
            self.leading.settle();
            if !self.send_entries() {
                self.send_commit();
            }
        }
        if self.leading.transfer.is_some() {
            self.continue_transfer();
        }
    }

    /// Sends to all followers in lockstep. Returns whether everything was sent.
    #[inline(never)]
    fn send_in_unison(&mut self) -> bool {
        let last = self.log.last();
        while let Some(next) = self.leading.unison.next().filter(|&next| next <= last) {
            let append = self.append_from(next);
            let to = self.leading.unison.sent(&append);
            self.send_append(to, append);
        }
        self.leading.unison.knows(last.next(), self.commit.index())
    }

    /// Returns whether one append, with the commit index, went to all followers.
    #[inline(always)]
    fn send_entries(&mut self) -> bool {
        let (base, last) = (self.snapshot_floor(), self.log.last());
        let (commit, round) = (self.commit.index(), self.leading.round);
        let (mut to_all, mut wants_more) = (false, true);
        while core::mem::take(&mut wants_more) {
            // The append begins where the first follower that can accept entries needs it.
            let (mut previous, mut count) = (LogIndex::ZERO, 0);
            let (mut to, mut left_out) = (NodeSet::EMPTY, false);
            for progress in &mut self.leading.followers {
                progress.needs_snapshot = progress.next <= base;
                if progress.next > last || !progress.may_send() {
                    left_out = true;
                    continue;
                }
                if count == 0 {
                    previous = progress.next.prev();
                    count = self.packing.count_from(&self.log, progress.next);
                } else if progress.next.prev() != previous {
                    cold_path();
                    (left_out, wants_more) = (true, true);
                    continue;
                }
                progress.sent(previous.plus(count.into()), commit, round);
                to.insert(progress.member.id);
                wants_more |= progress.next <= last && progress.may_send();
            }
            if count > 0 {
                to_all |= !left_out;
                self.send_append(to, self.append_after(previous, count, true));
            }
        }
        to_all
    }

    /// Queues an append with entries.
    #[inline(always)]
    fn send_append(&mut self, to: NodeSet, append: Append) {
        let copies = u64::from(to.len());
        let Counters { appends_sent, entries_sent, .. } = &mut self.counters;
        *appends_sent = appends_sent.wrapping_add(copies);
        *entries_sent = entries_sent.wrapping_add(copies * u64::from(append.count));
        self.outputs.push(Output::Append { to, append, needs: Seq::ZERO });
    }

    /// The append that begins at `next`, which is in the log. It is as long as the limits allow (L6).
    #[inline(always)]
    pub(crate) fn append_from(&self, next: LogIndex) -> Append {
        self.append_after(next.prev(), self.packing.count_from(&self.log, next), true)
    }

    /// An append of `count` entries that follow `previous`, which this log knows.
    #[inline(always)]
    pub fn append_after(&self, previous: LogIndex, count: u16, answer: bool) -> Append {
        Append {
            epoch: self.configurations.epoch_at(previous.plus(count.into())),
            term: self.election.term,
            previous_index: previous,
            previous_term: self.log.term_at(previous).unwrap_or(Term::ZERO),
            first_of_term: self.commit.first_of_term().unwrap_or(LogIndex::ZERO),
            commit: self.commit.index(),
            round: self.leading.round,
            count,
            answer,
        }
    }

    /// Sends a commit notification to the followers that got no entries, so that they need not wait for a heartbeat.
    #[inline(never)]
    fn send_commit(&mut self) {
        let commit = self.commit.index();
        let mut to = NodeSet::EMPTY;
        for progress in &mut self.leading.followers {
            let can_wait =
                self.leading.late.is_some_and(|late| late.covers(progress.commit_sent, commit));
            if progress.lacks_news_of(commit) && !can_wait {
                progress.commit_sent = commit;
                to.insert(progress.member.id);
            }
        }
        if !to.is_empty() {
            let append = self.append_after(commit, 0, false);
            self.counters.commit_only_sent += u64::from(to.len());
            self.outputs.push(Output::Append { to, append, needs: Seq::ZERO });
        }
    }

    /// Opens a round with an empty append to every follower. The reply confirms all that was sent, or says where to
    /// resume.
    pub(crate) fn send_heartbeats(&mut self) {
        self.leading.settle();
        let base = self.snapshot_floor();
        let mut served = NodeSet::EMPTY;
        for at in 0..self.leading.followers.len() {
            let first = &self.leading.followers[at];
            if served.contains(first.member.id) || !first.reachable {
                continue;
            }
            let previous = heartbeat_previous(first, base);
            let append = self.append_after(previous, 0, true);
            let mut to = NodeSet::EMPTY;
            for progress in &mut self.leading.followers[at..] {
                if heartbeat_previous(progress, base) == previous && progress.reachable {
                    progress.commit_sent = progress.commit_sent.max(append.commit);
                    to.insert(progress.member.id);
                }
            }
            served = served.or(to);
            self.counters.heartbeats_sent += u64::from(to.len());
            self.outputs.push(Output::Append { to, append, needs: Seq::ZERO });
        }
    }
}

/// What a heartbeat to this follower follows: the entry before the next one to be sent, or the oldest one known.
fn heartbeat_previous(progress: &Progress, base: LogIndex) -> LogIndex {
    progress.next.prev().max(base)
}

#[cfg(test)]
mod tests;
