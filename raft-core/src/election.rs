//! Leader election: terms, votes and timeouts (Raft, section 5.2). Pre-vote and check-quorum follow Ongaro's thesis,
//! 9.6 and 6.2.
//!
//! Invariants:
//! - I1. The term never decreases.
//! - I2. A node votes for at most one member per term, even across restarts. Its vote is durable before the reply is
//!   sent.
//! - I3. A node leads a term only with the votes of a majority, or of both majorities during a membership change. Only
//!   the incarnations in the current configuration count (HC11a).
//! - I4. A pre-vote changes no node's term, vote or timer.
//! - I5. The timer restarts when the term's leader opens a round (HC9b), and when this node votes (Raft, 5.2). A node
//!   that has heard from a leader within the minimum election timeout grants no vote, unless that leader is
//!   transferring leadership or is reported dead (`succession.rs`).
//! - I6. The timer stands still while this node writes a term or a vote. A node that has voted then waits twice as long
//!   as that write took, in addition to its timeout, because the other voters have to write their votes too.
//! - I7. That timeout doubles with each term without a leader, from the third one on. One split vote is no evidence
//!   that the timeout is too short.
//!
//! I2 and I3 give *Election Safety* (Raft, figure 3).

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::fmt::Debug;
use core::time::Duration;

use crate::Instant;
use crate::entry::Command;
use crate::ids::{Member, Seq, Term};
use crate::message::Message;
use crate::output::Output;
use crate::quorum;
use crate::raft::Raft;
use crate::succession::Rank;
use planted::{Bug, Plant};

/// I7: the terms without a leader that have the configured timeout.
const TERMS_BEFORE_BACKOFF: u32 = 2;

/// I6, I7: the greatest factor by which a measurement or the backoff may exceed the configured timeout. It bounds the
/// time to recover from a fault that has ended.
pub(crate) const STRETCH_MAX: u32 = 16;

/// A node's role in its current term.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Role {
    /// Accepts entries from a leader, or waits for one.
    #[default]
    Follower,
    /// Runs a pre-vote to find out whether it would be elected.
    PreCandidate,
    /// Requests votes.
    Candidate,
    /// Appends and replicates entries.
    Leader,
}

/// Term, vote, role and their timer.
#[derive(Clone, Debug)]
pub(crate) struct Election {
    pub(crate) term: Term,
    pub(crate) vote: Option<Member>,
    pub(crate) role: Role,
    pub(crate) leader: Option<Member>,
    /// The members that granted the current vote or pre-vote.
    pub(crate) votes: Vec<Member>,
    pub(crate) standing: Standing,
    /// Set by the layer above: never take part.
    pub(crate) silent: bool,
    /// Set by the layer above: wait twice as long (HC12).
    pub(crate) delayed: bool,
    /// Set by the layer above: a delayed timer does not expire before this time (HC27e).
    pub(crate) postponed_until: Instant,
    /// Term or vote changed and has not been submitted to storage yet.
    pub(crate) unsaved: bool,
    /// The best candidate known, after a hint that the leader is dead.
    pub(crate) successor: Option<Rank>,
    /// When the leader of this term last opened a round.
    pub(crate) heard: Option<Instant>,
    pub(crate) timer_from: Instant,
    timeout: Duration,
    /// I6: since when a write of term and vote has been pending.
    saving_since: Option<Instant>,
    /// I7: the terms that have begun since this node last knew a leader.
    pub(crate) terms_without_leader: u32,
    random: u64,
}

/// This node's membership status.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Standing {
    /// It is a voter in the current configuration.
    pub(crate) voter: bool,
    /// It may campaign: it is a voter in the current configuration, or in the previous one if that is not known to be
    /// replaced. A departing node may be the only one that holds the entry that removes it (Ongaro's thesis, 4.2.2).
    pub(crate) stands: bool,
    /// It is a member of one of these configurations, of the newest committed one, or of an adopted one.
    pub(crate) named: bool,
}

