//! Read rounds, which give a batch of reads their index in one round trip (design HC28a, HC28b).
//!
//! The node that has the reads asks the leader and a majority itself. The leader's reply names an index that covers
//! everything committed up to its term. The majority's replies show that no later term had a leader when the round
//! began. The leader keeps no state for that.
//!
//! Invariants:
//! - Q1. A round confirms only reads that were queued before its first query was sent.
//! - Q2. A reply counts only for the round whose number it repeats. Numbers start at a random value in each process,
//!   because a node with a disk keeps its incarnation and term. A repeated query keeps its number and its reads.
//! - Q3. Only replies of this node's current term count, for the incarnation that sent them.
//! - Q4. The majority is one of the leader's newest configuration. This node has verified that entry.
//! - Q5. Times decide only when a query is repeated.

use core::hash::BuildHasher as _;
use core::time::Duration;

use foldhash::quality::FixedState;
use planted::Bug;
use r2p2::Instant;
use raft_core::ids::{Incarnation, LogIndex, Member, NodeId, NodeSet, Seq, Term};

use crate::replica::{Replica, Settings};
use crate::wire::{Head, Notice, READS, ReadReply};

/// A query is repeated after twice the duration of the last round, and then at doubling intervals, within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(32);

/// The round in progress.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(in crate::replica) struct Round {
    term: Term,
    /// How many reads it confirms. They follow the confirmed ones in the queue.
    reads: usize,
    /// The nodes that have replied, and their incarnations.
    replied: NodeSet,
    incarnations: [Incarnation; NodeId::MAX_NODES as usize],
    /// Set once the leader has replied.
    leader: Option<Confirmation>,
}

/// The leader's part of a round (HC28b).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
struct Confirmation {
    epoch: LogIndex,
    /// It covers every entry that any node has committed up to the leader's term.
    index: LogIndex,
    /// The leader's log time, if the service has timers. Otherwise 0.
    log_time_us: u64,
}

/// The state of this node's rounds.
#[derive(Clone, Debug)]
pub(super) struct Rounds {
    /// The number of the newest round.
    number: u64,
    current: Option<Round>,
    /// The nodes whose replies completed the last round. They are asked first.
    quickest: NodeSet,
    began: Instant,
    pause: Duration,
    repeat_at: Instant,
}

/// The protocol state of [`Rounds`].
pub(in crate::replica) type RoundsState = (u64, Option<Round>, NodeSet);

impl Rounds {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            number: FixedState::with_seed(settings.seed).hash_one(settings.me), // Q2
            current: None,
            quickest: NodeSet::EMPTY,
            began: Instant::ZERO,
            pause: PAUSE_MIN,
            repeat_at: Instant::ZERO,
        }
    }

    pub(super) fn protocol_state(&self) -> RoundsState {
        (self.number, self.current, self.quickest)
    }

    /// About the duration of the last round, and at least half a millisecond.
    pub(super) fn round_trip(&self) -> Duration {
        self.pause / 2
    }

    pub(super) fn deadline(&self) -> Instant {
        if self.current.is_some() { self.repeat_at } else { Instant::MAX }
    }

    /// The oldest unconfirmed read has left the queue. A round ends with its last read.
    pub(super) fn forget_read(&mut self) {
        self.current.iter_mut().for_each(|round| round.reads -= 1);
        self.current.take_if(|round| round.reads == 0);
    }
}

impl Replica {
    /// Whether the leader and a majority run a release that answers queries, as far as this node knows (HC14).
    pub(super) fn can_begin_rounds(&self) -> bool {
        let able = self.membership.that_understand(READS, self.core.configuration().everybody());
        let is_able = |id| id == self.settings.me || able.contains(id);
        self.core.leader().is_none_or(is_able) && self.core.is_quorum(|voter| is_able(voter.id))
    }

    /// Ends, repeats or begins a round.
    pub(super) fn advance_rounds(&mut self, now: Instant) {
        let term = self.core.term();
        self.reads.rounds.current.take_if(|round| round.term != term); // Q3
        self.try_to_end_round(now);
        let rounds = &mut self.reads.rounds;
        if rounds.current.is_some() {
            if rounds.repeat_at <= now {
                rounds.pause = (2 * rounds.pause).min(PAUSE_MAX);
                self.reads.counters.read_rounds_repeated += 1;
                self.send_read_query(now, self.core.configuration().electorate());
            }
            return;
        }
        let reads = self.reads.queue.len() - self.reads.confirmed;
        // A leader has no index to give before it has committed an entry of its term.
        if reads == 0 || (self.core.leader_commit().is_none() && !Bug::ReadAtNewLeader.is_planted())
        {
            return;
        }
        (rounds.number, rounds.began) = (rounds.number.wrapping_add(1), now);
        rounds.current = Some(Round { term, reads, ..Round::default() }); // Q1
        self.reads.counters.read_rounds += 1;
        let (quickest, me, leader) = (rounds.quickest, self.settings.me, self.core.leader());
        let is_asked = |id| quickest.contains(id) || id == me || Some(id) == leader;
        let are_enough = self.core.is_quorum(|voter| is_asked(voter.id));
        let voters = self.core.configuration().electorate();
        self.send_read_query(now, if are_enough { quickest.and(voters) } else { voters });
        // A single voter needs no reply.
        self.try_to_end_round(now);
    }

