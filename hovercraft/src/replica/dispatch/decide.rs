//! Turns committed entries into commands for the application half (design HC3, HC5, HC7).
//!
//! The tables decide each entry here, in log order, and the application half executes the decision. Both halves see the
//! same order. The decision is therefore part of the replicated state, although the network thread makes it.

use planted::Plant;
use r2p2::Instant;
use r2p2::refusal::Reason;
use raft_core::entry::Payload;
use raft_core::ids::{LogIndex, NodeId, Term};

use super::Dispatch;
use super::executions::{
    Execution, Executions, Run, answers_for_others, first_answer, is_cancellation,
};
use crate::access::CLUSTER;
use crate::audit::{AuditEntry, Decided};
use crate::command::{AnswerTo, Tell, Told};
use crate::entry::Request;
use crate::limits::Limits;
use crate::log_time::micros;
use crate::replica::{Core, Counters, Replica, planted_bugs};
use crate::ring::Command;
use crate::spans::Span;
use crate::store::{BodyRef, Store};
use crate::table::{Decision, Slot, Table};
use crate::trace::Phase;

/// The entry that is being decided.
#[derive(Clone, Copy)]
struct Current {
    index: LogIndex,
    body: BodyRef,
    arrived: Instant,
    /// Whether this node sends the first reply.
    answers: bool,
}

impl Replica {
    /// Dispatches committed entries while the ring to the application half has two free slots: one for the entry, and
    /// one for the reply to a retry.
    #[inline(always)]
    pub(in crate::replica) fn dispatch_committed(&mut self) {
        // A stopped service applies nothing more, so nothing more is decided.
        if self.dispatch.dispatched < self.core.commit()
            && !self.awaits_repair()
            && !self.awaits_durable_snapshot()
            && !self.dispatch.stopped
        {
            self.dispatch_entries();
        }
    }

    #[inline(never)]
    fn dispatch_entries(&mut self) {
        let slots = 2 + self.machine.commands_per_entry();
        let Some(outstanding_max) = self.settings.commands_max.checked_sub(slots) else { return };
        let (commit, resumed_to) = (self.core.commit(), self.storage.resumed_to());
        let before = self.dispatch.dispatched;
        assert!(self.dispatch.applied <= before, "an entry is decided before it is applied");
        assert!(commit <= self.meta.last(), "HC1a: a committed entry has its body");
        while self.dispatch.dispatched < commit && self.dispatch.outstanding <= outstanding_max {
            let first = self.dispatch.dispatched.next();
            // HC3b: an earlier run of this node may have answered the entries that it read from disk.
            let is_resumed = first <= resumed_to;
            let callers = self.machine.tracks_clients().then(|| self.callers());
            let free = (outstanding_max - self.dispatch.outstanding) as usize;
            let run = Run {
                last: if is_resumed { commit.min(resumed_to) } else { commit },
                count_max: 1 + if callers.is_some() { free / 2 } else { free },
                replier: own_name(&self.core, first).filter(|_| !is_resumed),
                callers,
                audit_max: self.settings.audit_max,
            };
            let Self { core, meta, store, dispatch, outbox, counters, spans, trace, .. } = self;
            let stage = Executions { core, meta, store, dispatch, outbox, counters, spans, trace };
            if !stage.dispatch(&run) {
                self.decide_unusual(run.replier);
            }
        }
        // An entry without a command is applied as soon as those before it are.
        let applied = self.dispatch.pending.before_first().unwrap_or(self.dispatch.dispatched);
        if applied > before {
            self.set_applied(applied);
        }
    }

    /// Decides the next entry, whatever it needs. This node answers it if it names `replier`.
    #[cold]
    fn decide_unusual(&mut self, replier: Option<NodeId>) {
        let index = self.dispatch.dispatched.next();
        let entry = *self.core.entry(index).expect("HC1a: a committed entry is in the log");
        if let Payload::Command(request) = entry.payload {
            let meta = *self.meta.get(index).expect("an unapplied entry has its meta");
            let answers = (replier == Some(request.replier)
                || answers_for_others(&self.core, index))
                && !self.is_late(entry.term, &request);
            let (body, arrived) = (meta.body.expect("HC1a"), meta.arrived);
            self.spans.took(Span::Committed, arrived, self.trace.now_ns());
            self.unapplied.subtract(meta.adds);
            if self.decide_request(Current { index, body, arrived, answers }, request) {
                self.trace.record_run(Phase::HandedOver, index.prev(), index);
            }
        } else {
            self.decide_without_request(index);
        }
        self.dispatch.dispatched = index;
    }

    /// Decides a no-op or a configuration.
    #[cold]
    fn decide_without_request(&mut self, index: LogIndex) {
        if self.core.entry(index).is_some_and(|entry| entry.payload == Payload::Configuration) {
            // HC7a: each entry is decided under the limits in force at its index.
            self.adopt_limits(self.core.configuration_at(index).data.limits);
        }
        self.record(index, None, Decided::Executed);
    }

