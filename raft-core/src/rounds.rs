//! A leader's time: rounds, check-quorum, handing over (design HC9b).
//!
//! Invariants:
//! - T1. A leader that no majority answered, in the longest election timeout, in rounds opened within it, leads no more.
//! - T2. While it hands over, and until that has failed for an election timeout, it takes no commands (faults.md R27).

use alloc::borrow::Cow;
use alloc::vec::Vec;
use core::fmt::Debug;

use planted::Plant;

use crate::Instant;
use crate::config::Config;
use crate::election::Role;
use crate::entry::Command;
use crate::ids::{LogIndex, Member, NodeId, NodeSet, Round, Seq};
use crate::late_news::LateNews;
use crate::message::Message;
use crate::progress::Progress;
use crate::quorum;
use crate::raft::{Raft, TransferError};
use crate::unison::Unison;

/// What only a leader has.
#[derive(Clone, Debug)]
pub(crate) struct Leading {
    /// Everybody else whom the configuration in force names.
    pub(crate) followers: Vec<Progress>,
    /// What was sent to all of them at once.
    pub(crate) unison: Unison,
    /// What all who can be reached hold; none: somebody may have acknowledged more since.
    least: Option<Option<LogIndex>>,
    /// Whether this leader votes, and whether it is one of those that a change leaves behind.
    pub(crate) votes: bool,
    pub(crate) outgoing: bool,
    /// Nobody else votes.
    pub(crate) alone: bool,
    /// The newest round opened.
    pub(crate) round: Round,
    /// Something waits to be sent.
    pub(crate) due: bool,
    pub(crate) late: Option<LateNews>,
    pub(crate) transfer: Option<Transfer>,
    heartbeat_at: Instant,
    check_at: Instant,
    /// Answers count from this round on.
    pub(crate) check_from: Round,
}

/// Leadership on its way to another node.
#[derive(Clone, Debug)]
pub(crate) struct Transfer {
    pub(crate) to: Member,
    /// The order has left, in this round.
    pub(crate) ordered: Option<Round>,
    until: Instant,
}

impl Leading {
    pub(crate) fn new() -> Self {
        Self {
            followers: Vec::with_capacity(2 * quorum::VOTERS_MAX),
            unison: Unison::default(),
            least: None,
            votes: false,
            outgoing: false,
            alone: false,
            round: Round::ZERO,
            due: false,
            late: None,
            transfer: None,
            heartbeat_at: Instant::ZERO,
            check_at: Instant::ZERO,
            check_from: Round::ZERO,
        }
    }

    pub(crate) fn start(&mut self, now: Instant, config: &Config) {
        self.unison.reset(config.inflight_max);
        self.least = None;
        self.followers.clear();
        self.round = Round::ZERO.next();
        self.check_from = self.round;
        self.heartbeat_at = now + config.heartbeat_interval;
        self.check_at = now + config.election_timeout_max;
        self.transfer = None;
        self.late = None;
        self.due = true;
    }

    pub(crate) fn stop(&mut self) {
        self.unison.reset(0);
        self.least = None;
        self.followers.clear();
        self.transfer = None;
        self.late = None;
        self.due = false;
    }

    /// Each follower is looked at alone from now on (U2).
    pub(crate) fn settle(&mut self) {
        self.unison.settle(&mut self.followers);
        self.least = None;
    }

    /// The lowest match index of those who can be reached; none when there is nobody.
    pub(crate) fn least_matched(&mut self) -> Option<LogIndex> {
        let reachable = self.followers.iter().filter(|progress| progress.reachable);
        *self.least.get_or_insert_with(|| reachable.map(|progress| progress.matched).min())
    }

    /// The same for acknowledgements of `held` and more.
    pub(crate) fn settle_above(&mut self, held: LogIndex) {
        self.unison.settle_above(held, &mut self.followers);
        self.least = None;
    }

