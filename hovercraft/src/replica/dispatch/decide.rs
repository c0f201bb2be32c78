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
use crate::access::CLUSTER;
use crate::audit::{AuditEntry, Decided};
use crate::command::{AnswerTo, Tell, Told};
use crate::entry::Request;
use crate::limits::Limits;
use crate::log_meta::EntryMeta;
use crate::log_time::micros;
use crate::outbox::Outbox;
use crate::replica::{Core, Counters, Replica, is_leader, planted_bugs};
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
            && !self.dispatch.stopped
        {
            self.dispatch_entries();
        }
    }

    #[inline(never)]
    fn dispatch_entries(&mut self) {
        let slots = 2 + self.machine.commands_per_entry();
        let Some(outstanding_max) = self.settings.commands_max.checked_sub(slots) else { return };
        let (mut index, commit) = (self.dispatch.dispatched, self.core.commit());
        assert!(self.dispatch.applied <= index, "an entry is decided before it is applied");
        let (mut traced, mut applied) = (index, LogIndex::ZERO);
        let mut me = own_name(&self.core, index.next());
        self.dispatch.table.follow_limits(&self.dispatch.limits);
        while index < commit && self.dispatch.outstanding <= outstanding_max {
            index = index.next();
            let is_handed_over = self.decide(index, &mut me);
            self.dispatch.dispatched = index;
            if !is_handed_over {
                self.trace.record_run(Phase::HandedOver, traced, index.prev());
                traced = index;
                if self.dispatch.pending.is_empty() {
                    applied = index;
                }
            }
        }
        self.trace.record_run(Phase::HandedOver, traced, index);
        if applied > LogIndex::ZERO {
            self.set_applied(applied);
        }
    }

    /// Decides one entry. Returns whether it has a command for the application half. A read has one only on the node
    /// that replies to it. `me` is the [`own_name`] at this index.
    #[inline(always)]
    fn decide(&mut self, index: LogIndex, me: &mut Option<NodeId>) -> bool {
        let entry = self.core.entry(index).expect("HC1a: a committed entry is in the log");
        let Payload::Command(request) = &entry.payload else {
            self.decide_without_request(index);
            *me = own_name(&self.core, index);
            return false;
        };
        let meta = self.meta.get(index).expect("an unapplied entry has its meta");
        let EntryMeta { body, arrived, .. } = *meta;
        let answers = (*me == Some(request.replier) || answers_for_others(&self.core, index))
            && index > self.storage.resumed_to()
            && !self.is_late(entry.term, request);
        let current = || Current { index, body: body.expect("HC1a"), arrived, answers };
        self.spans.took(Span::Committed, arrived, self.trace.now_ns());
        let has_side_effects = request.id.session == 0
            || (meta.asked_again.is_some() && !planted::is(Plant::Hc7dRun))
            || self.is_cancellation(request, body)
            || self.dispatch.table.may_expire(request.stamp_us)
            || planted_bugs::misreads();
        if has_side_effects {
            return self.decide_with_side_effects(current(), *request);
        }
        let cluster_id = self.membership.cluster_id();
        let decision =
            self.dispatch.table.decide_next(index, request, &self.dispatch.limits, cluster_id);
        let keep = match decision {
            Decision::Execute { slot } => Some(slot),
            Decision::ExecuteRead => None,
            other => return self.carry_out(current(), *request, other, None),
        };
        if self.settings.audit_max > 0 {
            let max = self.settings.audit_max;
            self.counters.audit_lost +=
                self.dispatch.record(max, index, Some(request), Decided::Executed);
        }
        if keep.is_none() && !answers {
            return false;
        }
        if self.machine.tracks_clients() {
            let caller = self.caller_event(index, request);
            self.dispatch.outstanding += 1;
            self.outbox.push_command(caller);
        }
        let Self { dispatch, store, outbox, counters, .. } = self;
        let keep_max = dispatch.keep_max(keep, counters);
        dispatch.queue_execution(outbox, store, current(), request, keep, keep_max);
        true
    }

    /// Decides a no-op or a configuration.
    #[cold]
    fn decide_without_request(&mut self, index: LogIndex) {
        if self.core.entry(index).is_some_and(|entry| entry.payload == Payload::Configuration) {
            // HC7a: each entry is decided under the limits in force at its index.
            self.adopt_limits(self.core.configuration_at(index).data.limits);
            self.dispatch.table.follow_limits(&self.dispatch.limits);
        }
        self.record(index, None, Decided::Executed);
    }

    /// Decides an entry that also ends a reservation in the tables, answers a retry, cancels a request or expires
    /// sessions.
    #[cold]
    fn decide_with_side_effects(&mut self, current: Current, request: Request) -> bool {
        let Current { index, body, .. } = current;
        let stamp_us = request.stamp_us;
        let expires = self.machine.tracks_clients() && self.report_expiries(index, stamp_us);
        let meta = self.meta.get_mut(index).expect("an unapplied entry has its meta");
        let asked_again = self.dispatch.spare_askers.take(&mut meta.asked_again);
        self.unapplied.subtract(meta.adds);
        let request = self.planted_misreading(&request, Some(body)).unwrap_or(request);
        if self.is_cancellation(&request, Some(body))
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
        let cancels = self.is_cancellation(request, Some(body));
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
        self.dispatch.pending.back() == Some(&index)
    }

    /// Queues an execution, and the reply to a retry that has arrived meanwhile (HC7d).
    fn execute_for(
        &mut self,
        current: Current,
        request: &Request,
        keep: Option<Slot>,
        asked_again: Option<AnswerTo>,
    ) {
        let keep_max = self.dispatch.keep_max(keep, &mut self.counters);
        self.dispatch.queue_execution(
            &mut self.outbox,
            &self.store,
            current,
            request,
            keep,
            keep_max,
        );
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
                    window: self.grant_fast_mac(request, window),
                    expiry_ms: u32::try_from(expiry).unwrap_or(u32::MAX),
                    keep: slot,
                }
            }
            Decision::Closed => Told::Closed,
            // HC7f: two clients share this session. The refusal makes this one open its own.
            Decision::Repetition(kept) if self.is_of_other_body(kept.slot, request) => {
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
            self.counters.audit_lost += self.dispatch.record(max, index, request, decided);
        }
    }

    /// Notes a retry of an entry that is in the log and not yet dispatched. The leader replies to it when it applies
    /// the entry (HC7d).
    pub(in crate::replica) fn note_retry(&mut self, index: LogIndex, asker: AnswerTo) {
        let leads = self.leads();
        if let Some(meta) = self.meta.get_mut(index).filter(|_| leads) {
            self.dispatch.spare_askers.put(&mut meta.asked_again, asker);
            self.counters.repetitions_noted += 1;
        }
    }

    /// Puts the limits of a configuration in force.
    pub(in crate::replica) fn adopt_limits(&mut self, limits: Limits) {
        self.dispatch.limits = limits;
        self.intake.set_limits(&limits);
    }
}