    /// Decides a request, which may also answer a retry, cancel a request or expire sessions. Returns whether it has a
    /// command for the application half.
    fn decide_request(&mut self, current: Current, request: Request) -> bool {
        let Current { index, body, .. } = current;
        let stamp_us = request.stamp_us;
        let expires = self.machine.tracks_clients() && self.report_expiries(index, stamp_us);
        let asked_again = self.meta.take_retry(index).filter(|_| !planted::is(Plant::Hc7dRun));
        let request = self.planted_misreading(&request, Some(body)).unwrap_or(request);
        if is_cancellation(&self.store, &request, Some(body))
            && let Some(to) = current.answer(&self.store, &request).or(asked_again)
        {
            self.confirm_cancellation(&request, &to);
        }
        let cluster_id = self.membership.cluster_id();
        let decision =
            self.dispatch.table.decide(index, &request, &self.dispatch.limits, cluster_id);
        let is_handed_over = self.carry_out(current, request, decision, asked_again);
        if expires && !is_handed_over {
            self.complete_expiries(index, stamp_us);
        }
        is_handed_over
    }

    /// Whether it is too late to reply to a standard R2P2 client (HC3c).
    ///
    /// An entry of the current term is judged by the log time of that term's leader. An entry of an earlier term is
    /// judged by the highest log time from any node. The application half measures any further delay by its own clock
    /// and by the leader of that moment, whose log time may start behind this one.
    #[inline(always)]
    fn is_late(&self, term: Term, request: &Request) -> bool {
        if !request.plain {
            return false;
        }
        let earlier = term < self.heard.term();
        let heard_us = if earlier { self.heard.us() } else { self.heard.in_term_us() };
        let age_us = heard_us.saturating_sub(request.stamp_us);
        age_us > micros(self.dispatch.limits.answer_ttl)
    }

    /// Queues the commands for any decision. Returns whether the entry has one of its own.
    #[cold]
    fn carry_out(
        &mut self,
        current: Current,
        request: Request,
        decision: Decision,
        asked_again: Option<AnswerTo>,
    ) -> bool {
        let (Current { index, body, answers, .. }, request) = (current, &request);
        let decision = planted_bugs::decision(decision, request, Some(body));
        self.record(index, Some(request), decided(&decision));
        let cancels = is_cancellation(&self.store, request, Some(body));
        let runs_read = !cancels && (answers || asked_again.is_some());
        if self.machine.tracks_clients() {
            self.report_client((index, request), &decision, runs_read);
        }
        match decision {
            Decision::Execute { slot } => {
                self.execute_for(current, request, Some(slot), asked_again)
            }
            Decision::ExecuteRead if runs_read => {
                self.execute_for(current, request, None, asked_again)
            }
            Decision::Dropped if request.client == CLUSTER => {
                let body = self.store.body(body).clone();
                self.apply_own(index, request, Some(&body));
            }
            Decision::Dropped if request.plain => self.intake.count_network_duplicate(),
            Decision::Dropped if !cancels => self.count_if_early(request),
            Decision::ExecuteRead | Decision::Dropped => {}
            decision => {
                let what = self.tell_of(decision, request);
                let answer = current.answer(&self.store, request);
                let tell = Tell { index, stamp_us: request.stamp_us, what, answer };
                self.give(index, Command::Tell(tell), asked_again);
            }
        }
        self.dispatch.pending.last() == Some(index)
    }

    /// Queues an execution, and the reply to a retry that has arrived meanwhile (HC7d).
    fn execute_for(
        &mut self,
        current: Current,
        request: &Request,
        keep: Option<Slot>,
        asked_again: Option<AnswerTo>,
    ) {
        let (index, stored) = (current.index, self.store.get(current.body));
        let answers = current.answers.then_some(&current.arrived);
        let execution = Execution { index, request, stored, keep, answers };
        self.dispatch.pending.push(index);
        self.outbox.reserve_commands(1);
        self.dispatch.queue_execution(&mut self.outbox, &mut self.counters, execution);
        if let Some(to) = asked_again {
            self.command(Command::Also(to));
        }
    }

    /// Applies an entry that the leader made. The tables have already applied an upgrade entry.
    #[inline(never)]
    fn apply_own(&mut self, index: LogIndex, request: &Request, body: Option<&[u8]>) {
        if let Some(what) = request.service_entry() {
            self.dispatch_for_service(
                (index, request.stamp_us),
                what,
                request.id.number,
                body.unwrap_or_default(),
            );
        } else if request.is_access_list() {
            self.dispatch.table.access = body.map(Into::into);
            self.follow_access();
        } else if request.upgrade_level().is_some() {
            self.follow_access();
        }
    }

