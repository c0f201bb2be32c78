//! Leadership transfer, and hints that the leader has failed (design HC19). The driver finds the evidence of a failure,
//! and `raft-core` acts on it.
//!
//! Invariants:
//! - L1. Unless the operator names the successor, it is the follower with the highest [`Peer::successor_rank`].
//! - L2. A leader that transfers leadership because of a fault of its own chooses among the followers that do not have
//!   this fault, and that are at least as fit as itself. Two faulty nodes therefore do not pass it back and forth.

use core::net::SocketAddr;

use r2p2::Instant;
use raft_core::ids::{NodeId, Term};

use crate::replica::peers::Peer;
use crate::replica::{Replica, Stage, is_leader};

impl Replica {
    /// The present term and the admin address of its leader, while this node follows one.
    #[must_use]
    pub fn leader_admin(&self) -> Option<(Term, SocketAddr)> {
        let core = &self.core;
        let leader = core.leader().filter(|_| !is_leader(core))?;
        let addresses = &core.configuration().data.addresses;
        let address = addresses.iter().find(|address| address.id == leader)?;
        Some((core.term(), address.admin))
    }

    /// When the leader's last heartbeat arrived. `None` before its first one, and after [`Self::suspect_leader`].
    #[inline]
    #[must_use]
    pub fn leader_heard_at(&self) -> Option<Instant> {
        self.core.leader_heard_at()
    }

    /// There is evidence that the leader of `term` is dead. A false hint does not affect safety. Repeat a hint until
    /// the term changes.
    pub fn suspect_leader(&mut self, now: Instant, term: Term) {
        if self.membership.stage == Stage::Member && !self.is_silenced() {
            self.trace.at(now);
            self.monitor.note_hint(self.core.term(), self.core.leader_heard_at());
            self.doubt_leaders_reads(now);
            self.core.suspect_leader(now, term);
            self.drain_core(now, now);
        }
    }

    /// Starts a leadership transfer to `to`, or by default to the voter that is best able to lead. Returns whether it
    /// has started, which requires that this node is the leader.
    pub fn hand_leadership_over(&mut self, now: Instant, to: Option<NodeId>) -> bool {
        let Some(to) = to.or_else(|| self.best_successor(|_| true)) else { return false };
        let started = self.leads() && self.core.transfer(now, to).is_ok();
        self.drain_core(now, now);
        started
    }

    /// Transfers leadership because of a fault of this leader, if a follower `is_better` in that respect (L2). Returns
    /// whether a transfer has started.
    #[cold]
    pub(in crate::replica) fn step_aside(
        &mut self,
        now: Instant,
        is_better: impl Fn(&Peer) -> bool,
    ) -> bool {
        if !self.leads() || self.core.is_transferring() {
            return false;
        }
        let own = self.own_peer().fitness();
        let successor = self.best_successor(|peer| peer.fitness() >= own && is_better(peer));
        successor.is_some() && self.hand_leadership_over(now, successor)
    }

    /// L1.
    fn best_successor(&self, qualifies: impl Fn(&Peer) -> bool) -> Option<NodeId> {
        let newest = self.core.followers().iter().map(|one| one.answered).max()?;
        let candidates = self.followers().filter(qualifies);
        let ranked = candidates.filter_map(|it| Some((it.successor_rank(newest)?, it.member.id)));
        ranked.max().map(|(_, id)| id)
    }
}
