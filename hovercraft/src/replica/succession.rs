//! Hints that the leader is dead (design HC19). The driver finds the evidence, and `raft-core` acts on it.

use core::net::SocketAddr;

use r2p2::Instant;
use raft_core::ids::Term;

use super::{Life, Replica, is_leader};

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

    /// There is evidence that the leader of `term` is dead. A false hint does not affect safety. Repeat a hint until the
    /// term changes.
    pub fn suspect_leader(&mut self, now: Instant, term: Term) {
        if self.life == Life::Member && !self.is_silenced() {
            self.trace.at(now);
            self.core.suspect_leader(now, term);
            self.drain_core(now, now);
        }
    }
}
