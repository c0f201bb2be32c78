//! Turns committed entries into commands for the application half, and handles completions (design HC3, HC5, HC7).
//!
//! The tables decide each entry here, in log order, and the application half executes the decision. Both halves see the
//! same order. The decision is therefore part of the replicated state, although the network thread makes it.

use std::collections::VecDeque;

use planted::Plant;
use r2p2::Instant;
use r2p2::refusal::Reason;
use raft_core::entry::Payload;
use raft_core::ids::{LogIndex, Term};

use crate::access::CLUSTER;
use crate::audit::{AuditEntry, Decided};
use crate::command::{AnswerTo, Completion, Execute, Tell, Told};
use crate::entry::Request;
use crate::limits::Limits;
use crate::log_meta::EntryMeta;
use crate::log_time::micros;
use crate::replica::{Core, Replica, Stage, is_leader, planted_bugs};
use crate::ring::Command;
use crate::spans::Span;
use crate::table::{Decision, Slot, Table};
use crate::trace::Phase;

impl Replica {
    /// Dispatches committed entries while the ring to the application half has two free slots: one for the entry, and
    /// one for the reply to a retry.
    #[inline(always)]
    pub(in crate::replica) fn dispatch_committed(&mut self) {
        if self.dispatch.dispatched < self.core.commit() && !self.awaits_repair() {
            self.dispatch_fast();
            if self.dispatch.dispatched < self.core.commit() {
                self.dispatch_general();
            }
        }
    }

    #[inline(never)]
    fn dispatch_general(&mut self) {
        let slots = 2 + self.machine.commands_per_entry();
        // A stopped service applies nothing more, so nothing more is decided.
        while !self.dispatch.stopped
            && self.dispatch.outstanding + slots <= self.settings.commands_max
        {
            let core = &self.core;
            let index = self.dispatch.dispatched.next();
            if index > core.commit() {
                return;
            }
            let entry = core.entry(index).expect("HC1a: a committed entry is in the log");
            let term = entry.term;
            match entry.payload {
                Payload::NoOp => self.record(index, None, Decided::Executed),
                Payload::Configuration => {
                    // HC7a: each entry is decided under the limits in force at its index.
                    self.adopt_limits(core.configuration_at(index).data.limits);
                    self.record(index, None, Decided::Executed);
                }
                Payload::Command(request) => {
                    let answers = index > self.storage.resumed_to()
                        && answers_here(core, index, &request)
                        && !self.is_late(term, &request);
                    let expires = self.machine.tracks_clients()
                        && self.report_expiries(index, request.stamp_us);
                    self.decide(index, &request, answers);
                    // A read is dispatched only on the node that replies to it.
                    if self.dispatch.pending.back() == Some(&index) {
                        let (id, replier) = (&request.id, request.replier);
                        self.trace.record_more(Phase::HandedOver, index, id, replier, 0);
                    } else if expires {
                        self.complete_expiries(index, request.stamp_us);
                    }
                }
            }
            self.dispatch.dispatched = index;
            if self.dispatch.pending.is_empty() {
                self.set_applied(index);
            }
        }
    }

    /// Whether it is too late to reply to a standard R2P2 client (HC3c).
    ///
    /// An entry of the current term is judged by the log time of that term's leader. An entry of an earlier term is
    /// judged by the highest log time from any node. The application half measures any further delay by its own clock
    /// and by the leader of that moment, whose log time may start behind this one.
    fn is_late(&self, term: Term, request: &Request) -> bool {
        if !request.plain {
            return false;
        }
        let earlier = term < self.heard.term();
        let heard_us = if earlier { self.heard.us() } else { self.heard.in_term_us() };
        let age_us = heard_us.saturating_sub(request.stamp_us);
        age_us > micros(self.dispatch.limits.answer_ttl)
    }

