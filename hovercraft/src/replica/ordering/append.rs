//! The leader turns unordered requests into log entries (HovercRaft paper, "ordering", and design HC4, HC6, HC7).

use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeSet};
use raft_core::raft::ProposeError;

use super::repliers::work_of;
use crate::copies::Reach;
use crate::entry::{EntryKind, Request};
use crate::replica::log::INLINE_MAX;
use crate::replica::{Mode, Replica};
use crate::spans::Span;
use crate::store::BodyRef;

impl Replica {
    /// Appends waiting requests, oldest first, as long as some replier's queue has capacity (HC4).
    pub(in crate::replica) fn order(&mut self, now: Instant) {
        if !self.leads() || (self.storage.is_on_disk() && !self.check_disks(now)) {
            return;
        }
        // HC7a: nothing is ordered before this leader's log has a configuration.
        if !self.are_limits_in_force(&self.core) {
            return;
        }
        if self.membership.wants_first_upgrade() {
            self.append_first_upgrade(now);
        }
        if !self.is_access_in_force(now) || !self.is_service_ready(now) {
            return;
        }
        if self.store.has_waiting() {
            self.store.expire(
                now,
                self.heard.passed_us(),
                self.unordered_for(true),
                &mut self.pool,
            );
        }
        let eligible = self.eligible();
        self.report_own();
        self.ordering.repliers.set_slack(self.replication.aggregator_slack());
        let window_end = self.open_window();
        if self.store.unordered() == 0 {
            return;
        }
        self.ordering.repliers.favour(self.favoured());
        let before = self.core.last_index();
        // Entries that are appended at the same moment share one timestamp.
        let stamp_us = self.note_own_time(now);
        self.order_fast(now, eligible, stamp_us, window_end);
        // A request of an ordered session may release the requests that were held for it.
        while self.store.unordered() > 0
            && self.order_waiting(now, eligible, stamp_us, window_end)
            && self.requeue_released()
        {}
        if self.store.unordered() == 0 {
            self.note_all_ordered();
        }
        self.defer_commit_notification(now, before);
    }

    /// The general path. Returns false if it stopped for lack of capacity.
    #[inline(never)]
    fn order_waiting(
        &mut self,
        now: Instant,
        eligible: NodeSet,
        stamp_us: u64,
        window_end: Option<LogIndex>,
    ) -> bool {
        let expiry = self.dispatch.limits().unordered_expiry;
        let has_ordered = self.dispatch.table().has_ordered_sessions();
        let mut next = self.store.next_waiting(None);
        let mut is_full = false;
        while let Some(at) = next {
            if !is_full && window_end.is_some_and(|end| self.core.last_index() >= end) {
                is_full = true;
                if !self.note_window_full() {
                    break;
                }
            }
            next = self.store.next_waiting(Some(at));
            let origin = self.store.origin(at);
            if is_full && origin.kind != EntryKind::Open {
                continue;
            }
            let age = origin.age(now, self.heard.passed_us());
            let is_old = age >= expiry && age >= self.unordered_for(true);
            // HC8: only a session catches a late copy.
            if age >= expiry && !is_old && self.store.key(at).id.session == 0 {
                self.drop_starved(at);
                continue;
            }
            if !self.store.is_orderable(at) || is_old || !self.is_admitted(now, at) {
                continue;
            }
            if has_ordered && self.hold_if_early(at) {
                continue;
            }
            let is_judged = self.intake.checks_access() || origin.client.key().is_some();
            let kind = if is_judged { self.permitted(now, at) } else { Some(origin.kind) };
            let Some(kind) = kind else { continue };
            if !self.may_append(now) || !self.append_entry(now, at, kind, eligible, stamp_us) {
                return false;
            }
        }
        !is_full
    }

    /// Appends one request. Returns false if the log or every replier's queue is full.
    #[inline(never)]
    fn append_entry(
        &mut self,
        now: Instant,
        at: BodyRef,
        kind: EntryKind,
        eligible: NodeSet,
        stamp_us: u64,
    ) -> bool {
        let me = self.settings.me;
        let (key, origin) = (self.store.key(at), self.store.origin(at));
        let avoided = self.avoided_for(origin.client);
        let others = (!avoided.is_empty()).then(|| self.detour_repliers().without(avoided));
        let detour = others.and_then(|others| self.ordering.repliers.choose_detour(others));
        let mut chosen = detour.or_else(|| self.ordering.repliers.choose_for(kind, eligible, me));
        if chosen.is_none() {
            self.report_applied(self.me(), self.dispatch.applied());
            chosen = self.ordering.repliers.choose_for(kind, eligible, me);
        }
        let Some(replier) = chosen else { return false };
        let (mut above_floor, mut is_copied) = (origin.above_floor, false);
        if origin.plain {
            let asked = self.asked(now, &key, &origin);
            (above_floor, is_copied) =
                (asked.above_floor, asked.is_copied_only(self.dispatch.limits()));
        }
        let client = self.client_for_entry(key.id.session, origin.client, kind);
        let core = &mut self.core;
        let len = self.store.body(at).len();
        let request = Request {
            id: key.id,
            client,
            plain: origin.plain,
            kind,
            hash: key.hash,
            len: u32::try_from(len).unwrap_or(u32::MAX),
            above_floor,
            stamp_us,
            replier,
            inline: self.settings.mode == Mode::Raft && len <= INLINE_MAX,
        };
        let term = core.term();
        let index = match core.propose(now, request) {
            Ok(index) => index,
            Err(error) => {
                self.counters.log_full += u64::from(error == ProposeError::Full);
                return false;
            }
        };
        assert!(index == self.meta.last().next(), "HC1a: every entry before has its body");
        self.bind_own(index, &request, at, term, now);
        self.note_ordered(now, &key.id, (replier, index), detour.is_some());
        if is_copied {
            self.intake.expect_copies_until(now + Reach::longest(self.dispatch.limits()));
        }
        let table = self.dispatch.table();
        if table.has_ordered_sessions() && table.expected_number(key.id.session).is_some() {
            self.ordering.sequencer.pass(&request);
        }
        self.counters.ordered += 1;
        self.record_span(Span::Ordered, origin.age_from);
        self.ordering.repliers.assign(work_of(&request));
        true
    }
}
