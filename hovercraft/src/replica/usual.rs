//! The usual request: one packet in a session, new, and nothing in its way.
//!
//! It ends where any other does, waiting in the store, with the same counters and the same trace, by fewer steps: `client.rs` makes of a
//! packet a message, of that a request, and asks the tables at a stamp. Here one look at each table shows that none of this matters.
//!
//! Invariants:
//! - U1. Whoever is not usual has changed nothing: `client.rs` takes it as if it had just come.
//! - U2. A replica that takes every request by `client.rs` ([`Replica::take_no_short_way`]) sends the same packets and has the same
//!   protocol state after every burst; the simulator holds both beside each other.

use planted::Plant;
use r2p2::Instant;
use r2p2::request_id::{ClientAddress, RequestId};
use r2p2::usual::UsualRequest;
use raft_core::ids::LogIndex;

use super::{Arrival, Life, Replica};
use crate::entry::EntryKind;
use crate::store::{BodyKey, Origin};
use crate::strangers;
use crate::trace::Phase;
use crate::wire::body_hash;

impl Replica {
    /// Every request goes the long way from now on (U2).
    pub fn take_no_short_way(&mut self) {
        self.short_way = false;
    }

    /// A packet of a client that is let in.
    pub(super) fn receive_admitted(&mut self, now: Instant, arrival: &Arrival<'_>) {
        if !self.receive_usual(now, arrival) {
            self.receive_client(now, arrival);
        }
    }

    /// False for what is not usual.
    #[inline]
    fn receive_usual(&mut self, now: Instant, arrival: &Arrival<'_>) -> bool {
        let Some(request) = UsualRequest::parse(arrival.bytes) else { return false };
        let UsualRequest { session, number, above_floor, reads, copies, body, .. } = request;
        let group = arrival.group || copies;
        let leads = self.leads();
        let client = ClientAddress::from(arrival.from);
        let is_free = self.short_way
            && self.life == Life::Member
            && self.reassembly.is_empty()
            && self.recovery.len() == 0
            && strangers::is_ours(
                session ^ client.session_mask(),
                self.cluster_id,
                self.core.last_index(),
            )
            && body.len()
                <= self.limits.request_max.min(self.settings.group.limits.request_max) as usize;
        // Refused, or passed on to the leader.
        if !is_free || (leads && self.is_overloaded()) || (!leads && self.has_alone(group)) {
            return false;
        }
        let id = RequestId::new(client, session, number);
        let key = BodyKey { id, hash: body_hash(&self.keys.hash_key, body) };
        if self.store.find(&key).is_some()
            || !(reads || self.table.is_new(session, number) || planted::is(Plant::Hc7dShort))
            || planted::is(Plant::H7)
        {
            return false;
        }
        let Some(bytes) = self.pool.copy(body) else { return false };
        if arrival.group {
            self.deaf_leader.multicast_watch.hear();
        }
        self.counters.request_packets += 1;
        self.deaf_leader.multicast_watch.came(arrival.group, copies);
        if group {
            self.deaf_leader.group_heard = if leads { now } else { arrival.not_before.min(now) };
        }
        self.trace.record(Phase::Received, LogIndex::ZERO, &id);
        self.trace.record(Phase::Complete, LogIndex::ZERO, &id);
        self.counters.body_bytes_copied += body.len() as u64;
        let origin = Origin {
            client,
            plain: false,
            kind: if reads { EntryKind::Read } else { EntryKind::Write },
            above_floor,
            age_from: arrival.not_before,
            age_log_us: self.heard.passed_by(arrival.not_before),
        };
        // What has no room is counted there.
        let _ = self.store.insert(key, origin, bytes, true, &mut self.pool);
        true
    }
}
