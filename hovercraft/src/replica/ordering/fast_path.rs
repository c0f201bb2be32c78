//! The fast path of ordering: the leader appends a run of session requests in one loop.

use planted::Plant;
use r2p2::Instant;
use r2p2::request_id::RequestId;
use raft_core::ids::{LogIndex, NodeSet};

use super::repliers::work_of;
use crate::entry::Request;
use crate::log_meta::EntryMeta;
use crate::log_time::{LastStamp, micros};
use crate::replica::log::is_inline;
use crate::replica::{Mode, Replica};
use crate::replier::ReplierPolicy;
use crate::spans::Span;
use crate::trace::Phase;

impl Replica {
    /// Appends this burst's session requests, up to the first waiting request of another kind. The general path
    /// continues from there.
    #[inline(always)]
    pub(super) fn order_fast(
        &mut self,
        now: Instant,
        eligible: NodeSet,
        stamp_us: u64,
        window_end: Option<LogIndex>,
    ) {
        if self.dispatch.table().has_ordered_sessions() {
            self.order_run::<true>(now, eligible, stamp_us, window_end);
        } else {
            self.order_run::<false>(now, eligible, stamp_us, window_end);
        }
    }

    /// `ORDERED` is whether any session is ordered. Without one, the loop has no code for them.
    #[inline(never)]
    fn order_run<const ORDERED: bool>(
        &mut self,
        now: Instant,
        eligible: NodeSet,
        stamp_us: u64,
        window_end: Option<LogIndex>,
    ) {
        let (room, reserve) = self.core.room();
        // A failed random choice of a replier advances the generator, which would violate U1.
        let draws = self.settings.replier_policy() == ReplierPolicy::Random;
        let is_held = self.core.is_transferring() || self.catch_up.is_throttling();
        if !self.fast_path || draws || self.intake.affects_ordering() || is_held {
            return;
        }
        let (me, expiry, passed_us) =
            (self.settings.me, self.dispatch.limits().unordered_expiry, self.heard.passed_us());
        let young = (now.saturating_sub(expiry), passed_us.checked_sub(micros(expiry)));
        let stamp = LastStamp { stamp_us, appended_at: now, term: self.core.term() };
        let (inlines, checks_access) =
            (self.settings.mode == Mode::Raft, self.intake.checks_access());
        if checks_access
            && (self.machine.asks_for_permissions() || !self.machine.operator_requests().is_empty())
        {
            return;
        }
        assert!(
            self.meta.last() == self.core.last_index(),
            "HC1a: every entry before has its body"
        );
        let open = window_end.map_or(u64::MAX, |end| end.since(self.core.last_index()));
        for _ in 0..open.min(room.saturating_sub(reserve) as u64) {
            let Some((at, key, origin, body)) = self.store.oldest_fresh() else { return };
            let is_young = origin.age_from > young.0 && Some(origin.age_log_us) > young.1;
            if key.id.session == 0 || !is_young || origin.plain {
                return;
            }
            let is_judged = checks_access || origin.client.key().is_some();
            if is_judged && !self.intake.permits(origin) {
                return;
            }
            let RequestId { session, number, .. } = key.id;
            let expected =
                if ORDERED { self.dispatch.table().expected_number(session) } else { None };
            if expected
                .is_some_and(|it| !self.ordering.sequencer.is_next_and_alone(session, number, it))
            {
                return;
            }
            let Some(replier) = self.ordering.repliers.choose_for(origin.kind, eligible, me) else {
                return;
            };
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
            let index = self
                .core
                .propose_with(request)
                .expect("this node is the leader, and its log has capacity");
            self.ordering.repliers.assign(work_of(&request()));
            if expected.is_some() {
                self.ordering.sequencer.pass(&request());
            }
            self.trace.record_more(Phase::Ordered, index, &key.id, replier, 0);
            self.spans.took(Span::Ordered, origin.age_from, self.trace.now_ns());
            self.store.pin_oldest(index);
            self.meta.push(EntryMeta {
                arrived: now,
                stamp,
                body: Some(at),
                ..EntryMeta::default()
            });
            self.counters.ordered += 1;
        }
    }
}
