//! Forwards to the leader the requests that reached only a follower (design section 2).
//!
//! This applies to all requests in mode `raft`, and to those of standard R2P2 clients on networks without multicast.
//! `detours.rs` decides which other requests need it.

use core::time::Duration;

use r2p2::Instant;
use r2p2::extension::Flags;
use r2p2::header::Policy;
use r2p2::reassembly::Request as Incoming;
use r2p2::refusal::Reason;
use raft_core::ids::{LogIndex, NodeId, NodeSet, Seq};

use super::packets::Source;
use crate::command::AnswerTo;
use crate::log_time::micros;
use crate::replica::{Mode, Replica, body_hashes};
use crate::store::BodyKey;
use crate::trace::Phase;
use crate::wire::{self, Chunk, PACKET_MAX};

impl Replica {
    /// Whether only this node has received a request. `group` is true if the client sent it to all nodes.
    pub(super) fn has_alone(&self, group: bool) -> bool {
        self.settings.mode == Mode::Raft || !group
    }

    /// Forwards a complete request to the leader, once. Drops a request without a session that has waited too long:
    /// the wait and the extra hop must stay within `packet_life`, which `plain_window` allows for (HC8).
    pub(super) fn forward(
        &mut self,
        now: Instant,
        request: Incoming,
        key: &BodyKey,
        asker: AnswerTo,
    ) {
        let leader = self.core.leader();
        if let Some(leader) = leader.filter(|_| !self.is_too_old(now, &request)) {
            self.send_forward(now, leader, &request, request.flags, key);
        } else if leader.is_none() {
            // A standard R2P2 refusal carries no reason, so the client would keep retrying at this node.
            if asker.plain {
                self.counters.not_standing += 1;
            } else {
                self.refuse_asker(&asker, Reason::NoLeader);
            }
        } else {
            self.counters.forwards_too_late += 1;
        }
        self.pool.give_back(request.body);
    }

    /// Forwards a request that the client has sent to all nodes, if it does not seem to reach the leader (HC27c).
    pub(super) fn relay(&mut self, now: Instant, request: &Incoming, key: &BodyKey) {
        if let Some(leader) = self.core.leader()
            && self.needs_relay(now, request)
            && !self.is_too_old(now, request)
        {
            // An opening with a new ID is a retry too, which a leader that has missed the others cannot tell.
            let is_retry = request.flags.repeats || self.intake.is_retried(&request.id);
            let flags = Flags { repeats: is_retry, ..request.flags };
            self.send_forward(now, leader, request, flags, key);
        }
    }

    fn is_too_old(&self, now: Instant, request: &Incoming) -> bool {
        request.id.session == 0
            && now.saturating_sub(request.age_from) > self.dispatch.limits().packet_life / 2
    }

    fn send_forward(
        &mut self,
        now: Instant,
        leader: NodeId,
        request: &Incoming,
        flags: Flags,
        key: &BodyKey,
    ) {
        self.counters.forwarded += 1;
        self.trace.record_more(Phase::Forwarded, LogIndex::ZERO, &key.id, leader, 0);
        let head = self.head(now);
        let mut packet = [0; PACKET_MAX];
        let len = u32::try_from(request.body.len()).unwrap_or(u32::MAX);
        let waited = micros(now.saturating_sub(request.age_from));
        let age_us = u32::try_from(waited).unwrap_or(u32::MAX);
        for chunk in 0..wire::chunks_of(len) {
            let (client, plain) = (request.client, request.plain);
            let chunk = Chunk::of(key.id, client, plain, key.hash, &request.body, chunk);
            let Some(body) = chunk else { return };
            let forward = wire::Forward {
                body,
                policy: request.policy as u8,
                flags: flags.to_wire(),
                above_floor: request.above_floor,
                age_us,
            };
            let len = self.encoder.forward(&mut packet, &head, &forward);
            self.outbox.to_nodes(NodeSet::only(leader), &packet[..len], Seq::ZERO);
        }
    }

    /// As leader, handles one chunk of a forwarded request.
    pub(in crate::replica) fn on_forward(
        &mut self,
        now: Instant,
        not_before: Instant,
        from: NodeId,
        forward: &wire::Forward<'_>,
    ) {
        if !self.leads() {
            return self.counters.unexpected_packets += 1;
        }
        let fits_reserve = || {
            Flags::from_wire(forward.flags).is_ok_and(|flags| {
                self.fits_reserve(forward.body.id.session, flags, forward.above_floor)
            })
        };
        if forward.body.chunk == 0 && self.is_overloaded() && !fits_reserve() {
            self.counters.refused_overload += 1;
            let Chunk { id, client, plain, .. } = forward.body;
            let (session, number) = (id.session, id.number);
            let asker = AnswerTo { client, plain, session, number, asked: now };
            return self.refuse_asker(&asker, Reason::Overload);
        }
        self.counters.request_packets += 1;
        self.counters.body_bytes_copied += forward.body.bytes.len() as u64;
        let key = BodyKey { id: forward.body.id, hash: forward.body.hash };
        let is_it = |body: &[u8]| body_hashes::names_forward(&self.keys, &key, body);
        // HC8: the age is the wait at the follower by its clock, plus the wait here by ours. The hop between them
        // counts as `copies_within` (HC7c).
        let waited = Duration::from_micros(forward.age_us.into());
        let age_from = not_before.saturating_sub(waited + self.dispatch.limits().copies_within);
        let pool = &mut self.pool;
        let whole = self.intake.forwards.chunk(now, age_from, &key, &forward.body, pool, is_it);
        let Some((body, age_from)) = whole else { return };
        let (policy, flags) =
            (Policy::from_nibble(forward.policy), Flags::from_wire(forward.flags));
        let (Ok(policy), Ok(flags)) = (policy, flags) else {
            self.counters.bad_packets += 1;
            return self.pool.give_back(body);
        };
        let request = Incoming {
            id: key.id,
            client: forward.body.client,
            plain: forward.body.plain,
            policy,
            flags,
            above_floor: forward.above_floor,
            body,
            age_from,
        };
        self.on_request(now, request, Source::Follower(from));
    }
}
