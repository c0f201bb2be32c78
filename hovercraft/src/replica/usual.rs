//! The usual request: one packet in a session, new, and nothing in its way.
//!
//! It ends where any other does, waiting in the store, with the same counters and the same trace, by fewer steps: `client.rs` makes of a
//! packet a message, of that a request, and asks the tables at a stamp. Here one look at each table shows that none of this matters.
//! It is ordered and handed over by the run: what is the same for a burst is looked at once.
//!
//! Invariants:
//! - U1. Whoever is not usual has changed nothing that the long way would not: that takes it as if it had just come.
//! - U2. A replica that takes every request by `client.rs` ([`Replica::take_no_short_way`]) sends the same packets and has the same
//!   protocol state after every burst; the simulator holds both beside each other.

use planted::Plant;
use r2p2::Instant;
use r2p2::request_id::{ClientAddress, RequestId};
use r2p2::usual::UsualRequest;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::NodeSet;

use super::commit::keep_audit;
use super::nodes::is_inline;
use super::ordering::work_of;
use super::{Arrival, Life, Mode, Replica, planted_bugs};
use crate::audit::{AuditEntry, Decided};
use crate::command::AnswerTo;
use crate::entry::{EntryKind, Request};
use crate::log_meta::EntryMeta;
use crate::log_time::{LastStamp, micros};
use crate::replier::ReplierPolicy;
use crate::spans::Span;
use crate::store::{BodyKey, BodyRef, Origin};
use crate::strangers;
use crate::table::Table;
use crate::trace::Phase;
use crate::wire::body_hash;

impl Replica {
    /// Every request goes the long way from now on (U2).
    pub fn take_no_short_way(&mut self) {
        self.short_way = false;
    }

    /// A packet of a client that is let in.
    #[inline(never)]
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
        let is_busy = leads && (self.overload.is_limiting() || self.is_overloaded());
        if !is_free || is_busy || (!leads && self.has_alone(group)) {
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
        let origin = Origin {
            client,
            plain: false,
            kind: if reads { EntryKind::Read } else { EntryKind::Write },
            above_floor,
            age_from: arrival.not_before,
            age_log_us: self.heard.passed_by(arrival.not_before),
        };
        if !self.store.insert_copy(key, origin, body, true, &mut self.pool) {
            return false;
        }
        if arrival.group {
            self.deaf_leader.multicast_watch.hear();
        }
        self.counters.request_packets += 1;
        self.deaf_leader.multicast_watch.came(arrival.group, copies);
        if group {
            self.deaf_leader.group_heard = if leads { now } else { arrival.not_before.min(now) };
        }
        if self.trace.is_on() {
            self.trace.record_whole(&RequestId::new(client, session, number));
        }
        self.counters.body_bytes_copied += body.len() as u64;
        true
    }

    /// The leader appends the sessions' requests of this burst, as long as nothing else waits before them; `ordering.rs` goes on from there.
    #[inline(never)]
    pub(super) fn order_usual(&mut self, now: Instant, eligible: NodeSet, stamp_us: u64) {
        let (room, reserve) = self.core.room();
        // Who draws a replier in vain has changed something (U1).
        let draws = self.settings.replier_policy() == ReplierPolicy::Random;
        let is_held = self.core.is_transferring() || self.catch_up.is_throttling();
        if !self.short_way || draws || self.gate.closed || is_held {
            return;
        }
        let (me, expiry, passed_us) =
            (self.settings.me, self.limits.unordered_expiry, self.heard.passed_us());
        let young = (now.saturating_sub(expiry), passed_us.checked_sub(micros(expiry)));
        let stamp = LastStamp { stamp_us, appended_at: now, term: self.core.term() };
        let inlines = self.settings.mode == Mode::Raft;
        assert!(
            self.meta.last() == self.core.last_index(),
            "HC1a: every entry before has its body"
        );
        for _ in reserve..room {
            let Some((at, key, origin, body)) = self.store.oldest_fresh() else { return };
            let is_young = origin.age_from > young.0 && Some(origin.age_log_us) > young.1;
            if key.id.session == 0 || !is_young || origin.plain || origin.client.key().is_some() {
                return;
            }
            let Some(replier) = self.repliers.choose_for(origin.kind, eligible, me) else { return };
            let request = || Request {
                id: key.id,
                client: origin.client,
                plain: false,
                kind: origin.kind,
                hash: key.hash,
                len: body.size(),
                above_floor: if planted::is(Plant::Hc6aShort) { 0 } else { origin.above_floor },
                stamp_us,
                replier,
                inline: inlines && is_inline(body.size()),
            };
            let index = self.core.propose_with(request).expect("a leader with room, that stays");
            self.repliers.appended(work_of(&request()));
            self.trace.record_more(Phase::Ordered, index, &key.id, replier, 0);
            self.spans.took(Span::Ordered, origin.age_from, self.trace.now_ns());
            self.store.pin(at, index);
            self.meta.push(EntryMeta {
                arrived: now,
                stamp,
                body: Some(at),
                ..EntryMeta::default()
            });
            self.counters.ordered += 1;
        }
    }

