//! The fast path of dispatch: a run of committed session writes goes to the application half in one loop.

use planted::Plant;
use r2p2::Instant;
use r2p2::request_id::RequestId;
use raft_core::entry::{Entry, Payload};

use super::Dispatch;
use super::decide::keep_audit;
use crate::audit::{AuditEntry, Decided};
use crate::command::AnswerTo;
use crate::entry::{EntryKind, Request};
use crate::log_meta::EntryMeta;
use crate::replica::{Replica, planted_bugs};
use crate::spans::Span;
use crate::store::BodyRef;
use crate::table::Table;
use crate::trace::Phase;

impl Replica {
    /// Dispatches committed session writes, up to the first entry of another kind. The general path continues from
    /// there.
    #[inline(never)]
    pub(super) fn dispatch_fast(&mut self) {
        let Self { core, meta, store, dispatch: Dispatch { table, limits, .. }, .. } = self;
        let (members, mut index) = (core.configuration(), self.dispatch.dispatched);
        let is_settled =
            members.epoch <= index && !members.is_joint() && members.learners.is_empty();
        let is_free = self.fast_path
            && !self.dispatch.stopped
            && !self.machine.tracks_clients()
            && index >= self.storage.resumed_to()
            && !planted_bugs::is_on_general_path();
        if !is_free || !is_settled || !table.goes_by(limits) {
            return;
        }
        let me = core.is_voter().then_some(self.settings.me);
        let room = self.settings.commands_max.saturating_sub(self.dispatch.outstanding + 1);
        let (entries, _) = core.entries(index.next(), core.commit().min(index.plus(room.into())));
        let mut writes = entries.iter().zip(meta.run_from(index.next())).map_while(fast_write);
        let mut next = writes.next();
        // Each iteration handles a run of writes from one session and one burst.
        while let Some((first, _, arrived)) = next {
            let (before, log_time_us) = (index, table.log_time_us().max(first.stamp_us));
            let Some(mut decide) = table.decide_fast(first, limits) else { break };
            while let Some((request, body, came)) = next
                && request.id.session == first.id.session
                && request.stamp_us == first.stamp_us
                && came == arrived
                && let Some(slot) = decide(index.next(), request)
            {
                index = index.next();
                self.dispatch.pending.push_back(index);
                self.trace.record_more(Phase::HandedOver, index, &request.id, request.replier, 0);
                if self.settings.audit_max > 0 {
                    let entry = AuditEntry {
                        index,
                        log_time_us,
                        request: Some(*request),
                        decided: Decided::Executed,
                    };
                    self.counters.audit_lost +=
                        keep_audit(&mut self.dispatch.audit, self.settings.audit_max, entry);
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
            self.dispatch.outstanding += count;
            self.spans.each_took(count, Span::Committed, *arrived, self.trace.now_ns());
        }
        self.dispatch.dispatched = index;
    }
}

/// The request, body and arrival time of a session write that has no retry waiting.
#[inline(always)]
fn fast_write<'a>(
    (entry, meta): (&'a Entry<Request>, &'a EntryMeta),
) -> Option<(&'a Request, BodyRef, &'a Instant)> {
    let Payload::Command(request) = &entry.payload else { return None };
    let is_fast = request.kind == EntryKind::Write
        && request.id.session != 0
        && (meta.asked_again.is_none() || planted::is(Plant::Hc7dRun));
    is_fast.then_some((request, meta.body?, &meta.arrived))
}
