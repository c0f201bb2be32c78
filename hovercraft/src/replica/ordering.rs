//! The leader: from unordered requests to entries of the log (HovercRaft, "ordering"; design HC4, HC6, HC7).

use r2p2::Instant;
use r2p2::refusal::Reason;
use raft_core::entry::Payload;
use raft_core::ids::{LogIndex, Member, NodeSet};
use raft_core::raft::ProposeError;

use super::repetitions::Judged;
use super::{Core, Life, Mode, Replica, is_leader};
use crate::command::AnswerTo;
use crate::copies::Reach;
use crate::entry::{EntryKind, Request};
use crate::log_meta::Unapplied;
use crate::log_time::micros;
use crate::replier::Work;
use crate::spans::Span;
use crate::store::{BodyRef, Origin};

/// A body up to this length travels inside its append in mode `raft`; a longer one is recovered from the leader.
pub(crate) const INLINE_MAX: usize = 1_200;

impl Replica {
    /// Appends what waits, oldest first, as long as somebody has room to answer it (HC4).
    pub(super) fn order(&mut self, now: Instant) {
        if !self.leads() || (self.disk.is_some() && !self.check_disks(now)) {
            return;
        }
        // HC7a: nor is anything ordered before this leader's log has a configuration.
        if !self.are_limits_in_force(&self.core) || !self.is_access_in_force(now) {
            return;
        }
        let expiry = self.limits.unordered_expiry;
        self.store.expire(now, self.heard.passed_us(), expiry, &mut self.pool);
        let eligible = self.eligible();
        self.report_own();
        self.repliers.set_slack(self.aggregation.slack);
        if self.store.unordered() == 0 {
            return;
        }
        self.repliers.favour(self.favoured());
        let before = self.core.last_index();
        // Entries that are appended at one moment have one stamp.
        let stamp_us = self.note_own_time(now);
        self.order_usual(now, eligible, stamp_us);
        let mut next = self.store.next_waiting(None);
        while let Some(at) = next {
            next = self.store.next_waiting(Some(at));
            let origin = self.store.origin(at);
            let is_old = origin.age(now, self.heard.passed_us()) >= expiry;
            if !self.store.is_orderable(at) || is_old || !self.is_admitted(now, at) {
                continue;
            }
            let is_judged = self.gate.closed || origin.client.key().is_some();
            let kind = if is_judged { self.permitted(now, at) } else { Some(origin.kind) };
            let Some(kind) = kind else { continue };
            if !self.may_append(now) || !self.append_entry(now, at, kind, eligible, stamp_us) {
                break;
            }
        }
        self.spare_news(now, before);
    }

    /// HC7c: whether the tables have no room for one more id without a session, or for one more session.
    pub(super) fn is_full(&self, stamp_us: u64, origin: &Origin) -> bool {
        let Unapplied { plain, openings } = self.unapplied;
        let (plain, openings) = (plain as usize, openings as usize);
        self.table.is_plain_full(stamp_us, plain, &self.limits)
            || (origin.kind == EntryKind::Open
                && self.table.are_sessions_full(stamp_us, openings, &self.limits))
    }

    /// What a client hears when the tables are full: as many sessions as may be are open, or there is too much to do.
    pub(super) fn reason_of_full(&self, now: Instant, origin: &Origin) -> Reason {
        let (stamp_us, openings) = (self.log_time_us(now), self.unapplied.openings as usize);
        let full = self.table.are_sessions_full(stamp_us, openings, &self.limits);
        if full && origin.kind == EntryKind::Open { Reason::AboveWindow } else { Reason::Overload }
    }

    /// HC7c: judged again, at the stamp that it would get now: other requests came between, and time passed while it waited. What
    /// has no place in the log waits no more.
    #[inline(never)]
    fn is_admitted(&mut self, now: Instant, at: BodyRef) -> bool {
        let (key, origin) = (self.store.key(at), self.store.origin(at));
        // Judged in this burst, and its session's fullness is no matter of others.
        if key.id.session != 0 && self.store.is_fresh(at) {
            return true;
        }
        let asker = AnswerTo {
            client: origin.client,
            plain: origin.plain,
            session: key.id.session,
            number: key.id.number,
            asked: origin.age_from,
        };
        match self.judge(now, &key, &origin) {
            Judged::Orderable => return true,
            Judged::Applied(kept) => self.answer_from_kept(kept, asker),
            Judged::Forgotten => {}
            Judged::Copy => self.noticed.copies_dropped += 1,
            Judged::Full => {
                self.counters.refused_plain_full += 1;
                self.refuse_asker(&asker, self.reason_of_full(now, &origin));
            }
        }
        self.store.drop_waiting(at, &mut self.pool);
        false
    }

    /// A follower's word of what it applied is old when it comes: by a round trip, in which many entries may have been appended. The
    /// leader's own counts no further than the newest of them, or it would always have the shortest queue.
    pub(super) fn report_own(&mut self) {
        self.report_applied(self.me(), self.applied.min(self.repliers.furthest()));
    }