    /// Committed writes of sessions go to the application half, up to the first entry that is anything else; `commit.rs` goes on from there.
    #[inline(never)]
    pub(super) fn hand_over_usual(&mut self) {
        let Self { core, meta, table, store, limits, .. } = self;
        let (members, mut index) = (core.configuration(), self.handed);
        let is_settled =
            members.epoch <= index && !members.is_joint() && members.learners.is_empty();
        let is_free = self.short_way
            && !self.stopped
            && index >= self.found_to
            && !planted_bugs::is_on_long_way();
        if !is_free || !is_settled || !table.goes_by(limits) {
            return;
        }
        let me = core.is_voter().then_some(self.settings.me);
        let room = self.settings.commands_max.saturating_sub(self.outstanding + 1);
        let (entries, _) = core.entries(index.next(), core.commit().min(index.plus(room.into())));
        let mut writes = entries.iter().zip(meta.run_from(index.next())).map_while(usual_write);
        let mut next = writes.next();
        // Of one session and one burst.
        while let Some((first, _, arrived)) = next {
            let (before, log_time_us) = (index, table.log_time_us().max(first.stamp_us));
            let Some(mut decide) = table.decide_usual(first, limits) else { break };
            while let Some((request, body, came)) = next
                && request.id.session == first.id.session
                && request.stamp_us == first.stamp_us
                && came == arrived
                && let Some(slot) = decide(index.next(), request)
            {
                index = index.next();
                self.pending.push_back(index);
                self.trace.record_more(Phase::HandedOver, index, &request.id, request.replier, 0);
                if self.settings.audit_max > 0 {
                    let entry = AuditEntry {
                        index,
                        log_time_us,
                        request: Some(*request),
                        decided: Decided::Executed,
                    };
                    self.counters.audit_lost +=
                        keep_audit(&mut self.audit, self.settings.audit_max, entry);
                }
                let write = self.outbox.write();
                (write.index, write.stamp_us, write.keep) = (index, request.stamp_us, Some(slot));
                if Table::keeps_reply(slot, limits) {
                    write.reply_keep_max = limits.reply_keep_max;
                } else {
                    self.counters.replies_without_room += 1;
                }
                write.reply_max = limits.reply_max;
                write.body.share(store.body(body));
                if me == Some(request.replier) {
                    let client = store.sender(body).unwrap_or(request.client);
                    let RequestId { session, number, .. } = request.id;
                    write.answer =
                        Some(AnswerTo { client, plain: false, session, number, asked: *arrived });
                }
                next = writes.next();
            }
            let Ok(count @ 1..) = u32::try_from(index.since(before)) else { break };
            self.outstanding += count;
            self.spans.each_took(count, Span::Committed, *arrived, self.trace.now_ns());
        }
        self.handed = index;
    }
}

/// A session's write that nobody has asked for again, its body, and when it came.
#[inline(always)]
fn usual_write<'a>(
    (entry, meta): (&'a Entry<Request>, &'a EntryMeta),
) -> Option<(&'a Request, BodyRef, &'a Instant)> {
    let Payload::Command(request) = &entry.payload else { return None };
    let is_usual = request.kind == EntryKind::Write
        && request.id.session != 0
        && (meta.asked_again.is_none() || planted::is(Plant::Hc7dRun));
    is_usual.then_some((request, meta.body?, &meta.arrived))
}
