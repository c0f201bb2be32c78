//! The leader turns unordered requests into log entries (HovercRaft paper, "ordering", and design HC4, HC6, HC7).

use r2p2::Instant;
use raft_core::entry::Payload;
use raft_core::ids::{NodeId, NodeSet};
use raft_core::raft::ProposeError;

use super::entries::{Changed, Ended, EntryWriter, Moment, Run};
use crate::copies::Reach;
use crate::entry::EntryKind;
use crate::log_time::{LastStamp, micros};
use crate::replica::Replica;
use crate::replier::ReplierPolicy;
use crate::spans::{Span, nanoseconds};
use crate::store::{BodyRef, Origin, Stored};
use crate::trace::Phase;

/// So many requests may wait for the repliers of their detours while later ones are ordered. It bounds a burst's work.
const PASSED_MAX: u8 = 64;

/// The state of one call of [`Replica::order`].
struct Burst {
    moment: Moment,
    /// A request that has arrived after these times, local and in the log, has not expired (HC8).
    young_after_ns: u64,
    young_from_us: u64,
    /// Whether ordered sessions, detours, the write throttle or a restore can affect a request.
    has_rules: bool,
    /// Whether the last choice of a replier has failed.
    lacks_replier: bool,
    /// The requests that wait for the repliers of their detours.
    passed: u8,
}

impl Burst {
    /// Whether a request that came in this burst needs no check of its age or its number. Intake has just checked it,
    /// and other clients cannot fill its session.
    #[inline(always)]
    fn trusts(&self, stored: Stored<'_>) -> bool {
        stored.key().id.session != 0
            && nanoseconds(stored.origin().age_from) > self.young_after_ns
            && stored.origin().age_log_us >= self.young_from_us
    }
}