impl Dispatch {
    /// The longest reply that is kept in `slot`. Beyond the capacity for replies, every node keeps only empty ones
    /// (HC12).
    #[inline(always)]
    pub(super) fn keep_max(&self, slot: Option<Slot>, counters: &mut Counters) -> u32 {
        if slot.is_none_or(|slot| Table::keeps_reply(slot, &self.limits)) {
            return self.limits.reply_keep_max;
        }
        counters.replies_without_room += 1;
        0
    }

    /// Queues a write that keeps its reply in `keep`, or else a read.
    #[inline(always)]
    fn queue_execution(
        &mut self,
        outbox: &mut Outbox,
        store: &Store,
        current: Current,
        request: &Request,
        keep: Option<Slot>,
        reply_keep_max: u32,
    ) {
        self.pending.push_back(current.index);
        self.outstanding += 1;
        let execute = outbox.push_execute(keep.is_none());
        execute.index = current.index;
        execute.stamp_us = request.stamp_us;
        execute.keep = keep;
        execute.reply_keep_max = reply_keep_max;
        execute.reply_max = self.limits.reply_max;
        execute.body.share(store.get(current.body).body());
        if current.answers {
            execute.answer = current.answer(store, request);
        }
    }

    /// Appends a decision to the audit, which holds `max`. Returns the number of older ones that were dropped for it.
    #[inline(never)]
    fn record(
        &mut self,
        max: u32,
        index: LogIndex,
        request: Option<&Request>,
        decided: Decided,
    ) -> u64 {
        let lost = self.audit.len() >= max as usize && self.audit.pop_front().is_some();
        let log_time_us = self.table.log_time_us();
        self.audit.push_back(AuditEntry { index, log_time_us, request: request.copied(), decided });
        lost.into()
    }
}

impl Current {
    /// Where this node sends the first reply, if it does.
    #[inline(always)]
    fn answer(self, store: &Store, request: &Request) -> Option<AnswerTo> {
        self.answers.then(|| AnswerTo {
            // HC3e: behind some NATs, each node sees a different client address.
            client: store.sender(self.body).unwrap_or_else(|| request.client.unmarked()),
            plain: request.plain,
            session: request.id.session,
            number: request.id.number,
            asked: self.arrived,
        })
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
#[inline]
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

/// A planted bug: a new leader replies to all entries of earlier terms.
#[inline(always)]
fn answers_for_others(core: &Core, index: LogIndex) -> bool {
    planted::is(Plant::H12) && is_leader(core) && core.first_of_term().is_some_and(|it| index < it)
}
