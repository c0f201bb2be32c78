//! Leadership transfer, and hints that the leader has failed (design HC19). The driver finds the evidence of a failure,
//! and `raft-core` acts on it.

use core::net::SocketAddr;

use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeId, Term};
use raft_core::progress::Progress;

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

    /// Starts a leadership transfer to `to`, or by default to the live voter with the longest log, preferably one that
    /// counts. Returns whether it has started, which requires that this node is the leader.
    pub fn hand_leadership_over(&mut self, now: Instant, to: Option<NodeId>) -> bool {
        let counted = self.counted(LogIndex::ZERO);
        let core = &mut self.core;
        let me = core.me().id;
        let voters = &core.configuration().voters;
        let newest = core.followers().iter().map(|one| one.answered.to_wire()).max();
        // On an idle cluster, a dead follower has as long a log as any other, but it has not answered recently.
        let merit = |one: &&Progress| {
            let lives = Some(one.answered.to_wire() + 1) >= newest;
            (counted.contains(one.member.id), lives, one.matched, one.answered)
        };
        let others = core.followers().iter().filter(|one| one.member.id != me);
        let best = others.filter(|one| voters.contains(&one.member)).max_by_key(merit);
        let best = best.map(|one| one.member.id);
        let Some(to) = to.or(best) else { return false };
        let started = is_leader(core) && core.transfer(now, to).is_ok();
        self.drain_core(now, now);
        started
    }
}
