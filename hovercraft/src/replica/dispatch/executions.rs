//! The stage that turns committed requests of sessions into executions (design HC3a, HC5, HC7b).
//!
//! It moves the cursor `dispatched` toward the commit index, a run at a time. One loop asks the tables for a verdict on
//! each entry, and a second one writes the commands. A run ends before an entry that needs more than an execution, which
//! `decide.rs` then handles.

use planted::Plant;
use r2p2::Instant;
use r2p2::cancel;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::{LogIndex, NodeId};

use super::Dispatch;
use crate::audit::{AuditEntry, Decided};
use crate::command::{AnswerTo, Execute};
use crate::entry::{EntryKind, Request};
use crate::limits::Limits;
use crate::log_meta::{EntryMeta, LogMeta};
use crate::outbox::Outbox;
use crate::replica::machine::Callers;
use crate::replica::{Core, Counters, is_leader, planted_bugs};
use crate::spans::{Span, Spans};
use crate::store::{BodyRef, Store, Stored};
use crate::table::{Slot, Table};
use crate::trace::{Phase, Trace};

/// The most entries in a run.
pub(super) const RUN_MAX: usize = 64;

/// The state that the stage reads and writes.
pub(super) struct Executions<'a> {
    pub(super) core: &'a Core,
    pub(super) meta: &'a LogMeta,
    pub(super) store: &'a Store,
    pub(super) dispatch: &'a mut Dispatch,
    pub(super) outbox: &'a mut Outbox,
    pub(super) counters: &'a mut Counters,
    pub(super) spans: &'a mut Spans,
    pub(super) trace: &'a mut Trace,
}

/// What is the same for the entries of a run.
pub(super) struct Run {
    /// The last entry that may be dispatched.
    pub(super) last: LogIndex,
    /// The commands of so many entries fit in the ring to the application half.
    pub(super) count_max: usize,
    /// This node sends the first reply to the entries that name this replier.
    pub(super) replier: Option<NodeId>,
    /// Set for a machine that is told the caller of each request.
    pub(super) callers: Option<Callers>,
    pub(super) audit_max: u32,
}

/// An entry to execute.
#[derive(Clone, Copy)]
pub(super) struct Execution<'a> {
    pub(super) index: LogIndex,
    pub(super) request: &'a Request,
    pub(super) stored: Stored<'a>,
    /// Where a write keeps its reply. `None` for a read.
    pub(super) keep: Option<Slot>,
    /// When the entry arrived, if this node sends the first reply.
    pub(super) answers: Option<&'a Instant>,
}

impl Executions<'_> {
    /// Dispatches entries after `dispatched`, up to the end of the run or of a ring. Returns false if it stopped
    /// before an unusual entry.
    #[inline(always)]
    pub(super) fn dispatch(mut self, run: &Run) -> bool {
        let first = self.dispatch.dispatched.next();
        let (entries, metas) = (self.core.entries(first, run.last).0, self.meta.run(first));
        let count = entries.len().min(metas.len()).min(run.count_max).min(RUN_MAX);
        assert!(count > 0, "HC1a: a committed entry is in the log");
        let (entries, metas) = (&entries[..count], &metas[..count]);
        let Dispatch { table, limits, verdicts, .. } = self.dispatch;
        let before_us = table.log_time_us();
        let decided = decide(table, limits, self.store, first, (entries, metas), verdicts);
        if run.audit_max > 0 {
            self.audit(run.audit_max, before_us, &entries[..decided]);
        }
        self.queue(run, &entries[..decided], metas);
        decided == count
    }

    /// Records the decisions of a run for the history check. `log_time_us` is that before the run.
    #[cold]
    fn audit(&mut self, max: u32, mut log_time_us: u64, entries: &[Entry<Request>]) {
        let mut index = self.dispatch.dispatched;
        for &request in entries.iter().map(request_of) {
            (index, log_time_us) = (index.next(), log_time_us.max(request.stamp_us));
            let (request, decided) = (Some(request), Decided::Executed);
            let entry = AuditEntry { index, log_time_us, request, decided };
            self.counters.audit_lost += self.dispatch.record(max, entry);
        }
    }

    /// Queues the commands of decided entries. A read has one only on the node that answers it.
    #[inline(always)]
    fn queue(self, run: &Run, entries: &[Entry<Request>], metas: &[EntryMeta]) {
        let Self { core, store, dispatch, outbox, counters, spans, trace, .. } = self;
        // The entries after `handed` and up to `index` have commands, and are not yet in `pending` or the trace.
        let (mut handed, mut index) = (dispatch.dispatched, dispatch.dispatched);
        outbox.reserve_commands(2 * entries.len());
        let (metas, replier) =
            (&metas[..entries.len()], run.replier.map_or(u8::MAX, NodeId::number));
        record_commits(spans, trace.now_ns(), metas);
        for place in 0..entries.len().min(RUN_MAX) {
            let (before, request, meta) = (index, request_of(&entries[place]), &metas[place]);
            index = LogIndex::from_wire(index.to_wire().wrapping_add(1));
            let keep = dispatch.verdicts[place];
            let answers = request.replier.number() == replier || answers_for_others(core, index);
            if keep.is_none() && !answers {
                dispatch.note_handed_over(trace, handed, before);
                handed = index;
                continue;
            }
            if let Some(callers) = &run.callers {
                dispatch.outstanding += 1;
                outbox.push_with(|| callers.event(index, request));
            }
            let stored = store.get(meta.body.expect("HC1a: no entry without its body"));
            let answers = answers.then_some(&meta.arrived);
            let execution = Execution { index, request, stored, keep, answers };
            dispatch.queue_execution(outbox, counters, execution);
        }
        dispatch.note_handed_over(trace, handed, index);
        dispatch.dispatched = index;
    }
}