    /// Sends the current round's query to these voters and to the leader.
    fn send_read_query(&mut self, now: Instant, mut to: NodeSet) {
        self.core.leader().into_iter().for_each(|leader| to.insert(leader));
        to.remove(self.settings.me);
        let rounds = &mut self.reads.rounds;
        rounds.repeat_at = now + rounds.pause;
        let query = Notice::ReadQuery(rounds.number);
        self.send_about_reads(now, self.membership.that_understand(READS, to), query);
    }

    /// Every release that knows these messages also knows the faster MAC.
    pub(super) fn send_about_reads(&mut self, now: Instant, to: NodeSet, notice: Notice) {
        if !to.is_empty() {
            if self.leads() {
                // The end of the burst needs the same log time.
                self.note_own_time(now);
            }
            let head = self.head(now);
            let len = self.keys.fast().notice(self.outbox.next_message(), &head, notice);
            self.outbox.written_to_nodes(to, len, Seq::ZERO);
        }
    }

    /// This node's confirmation, if it leads.
    fn read_index(&self, now: Instant) -> Option<Confirmation> {
        let core = &self.core;
        let has_committed = core.leader_commit().is_some() || Bug::ReadAtNewLeader.is_planted();
        // An aggregator may tell the followers of a commit before the leader hears of it.
        let counts_alone =
            self.settings.aggregators.is_empty() || Bug::ReadIgnoresAggregator.is_planted();
        let index = if counts_alone { core.commit() } else { core.last_index() };
        (self.leads() && has_committed && self.is_date_committed()).then(|| Confirmation {
            epoch: core.configuration().epoch,
            index,
            log_time_us: if self.machine.exists() { self.log_time_us(now) } else { 0 },
        })
    }

    /// Answers a query. The reply waits for no disk: a vote is durable before it counts, so the term of a voter that
    /// has elected a later leader never falls below that leader's.
    pub(in crate::replica) fn on_read_query(&mut self, now: Instant, from: NodeId, number: u64) {
        let mut reply = ReadReply { number, term: self.core.term(), ..ReadReply::default() };
        if let Some(Confirmation { epoch, index, .. }) = self.read_index(now) {
            (reply.epoch, reply.index, reply.commit) = (epoch, index, self.core.commit());
        }
        self.reads.counters.read_queries_answered += 1;
        self.reads.traffic = self.reads.traffic.wrapping_add(1);
        self.send_about_reads(now, NodeSet::only(from), Notice::ReadReply(reply));
    }

    /// Counts a reply for the current round (Q2, Q3). A late one is ignored.
    pub(in crate::replica) fn on_read_reply(
        &mut self,
        now: Instant,
        head: &Head,
        reply: ReadReply,
    ) {
        let from = head.sender;
        let log_time_us = if self.machine.exists() { head.log_time_us } else { 0 };
        let rounds = &mut self.reads.rounds;
        let is_current = reply.number == rounds.number || Bug::ReadTakesOldReply.is_planted();
        let Some(round) = rounds.current.as_mut().filter(|it| is_current && it.term == reply.term)
        else {
            return;
        };
        round.replied.insert(from.id);
        round.incarnations[from.id.place()] = from.incarnation;
        if reply.index > LogIndex::ZERO {
            round.leader =
                Some(Confirmation { epoch: reply.epoch, index: reply.index, log_time_us });
        }
        self.try_to_end_round(now);
        // The leader may have deferred this commit notification (HC4b).
        if reply.commit > self.core.commit() {
            self.core.hear_commit(from, reply.term, reply.commit);
            self.drain_core(now, now);
        }
    }

    /// Gives the round's reads their index, if the leader and a majority have replied (Q3, Q4).
    fn try_to_end_round(&mut self, now: Instant) {
        let core = &self.core;
        let Some(round) = self.reads.rounds.current.as_ref().filter(|it| it.term == core.term())
        else {
            return;
        };
        let Some(confirmation) = round.leader.or_else(|| self.read_index(now)) else { return };
        let Confirmation { epoch, index, log_time_us } = confirmation;
        let has_replied = |voter: Member| {
            voter == core.me()
                || (round.replied.contains(voter.id)
                    && round.incarnations[voter.id.place()] == voter.incarnation)
        };
        let has_configuration = epoch == core.configuration().epoch && epoch <= core.verified();
        let has_majority = core.is_quorum(has_replied) || Bug::ReadWithoutMajority.is_planted();
        if !has_configuration || !has_majority {
            return;
        }
        let (replied, count, reads) = (round.replied, round.reads, &mut self.reads);
        let all = Bug::ReadJoinsRound.is_planted();
        let end = if all { reads.queue.len() } else { reads.confirmed + count };
        for read in reads.queue.range_mut(reads.confirmed..end) {
            (read.index, read.confirmed_us) = (index, log_time_us);
        }
        reads.confirmed = end;
        let rounds = &mut reads.rounds;
        (rounds.current, rounds.quickest) = (None, replied);
        rounds.pause = (2 * now.saturating_sub(rounds.began)).clamp(PAUSE_MIN, PAUSE_MAX);
    }
}