impl Election {
    pub(crate) fn new(term: Term, vote: Option<Member>, seed: u64, now: Instant) -> Self {
        Self {
            term,
            vote,
            role: Role::Follower,
            leader: None,
            votes: Vec::with_capacity(2 * quorum::VOTERS_MAX),
            standing: Standing::default(),
            silent: false,
            delayed: false,
            postponed_until: Instant::ZERO,
            unsaved: false,
            successor: None,
            heard: None,
            timer_from: now,
            timeout: Duration::ZERO,
            saving_since: None,
            terms_without_leader: 0,
            random: seed,
        }
    }

    /// Notes a change of term or vote, which has to be written.
    fn note_unsaved(&mut self, now: Instant) {
        self.unsaved = true;
        self.saving_since.get_or_insert(now);
    }

    /// Uniform below `span`.
    fn random_below(&mut self, span: Duration) -> Duration {
        let mixed = hovercraft_splitmix::next(&mut self.random);
        let span = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX).max(1);
        Duration::from_nanos(mixed % span)
    }
}

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    pub(crate) fn on_request_vote(&mut self, now: Instant, from: Member, question: Message) {
        let Message::RequestVote { term, pre, transfer, last_index, last_term } = question else {
            return;
        };
        // HC11b. A learner replies too. The candidate's configuration, which may be newer, decides whether the vote
        // counts (HC11a). A voter that does not know of its promotion yet may hold the deciding vote.
        if !self.election.standing.named {
            self.counters.stale += 1;
            return;
        }
        self.counters.stale += u64::from(term < self.election.term);
        let sticky = !transfer && self.hears_a_leader(now); // I5
        if sticky && term > self.election.term {
            self.counters.votes_refused_for_leader += 1;
        }
        let ignores_log = Bug::HintInPartition.is_planted() && self.suspects_leader();
        let log_end = if ignores_log { self.log_end() } else { (last_term, last_index) };
        let as_new = log_end >= self.log_end() && !self.abstains(); // HC18b
        if pre {
            // I4
            let rank = Rank { log_end, id: Reverse(from.id) };
            let granted =
                !sticky && term > self.election.term && self.yields_to(now, rank) && as_new;
            let term = if granted { term } else { self.election.term };
            self.send(from.id, Message::Vote { term, pre, granted }, Seq::ZERO);
            return;
        }
        if sticky || term < self.election.term {
            let refusal = Message::Vote { term: self.election.term, pre, granted: false };
            self.send(from.id, refusal, Seq::ZERO);
            return;
        }
        if term > self.election.term {
            self.become_follower(now, term, None);
        }
        let granted = as_new && self.election.vote.is_none_or(|vote| vote == from);
        if granted && self.election.vote.is_none() {
            self.election.vote = Some(from);
            self.election.note_unsaved(now);
            self.await_result(now);
        }
        self.save_vote();
        let needs = if granted { self.disk.needs_vote() } else { Seq::ZERO }; // I2
        self.send(from.id, Message::Vote { term, pre, granted }, needs);
    }

    pub(crate) fn on_vote(
        &mut self,
        now: Instant,
        from: Member,
        term: Term,
        pre: bool,
        granted: bool,
    ) {
        let asked = match self.election.role {
            Role::PreCandidate if pre => self.election.term.next(),
            Role::Candidate if !pre || planted::is(Plant::R25) => Some(self.election.term),
            _ => None,
        };
        let asked = if planted::is(Plant::R9) { asked.map(|_| term) } else { asked };
        if granted && asked == Some(term) {
            self.count_vote(now, from);
        } else if term > self.election.term && !(pre && granted) {
            self.become_follower(now, term, None);
        } else {
            self.counters.stale += 1;
        }
    }

    /// The leader transfers leadership to this node.
    pub(crate) fn on_timeout_now(&mut self, now: Instant, from: Member, term: Term) {
        let ordered = term == self.election.term
            && self.election.role == Role::Follower
            && self.election.leader == Some(from);
        if ordered && self.may_stand() {
            self.campaign(now, true);
        } else {
            self.counters.stale += 1;
        }
    }

    /// The election timer has run out.
    pub(crate) fn stand(&mut self, now: Instant) {
        self.restart_election_timer(now);
        self.election.leader = None;
        self.election.successor = None;
        if self.election.saving_since.is_some() {
            return; // I6
        }
        self.election.role = Role::Follower;
        if self.may_stand() {
            self.ask_for_pre_votes(now);
        }
    }

    /// Starts a pre-vote, or repeats the one that is open.
    pub(crate) fn ask_for_pre_votes(&mut self, now: Instant) {
        if self.election.role != Role::PreCandidate {
            self.counters.pre_votes_started += 1;
            self.election.role = Role::PreCandidate;
            self.election.leader = None;
            self.election.votes.clear();
        }
        if let Some(term) = self.election.term.next() {
            self.ask_for_votes(term, true, false, Seq::ZERO);
        }
        self.count_vote(now, self.me);
    }

    /// Counts a granted vote or pre-vote.
    pub(crate) fn count_vote(&mut self, now: Instant, from: Member) {
        let configuration = self.configurations.newest();
        let from = if planted::is(Plant::Hc11aVote) {
            let mut voters = configuration.voters.iter();
            voters.find(|voter| voter.id == from.id).copied().unwrap_or(from)
        } else {
            from
        };
        if !configuration.is_voter(from) || self.election.votes.contains(&from) {
            return;
        }
        self.election.votes.push(from);
        let votes = &self.election.votes;
        if !quorum::agrees(configuration, |member| votes.contains(&member)) {
            return; // I3
        }
        match self.election.role {
            Role::PreCandidate => self.campaign(now, false),
            Role::Candidate => self.become_leader(now),
            Role::Follower | Role::Leader => {}
        }
    }

    /// Starts a term and requests votes. This node's own vote counts once `persisted` reports it durable.
    pub(crate) fn campaign(&mut self, now: Instant, transfer: bool) {
        let Some(term) = self.election.term.next() else {
            return;
        };
        self.counters.elections_started += 1;
        self.begin_term(now, term);
        self.election.vote = Some(self.me);
        self.election.role = Role::Candidate;
        self.election.leader = None;
        self.election.votes.clear();
        self.await_result(now);
        self.save_vote();
        let needs = self.disk.needs_vote();
        self.ask_for_votes(term, false, transfer, needs);
    }

    fn ask_for_votes(&mut self, term: Term, pre: bool, transfer: bool, needs: Seq) {
        let (last_index, last_term) = (self.log.last(), self.log.last_term());
        let question = Message::RequestVote { term, pre, transfer, last_index, last_term };
        let mut voters = self.configurations.newest().electorate();
        voters.remove(self.me.id);
        for to in voters.iter() {
            self.send(to, question, needs);
        }
    }

    /// Follows in `term`, which is the present one or later.
    #[cold]
    pub(crate) fn become_follower(&mut self, now: Instant, term: Term, leader: Option<Member>) {
        assert!(term >= self.election.term, "I1: {term} after {}", self.election.term);
        let before = (self.election.term, self.election.role, self.election.leader);
        self.save_entries();
        if term > self.election.term {
            self.begin_term(now, term);
        }
        if self.election.role == Role::Leader {
            if term == before.0 {
                self.commit.verify(self.log.last()); // its own log was the leader's
            }
            self.leading.stop();
            self.restart_election_timer(now);
        }
        self.election.role = Role::Follower;
        self.election.leader = leader;
        self.election.votes.clear();
        if before != (term, Role::Follower, leader) {
            let leader = leader.map(|member| member.id);
            self.outputs.push(Output::BecameFollower { term, leader });
        }
    }

    fn begin_term(&mut self, now: Instant, term: Term) {
        self.election.vote = self.vote_in_new_term();
        self.election.term = term;
        self.election.note_unsaved(now);
        self.election.terms_without_leader = self.election.terms_without_leader.saturating_add(1);
        self.election.heard = None;
        self.election.successor = None;
        self.commit.begin_term();
        if planted::is(Plant::Hc2bVerified) {
            self.commit.verify(self.log.last());
        }
    }

    /// Recomputes this node's membership status after a configuration was changed or committed.
    #[cold]
    pub(crate) fn reconsider_standing(&mut self) {
        let (me, commit) = (self.me, self.commit.index());
        let newest = self.configurations.newest();
        let before = (newest.epoch > commit).then(|| self.configurations.at(newest.epoch.prev()));
        let voter = newest.is_voter(me);
        let stands = voter || before.is_some_and(|before| before.is_voter(me));
        let named = stands
            || newest.names(me)
            || before.is_some_and(|before| before.names(me))
            || self.committed_configuration().names(me)
            || self.adopted.as_ref().is_some_and(|told| told.epoch > commit);
        let heard = !self.election.silent;
        if planted::is(Plant::Hc11bNamed) {
            self.election.standing = Standing { voter: true, stands: true, named: true };
            return;
        }
        self.election.standing =
            Standing { voter: voter && heard, stands: stands && heard, named: named && heard };
    }

    pub(crate) fn may_stand(&mut self) -> bool {
        if !self.election.standing.stands || self.abstains() {
            return false; // HC11, HC18b
        }
        if self.election.term.next().is_none() {
            self.counters.term_at_limit += 1;
            return false;
        }
        if self.log.room() == 0 {
            self.counters.log_full += 1;
            return false;
        }
        true
    }

    /// The leader of this term has opened a round that was not heard of before (HC9b).
    pub(crate) fn heard_leader(&mut self, now: Instant) {
        self.election.heard = Some(now);
        self.election.terms_without_leader = 0;
        self.election.successor = None;
        self.restart_election_timer(now);
    }

    fn hears_a_leader(&self, now: Instant) -> bool {
        let within = |heard| now.saturating_sub(heard) < self.config.election_timeout_min;
        self.election.role == Role::Leader || self.election.heard.is_some_and(within)
    }

    pub(crate) fn restart_election_timer(&mut self, now: Instant) {
        let (min, max) = (self.config.election_timeout_min, self.config.election_timeout_max);
        self.election.timer_from = now;
        self.election.timeout = min + self.election.random_below(max.saturating_sub(min));
    }

    /// Restarts the timer after this node has voted (I7).
    fn await_result(&mut self, now: Instant) {
        assert!(self.election.vote.is_some(), "only a voter waits for the result");
        self.restart_election_timer(now);
        let doublings = self.election.terms_without_leader.saturating_sub(TERMS_BEFORE_BACKOFF);
        self.election.timeout *= 1 << doublings.min(STRETCH_MAX.ilog2());
    }

    /// Resumes the timer if a write of term and vote has just ended (I6).
    #[inline]
    pub(crate) fn resume_election_timer(&mut self, now: Instant) {
        let election = &mut self.election;
        let is_saved = |_: &mut Instant| !election.unsaved && self.disk.needs_vote() == Seq::ZERO;
        let Some(since) = election.saving_since.take_if(is_saved) else { return };
        election.timer_from += now.saturating_sub(since.max(election.timer_from));
        if election.vote.is_some() && election.leader.is_none() {
            let longest = self.config.election_timeout_max * STRETCH_MAX;
            election.timeout += (2 * now.saturating_sub(since)).min(longest);
        }
    }

    #[inline]
    pub(crate) fn election_deadline(&self) -> Instant {
        let Election { timer_from, timeout, delayed, postponed_until, .. } = self.election;
        if delayed {
            postponed_until.max(timer_from + timeout + timeout)
        } else {
            timer_from + timeout
        }
    }
}