/// Counts the time from each entry's arrival until now. Entries arrive in their order, so they have all arrived together
/// if the first and the last have.
#[inline(always)]
fn record_commits(spans: &mut Spans, now_ns: u64, metas: &[EntryMeta]) {
    let (Some(first), Some(last)) = (metas.first(), metas.last()) else { return };
    if first.arrived == last.arrived {
        return spans.took_each(Span::Committed, first.arrived, now_ns, metas.len());
    }
    for together in metas.chunk_by(|one, next| one.arrived == next.arrived) {
        spans.took_each(Span::Committed, together[0].arrived, now_ns, together.len());
    }
}

/// Accepts the requests of sessions for execution, and writes a verdict for each. Returns their number.
///
/// It stops at an entry that is decided otherwise, or has side effects. Deciding that entry afterwards gives the same
/// result as without this call.
#[inline(never)]
fn decide(
    table: &mut Table,
    limits: &Limits,
    store: &Store,
    first: LogIndex,
    (entries, metas): (&[Entry<Request>], &[EntryMeta]),
    verdicts: &mut [Option<Slot>; RUN_MAX],
) -> usize {
    table.follow_limits(limits);
    let mut index = first;
    for ((entry, meta), verdict) in entries.iter().zip(metas).zip(verdicts) {
        let Payload::Command(request) = &entry.payload else { break };
        let has_retry = meta.asked_again.is_some() && !planted::is(Plant::Hc7dRun);
        if request.id.session == 0
            || has_retry
            || planted_bugs::misreads()
            || !table.advance_without_expiry(request.stamp_us)
        {
            break;
        }
        if request.kind == EntryKind::Write {
            let Some(slot) = table.accept_write(index, request, limits) else { break };
            *verdict = Some(slot);
        } else if accept_read(table, limits, store, request, meta) {
            *verdict = None;
        } else {
            break;
        }
        index = LogIndex::from_wire(index.to_wire().wrapping_add(1));
    }
    usize::try_from(index.since(first)).unwrap_or(usize::MAX)
}

/// Accepts a read, unless it is a cancellation.
#[inline(never)]
fn accept_read(
    table: &mut Table,
    limits: &Limits,
    store: &Store,
    request: &Request,
    meta: &EntryMeta,
) -> bool {
    request.kind == EntryKind::Read
        && !is_cancellation(store, request, meta.body)
        && table.accept_read(request, limits)
}

#[inline(always)]
fn request_of(entry: &Entry<Request>) -> &Request {
    let Payload::Command(request) = &entry.payload else { unreachable!("it was accepted") };
    request
}

/// Whether this entry is a cancellation, which the service does not see (HC20c).
#[inline(always)]
pub(super) fn is_cancellation(store: &Store, request: &Request, body: Option<BodyRef>) -> bool {
    request.kind == EntryKind::Read
        && request.len as usize == cancel::BODY.len()
        && request.id.session != 0
        && body.is_some_and(|body| store.body(body)[..] == cancel::BODY)
}

impl Dispatch {
    /// Notes that the entries after `before`, up to `last`, have commands.
    #[inline(always)]
    pub(super) fn note_handed_over(&mut self, trace: &mut Trace, before: LogIndex, last: LogIndex) {
        if before < last {
            self.pending.push_run(before, last);
            trace.record_run(Phase::HandedOver, before, last);
        }
    }

    /// Queues the command of an execution.
    #[inline(always)]
    pub(super) fn queue_execution(
        &mut self,
        outbox: &mut Outbox,
        counters: &mut Counters,
        Execution { index, request, stored, keep, answers }: Execution<'_>,
    ) {
        // At most `commands_max` are in flight.
        self.outstanding = self.outstanding.wrapping_add(1);
        let reply_keep_max = self.keep_max(keep, counters);
        let reply_max = self.limits.reply_max;
        let execute = outbox.push_execute(stored.body(), |body| Execute {
            index,
            replicated: true,
            stamp_us: request.stamp_us,
            read: keep.is_none(),
            body,
            keep,
            reply_keep_max,
            reply_max,
            answer: None,
        });
        if let Some(&arrived) = answers {
            execute.answer = Some(first_answer(request, stored, arrived));
        }
    }
}

/// Where the replier of an entry sends the first reply.
#[inline(always)]
pub(super) fn first_answer(request: &Request, stored: Stored<'_>, arrived: Instant) -> AnswerTo {
    AnswerTo {
        // HC3e: behind some NATs, each node sees a different client address.
        client: stored.sender().copied().unwrap_or_else(|| request.client.unmarked()),
        plain: request.plain,
        session: request.id.session,
        number: request.id.number,
        asked: arrived,
    }
}

/// A planted bug: a new leader replies to all entries of earlier terms.
#[inline(always)]
pub(super) fn answers_for_others(core: &Core, index: LogIndex) -> bool {
    planted::is(Plant::H12) && is_leader(core) && core.first_of_term().is_some_and(|it| index < it)
}
