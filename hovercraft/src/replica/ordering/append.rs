//! The leader turns unordered requests into log entries (HovercRaft paper, "ordering", and design HC4, HC6, HC7).

use planted::Plant;
use r2p2::Instant;
use r2p2::request_id::ClientAddress;
use raft_core::entry::Payload;
use raft_core::ids::{LogIndex, NodeId, NodeSet};
use raft_core::raft::ProposeError;

use super::repliers::work_of;
use crate::copies::Reach;
use crate::entry::{EntryKind, Request};
use crate::log_time::{LastStamp, micros};
use crate::replica::log::{bind, is_inline};
use crate::replica::{Mode, Replica};
use crate::spans::Span;
use crate::store::BodyRef;
use crate::trace::Phase;

/// What is the same for all entries that are appended at one moment.
struct Burst {
    stamp: LastStamp,
    eligible: NodeSet,
    /// The last index that the congestion window allows (HC20e).
    window_end: LogIndex,
    /// Whether the burst has reached that index.
    is_window_full: bool,
    /// A request that has arrived after these times, local and in the log, has not expired (HC8).
    young_after: Instant,
    young_from_us: u64,
    /// Whether access control, ordered sessions, detours or the write throttle can affect a request.
    has_rules: bool,
}

/// The fields of an entry that a rule can change.
#[derive(Clone, Copy)]
struct Terms {
    kind: EntryKind,
    above_floor: u16,
    is_operator: bool,
    /// The replier of a detour (HC27c).
    detour: Option<NodeId>,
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
        let expiry = self.dispatch.limits().unordered_expiry;
        let mut burst = Burst {
            stamp: LastStamp { stamp_us, appended_at: now, term: self.core.term() },
            eligible,
            window_end: window_end.unwrap_or(LogIndex::from_wire(u64::MAX)),
            is_window_full: false,
            young_after: now.saturating_sub(expiry),
            young_from_us: (self.heard.passed_us() + 1).saturating_sub(micros(expiry)),
            has_rules: self.intake.checks_access()
                || self.dispatch.table().has_ordered_sessions()
                || self.intake.affects_ordering()
                || self.catch_up.is_throttling(),
        };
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
            next = self.store.next_waiting(Some(at));
            let stored = self.store.get(at);
            let origin = stored.origin();
            // Intake has just checked such a request, and other clients cannot fill its session.
            let is_checked = self.store.is_fresh(at)
                && stored.key().id.session != 0
                && origin.age_from > burst.young_after
                && origin.age_log_us >= burst.young_from_us
                && self.core.last_index() < burst.window_end;
            let appended = if is_checked && !burst.has_rules && origin.client.key().is_none() {
                let (kind, above_floor) = (origin.kind, origin.above_floor);
                self.append_entry(
                    burst,
                    at,
                    Terms { kind, above_floor, is_operator: false, detour: None },
                )
            } else {
                self.append_under_rules(burst, at, is_checked)
            };
            if matches!(appended, Err(NotNow::Stop)) {
                return false;
            }
        }
        !burst.is_window_full
    }

    /// Applies the rules that only some requests or clusters have, and appends the request if they allow it.
    #[inline(never)]
    fn append_under_rules(
        &mut self,
        burst: &mut Burst,
        at: BodyRef,
        is_checked: bool,
    ) -> Result<(), NotNow> {
        let now = burst.stamp.appended_at;
        if !is_checked {
            self.check_again(burst, at)?;
        }
        let has_ordered = self.dispatch.table().has_ordered_sessions();
        if has_ordered && self.hold_if_early(at) {
            return Err(NotNow::Skip);
        }
        let origin = self.store.get(at).origin();
        let is_judged = self.intake.checks_access() || origin.client.key().is_some();
        let kind = if is_judged { self.permitted(now, at) } else { Some(origin.kind) };
        let kind = kind.ok_or(NotNow::Skip)?;
        if self.catch_up.is_throttling() && !self.may_append(now) {
            return Err(NotNow::Stop);
        }
        let has_detours = self.intake.affects_ordering();
        let detour = if has_detours { self.detour_for(self.store.origin(at).client) } else { None };
        let stored = self.store.get(at);
        let (key, origin) = (stored.key(), stored.origin());
        let asked = origin.plain.then(|| self.asked(now, key, origin));
        let is_copied = asked.as_ref().is_some_and(|it| it.is_copied_only(self.dispatch.limits()));
        let above_floor = asked.map_or(origin.above_floor, |asked| asked.above_floor);
        let is_operator = self.marks_operator(key.id.session, &origin.client, kind);
        self.append_entry(burst, at, Terms { kind, above_floor, is_operator, detour })?;
        if is_copied {
            self.intake.expect_copies_until(now + Reach::longest(self.dispatch.limits()));
        }
        if has_ordered || has_detours {
            self.note_appended(now, detour.is_some());
        }
        Ok(())
    }

    /// Checks the window, and a request that has waited or has no session.
    #[inline(never)]
    fn check_again(&mut self, burst: &mut Burst, at: BodyRef) -> Result<(), NotNow> {
        if !burst.is_window_full && self.core.last_index() >= burst.window_end {
            burst.is_window_full = true;
            if !self.note_window_full() {
                return Err(NotNow::Stop);
            }
        }
        let (now, origin) = (burst.stamp.appended_at, self.store.origin(at));
        if burst.is_window_full && origin.kind != EntryKind::Open {
            return Err(NotNow::Skip);
        }
        let age = origin.age(now, self.heard.passed_us());
        if age >= self.dispatch.limits().unordered_expiry {
            if age >= self.unordered_for(true) {
                return Err(NotNow::Skip);
            }
            // HC8: only a session catches a late copy.
            if self.store.key(at).id.session == 0 {
                self.drop_starved(at);
                return Err(NotNow::Skip);
            }
        }
        let is_orderable = self.store.is_orderable(at) && self.is_admitted(now, at);
        if is_orderable { Ok(()) } else { Err(NotNow::Skip) }
    }

    /// The replier for a client that some nodes cannot reach (HC27c).
    #[cold]
    fn detour_for(&mut self, client: ClientAddress) -> Option<NodeId> {
        let avoided = Some(self.avoided_for(client)).filter(|nodes| !nodes.is_empty())?;
        let others = self.detour_repliers().without(avoided);
        self.ordering.repliers.choose_detour(others)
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

    /// Appends one request, unless the log or every replier's queue is full.
    #[inline(always)]
    fn append_entry(&mut self, burst: &Burst, at: BodyRef, terms: Terms) -> Result<(), NotNow> {
        let Terms { kind, above_floor, is_operator, detour } = terms;
        let chosen = match detour {
            None => self.ordering.repliers.choose_for(kind, burst.eligible, self.settings.me),
            detour => detour,
        };
        let replier = match chosen {
            Some(replier) => replier,
            None => self.choose_with_own_progress(kind, burst.eligible).ok_or(NotNow::Stop)?,
        };
        let stored = self.store.get(at);
        let (key, origin) = (stored.key(), stored.origin());
        let inlines = self.settings.mode == Mode::Raft;
        let marked = is_operator.then(|| origin.client.marked_as_operator());
        let client = marked.as_ref().unwrap_or(&origin.client);
        let request = || Request {
            id: key.id,
            client: *client,
            plain: origin.plain,
            kind,
            hash: key.hash,
            len: stored.len(),
            above_floor: if planted::is(Plant::Hc6aShort) && key.id.session != 0 {
                0
            } else {
                above_floor
            },
            stamp_us: burst.stamp.stamp_us,
            replier,
            inline: inlines && is_inline(stored.len()),
        };
        let index = match self.core.propose_with(request) {
            Ok(index) => index,
            Err(error) => {
                self.counters.log_full += u64::from(error == ProposeError::Full);
                return Err(NotNow::Stop);
            }
        };
        let LastStamp { appended_at: now, term, .. } = burst.stamp;
        self.ordering.repliers.assign(work_of(&request()));
        bind(&mut self.meta, &mut self.unapplied, &request(), at, term, (now, now));
        self.spans.took(Span::Ordered, origin.age_from, self.trace.now_ns());
        self.store.pin(at, index);
        Ok(())
    }

    /// Chooses again with the leader's real applied index, when all queues seem full.
    #[cold]
    fn choose_with_own_progress(&mut self, kind: EntryKind, eligible: NodeSet) -> Option<NodeId> {
        self.report_applied(self.me(), self.dispatch.applied());
        self.ordering.repliers.choose_for(kind, eligible, self.settings.me)
    }
}
