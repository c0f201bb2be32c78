//! Numbers for the control thread: how things stand, and what happened how often. Nothing here allocates, so that the
//! network thread can publish them every millisecond.

use raft_core::ids::{LogIndex, NodeId};

use super::summary::Queue;
use crate::replica::{Leaving, Replica, Stage, is_leader};
use crate::totals::totals;

totals! {
    /// How things stand; yes is 1, no is 0.
    pub Gauges {
        /// Place of [`Role`](crate::replica::Role) in [`Role::ALL`](crate::replica::Role::ALL).
        role,
        /// Its term.
        term,
        /// Number of the node that leads; 0 = not known.
        leader,
        /// Committed up to here.
        commit,
        /// Applied up to here.
        applied,
        /// Last entry of the log.
        last,
        /// Whether it once applied all that it had heard to be committed.
        caught_up,
        /// Whether this life has the place that it is to have; see [`Replica::is_in_place`].
        in_place,
        /// Whether it is to end, and waits until the others can do without it (HC11e).
        leaving,
        /// Whether new requests would be refused for too much in the system (HC10).
        overloaded,
        /// Entries that the log can still take.
        log_room,
        /// How many of these are not for requests (HC12).
        log_reserve,
        /// Requests that wait to be ordered.
        unordered,
        /// Bodies missed.
        missing_bodies,
        /// Whether nobody has a body that the log names: this node has stopped (HC1d).
        body_lost,
        /// Appends that wait for a body.
        parked,
        /// Commands handed over and not reported done.
        outstanding,
        /// Sessions open.
        sessions,
        /// Ids in the plain window.
        plain_ids,
        /// Places of kept replies.
        kept_replies,
        /// Bytes of bodies held, in whole buffers.
        body_bytes,
        /// Messages of earlier lives of members, heard while looking for a cluster (HC11).
        older_lives,
        /// Highest log time heard, in microseconds.
        log_time_us,
        /// Whether the cluster's hash key is wrapped under a cluster key that this node has not got (HC6b).
        hash_key_sealed,
        /// Whether clients' requests come by way of others alone, and none to the group's address.
        deaf,
        /// Whether members are heard, and none of their long packets.
        narrow,
        /// Place of the [`FanOut`](crate::replica::FanOut) in its order.
        way,
    }
}

impl Replica {
    /// How things stand.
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
            caught_up: self.dispatch.has_caught_up().into(),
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
            narrow: self.multicast_watch.is_narrow().into(),
            way: self.multicast_watch.fan_out() as u64,
        }
    }

    /// Another value when requests came or were ordered since: heartbeats alone change nothing.
    #[must_use]
    pub fn traffic(&self) -> (LogIndex, u32) {
        (self.ends().1, self.store.unordered())
    }

    /// Every total of this replica and its parts with its name, always in the same order.
    pub fn totals(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let core = *self.core.counters();
        let (intake, replication) = (self.intake.view(), self.replication.view());
        let (membership, catch_up) = (self.membership.view(), self.catch_up.view());
        let own = self.counters.iter().chain(intake.refusals.iter());
        let parts = own
            .chain(self.replication.recovery().counters.iter())
            .chain(self.store.counters.iter());
        parts.chain(intake.access.iter()).chain([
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
            ("copies_dropped", intake.copies_dropped),
            ("shared_sessions", self.dispatch.shared_sessions()),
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
