//! Sessions in mode `unreplicated` (design HC7g, HC22e).
//!
//! The tables and the sequencer work as in the replicated modes, but a request is decided at once. In an ordered
//! session, it is decided right after its predecessor.

use r2p2::Instant;
use r2p2::ordered::OPTION;
use r2p2::reassembly::Request as Incoming;
use r2p2::refusal::Reason;
use raft_core::ids::LogIndex;

use crate::command::{AnswerTo, Tell};
use crate::entry::{EntryKind, Request};
use crate::log_time::micros;
use crate::replica::Replica;
use crate::replica::intake::kind_of;
use crate::replica::ordering::Held;
use crate::ring::Command;
use crate::store::{BodyKey, Origin};
use crate::table::{Asked, Decision, Known};
use crate::wire::{NEWEST_RULES, body_hash};

/// One in so many sessions is reserved for ordered clients, because only the others can work without one.
const RESERVED_ONE_IN: u32 = 64;

impl Replica {
    /// The kind of a request that opens a session or belongs to a known one.
    #[inline(never)]
    pub(super) fn kind_in_session(&self, now: Instant, request: &Incoming) -> Option<EntryKind> {
        let (table, session) = (&self.dispatch.table, request.id.session);
        kind_of(request).filter(|&kind| {
            kind == EntryKind::Open
                || table.expected_number(session).is_some()
                || table.is_open(session, micros(now), &self.dispatch.limits)
        })
    }

    /// Decides such a request, or holds it for a predecessor. The ring to the application half has a free slot.
    #[inline(never)]
    pub(super) fn admit_in_session(
        &mut self,
        now: Instant,
        request: Incoming,
        kind: EntryKind,
        asker: &AnswerTo,
    ) {
        let costs = matches!(kind, EntryKind::Write | EntryKind::Read);
        if costs && self.refuses_for_delay(now, asker, &request) {
            return self.pool.give_back(request.body);
        }
        let Incoming { id, client, above_floor, age_from, body, .. } = request;
        let key = BodyKey { id, hash: self.keys.hasher().fast_hash(&body) };
        let origin = Origin { client, plain: false, kind, above_floor, age_from, age_log_us: 0 };
        self.decide_or_hold(now, Held { key, origin, body });
        self.dispatch_released(now);
    }

    /// Decides the held requests that were released, while the ring to the application half has a free slot.
    pub(in crate::replica) fn dispatch_released(&mut self, now: Instant) {
        while !self.dispatch.stopped && self.prepare_unreplicated(now) {
            let Some(request) = self.ordering.pop_released() else { return };
            self.decide_or_hold(now, request);
        }
    }

    fn decide_or_hold(&mut self, now: Instant, request: Held) {
        let Held { key, origin, .. } = request;
        if origin.age(now, 0) >= self.dispatch.limits.unordered_expiry {
            self.store.counters.unordered_expired += 1;
            return self.pool.give_back(request.body);
        }
        let cancels = request.is_cancellation();
        if !cancels && self.is_early(&key, &origin) {
            return self.hold(request);
        }
        let entry = Request {
            id: key.id,
            client: origin.client,
            plain: false,
            kind: origin.kind,
            hash: key.hash,
            len: request.body.size(),
            above_floor: origin.above_floor,
            stamp_us: micros(now),
            replier: self.settings.me,
            inline: false,
        };
        let asker = AnswerTo {
            client: origin.client,
            plain: false,
            session: key.id.session,
            number: key.id.number,
            asked: origin.age_from,
        };
        if self.needs_reserved_session(&entry) {
            self.pool.give_back(request.body);
            return self.refuse_asker(&asker, Reason::AboveWindow);
        }
        if cancels {
            self.confirm_cancellation(&entry, &asker);
        }
        // The server is the only member, so its rules are always in force.
        self.dispatch.table.raise_level(NEWEST_RULES);
        let (index, id) = (self.dispatch.dispatched.next(), self.process_id());
        let body = request.body;
        match self.dispatch.table.decide(index, &entry, &self.dispatch.limits, id) {
            Decision::Execute { slot } => {
                self.dispatch_unreplicated(index, &entry, &body, Some(slot), asker);
            }
            Decision::ExecuteRead if !cancels => {
                self.dispatch_unreplicated(index, &entry, &body, None, asker);
            }
            Decision::ExecuteRead | Decision::Dropped => {}
            decision => self.tell_unreplicated(index, &entry, decision, asker),
        }
        self.pool.give_back(body);
        self.ordering.advance_sequence(&entry);
    }

    /// Whether this request would open an ordinary session while only the reserved ones are free.
    fn needs_reserved_session(&self, entry: &Request) -> bool {
        let (table, limits) = (&self.dispatch.table, &self.dispatch.limits);
        let reserved = limits.sessions_max.div_ceil(RESERVED_ONE_IN) as usize;
        entry.kind == EntryKind::Open
            && entry.above_floor & OPTION == 0
            && table.are_sessions_full(entry.stamp_us, reserved, limits)
            && matches!(table.lookup(&Asked::from(entry), entry.stamp_us, limits), Known::New)
    }

    /// Queues the command for a decision that executes nothing.
    #[cold]
    pub(super) fn tell_unreplicated(
        &mut self,
        index: LogIndex,
        entry: &Request,
        decision: Decision,
        asker: AnswerTo,
    ) {
        if self.machine.tracks_clients() {
            self.report_client((index, entry), &decision, false);
        }
        let what = self.tell_of(decision, entry);
        self.dispatch.dispatched = index;
        self.dispatch.pending.push(index);
        let tell = Tell { index, stamp_us: entry.stamp_us, what, answer: Some(asker) };
        self.command(Command::Tell(tell));
    }

    /// Takes the place of the cluster ID in session IDs, so that a restarted server knows no earlier session.
    fn process_id(&self) -> u64 {
        body_hash(self.keys.hash_key(), &self.settings.incarnation.to_wire().to_be_bytes())
    }
}
