//! The fast path of dispatch: a run of committed session writes goes to the application half in two stages.
//!
//! The first stage decides the entries. Its loop is short, so the cache misses of different sessions overlap. The second
//! stage writes the commands straight into the outbox.

use planted::Plant;
use r2p2::request_id::RequestId;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::LogIndex;

use super::Dispatch;
use super::decide::keep_audit;
use crate::audit::{AuditEntry, Decided};
use crate::command::AnswerTo;
use crate::entry::{EntryKind, Request};
use crate::log_meta::EntryMeta;
use crate::replica::{Replica, planted_bugs};
use crate::spans::Span;
use crate::table::Table;
use crate::trace::Phase;

impl Replica {
    /// Dispatches committed session writes, up to the first entry of another kind. The general path continues from
    /// there.
    #[inline(never)]
    pub(super) fn dispatch_fast(&mut self) {
        let Self { core, meta, store, dispatch: Dispatch { table, limits, slots, .. }, .. } = self;
        let (members, before) = (core.configuration(), self.dispatch.dispatched);
        let is_settled =
            members.epoch <= before && !members.is_joint() && members.learners.is_empty();
        let is_free = self.fast_path
            && !self.dispatch.stopped
            && !self.machine.tracks_clients()
            && before >= self.storage.resumed_to()
            && !planted_bugs::is_on_general_path();
        if !is_free || !is_settled || !table.goes_by(limits) {
            return;
        }
        let room = self.settings.commands_max.saturating_sub(self.dispatch.outstanding + 1);
        let last = core.commit().min(before.plus(room.into()));
        let (entries, metas) = (core.entries(before.next(), last).0, meta.run_from(before.next()));
        let (mut log_time_us, mut count) = (table.log_time_us(), 0);
        let index_at = |place: usize| {
            LogIndex::from_wire(before.to_wire().wrapping_add(place as u64).wrapping_add(1))
        };
        for ((entry, meta), slot) in entries.iter().zip(metas).zip(slots.iter_mut()) {
            let Some(request) = fast_write(entry, meta) else { break };
            let Some(decided) = table.decide_fast(index_at(count), request, limits) else { break };
            *slot = decided;
            count += 1;
        }
        if count == 0 {
            return;
        }
        let me = core.is_voter().then_some(self.settings.me);
        let Self { trace, spans, counters, outbox, .. } = self;
        let (entries, metas, slots) = (&entries[..count], &metas[..count], &slots[..count]);
        for (place, write) in (0..count).zip(outbox.writes(count)) {
            let (entry, meta, slot) = (&entries[place], &metas[place], slots[place]);
            let (Payload::Command(request), Some(body)) = (&entry.payload, meta.body) else {
                unreachable!("the first stage took only requests with their bodies")
            };
            let (index, RequestId { session, number, .. }) = (index_at(place), request.id);
            trace.record_more(Phase::HandedOver, index, &request.id, request.replier, 0);
            spans.took(Span::Committed, meta.arrived, trace.now_ns());
            (write.index, write.stamp_us, write.keep) = (index, request.stamp_us, Some(slot));
            if Table::keeps_reply(slot, limits) {
                write.reply_keep_max = limits.reply_keep_max;
            } else {
                counters.replies_without_room += 1;
            }
            write.reply_max = limits.reply_max;
            write.body.share(store.body(body));
            if me == Some(request.replier) {
                let client = store.sender(body).unwrap_or(request.client);
                write.answer =
                    Some(AnswerTo { client, plain: false, session, number, asked: meta.arrived });
            }
        }
        let audited = if self.settings.audit_max > 0 { count } else { 0 };
        for (place, entry) in entries[..audited].iter().enumerate() {
            let Payload::Command(request) = entry.payload else { continue };
            log_time_us = log_time_us.max(request.stamp_us);
            let (index, request) = (index_at(place), Some(request));
            let entry = AuditEntry { index, log_time_us, request, decided: Decided::Executed };
            counters.audit_lost +=
                keep_audit(&mut self.dispatch.audit, self.settings.audit_max, entry);
        }
        self.dispatch.pending.extend((0..count).map(index_at));
        self.dispatch.outstanding += u32::try_from(count).unwrap_or(room);
        self.dispatch.dispatched = before.plus(count as u64);
    }
}

/// The request of a session write that has no retry waiting.
#[inline(always)]
fn fast_write<'a>(entry: &'a Entry<Request>, meta: &EntryMeta) -> Option<&'a Request> {
    let Payload::Command(request) = &entry.payload else { return None };
    let is_fast = request.kind == EntryKind::Write
        && request.id.session != 0
        && (meta.asked_again.is_none() || planted::is(Plant::Hc7dRun));
    (is_fast && meta.body.is_some()).then_some(request)
}