    /// Whether this node's answers are long, and made on the thread that orders. It then orders only when it has just emptied its own queue,
    /// and would be given the most, while everybody waits for it (HC4c).
    #[inline]
    pub fn set_answers_hold_up(&mut self, hold_up: bool) {
        self.repliers.spare_leader(hold_up);
    }

    /// False when the log or every replier's queue is full.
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
        let mut chosen = self.repliers.choose_for(kind, eligible, me);
        if chosen.is_none() {
            self.report_applied(self.me(), self.applied);
            chosen = self.repliers.choose_for(kind, eligible, me);
        }
        let Some(replier) = chosen else { return false };
        let (key, origin) = (self.store.key(at), self.store.origin(at));
        let (mut above_floor, mut is_copied) = (origin.above_floor, false);
        if origin.plain {
            let asked = self.asked(now, &key, &origin);
            (above_floor, is_copied) = (asked.above_floor, asked.is_copied_only(&self.limits));
        }
        let core = &mut self.core;
        let len = self.store.body(at).len();
        let request = Request {
            id: key.id,
            client: origin.client,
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
        if is_copied {
            self.copies_end = Some(now + Reach::longest(&self.limits));
        }
        self.counters.ordered += 1;
        self.record_span(Span::Ordered, origin.age_from);
        self.repliers.appended(work_of(&request));
        true
    }

    /// Voters of the configuration in force whose answers can count: one incarnation each (HC3a, HC4).
    fn eligible(&mut self) -> NodeSet {
        let core = &self.core;
        let configuration = core.configuration();
        let stands = (configuration.epoch, self.repliers.generation());
        if self.eligible.0 == stands {
            return self.eligible.1;
        }
        let mut set = NodeSet::EMPTY;
        // Only a learner, or who is on the way out, can have a voter's number.
        let change = configuration.is_joint() || !configuration.learners.is_empty();
        for member in &configuration.voters {
            let alone = !change || configuration.incarnation_of(member.id) == Some(*member);
            // HC11e: who was let go answers nobody.
            let stays = self.leavers.let_go() != Some(*member);
            if alone && stays && !self.repliers.is_of_another_life(*member) {
                set.insert(member.id);
            }
        }
        self.eligible = (stands, self.suspects.trusted_of(set));
        self.eligible.1
    }

    pub(super) fn forget_eligible(&mut self) {
        self.eligible.0 = (LogIndex::ZERO, u64::MAX);
    }

    /// A node says how far it applied, in this term of this leader.
    pub(super) fn report_applied(&mut self, member: Member, applied: LogIndex) {
        let core = &self.core;
        if is_leader(core) {
            let held = (core.first_index().prev(), core.last_index());
            self.repliers.report(member, applied, held, |index| work_at(core, index));
        }
    }

    /// The stamp that a request would get now; for a follower the latest one heard (HC3c).
    #[inline]
    pub(super) fn log_time_us(&self, now: Instant) -> u64 {
        match self.own_time {
            Some((at, us)) if at == (now, self.core.term()) && self.leads() => us,
            _ => self.compute_log_time_us(now),
        }
    }

    /// [`Self::log_time_us`], kept for the rest of the turn: what a leader appends at one moment does not move it.
    #[inline]
    fn note_own_time(&mut self, now: Instant) -> u64 {
        let us = self.log_time_us(now);
        self.own_time = Some(((now, self.core.term()), us));
        us
    }

    fn compute_log_time_us(&self, now: Instant) -> u64 {
        if is_leader(&self.core) {
            let last = self.meta.last_stamp();
            last.stamp(now, (self.core.term(), self.elected_at), self.limits.plain_window)
        } else if self.life == Life::Unreplicated {
            micros(now)
        } else {
            self.heard.in_term_us()
        }
    }

    /// Whether a published program was served lately: then it matters when exactly packets come (HC7c).
    #[must_use]
    pub fn expects_copies(&self) -> bool {
        self.copies_end.is_some()
    }

    /// Who gives stamps tells the time by itself.
    #[inline]
    pub(super) fn hear_own(&mut self, now: Instant) {
        if is_leader(&self.core) || self.life == Life::Unreplicated {
            let us = self.note_own_time(now);
            self.heard.hear_leader(self.core.term(), us);
        }
    }
}

/// What the entry at `index` costs its nodes.
pub(super) fn work_at(core: &Core, index: LogIndex) -> Work {
    match core.entry(index).map(|entry| &entry.payload) {
        Some(Payload::Command(request)) => work_of(request),
        _ => Work::Nothing,
    }
}

pub(super) fn work_of(request: &Request) -> Work {
    match request.kind {
        EntryKind::Read => Work::Read(request.replier),
        EntryKind::Write | EntryKind::Open | EntryKind::Close => Work::Write,
    }
}
