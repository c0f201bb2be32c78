//! The checks that every request packet passes, and the admission of a request that fits in one packet.
//!
//! A new request of a session is copied from its packet into the store. Only a request that needs more than that is
//! built as a message first: a retry, a duplicate, or one that is forwarded or refused. That never affects other requests.

use r2p2::Instant;
use r2p2::answer::AnswerForm;
use r2p2::packet::Packet;
use r2p2::refusal::Reason;
use r2p2::request_id::ClientAddress;
use r2p2::usual::UsualRequest;

use super::body_writer::BodyWriter;
use super::packets::Arrival;
use crate::replica::{Replica, Stage};
use crate::store::BodyRef;
use crate::strangers::{self, Verdict};

impl Replica {
    /// Handles a client packet that has passed access control.
    #[inline(never)]
    pub(in crate::replica) fn receive_admitted(&mut self, now: Instant, arrival: &Arrival<'_>) {
        if r2p2::read_index::has_flag(arrival.bytes) && self.receive_read(now, arrival) {
            return;
        }
        let Some(request) = UsualRequest::parse(arrival.bytes) else {
            return self.receive_client(now, arrival);
        };
        let group = self.count_request_packet(now, arrival, request.copies);
        if !self.only_stores(arrival, &request, group) || !self.store_if_new(arrival, &request) {
            self.on_other_request(now, arrival, group);
        }
    }

    /// Counts a packet of a request. Returns whether all nodes get it, by multicast or as `copies`.
    #[inline(always)]
    pub(super) fn count_request_packet(
        &mut self,
        now: Instant,
        arrival: &Arrival<'_>,
        copies: bool,
    ) -> bool {
        self.counters.request_packets = self.counters.request_packets.wrapping_add(1);
        let group = arrival.group || copies;
        if group {
            self.multicast_watch.hear();
            self.multicast_watch.came(arrival.group, copies);
            self.intake.deaf_leader.group_heard =
                if self.leads() { now } else { arrival.not_before.min(now) };
        } else if self.inlining.is_on() && self.leads() {
            // HC6e: most requests come only here, so this leader is not deaf.
            self.intake.deaf_leader.group_heard = now;
        }
        group
    }

    /// Whether this cluster may have opened the request's session (HC7b).
    #[inline(always)]
    pub(super) fn is_for_us(
        &mut self,
        arrival: &Arrival<'_>,
        asked: strangers::Asked,
        number: u64,
    ) -> bool {
        self.is_own_session(arrival, asked.session) || self.judge_stranger(arrival, asked, number)
    }

    /// Whether this node's own log shows that the session may be one of this cluster.
    #[inline(always)]
    fn is_own_session(&self, arrival: &Arrival<'_>, session: u64) -> bool {
        // Only an address in the form of IPv6 can carry a key.
        let mask = if arrival.from.is_ipv4() {
            0
        } else {
            ClientAddress::from(arrival.from).session_mask()
        };
        strangers::is_ours(session, self.membership.cluster_id() ^ mask, self.core.last_index())
    }

    /// Judges a session that is far beyond this node's log. A request for another cluster on the same multicast address
    /// is ignored. It is refused instead if no other cluster can answer its client.
    #[cold]
    fn judge_stranger(
        &mut self,
        arrival: &Arrival<'_>,
        asked: strangers::Asked,
        number: u64,
    ) -> bool {
        if self.membership.stage() == Stage::Unreplicated {
            return true;
        }
        let (client, last) = (ClientAddress::from(arrival.from), self.core.last_index());
        let heard = self.core.leader_commit().map_or(last, |commit| commit.max(last));
        let cluster_id = self.membership.cluster_id() ^ client.session_mask();
        let verdict = strangers::judge(asked, cluster_id, heard);
        if verdict == Verdict::Take {
            return true;
        }
        self.counters.strangers += 1;
        self.intake.foreign_client = Some(client.without_key_near(self.own_ipv6()).socket());
        // Clusters may share client keys. Older clients take a signed refusal of a first attempt as proof that it was
        // not executed.
        let misleads = !asked.repeats && client.key().is_some();
        if verdict == Verdict::Refuse && !misleads && (!asked.group || self.leads()) {
            let form = AnswerForm::Extended { session: asked.session, number };
            self.refuse(form, arrival.from, Reason::UnknownSession);
        }
        false
    }

    /// Whether a new request of this client is neither refused, forwarded nor executed at once.
    #[inline(always)]
    fn only_stores(&self, arrival: &Arrival<'_>, request: &UsualRequest<'_>, group: bool) -> bool {
        !request.repeats
            && self.membership.stage() == Stage::Member
            && request.body.len() <= self.dispatch.limits().request_max as usize
            && self.is_own_session(arrival, request.session)
            && if self.leads() {
                !self.is_overloaded() && !self.is_at_delay_limit()
            } else {
                let is_relayed =
                    self.intake.detours.active > 0 && self.is_relayed(arrival.from.into());
                !self.has_alone(group) && !is_relayed
            }
    }

    /// Returns false if the store or the tables know the request, or the store is full.
    #[inline(always)]
    fn store_if_new(&mut self, arrival: &Arrival<'_>, request: &UsualRequest<'_>) -> bool {
        let Self { dispatch, keys, heard, store, pool, trace, counters, .. } = self;
        let table = dispatch.table();
        let stage = BodyWriter { table, keys, heard, store, pool, trace, counters };
        let Some(at) = stage.store(arrival, request) else { return false };
        if self.replication.recovery().len() > 0 || self.intake.detours.active > 0 {
            self.note_stored(at);
        }
        true
    }

    /// Tells the recovery of bodies and the detours about a new request.
    #[cold]
    fn note_stored(&mut self, at: BodyRef) {
        let key = self.store.key(at);
        self.end_recovery_of(&key);
        self.note_session_used(self.store.origin(at).client, key.id.session);
    }

    /// Handles a session's request of one packet that is not simply stored.
    #[inline(never)]
    fn on_other_request(&mut self, now: Instant, arrival: &Arrival<'_>, group: bool) {
        let Some(request) = UsualRequest::parse(arrival.bytes) else { return };
        let asked = strangers::Asked { session: request.session, group, repeats: request.repeats };
        if !self.takes_requests() {
            return self.counters.not_standing += 1;
        }
        let is_executed = self.membership.stage() == Stage::Unreplicated
            && self.execute_single_packet(now, arrival, request);
        if is_executed || !self.is_for_us(arrival, asked, request.number) {
            return;
        }
        match Packet::parse(arrival.bytes) {
            Ok(packet) => self.reassemble(now, &Arrival { group, ..*arrival }, &packet),
            Err(_) => self.counters.bad_packets += 1,
        }
    }
}
