//! The leader's timers: heartbeat rounds, check-quorum and leadership transfer (design HC9b).
//!
//! Invariants:
//! - T1. A leader steps down if, within its timeout, no majority replied to rounds opened in that period.
//! - T2. A leader accepts no commands during a transfer, until the transfer has failed for that timeout (faults.md R27).
//! - T3. That timeout is the maximum election timeout, or twice the time that the leader waited for its votes if that
//!   is longer. The wait is a round trip and a sync of a majority. It may also include a pause, so it has a cap.

use alloc::borrow::Cow;
use alloc::vec::Vec;
use core::fmt::Debug;
use core::time::Duration;

use planted::Plant;

use crate::Instant;
use crate::config::Config;
use crate::election::{Role, STRETCH_MAX};
use crate::entry::Command;
use crate::ids::{LogIndex, Member, NodeId, NodeSet, Round, Seq};
use crate::late_news::LateNews;
use crate::message::Message;
use crate::progress::Progress;
use crate::quorum;
use crate::raft::{Raft, TransferError};
use crate::unison::Unison;

/// State that only a leader has.
#[derive(Clone, Debug)]
pub(crate) struct Leading {
    /// The other members of the current configuration.
    pub(crate) followers: Vec<Progress>,
    /// What was sent to all of them at once.
    pub(crate) unison: Unison,
    /// The cached lowest match index of the reachable followers. `None` if an acknowledgement may have changed it.
    least: Option<LogIndex>,
    /// Whether this leader is a voter, and whether it is an outgoing voter.
    pub(crate) votes: bool,
    pub(crate) outgoing: bool,
    /// There is no other voter.
    pub(crate) alone: bool,
    /// The newest round opened.
    pub(crate) round: Round,
    /// Something waits to be sent.
    pub(crate) due: bool,
    pub(crate) late: Option<LateNews>,
    pub(crate) transfer: Option<Transfer>,
    heartbeat_at: Instant,
    /// T3.
    timeout: Duration,
    check_at: Instant,
    /// Answers count from this round on.
    pub(crate) check_from: Round,
}

/// A leadership transfer in progress.
#[derive(Clone, Debug)]
pub(crate) struct Transfer {
    pub(crate) to: Member,
    /// The round in which the target was told to campaign.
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
            timeout: Duration::ZERO,
            check_at: Instant::ZERO,
            check_from: Round::ZERO,
        }
    }

    pub(crate) fn start(&mut self, now: Instant, config: &Config, votes_took: Duration) {
        self.unison.reset(config.inflight_max);
        self.least = None;
        self.followers.clear();
        self.round = Round::ZERO.next();
        self.check_from = self.round;
        self.heartbeat_at = now + config.heartbeat_interval;
        let least = config.election_timeout_max;
        self.timeout = (2 * votes_took).clamp(least, least * STRETCH_MAX);
        self.check_at = now + self.timeout;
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

    /// Ends lockstep, so that each follower is tracked separately (U2).
    #[inline(always)]
    pub(crate) fn settle(&mut self) {
        self.unison.settle(&mut self.followers);
        self.least = None;
    }

    /// The lowest match index of the reachable followers. The greatest index if there are none.
    #[inline]
    pub(crate) fn least_matched(&mut self) -> LogIndex {
        *self.least.get_or_insert_with(|| {
            let mut least = LogIndex::from_wire(u64::MAX);
            for progress in &self.followers {
                if progress.matched < least && progress.reachable {
                    least = progress.matched;
                }
            }
            least
        })
    }

    /// The same for acknowledgements of `held` and more.
    pub(crate) fn settle_above(&mut self, held: LogIndex) {
        self.unison.settle_above(held, &mut self.followers);
        self.least = None;
    }

    /// The followers' progress as if each had been tracked separately.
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

    #[inline]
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

    /// Records that an aggregator notified `nodes` of this commit index. The leader need not repeat it until the next
    /// append.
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

    /// Makes the next [`Self::tick`] open a round, whose replies show where each log ends. Call it if appends sent
    /// through an aggregator may have been lost.
    pub fn ask_anew(&mut self, now: Instant) {
        self.leading.heartbeat_at = self.leading.heartbeat_at.min(now);
    }

    /// The newest round that this node opened as leader, and its time. A follower's first reply to it gives a
    /// round-trip sample.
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
        self.leading.check_at = now + self.leading.timeout;
        self.leading.check_from = self.leading.round.next();
        kept
    }

    /// Transfers leadership to `to`, which is told to campaign once it holds the whole log. Commands are refused
    /// meanwhile, for at most one election timeout.
    ///
    /// # Errors
    ///
    /// [`TransferError`].
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained.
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
        let until = now + self.leading.timeout;
        self.leading.transfer = Some(Transfer { to, ordered: None, until });
        self.leading.due = true;
        Ok(())
    }

    /// Tells the target to campaign once it holds the whole log. Repeats that in each round, because the message may be
    /// lost.
    #[cold]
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
