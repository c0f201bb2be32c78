//! Mode `unreplicated`: one server without a log.
//!
//! The same tables as in the other modes detect duplicates. A local counter replaces the log index, and local time
//! replaces log time.

use r2p2::Instant;
use r2p2::buffer::Body;
use r2p2::cancel;
use r2p2::header::Policy;
use r2p2::reassembly::Request as Incoming;
use r2p2::refusal::Reason;
use r2p2::request_id::{ClientAddress, RequestId};
use r2p2::usual::UsualRequest;
use raft_core::ids::LogIndex;

use crate::command::{AnswerTo, Execute};
use crate::copies::Reach;
use crate::entry::{EntryKind, Request};
use crate::log_time::micros;
use crate::replica::{Arrival, Replica};
use crate::ring::Command;
use crate::table::{Decision, Slot};
use crate::trace::Phase;

impl Replica {
    /// In mode `unreplicated`, turns an ordinary session's new request into its command. Returns false, and leaves the
    /// request to reassembly, in any other case.
    #[inline(always)]
    pub(in crate::replica) fn execute_single_packet(
        &mut self,
        now: Instant,
        arrival: &Arrival<'_>,
        request: UsualRequest<'_>,
    ) -> bool {
        let UsualRequest { session, number, above_floor, reads, repeats, body: bytes, .. } =
            request;
        let (table, limits) = (&self.dispatch.table, &self.dispatch.limits);
        let is_unusual = repeats
            || self.dispatch.stopped
            || bytes.len() > limits.request_max as usize
            || (reads && bytes == cancel::BODY)
            || now >= arrival.not_before + limits.unordered_expiry
            || (table.has_ordered_sessions() && table.expected_number(session).is_some())
            || self.is_at_delay_limit();
        let mut body = Body::EMPTY;
        if is_unusual || !self.prepare_unreplicated(now) || !self.pool.copy_into(&mut body, bytes) {
            return false;
        }
        self.trace.record_whole(session, number);
        self.counters.body_bytes_copied += bytes.len() as u64;
        let entry = Request {
            id: RequestId { session, number, client: ClientAddress::default() },
            client: arrival.from.into(),
            plain: false,
            kind: if reads { EntryKind::Read } else { EntryKind::Write },
            hash: self.keys.hasher().fast_hash(bytes),
            len: body.size(),
            above_floor,
            stamp_us: micros(now),
            replier: self.settings.me,
            inline: false,
        };
        let asker = AnswerTo {
            client: entry.client,
            plain: false,
            session,
            number,
            asked: arrival.not_before,
        };
        let index = self.dispatch.dispatched.next();
        match self.dispatch.table.decide(index, &entry, &self.dispatch.limits, 0) {
            Decision::Execute { slot } => {
                self.dispatch_unreplicated(index, &entry, &body, Some(slot), asker)
            }
            Decision::ExecuteRead => self.dispatch_unreplicated(index, &entry, &body, None, asker),
            Decision::Refused(reason @ Reason::UnknownSession) => self.refuse_asker(&asker, reason),
            Decision::Dropped => {}
            decision => self.tell_unreplicated(index, &entry, decision, asker),
        }
        self.pool.give_back(body);
        true
    }