    /// Decides one entry, and queues its command for the application half, if it has one.
    fn decide(&mut self, index: LogIndex, request: &Request, answers: bool) {
        let meta = self.meta.get_mut(index).expect("an unapplied entry has its meta");
        let EntryMeta { body, arrived, adds, .. } = *meta;
        let asked_again = self.dispatch.spare_askers.take(&mut meta.asked_again);
        let answer = answers.then(|| AnswerTo {
            // HC3e: behind some NATs, each node sees a different client address.
            client: body
                .and_then(|body| self.store.sender(body))
                .unwrap_or_else(|| request.client.unmarked()),
            plain: request.plain,
            session: request.id.session,
            number: request.id.number,
            asked: arrived,
        });
        self.record_span(Span::Committed, arrived);
        self.unapplied.subtract(adds);
        let misread = self.planted_misreading(request, body);
        let request = misread.as_ref().unwrap_or(request);
        let cancels = self.is_cancellation(request, body);
        if let Some(to) = answer.or(asked_again).filter(|_| cancels) {
            self.confirm_cancellation(request, &to);
        }
        let decision = self.dispatch.table.decide(
            index,
            request,
            &self.dispatch.limits,
            self.membership.cluster_id(),
        );
        let decision = planted_bugs::decision(decision, request, body);
        self.record(index, Some(request), decided(&decision));
        let runs_read = !cancels && (answer.is_some() || asked_again.is_some());
        if self.machine.tracks_clients() {
            self.report_client((index, request), &decision, runs_read);
        }
        let (keep, read) = match decision {
            Decision::Execute { slot } => (Some(slot), false),
            Decision::ExecuteRead if runs_read => (None, true),
            Decision::Dropped if request.client == CLUSTER => {
                let body = body.map(|body| self.store.body(body).clone());
                return self.apply_own(index, request, body.as_deref());
            }
            Decision::Dropped if request.plain => return self.intake.count_network_duplicate(),
            Decision::Dropped if !cancels => return self.count_if_early(request),
            Decision::ExecuteRead | Decision::Dropped => return,
            decision => {
                let what = self.tell_of(decision, request);
                let tell = Tell { index, stamp_us: request.stamp_us, what, answer };
                return self.give(index, Command::Tell(tell), asked_again);
            }
        };
        let execute = Execute {
            index,
            replicated: true,
            stamp_us: request.stamp_us,
            read,
            body: self.store.body(body.expect("HC1a")).clone(),
            keep,
            reply_keep_max: self.keep_max(keep),
            reply_max: self.dispatch.limits.reply_max,
            answer,
        };
        self.give(index, Command::Execute(execute), asked_again);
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

    /// The longest reply that is kept in `slot`. Beyond the capacity for replies, every node keeps only empty ones
    /// (HC12).
    pub(super) fn keep_max(&mut self, slot: Option<Slot>) -> u32 {
        if slot.is_none_or(|slot| Table::keeps_reply(slot, &self.dispatch.limits)) {
            return self.dispatch.limits.reply_keep_max;
        }
        self.counters.replies_without_room += 1;
        0
    }

    /// Queues the command of an entry, and the reply to a retry that has arrived meanwhile (HC7d).
    #[inline]
    pub(in crate::replica) fn give(
        &mut self,
        index: LogIndex,
        command: Command,
        asked_again: Option<AnswerTo>,
    ) {
        self.dispatch.pending.push_back(index);
        self.command(command);
        if let Some(to) = asked_again {
            self.command(Command::Also(to));
        }
    }

    /// Queues a command for the application half.
    #[inline]
    pub(in crate::replica) fn command(&mut self, command: Command) {
        self.dispatch.outstanding += 1;
        self.outbox.push_command(command);
    }

    /// Appends all queued commands to `to` at once. [`Self::poll_output`] then returns only packets.
    #[inline]
    pub fn move_commands(&mut self, to: &mut VecDeque<Command>) {
        self.outbox.move_commands(to);
    }

    /// Takes the oldest queued command.
    pub fn poll_command(&mut self) -> Option<Command> {
        self.outbox.poll_command()
    }

    /// Reports that the application half has consumed commands and applied entries.
    pub fn completed(&mut self, now: Instant, completion: Completion) {
        self.trace.at(now);
        self.dispatch.outstanding = self.dispatch.outstanding.saturating_sub(completion.commands);
        self.dispatch.consumed += u64::from(completion.commands);
        self.dispatch.stopped |= completion.stopped;
        if self.dispatch.pending.back().is_some_and(|&last| last <= completion.applied) {
            self.dispatch.pending.clear();
        }
        while self.dispatch.pending.front().is_some_and(|&index| index <= completion.applied) {
            self.dispatch.pending.pop_front();
        }
        let applied =
            self.dispatch.pending.front().map_or(self.dispatch.dispatched, |index| index.prev());
        self.set_applied(applied);
        self.dispatch_committed();
        self.hear_own(now);
        self.spans.flush();
    }

    /// Notes that this node has applied every entry up to `index`.
    fn set_applied(&mut self, index: LogIndex) {
        if index <= self.dispatch.applied {
            return;
        }
        self.tap_applied(index);
        self.meta.drain_applied(index, |body, at| self.store.applied(body, at));
        self.dispatch.applied = index;
        if planted::is(Plant::Hc1dEvicted) {
            self.store.release(index, &mut self.pool);
        }
        if self.membership.stage() == Stage::Unreplicated {
            return;
        }
        self.core.release(index);
        self.check_caught_up();
    }

    /// Notes that this node has applied all that a leader reported as committed. After a replay, the report comes last.
    #[inline]
    pub(in crate::replica) fn check_caught_up(&mut self) {
        // The local commit index would not do, because it cannot pass the end of this log (HC2b).
        if !self.dispatch.caught_up
            && self.core.leader_commit().is_some_and(|commit| self.dispatch.applied >= commit)
        {
            self.dispatch.caught_up = true;
        }
    }

    /// Records a decision for the history check, if the audit is enabled.
    fn record(&mut self, index: LogIndex, request: Option<&Request>, decided: Decided) {
        if self.settings.audit_max > 0 {
            let entry = AuditEntry {
                index,
                log_time_us: self.dispatch.table.log_time_us(),
                request: request.copied(),
                decided,
            };
            self.counters.audit_lost +=
                keep_audit(&mut self.dispatch.audit, self.settings.audit_max, entry);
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

/// Appends `entry` to the audit. Returns the number of older entries that were dropped for it.
#[inline(never)]
pub(super) fn keep_audit(audit: &mut VecDeque<AuditEntry>, max: u32, entry: AuditEntry) -> u64 {
    let lost = audit.len() >= max as usize && audit.pop_front().is_some();
    audit.push_back(entry);
    lost.into()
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

/// Whether this node is the entry's replier. The configuration at the entry's index names the incarnation (HC3a).
fn answers_here(core: &Core, index: LogIndex, request: &Request) -> bool {
    let found = core.first_of_term().is_some_and(|first| index < first);
    if planted::is(Plant::H12) && is_leader(core) && found {
        return true;
    }
    let (configuration, newest) = (core.configuration_at(index), core.configuration());
    let alone = !configuration.is_joint() && configuration.learners.is_empty();
    if alone && configuration.epoch == newest.epoch {
        // This gives the same result without a search of the voters.
        return request.replier == core.me().id && core.is_voter();
    }
    configuration.incarnation_of(request.replier) == Some(core.me())
}
