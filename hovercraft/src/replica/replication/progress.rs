//! Followers report their applied index, and the leader reports which bodies all members can release (design HC1d,
//! HC4).

use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeId, NodeSet, Seq, Term};

use crate::replica::{Replica, is_leader};
use crate::wire::{Head, PACKET_MAX};

/// The leader reports `held_by_all` after this many new entries, or at the latest after this time.
const HELD_ENTRIES: u64 = 512;
const HELD_AFTER: Instant = Instant::from_millis(100);

/// How long a new applied index may wait for an acknowledgement to carry it.
const REPORT_AFTER: Instant = Instant::from_millis(2);

impl Replica {
    /// Releases the bodies of entries that every member has acknowledged and this node has applied (HC1d).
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
    pub(in crate::replica) fn send_held_by_all(&mut self, now: Instant) {
        let core = &self.core;
        if !is_leader(core) {
            return;
        }
        let (told, at) = self.replication.held_by_all_sent;
        let news = self.replication.held_by_all.since(told);
        let waited = now.saturating_sub(at) >= HELD_AFTER;
        if news < HELD_ENTRIES && (news == 0 || !waited) {
            return;
        }
        let mut others = core.configuration().everybody();
        others.remove(self.settings.me);
        let (term, index) = (core.term(), self.replication.held_by_all);
        let mut packet = [0; PACKET_MAX];
        let len = self.encoder.held_by_all(&mut packet, &self.head(now), term, index);
        self.outbox.to_nodes(others, &packet[..len], Seq::ZERO);
        self.replication.held_by_all_sent = (index, now);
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
    pub(in crate::replica) fn send_applied(&mut self, now: Instant) {
        let core = &self.core;
        if is_leader(core) || self.dispatch.applied() <= self.replication.applied_sent.0 {
            return;
        }
        let behind = self.dispatch.applied().since(self.replication.applied_sent.0);
        let waited = now.saturating_sub(self.replication.applied_sent.1) >= REPORT_AFTER;
        let due = behind >= u64::from(self.settings.bound / 4).max(1) || waited;
        let Some(leader) = core.leader().filter(|_| due) else { return };
        let mut packet = [0; PACKET_MAX];
        let len = self.encoder.applied(&mut packet, &self.head(now), core.term());
        self.outbox.to_nodes(NodeSet::only(leader), &packet[..len], Seq::ZERO);
        self.counters.reports_sent += 1;
        self.replication.applied_sent = (self.dispatch.applied(), now);
    }

    /// When a separate report of the applied index is due.
    pub(super) fn applied_deadline(&self) -> Option<Instant> {
        let core = &self.core;
        let follows = core.leader().is_some() && !is_leader(core);
        (follows && self.dispatch.applied() > self.replication.applied_sent.0)
            .then_some(self.replication.applied_sent.1 + REPORT_AFTER)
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