    /// The followers as they were if each had been looked at alone.
    pub(crate) fn settled(&self) -> Cow<'_, [Progress]> {
        if self.unison.is_over() {
            return Cow::Borrowed(&self.followers);
        }
        let mut followers = self.followers.clone();
        self.unison.clone().settle(&mut followers);
        Cow::Owned(followers)
    }

    #[inline(always)]
    pub(crate) fn follower(&mut self, member: Member) -> Option<&mut Progress> {
        self.settle();
        if planted::is(Plant::R19) {
            let of_it = |one: &&mut Progress| one.member.id == member.id;
            return self.followers.iter_mut().filter(of_it).max_by_key(|one| one.votes);
        }
        self.followers.iter_mut().find(|progress| progress.member == member)
    }

    pub(crate) fn deadline(&self) -> Instant {
        let next = self.heartbeat_at.min(self.check_at);
        let next = self.late.map_or(next, |late| next.min(late.by));
        self.transfer.as_ref().map_or(next, |transfer| next.min(transfer.until))
    }
}

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    pub(crate) fn on_leader_time(&mut self, now: Instant) {
        if self.leading.transfer.as_ref().is_some_and(|transfer| now >= transfer.until) {
            self.leading.transfer = None; // T2
        }
        self.leading.due |= self.leading.late.take_if(|late| now >= late.by).is_some(); // N1
        if now >= self.leading.check_at && !self.keeps_quorum(now) {
            self.counters.quorums_lost += 1;
            self.become_follower(now, self.election.term, None);
            return;
        }
        if now >= self.leading.heartbeat_at {
            self.leading.heartbeat_at = now + self.config.heartbeat_interval;
            self.leading.round = self.leading.round.next();
            self.send_heartbeats();
            self.leading.due = true;
        }
    }

    /// An aggregator told these of this commit index: the leader need not, until the next append.
    pub fn heard_by(&mut self, nodes: NodeSet, commit: LogIndex) {
        let Leading { unison, followers, .. } = &mut self.leading;
        if unison.heard_by(nodes, commit) {
            return;
        }
        unison.settle(followers);
        let mut all = true;
        for progress in &mut *followers {
            if nodes.contains(progress.member.id) {
                progress.commit_sent = progress.commit_sent.max(commit);
            } else {
                all = false;
            }
        }
        if all {
            unison.begin(followers, commit);
        }
    }

    /// What went through an aggregator may be lost: the next [`Self::tick`] opens a round, whose answers say where each log ends.
    pub fn ask_anew(&mut self, now: Instant) {
        self.leading.heartbeat_at = self.leading.heartbeat_at.min(now);
    }

    /// The newest round that this node opened as leader, and when: the first answer to it tells a follower's round trip.
    #[must_use]
    pub fn newest_round(&self) -> (Round, Instant) {
        let opened = self.leading.heartbeat_at.saturating_sub(self.config.heartbeat_interval);
        (self.leading.round, opened)
    }

    /// T1; opens the next period.
    fn keeps_quorum(&mut self, now: Instant) -> bool {
        let (me, from) = (self.me, self.leading.check_from);
        let followers = &self.leading.followers;
        let answered = |member| {
            let mut all = followers.iter();
            all.any(|progress| progress.member == member && progress.answered >= from)
        };
        let kept =
            quorum::agrees(self.configurations.newest(), |member| member == me || answered(member));
        self.leading.check_at = now + self.config.election_timeout_max;
        self.leading.check_from = self.leading.round.next();
        kept
    }

    /// Hands leadership over to `to`: once it holds the whole log it is told to stand. Commands are refused meanwhile, for
    /// an election timeout at most.
    ///
    /// # Errors
    ///
    /// [`TransferError`].
    ///
    /// # Panics
    ///
    /// When outputs of the input before are left.
    pub fn transfer(&mut self, now: Instant, to: NodeId) -> Result<(), TransferError> {
        self.assert_drained();
        if self.election.role != Role::Leader {
            return Err(TransferError::NotLeader);
        }
        if self.leading.transfer.is_some() {
            return Err(TransferError::Transferring);
        }
        let mut all = self.leading.followers.iter();
        let target = all.find(|one| one.member.id == to && one.reachable && one.votes);
        let to = target.ok_or(TransferError::NotAVoter)?.member;
        let until = now + self.config.election_timeout_max;
        self.leading.transfer = Some(Transfer { to, ordered: None, until });
        self.leading.due = true;
        Ok(())
    }

    /// Tells the successor to stand, once it holds everything; again in each round, since the order may be lost.
    pub(crate) fn continue_transfer(&mut self) {
        let (last, round) = (self.log.last(), self.leading.round);
        let Some(Transfer { to, ordered, .. }) = &mut self.leading.transfer else {
            return;
        };
        let to = *to;
        let holds = |progress: &Progress| progress.member == to && progress.matched == last;
        if *ordered != Some(round) && self.leading.followers.iter().any(holds) {
            *ordered = Some(round);
            self.send(to.id, Message::TimeoutNow { term: self.election.term }, Seq::ZERO);
        }
    }
}
