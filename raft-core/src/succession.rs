//! Failover on evidence (design HC19): a hint that the leader is dead starts a pre-vote before the election timer does.
//!
//! All followers get the hint at about the same time. To avoid a split vote they rank each other, and only the best
//! one continues.
//!
//! The leader does not name a successor in advance. That node could lack the newest entries by the time it is needed,
//! and naming it would need a new message.
//!
//! Invariants:
//! - D1. A hint changes no term, vote, entry or timer. An election still needs a majority that hears no leader (I5), or
//!   has had the hint too.
//! - D2. The ranking ends with the leader's next round, with a new term, and when the shortest election timeout has
//!   passed. After a successor that fails, the election is therefore an ordinary one.

use core::cmp::Reverse;
use core::fmt::Debug;

use planted::Bug;

use crate::Instant;
use crate::election::Role;
use crate::entry::Command;
use crate::ids::{LogIndex, NodeId, Seq, Term};
use crate::message::Message;
use crate::raft::Raft;

/// The more advanced log ranks higher, and among equal logs the lower id.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Rank {
    pub(crate) log_end: (Term, LogIndex),
    pub(crate) id: Reverse<NodeId>,
}

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// There is evidence that the leader of `term` is dead. A false hint does not affect safety. Repeat a hint until
    /// the term changes: each call sends the pre-vote again, and a late append of that leader cancels the calls before
    /// it.
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained.
    pub fn suspect_leader(&mut self, now: Instant, term: Term) {
        self.assert_drained();
        let follows = matches!(self.election.role, Role::Follower | Role::PreCandidate);
        if term != self.election.term || !follows {
            return;
        }
        self.election.heard = None;
        let id = Reverse(self.me.id);
        let has_yielded = self.election.successor.is_some_and(|best| best.id != id);
        if has_yielded || self.election.delayed || !self.may_stand() {
            return;
        }
        self.election.successor = Some(Rank { log_end: self.log_end(), id });
        if Bug::FalseHint.is_planted() {
            self.campaign(now, false);
            return self.become_leader(now);
        }
        self.ask_for_pre_votes(now);
        self.save_vote();
    }

    /// Whether this node has acted on a hint that no round of the leader, new term or election timeout has ended yet.
    #[must_use]
    pub const fn suspects_leader(&self) -> bool {
        self.election.successor.is_some()
    }

    /// Whether the ranking lets this node grant a pre-vote. It then withdraws its own.
    pub(crate) fn yields_to(&mut self, now: Instant, candidate: Rank) -> bool {
        let is_early = now < self.election.timer_from + self.config.election_timeout_min; // D2
        match self.election.successor.filter(|_| is_early) {
            None if candidate.log_end >= self.log_end() => return true,
            Some(best) if candidate >= best => {
                self.election.successor = Some(candidate);
                self.election.role = Role::Follower;
                return true;
            }
            _ => {}
        }
        // That node may have refused this one before it had the hint itself. Its leader's next round ends the chance.
        let term = self.election.term.next().filter(|_| self.election.role == Role::PreCandidate);
        if let Some(term) = term {
            let (last_term, last_index) = self.log_end();
            let question =
                Message::RequestVote { term, pre: true, transfer: false, last_index, last_term };
            self.send(candidate.id.0, question, Seq::ZERO);
        }
        false
    }

    pub(crate) fn log_end(&self) -> (Term, LogIndex) {
        (self.log.last_term(), self.log.last())
    }
}