/// Why a waiting request is not appended.
enum NotNow {
    /// Later requests are not affected.
    Skip,
    /// They must wait too.
    Stop,
}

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
        if self.dispatch.dispatched() < self.keys.hashes.orders_from {
            return; // J3
        }
        let eligible = self.eligible();
        self.report_own();
        self.ordering.repliers.set_slack(self.replication.aggregator_slack());
        let Some(oldest) = self.store.next_waiting(None) else { return };
        let before = self.core.last_index();
        let are_links_full = self.scheduler.are_links_full(now);
        if are_links_full && !self.scheduler.may_order(now) {
            return;
        }
        self.ordering.repliers.set_links_full(are_links_full);
        // Entries that are appended at the same moment share one timestamp.
        let stamp_us = self.note_own_time(now);
        let expiry = self.dispatch.limits().unordered_expiry;
        let mut burst = Burst {
            moment: Moment {
                stamp: LastStamp { stamp_us, appended_at: now, term: self.core.term() },
                eligible,
                leader: self.settings.me,
                inlining: self.inlining,
            },
            young_after_ns: self.trace.now_ns().saturating_sub(nanoseconds(expiry)),
            young_from_us: self.heard.passed_us().saturating_add(1).saturating_sub(micros(expiry)),
            has_rules: self.dispatch.table().has_ordered_sessions()
                || self.intake.affects_ordering()
                || self.catch_up.is_throttling()
                || self.hold.is_some(),
            lacks_replier: false,
            passed: 0,
        };
        if !burst.trusts(self.store.get(oldest)) {
            self.store.expire(now, self.heard.passed_us(), expiry, &mut self.pool);
            if !self.store.has_waiting() {
                return;
            }
        }
        self.ordering.repliers.favour(self.favoured());
        // A request of an ordered session may release the requests that were held for it.
        while self.order_waiting(&mut burst)
            && !self.ordering.sequencer.is_empty()
            && self.requeue_released()
        {}
        assert!(self.meta.last() == self.core.last_index(), "HC1a: every entry has its body");
        self.counters.ordered += self.core.last_index().since(before);
        self.trace_entries(Phase::Ordered, before);
        if self.store.unordered() == 0 {
            self.note_all_ordered();
        }
        self.defer_commit_notification(now, before);
    }

    /// Appends the waiting requests. Returns false if it stopped for lack of capacity.
    #[inline(never)]
    fn order_waiting(&mut self, burst: &mut Burst) -> bool {
        let mut next = self.store.next_waiting(None);
        while let Some(at) = next {
            let run = self.unchanged_run(burst, at);
            let appended = if run.count > 0 {
                self.append_run(burst, &run, None)
            } else {
                next = self.store.next_waiting(Some(at));
                self.append_under_rules(burst, at).map(|()| next)
            };
            match appended {
                Ok(after) => next = after,
                Err(NotNow::Skip) => {}
                Err(NotNow::Stop) => return false,
            }
        }
        true
    }

    /// The waiting requests from `first` on that have its age, and that no rule holds back or changes.
    #[inline(always)]
    fn unchanged_run(&self, burst: &Burst, first: BodyRef) -> Run {
        let mut run = Run { first, count: 0, is_operator: false, changed: None };
        let stored = self.store.get(first);
        if burst.has_rules || !burst.trusts(stored) {
            return run;
        }
        let Origin { age_from, age_log_us, .. } = *stored.origin();
        let trusted = self.store.fresh_from(first).take_while(|it| {
            let origin = it.origin();
            origin.age_from == age_from
                && origin.age_log_us == age_log_us
                && it.key().id.session != 0
        });
        if !self.intake.checks_access() {
            run.count = trusted.take_while(|it| it.origin().client.key().is_none()).count();
        } else if let Some(is_operator) = self.mark_if_permitted(stored) {
            // Only the key and the kind decide, unless the service reserves some requests for operators.
            let Origin { client, kind, .. } = *stored.origin();
            let key = client.key().filter(|_| self.machine.operator_requests().is_empty());
            let is_alike = |it: Stored<'_>| {
                (key.is_some() && it.origin().client.key() == key && it.origin().kind == kind)
                    || self.mark_if_permitted(it) == Some(is_operator)
            };
            (run.is_operator, run.count) =
                (is_operator, trusted.take_while(|&it| is_alike(it)).count());
        }
        run
    }

    /// Whether the request's entry gets the mark of an operator. `None` if access control changes or drops the request.
    #[inline(never)]
    fn mark_if_permitted(&self, stored: Stored<'_>) -> Option<bool> {
        let Origin { client, kind, .. } = stored.origin();
        self.is_permitted_unchanged(stored)
            .then(|| self.marks_operator(stored.key().id.session, client, *kind))
    }

    /// Applies the rules that only some requests or clusters have, and appends the request if they allow it.
    #[inline(never)]
    fn append_under_rules(&mut self, burst: &mut Burst, at: BodyRef) -> Result<(), NotNow> {
        let now = burst.moment.stamp.appended_at;
        let is_checked = self.store.is_fresh(at) && burst.trusts(self.store.get(at));
        if !is_checked && !self.check_again(now, at) {
            return Err(NotNow::Skip);
        }
        let has_ordered = self.dispatch.table().has_ordered_sessions();
        if has_ordered && self.hold_if_early(at) {
            return Err(NotNow::Skip);
        }
        let origin = self.store.get(at).origin();
        let is_judged = self.intake.checks_access() || origin.client.key().is_some();
        let kind = if is_judged { self.permitted(now, at) } else { Some(origin.kind) };
        let kind = kind.ok_or(NotNow::Skip)?;
        if self.hold.is_some() && self.is_held(now, kind) {
            return Err(NotNow::Skip);
        }
        if self.catch_up.is_throttling() && !self.may_append(now) {
            return Err(NotNow::Stop);
        }
        let has_detours = self.intake.affects_ordering();
        let detour = if has_detours { self.detour_for(burst, at)? } else { None };
        let stored = self.store.get(at);
        let (key, origin) = (stored.key(), stored.origin());
        let asked = origin.plain.then(|| self.asked(now, key, origin));
        let is_copied = asked.as_ref().is_some_and(|it| it.is_copied_only(self.dispatch.limits()));
        let above_floor = asked.map_or(origin.above_floor, |asked| asked.above_floor);
        let is_operator = self.marks_operator(key.id.session, &origin.client, kind);
        let changed = Some(Changed { kind, above_floor });
        self.append_run(burst, &Run { first: at, count: 1, is_operator, changed }, detour)?;
        if is_copied {
            self.intake.expect_copies_until(now + Reach::longest(self.dispatch.limits()));
        }
        if has_ordered || has_detours {
            self.note_appended(now, detour.is_some());
        }
        Ok(())
    }

    /// Whether a request that has waited, or that has no session, may be ordered.
    #[inline(never)]
    fn check_again(&mut self, now: Instant, at: BodyRef) -> bool {
        let age = self.store.origin(at).age(now, self.heard.passed_us());
        age < self.dispatch.limits().unordered_expiry
            && self.store.is_orderable(at)
            && self.is_admitted(now, at)
    }

    /// The replier for a client that some nodes cannot reach, or for a retry while some voters do not count (HC27c).
    ///
    /// The request waits for a replier that is only busy, because another node's reply would be lost.
    #[cold]
    fn detour_for(&mut self, burst: &mut Burst, at: BodyRef) -> Result<Option<NodeId>, NotNow> {
        let avoided = self.avoided_for(self.store.origin(at).client);
        let may_be_failed = self.settings.replier_policy() != ReplierPolicy::Leader
            && self.intake.is_retried(&self.store.key(at).id)
            && self.detour_repliers() != self.eligible();
        let is_detour = !avoided.is_empty() || may_be_failed;
        let others =
            if is_detour { self.detour_repliers().without(avoided) } else { NodeSet::EMPTY };
        if others.contains(self.settings.me) && self.ordering.repliers.with_room(others).is_empty()
        {
            self.report_applied(self.me(), self.dispatch.applied());
        }
        if !avoided.is_empty()
            && self.ordering.repliers.with_room(others).is_empty()
            && !others.and(self.executing()).is_empty()
        {
            if self.is_lagging_minority(others) {
                self.forget_retries(self.store.origin(at).client);
            }
            burst.passed = burst.passed.saturating_add(1);
            return Err(if burst.passed < PASSED_MAX { NotNow::Skip } else { NotNow::Stop });
        }
        if !self.is_within_pace(burst.moment.stamp.appended_at) {
            return Err(NotNow::Stop);
        }
        let open = self.ordering.repliers.with_room(others);
        let preferred = self.preferred_for(self.store.origin(at).client, open);
        Ok(self.ordering.repliers.choose_detour(preferred))
    }

    /// Tells the detours and the sequencer about the last entry.
    #[inline(never)]
    fn note_appended(&mut self, now: Instant, is_detour: bool) {
        let index = self.core.last_index();
        let Some(Payload::Command(request)) = self.core.entry(index).map(|it| it.payload) else {
            unreachable!("a request was just appended")
        };
        self.note_ordered(now, &request.id, (request.replier, index), is_detour);
        if self.dispatch.table().expected_number(request.id.session).is_some() {
            self.ordering.sequencer.pass(&request);
        }
    }

    /// Appends a run or its beginning, unless the log or every replier's queue is full. Returns the waiting request that
    /// follows the appended ones. `detour` is the replier of a detour (HC27c).
    #[inline(never)]
    fn append_run(
        &mut self,
        burst: &mut Burst,
        run: &Run,
        detour: Option<NodeId>,
    ) -> Result<Option<BodyRef>, NotNow> {
        let Moment { eligible, leader, .. } = burst.moment;
        let kind = run.changed.map_or(self.store.get(run.first).origin().kind, |it| it.kind);
        let chosen = match detour {
            None if !burst.lacks_replier => {
                self.ordering.repliers.choose_for(kind, eligible, leader)
            }
            detour => detour,
        };
        let replier = chosen.or_else(|| self.choose_with_own_progress(kind, &burst.moment));
        let replier = replier.ok_or(NotNow::Stop)?;
        let before = self.core.last_index();
        let Self { core, meta, unapplied, store, ordering, .. } = self;
        let writer = EntryWriter { core, meta, unapplied, store, repliers: &mut ordering.repliers };
        match writer.append(&burst.moment, run, replier) {
            Ok(Ended { next, lacks_replier }) => {
                let count = usize::try_from(self.core.last_index().since(before)).unwrap_or(0);
                let since = self.store.get(run.first).origin().age_from;
                self.spans.took_each(Span::Ordered, since, self.trace.now_ns(), count);
                burst.lacks_replier = lacks_replier;
                Ok(next)
            }
            Err(error) => {
                self.counters.log_full += u64::from(error == ProposeError::Full);
                Err(NotNow::Stop)
            }
        }
    }

    /// Chooses again with the leader's real applied index, when all queues seem full.
    #[cold]
    fn choose_with_own_progress(&mut self, kind: EntryKind, moment: &Moment) -> Option<NodeId> {
        self.report_applied(self.me(), self.dispatch.applied());
        self.ordering.repliers.choose_for(kind, moment.eligible, moment.leader)
    }
}

#[cfg(test)]
mod tests {
    use raft_core::ids::Term;

    use super::*;
    use crate::command::Completion;
    use crate::replica::fixtures;
    use crate::wire::NUMBER_MAX;

    #[test]
    fn hc13_a_leader_orders_requests_after_the_log_time_has_saturated() {
        let (mut replica, now) = (fixtures::replica(Instant::ZERO), Instant::from_secs(1));
        for term in (10..20).map(Term::from_wire) {
            replica.heard.hear_leader(term, 0);
            replica.heard.hear_leader(term, NUMBER_MAX - 1);
        }
        assert_eq!(replica.heard.passed_us(), u64::MAX);
        replica.heard.sample(now, Instant::ZERO);
        let last = replica.core.last_index();
        replica.completed(now, Completion { commands: 3, applied: last, stopped: false });
        fixtures::request(&mut replica, now, 20, b"new", 0);
        replica.end_burst(now);
        assert_eq!(replica.core.last_index(), last.next(), "the older request has expired");
    }
}