    /// Decides and dispatches a complete request at once.
    pub(in crate::replica) fn execute_unreplicated(
        &mut self,
        now: Instant,
        request: Incoming,
        asker: AnswerTo,
    ) {
        let session = request.id.session != 0 || request.flags.opens || request.flags.closes;
        let session_kind = if session { self.kind_in_session(now, &request) } else { None };
        let is_unknown = session && session_kind.is_none();
        if is_unknown || self.dispatch.stopped || !self.prepare_unreplicated(now) {
            let reason = match is_unknown {
                true => Reason::UnknownSession,
                false if self.dispatch.stopped => Reason::Failed,
                false => Reason::Overload,
            };
            self.pool.give_back(request.body);
            return self.refuse_asker(&asker, reason);
        }
        if let Some(kind) = session_kind {
            return self.admit_in_session(now, request, kind, &asker);
        }
        if self.refuses_for_delay(now, &asker, &request) {
            return self.pool.give_back(request.body);
        }
        // HC8: a request that waited while this process was paused may duplicate one that has since left the window.
        if now.saturating_sub(request.age_from) >= self.dispatch.limits.unordered_expiry {
            self.store.counters.unordered_expired += 1;
            return self.pool.give_back(request.body);
        }
        let read = request.policy == Policy::ReplicatedRead;
        // HC7c: no other node has ordered any request.
        let age = now.saturating_sub(request.age_from);
        let reach = Reach::of(&self.dispatch.limits, age, true).to_wire();
        let index = self.dispatch.dispatched.next();
        let entry = Request {
            id: request.id,
            client: request.client,
            plain: request.plain,
            kind: if read { EntryKind::Read } else { EntryKind::Write },
            hash: self.keys.hasher().fast_hash(&request.body),
            len: u32::try_from(request.body.len()).unwrap_or(u32::MAX),
            above_floor: if request.plain { reach } else { 0 },
            stamp_us: micros(now),
            replier: self.settings.me,
            inline: false,
        };
        let body = request.body;
        match self.dispatch.table.decide(index, &entry, &self.dispatch.limits, 0) {
            Decision::Execute { slot } => {
                self.dispatch_unreplicated(index, &entry, &body, Some(slot), asker)
            }
            Decision::ExecuteRead => self.dispatch_unreplicated(index, &entry, &body, None, asker),
            Decision::Repetition(kept) => {
                self.counters.repetitions_answered += 1;
                self.command(Command::Kept { slot: kept.slot, index: kept.index, to: asker });
            }
            Decision::Refused(reason) => self.refuse_asker(&asker, reason),
            Decision::Opened { .. } | Decision::Closed | Decision::Dropped => {}
        }
        if entry.plain && self.dispatch.dispatched == index {
            self.intake.expect_copies_until(now + Reach::longest(&self.dispatch.limits));
        }
        self.pool.give_back(body);
    }

    /// Returns whether the ring has room for the commands of one more request. If so, a machine has been told of the
    /// sessions that have expired by now.
    #[inline]
    pub(super) fn prepare_unreplicated(&mut self, now: Instant) -> bool {
        if self.machine.tracks_clients() {
            return self.expire_unreplicated(now);
        }
        self.dispatch.outstanding < self.settings.commands_max
    }

    /// Expiries take two commands and an index of their own, and a request takes up to two more commands.
    #[inline(never)]
    fn expire_unreplicated(&mut self, now: Instant) -> bool {
        let (index, stamp_us) = (self.dispatch.dispatched.next(), micros(now));
        let has_room = self.dispatch.outstanding + 4 <= self.settings.commands_max;
        if has_room && self.report_expiries(index, stamp_us) {
            self.dispatch.table.expire_by(stamp_us, &self.dispatch.limits);
            self.dispatch.dispatched = index;
            self.complete_expiries(index, stamp_us);
        }
        has_room
    }

    /// Takes the next index for a command of the server's own. `None` if the ring has no free slot.
    pub(in crate::replica) fn take_unreplicated_index(&mut self, now: Instant) -> Option<LogIndex> {
        let is_free = self.prepare_unreplicated(now);
        is_free.then(|| {
            self.dispatch.dispatched = self.dispatch.dispatched.next();
            self.dispatch.dispatched
        })
    }

    /// Queues a write that keeps its reply in `keep`, or else a read.
    #[inline(always)]
    pub(super) fn dispatch_unreplicated(
        &mut self,
        index: LogIndex,
        entry: &Request,
        body: &Body,
        keep: Option<Slot>,
        asker: AnswerTo,
    ) {
        self.counters.ordered += 1;
        self.trace.record_more(Phase::HandedOver, index, &entry.id, entry.replier, 0);
        self.dispatch.dispatched = index;
        let table = &self.dispatch.table;
        let is_ordered_read = keep.is_none()
            && table.has_ordered_sessions()
            && table.expected_number(entry.id.session).is_some();
        let reply_keep_max = match is_ordered_read {
            true => Execute::ORDERED_READ,
            false => self.dispatch.keep_max(keep, &mut self.counters),
        };
        self.outbox.reserve_commands(1);
        self.dispatch.pending.push(index);
        self.dispatch.outstanding += 1;
        let execute = self.outbox.push_execute(body, |body| Execute {
            index,
            replicated: false,
            stamp_us: entry.stamp_us,
            read: entry.kind == EntryKind::Read,
            body,
            keep,
            reply_keep_max,
            reply_max: self.dispatch.limits.reply_max,
            answer: None,
        });
        execute.answer = Some(asker);
    }
}
