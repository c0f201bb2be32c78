//! Gauges and counters for the control thread. Nothing here allocates, so the network thread can publish them every
//! millisecond.

use raft_core::ids::{LogIndex, NodeId};

use super::summary::Queue;
use crate::replica::{Leaving, Replica, Stage, is_leader};
use crate::totals::totals;

totals! {
    /// The current state of a replica as numbers. True is 1, and false is 0.
    pub Gauges {
        /// The position of the [`Role`](crate::replica::Role) in [`Role::ALL`](crate::replica::Role::ALL).
        role,
        /// The current term.
        term,
        /// The ID of the leader, or 0 if it is unknown.
        leader,
        /// The commit index.
        commit,
        /// The applied index.
        applied,
        /// The last index of the log.
        last,
        /// Whether this node has at some time applied every entry that it knew to be committed.
        caught_up,
        /// Whether this incarnation has its final role. See [`Replica::is_in_place`].
        in_place,
        /// Whether a graceful shutdown was requested (HC11e).
        leaving,
        /// Whether new requests are refused because of overload (HC10).
        overloaded,
        /// Free entries in the log.
        log_room,
        /// Free entries that are reserved for other purposes than requests (HC12).
        log_reserve,
        /// Requests that wait to be ordered.
        unordered,
        /// Missing bodies.
        missing_bodies,
        /// Whether this node has stopped because no member has a body that the log needs (HC1d).
        body_lost,
        /// Appends that wait for a body.
        parked,
        /// Commands in flight to the application half.
        outstanding,
        /// Open sessions.
        sessions,
        /// Sessionless request IDs in the duplicate detection window.
        plain_ids,
        /// Slots for kept replies.
        kept_replies,
        /// Bytes of bodies held, in whole buffers.
        body_bytes,
        /// Messages from a member's previous incarnation, received during cluster discovery (HC11).
        older_lives,
        /// The highest log time seen, in microseconds.
        log_time_us,
        /// Whether this node lacks the cluster key that wraps the hash key (HC6b).
        hash_key_sealed,
        /// Whether client multicast fails to reach this node.
        deaf,
        /// Whether short packets from members arrive, but long ones do not.
        narrow,
        /// The [`FanOut`](crate::replica::FanOut) variant, as its position in the enum.
        way,
    }
}

impl Replica {
    /// The current gauges.
    #[must_use]
    pub fn gauges(&self) -> Gauges {
        let core = &self.core;
        let (commit, last) = self.ends();
        let is_member = self.membership.stage() == Stage::Member;
        let (log_room, log_reserve) = if is_member { core.room() } else { (0, 0) };
        Gauges {
            role: self.role() as u64,
            term: core.term().to_wire(),
            leader: core.leader().map_or(0, |leader| leader.number().into()),
            commit: commit.to_wire(),
            applied: self.dispatch.applied().to_wire(),
            last: last.to_wire(),
            caught_up: (self.dispatch.has_caught_up() && !self.core.abstains()).into(),
            in_place: self.is_in_place().into(),
            leaving: (self.leaving() != Leaving::Stays).into(),
            overloaded: (self.is_overloaded() || self.intake.is_overload_reported()).into(),
            log_room: log_room as u64,
            log_reserve: log_reserve as u64,
            unordered: self.store.unordered().into(),
            missing_bodies: self.replication.recovery().len() as u64,
            body_lost: self.replication.lost_body().is_some().into(),
            parked: self.replication.parked().len() as u64,
            outstanding: self.dispatch.outstanding().into(),
            sessions: self.dispatch.table().sessions() as u64,
            plain_ids: self.dispatch.table().plain_ids() as u64,
            kept_replies: self.dispatch.table().slots() as u64,
            body_bytes: self.pool.used() as u64,
            older_lives: self.membership.bootstrap().older_lives(),
            log_time_us: self.heard.us(),
            hash_key_sealed: self.keys.sealed_under().is_some().into(),
            deaf: self.multicast_watch.is_deaf().into(),
            narrow: (self.multicast_watch.is_narrow() || self.monitor.is_behind_narrow_path())
                .into(),
            way: self.multicast_watch.fan_out() as u64,
        }
    }

    /// A value that changes when requests arrive or are ordered. Heartbeats do not change it.
    #[must_use]
    pub fn traffic(&self) -> (LogIndex, u32) {
        (self.ends().1, self.store.unordered().wrapping_add(self.reads.traffic()))
    }

    /// The name and value of every counter of this replica and its parts, always in the same order.
    pub fn totals(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let core = *self.core.counters();
        let (intake, replication) = (self.intake.view(), self.replication.view());
        let (membership, catch_up) = (self.membership.view(), self.catch_up.view());
        let own = self.counters.iter().chain(intake.refusals.iter());
        let parts = own
            .chain(self.replication.recovery().counters.iter())
            .chain(self.store.counters.iter())
            .chain(self.reads.counters().iter());
        parts.chain(intake.access.iter()).chain(self.ordering.sequencer_counters().iter()).chain([
            ("acks_sent", core.acks_sent),
            ("rejects_sent", core.rejects_sent),
            ("rejects_received", core.rejects_received),
            ("pre_votes_started", core.pre_votes_started),
            ("elections_started", core.elections_started),
            ("quorums_lost", core.quorums_lost),
            ("truncations", core.truncations),
            ("terms_at_limit", core.term_at_limit),
            ("impossible_messages", core.impossible),
            ("stale_messages", core.stale),
            ("read_retries_expired", self.store.retries_expired),
            ("unordered_duplicates", self.store.duplicates),
            ("copies_dropped", intake.copies_dropped),
            ("shared_sessions", self.dispatch.shared_sessions()),
            ("early_entries_skipped", self.dispatch.early_entries()),
            ("log_conflicts", membership.has_conflict.into()),
            ("rollbacks", membership.rollbacks),
            ("wrong_address", membership.wrong_address_packets),
            ("parked_dropped", self.replication.parked().dropped),
            ("forwards_dropped", intake.forwards.dropped),
            ("outbox_dropped", self.outbox.dropped),
            ("packet_bytes_copied", self.outbox.copied),
            ("appends_retransmitted", replication.retransmitted),
            ("requests_cancelled", intake.cancelled),
            ("snapshot_source_pending", catch_up.pending),
            ("throttled_for_catch_up", catch_up.throttled),
            ("throttled_for_links", self.scheduler.times_full()),
            ("messages_split", self.outbox.split),
            ("aggregator_failing", self.is_aggregator_failing().into()),
            ("middlebox_bypassed", self.is_middlebox_bypassed().into()),
        ])
    }

    /// The leader's view of a member that has reported in this term (HC4).
    #[must_use]
    pub fn queue_of(&self, id: NodeId) -> Option<Queue> {
        let core = Some(&self.core).filter(|core| is_leader(core))?;
        Some(Queue {
            id,
            depth: self.ordering.repliers().depth(id)?,
            applied: self.ordering.repliers().applied(id)?,
            matched: core.match_index(id)?,
        })
    }
}
