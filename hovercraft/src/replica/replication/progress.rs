//! Followers report their applied index, and the leader reports which bodies all members can release (design HC1d,
//! HC4).

use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeId, NodeSet, Seq, Term};

use crate::replica::turn::NEVER;
use crate::replica::{Replica, is_leader};
use crate::spans::nanoseconds;
use crate::wire::{Head, PACKET_MAX};

/// The leader reports `held_by_all` after this many new entries, or at the latest after this time.
const HELD_ENTRIES: u64 = 512;
pub(super) const HELD_AFTER_NS: u64 = 100_000_000;

/// How long a new applied index may wait for an acknowledgement to carry it.
pub(super) const REPORT_AFTER_NS: u64 = 2_000_000;

impl Replica {
    /// Releases the bodies of entries that every member has acknowledged and this node has applied (HC1d).
    #[inline(always)]
    pub(in crate::replica) fn release_bodies(&mut self) {
        if is_leader(&self.core) {
            self.replication.held_by_all =
                self.replication.held_by_all.max(self.core.held_by_all());
        }
        self.store
            .release(self.replication.held_by_all.min(self.dispatch.applied()), &mut self.pool);
    }

    /// Reports the index that every member has acknowledged (HC1d). Followers also retain bodies for lagging members,
    /// and only the leader knows when they can stop. The next report makes up for a lost one.
    #[inline(always)]
    pub(in crate::replica) fn send_held_by_all(&mut self, now: Instant) {
        let (held, (told, due)) = (self.replication.held_by_all, self.replication.held_by_all_sent);
        if is_leader(&self.core)
            && held > told
            && (held.since(told) >= HELD_ENTRIES || self.trace.now_ns() >= due)
        {
            self.report_held_by_all(now);
        }
    }

    #[cold]
    fn report_held_by_all(&mut self, now: Instant) {
        let mut others = self.core.configuration().everybody();
        others.remove(self.settings.me);
        let (term, index) = (self.core.term(), self.replication.held_by_all);
        let mut packet = [0; PACKET_MAX];
        let len = self.encoder.held_by_all(&mut packet, &self.head(now), term, index);
        self.outbox.to_nodes(others, &packet[..len], Seq::ZERO);
        self.replication.held_by_all_sent = (index, nanoseconds(now) + HELD_AFTER_NS);
    }

    /// Notes the leader's report. An entry that all members hold and this node has applied is final under any later
    /// leader.
    pub(super) fn on_held_by_all(&mut self, from: NodeId, term: Term, index: LogIndex) {
        let core = &self.core;
        if core.term() == term && core.leader() == Some(from) && !is_leader(core) {
            self.replication.held_by_all = self.replication.held_by_all.max(index);
        } else {
            self.counters.unexpected_packets += 1;
        }
    }

    /// As follower, sends a separate report when the applied index is far ahead of the last reported one, or has waited
    /// too long (HC4).
    #[inline(always)]
    pub(in crate::replica) fn send_applied(&mut self, now: Instant) {
        let (applied, (told, at)) = (self.dispatch.applied(), self.replication.applied_sent);
        if is_leader(&self.core) || applied <= told {
            return;
        }
        if applied.since(told) >= u64::from(self.settings.bound / 4)
            || self.trace.now_ns() >= at + self.replication.report_after_ns
        {
            self.report_applied_to_leader(now);
        }
    }

    #[inline(never)]
    fn report_applied_to_leader(&mut self, now: Instant) {
        let Some(leader) = self.core.leader() else { return };
        let mut packet = [0; PACKET_MAX];
        let len = self.encoder.applied(&mut packet, &self.head(now), self.core.term());
        self.outbox.to_nodes(NodeSet::only(leader), &packet[..len], Seq::ZERO);
        self.counters.reports_sent += 1;
        self.replication.report_after_ns =
            nanoseconds(self.scheduler.batching_interval(now)).max(REPORT_AFTER_NS);
        self.replication.applied_sent = (self.dispatch.applied(), nanoseconds(now));
    }

    /// When a separate report of the applied index is due.
    #[inline(always)]
    pub(super) fn applied_deadline_ns(&self) -> u64 {
        let (core, (told, at)) = (&self.core, self.replication.applied_sent);
        let follows = !is_leader(core) && core.leader().is_some();
        if follows && self.dispatch.applied() > told {
            at + self.replication.report_after_ns
        } else {
            NEVER
        }
    }

    pub(super) fn on_applied(&mut self, head: &Head, term: Term) {
        if self.core.term() != term {
            return self.counters.unexpected_packets += 1;
        }
        self.counters.reports_received += 1;
        self.report_of(head.sender, head.applied);
        self.report_own();
    }
}