    /// Counts a dropped entry if it came before a predecessor in an ordered session (HC22a).
    #[cold]
    fn count_if_early(&mut self, request: &Request) {
        let expected = self.dispatch.table.expected_number(request.id.session);
        self.dispatch.early_entries +=
            u64::from(expected.is_some_and(|number| number < request.id.number));
    }

    /// The message to the application half for a decision that executes nothing.
    pub(super) fn tell_of(&mut self, decision: Decision, request: &Request) -> Told {
        match decision {
            Decision::Opened { session, slot } => {
                let expiry = self.dispatch.limits.session_expiry.as_millis();
                let window = self.dispatch.limits.session_window;
                let is_ordered = self.dispatch.table.expected_number(session).is_some();
                let window = if is_ordered { r2p2::ordered::grant(window) } else { window };
                Told::Opened {
                    session,
                    window: self.grant_signing(request, window),
                    expiry_ms: u32::try_from(expiry).unwrap_or(u32::MAX),
                    keep: slot,
                }
            }
            Decision::Closed => Told::Closed,
            // HC7f: two clients share this session. The refusal makes this one open its own.
            Decision::Repetition(kept) if self.is_of_other_body(kept, request) => {
                self.dispatch.shared_sessions += 1;
                Told::Refused(Reason::UnknownSession)
            }
            Decision::Repetition(kept) => {
                self.counters.repetitions_applied += 1;
                Told::Repetition { slot: kept.slot, first: kept.index }
            }
            Decision::Refused(reason) => Told::Refused(reason),
            Decision::Execute { .. } | Decision::ExecuteRead | Decision::Dropped => {
                unreachable!("{decision:?} has no message for the application half")
            }
        }
    }

    /// Records a decision for the history check, if the audit is enabled.
    fn record(&mut self, index: LogIndex, request: Option<&Request>, decided: Decided) {
        if let max @ 1.. = self.settings.audit_max {
            let (log_time_us, request) = (self.dispatch.table.log_time_us(), request.copied());
            let entry = AuditEntry { index, log_time_us, request, decided };
            self.counters.audit_lost += self.dispatch.record(max, entry);
        }
    }

    /// Notes a retry of an entry that is in the log and not yet dispatched. The leader replies to it when it applies
    /// the entry (HC7d).
    pub(in crate::replica) fn note_retry(&mut self, index: LogIndex, asker: AnswerTo) {
        if self.leads() && self.meta.put_retry(index, asker) {
            self.counters.repetitions_noted += 1;
        }
    }

    /// Puts the limits of a configuration in force.
    pub(in crate::replica) fn adopt_limits(&mut self, limits: Limits) {
        self.dispatch.limits = limits;
        self.dispatch.slots_with_reply = Table::slots_with_reply(&limits);
        self.intake.set_limits(&limits);
    }
}

impl Dispatch {
    /// The longest reply that is kept in `slot`. Beyond the capacity for replies, every node keeps only empty ones
    /// (HC12).
    #[inline(always)]
    pub(super) fn keep_max(&self, slot: Option<Slot>, counters: &mut Counters) -> u32 {
        if slot.is_none_or(|slot| slot.place() < self.slots_with_reply) {
            return self.limits.reply_keep_max;
        }
        counters.replies_without_room += 1;
        0
    }

    /// Appends a decision to the audit, which holds `max`. Returns the number of older ones that were dropped for it.
    pub(super) fn record(&mut self, max: u32, entry: AuditEntry) -> u64 {
        let lost = self.audit.len() >= max as usize && self.audit.pop_front().is_some();
        self.audit.push_back(entry);
        lost.into()
    }
}

impl Current {
    /// Where this node sends the first reply, if it does.
    #[inline(always)]
    fn answer(self, store: &Store, request: &Request) -> Option<AnswerTo> {
        self.answers.then(|| first_answer(request, store.get(self.body), self.arrived))
    }
}

fn decided(decision: &Decision) -> Decided {
    match decision {
        Decision::Execute { .. } | Decision::ExecuteRead => Decided::Executed,
        Decision::Opened { .. } | Decision::Closed => Decided::Executed,
        Decision::Repetition(_) => Decided::Repetition,
        Decision::Refused(_) => Decided::Refused,
        Decision::Dropped => Decided::Dropped,
    }
}

/// This node's ID, if the configuration at `index` gives it to this incarnation. Only then is the node the replier of
/// the entries that name it (HC3a).
#[inline(always)]
fn own_name(core: &Core, index: LogIndex) -> Option<NodeId> {
    let (me, newest) = (core.me(), core.configuration());
    let is_named = if newest.epoch <= index && !newest.is_joint() && newest.learners.is_empty() {
        // This gives the same result without a search of the voters.
        core.is_voter()
    } else {
        core.configuration_at(index).incarnation_of(me.id) == Some(me)
    };
    is_named.then_some(me.id)
}
