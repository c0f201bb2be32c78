//! Classifies a complete request as new, as a retry or as a network duplicate (design HC7c, HC7d, HC8).

use planted::Plant;
use r2p2::Instant;
use r2p2::header::Policy;
use r2p2::reassembly::Request as Incoming;
use r2p2::refusal::Reason;
use raft_core::entry::Payload;
use raft_core::ids::LogIndex;

use super::packets::is_starved;
use crate::command::AnswerTo;
use crate::copies::Reach;
use crate::entry::EntryKind;
use crate::log_time::micros;
use crate::replica::Replica;
use crate::ring::Command;
use crate::store::{BodyKey, BodyRef, Origin};
use crate::table::{Asked, Kept, Known};

/// One in so many sessionless IDs can be reserved for requests that open a session.
const RESERVED_PART: u32 = 8;

/// The result of looking up a request in the tables before it is ordered.
enum Judged {
    /// The request may be ordered.
    Orderable,
    /// The request was already applied.
    Applied(Kept),
    /// A network duplicate of an applied request. No client waits for a reply.
    Copy,
    /// The request is below its session's floor, so its client no longer waits for it. Or its reply is on the way.
    NeedsNoReply,
    /// The tables have no capacity for its ID (HC7c).
    Full,
}

/// How a request relates to a log entry with the same ID and body.
enum Named {
    /// The client has retried the entry's request.
    Retry,
    /// The network has duplicated the entry's request.
    Copy,
    /// It is a different request.
    Another,
}

impl Replica {
    /// Stores a request that needs ordering, unless it is a duplicate or must be forwarded or refused.
    pub(in crate::replica) fn admit(
        &mut self,
        now: Instant,
        request: Incoming,
        asker: AnswerTo,
        group: bool,
    ) {
        let Some(kind) = kind_of(&request) else {
            self.counters.bad_packets += 1;
            return self.pool.give_back(request.body);
        };
        let hash = self.hash_body(&request.id, &request.body);
        let key = BodyKey { id: request.id, hash };
        let origin = Origin {
            client: request.client,
            plain: request.plain,
            kind,
            above_floor: request.above_floor,
            age_from: request.age_from,
            age_log_us: self.heard.passed_by(request.age_from),
        };
        // A follower forwards a request that only it has received, even a retry, unless it can reply itself.
        let passes_on = self.has_alone(group) && !self.leads();
        if !passes_on && !self.leads() {
            self.relay(now, &request, &key);
        }
        let found = if passes_on { None } else { self.store.find(&key) };
        if let Some(at) = found {
            let index = self.store.logged_at(at);
            let index = index.filter(|&index| index > self.dispatch.dispatched());
            match index.map(|index| (index, self.compare(now, &key, &origin, index))) {
                Some((index, Named::Retry)) => {
                    self.pool.give_back(request.body);
                    if planted::is(Plant::Hc7dEarly) && self.leads() {
                        return self.refuse_asker(&asker, Reason::AboveWindow);
                    }
                    if !self.is_reply_queued(now, index) {
                        self.note_retry(index, asker);
                    }
                    return;
                }
                Some((_, Named::Copy)) => {
                    self.intake.copies_dropped += 1;
                    return self.pool.give_back(request.body);
                }
                Some((_, Named::Another)) | None => {}
            }
            if self.store.is_waiting(at) {
                self.store.client_copy(at, origin, false);
                // The leader may admit this retry after it has refused the earlier attempts (HC8).
                let age = self.store.origin(at).age(now, self.heard.passed_us());
                let is_old = age > self.dispatch.limits().unordered_expiry / 2;
                if is_old && key.id.session != 0 && !self.leads() {
                    self.store.renew(at, origin);
                }
                self.pool.give_back(request.body);
                return;
            }
        }
        if kind != EntryKind::Read && self.answers_duplicate(now, &key, &origin, asker, group) {
            self.pool.give_back(request.body);
            return;
        }
        if passes_on {
            return self.forward(now, request, &key, asker);
        }
        let costs = matches!(kind, EntryKind::Write | EntryKind::Read) && self.leads();
        if costs && self.refuses_for_delay(now, &asker, &request) {
            return self.pool.give_back(request.body);
        }
        let is_starved =
            self.leads() && is_starved(key.id.session, request.flags, request.above_floor);
        if is_starved {
            self.store.make_room(request.body.len(), &mut self.pool); // HC20f
        }
        if let Some(at) = found {
            self.store.client_copy(at, origin, true);
            self.pool.give_back(request.body);
        } else {
            // A silent drop would not slow down the client that fills the set (HC20a).
            if costs && key.id.session != 0 && !self.store.has_room(request.body.len()) {
                self.refuse_until_later(now, &asker);
            }
            self.store_from_client(key, origin, request.body);
        }
        if is_starved && self.intake.overload.is_expiring(now) {
            self.store.move_to_front(&key);
        }
    }

    /// Compares a request with the entry at `index`, which has the same ID and body (HC7c). A sessionless ID that is
    /// older than the window comes from another client process, which knows nothing of the earlier request.
    fn compare(&self, now: Instant, key: &BodyKey, origin: &Origin, index: LogIndex) -> Named {
        let entry = self.core.entry(index);
        let Some(Payload::Command(request)) = entry.map(|entry| entry.payload) else {
            return Named::Retry;
        };
        let (asked, now_us) = (self.asked(now, key, origin), self.log_time_us(now));
        if asked.is_copied_only(self.dispatch.limits()) {
            let reach = Reach::from_wire(asked.above_floor);
            let copied = reach.covers(request.stamp_us, now_us);
            return if copied { Named::Copy } else { Named::Another };
        }
        let age_us = now_us.saturating_sub(request.stamp_us);
        let repeated = key.id.session != 0 || age_us < micros(self.dispatch.limits().plain_window);
        if repeated { Named::Retry } else { Named::Another }
    }

    /// The table lookup for a request: the fields that its entry would have if it were ordered now.
    pub(in crate::replica) fn asked(&self, now: Instant, key: &BodyKey, origin: &Origin) -> Asked {
        let Origin { kind, above_floor, plain, .. } = *origin;
        let asked = Asked { id: key.id, kind, hash: key.hash, above_floor, plain };
        if !asked.is_copied_only(self.dispatch.limits()) {
            return asked;
        }
        let last = self.store.find(key).and_then(|at| self.store.logged_at(at));
        let last = last.or_else(|| self.dispatch.table().last_use(&asked));
        let led_from = self.core.first_of_term();
        let own = last.is_none_or(|last| led_from.is_some_and(|first| first <= last));
        let age = origin.age(now, self.heard.passed_us());
        let reach = Reach::of(self.dispatch.limits(), age, own);
        Asked { above_floor: reach.to_wire(), ..asked }
    }

    /// Whether the tables know the request or have no capacity for it. Replies if this node should (HC7c, HC7d). This
    /// only saves work. The binding decision is made when an entry is applied.
    fn answers_duplicate(
        &mut self,
        now: Instant,
        key: &BodyKey,
        origin: &Origin,
        asker: AnswerTo,
        group: bool,
    ) -> bool {
        let alone = self.has_alone(group);
        match self.judge(now, key, origin) {
            Judged::Orderable => return false,
            // If only this follower has the request, the leader decides, because only the leader knows the log time.
            Judged::Copy if alone && !self.leads() => return false,
            Judged::Copy => self.intake.copies_dropped += 1,
            Judged::Applied(kept) => {
                let own_session = key.id.session != 0 && !group;
                // HC20e: a long reply may still wait for its link, which only the leader knows.
                let leader_decides =
                    self.scheduler.has_long_replies() && self.core.leader().is_some();
                if !self.leads() && (!own_session || leader_decides) {
                    return !alone;
                }
                self.report_late_retry(now, origin.client, kept.index);
                self.answer_from_kept(kept, asker);
            }
            Judged::NeedsNoReply => {}
            Judged::Full => self.refuse_as_full(now, origin, &asker),
        }
        true
    }

    /// Looks up a request at the timestamp that it would get now (HC7c). Reads never enter the tables (HC5).
    fn judge(&self, now: Instant, key: &BodyKey, origin: &Origin) -> Judged {
        if origin.kind == EntryKind::Read {
            return Judged::Orderable;
        }
        let stamp_us = self.log_time_us(now);
        match self.dispatch.table().lookup(
            &self.asked(now, key, origin),
            stamp_us,
            self.dispatch.limits(),
        ) {
            Known::Applied(_) if planted::is(Plant::R32) || planted::is(Plant::Hc7aFirst) => {
                Judged::Orderable
            }
            // HC7f: the request is refused when it is applied.
            Known::Applied(kept) if self.dispatch.table().is_of_other_body(kept.slot, key.hash) => {
                Judged::Orderable
            }
            Known::Applied(kept) if self.is_reply_queued(now, kept.index) => Judged::NeedsNoReply,
            // HC27c: a second entry lets another node send the kept reply. A full disk would refuse that entry.
            Known::Applied(_)
                if self.leads()
                    && self.avoided_for(origin.client).contains(self.settings.me)
                    && self.has_space_for_writes() =>
            {
                Judged::Orderable
            }
            Known::Applied(kept) => Judged::Applied(kept),
            Known::Copy if planted::is(Plant::Hc7aFirst) => Judged::Orderable,
            Known::Copy => Judged::Copy,
            Known::BelowFloor => Judged::NeedsNoReply,
            // The entry that opens its session may not be applied here yet, so the decision waits until dispatch.
            Known::New | Known::UnknownSession | Known::AboveWindow => {
                let full = key.id.session == 0 && self.leads() && self.is_full(now, origin);
                if full { Judged::Full } else { Judged::Orderable }
            }
        }
    }

    /// Sends the kept reply, if the ring to the application half has a free slot. Otherwise the client retries (HC7d).
    fn answer_from_kept(&mut self, kept: Kept, asker: AnswerTo) {
        // The reply waits behind all dispatched entries, which takes long on a full link.
        self.note_replier(&asker.id(), self.settings.me, self.dispatch.dispatched());
        if self.dispatch.outstanding() < self.settings.commands_max {
            self.counters.repetitions_answered += 1;
            self.command(Command::Kept { slot: kept.slot, index: kept.index, to: asker });
        }
    }

    /// Whether the tables have no capacity for another sessionless ID, or for another session (HC7c).
    fn is_full(&self, now: Instant, origin: &Origin) -> bool {
        let (limits, opens) = (self.dispatch.limits(), origin.kind == EntryKind::Open);
        let reserves = !opens && now < self.intake.reserves_ids_until;
        let reserved = if reserves { limits.plain_ids_max / RESERVED_PART } else { 0 };
        let taken = self.unapplied.plain as usize + reserved as usize;
        self.dispatch.table().is_plain_full(self.log_time_us(now), taken, limits)
            || (opens && self.are_sessions_full(now))
    }

    fn are_sessions_full(&self, now: Instant) -> bool {
        let (stamp_us, openings) = (self.log_time_us(now), self.unapplied.openings as usize);
        self.dispatch.table().are_sessions_full(stamp_us, openings, self.dispatch.limits())
    }

    /// Refuses a request for which the tables have no capacity.
    ///
    /// Clients without a session can take each ID as soon as it expires. A client that opens a session retries too
    /// rarely to compete with them, so its refusal reserves some IDs for a while.
    fn refuse_as_full(&mut self, now: Instant, origin: &Origin, asker: &AnswerTo) {
        self.counters.refused_plain_full += 1;
        if origin.kind == EntryKind::Open {
            if self.are_sessions_full(now) {
                return self.refuse_asker(asker, Reason::AboveWindow);
            }
            self.intake.reserves_ids_until =
                self.detour_end(now) + self.dispatch.limits().plain_window;
        }
        self.refuse_asker(asker, Reason::Overload);
    }

    /// Checks a waiting request again just before it is ordered, because the tables and the time have changed since it
    /// arrived (HC7c). Drops a request that must not enter the log.
    #[inline(never)]
    pub(in crate::replica) fn is_admitted(&mut self, now: Instant, at: BodyRef) -> bool {
        let (key, origin) = (self.store.key(at), self.store.origin(at));
        // The request was checked in this burst, and other clients cannot fill its session.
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
        let judged = match self.known_under_earlier_keys(now, at) {
            Some(Known::Applied(kept)) if !self.is_reply_queued(now, kept.index) => {
                Judged::Applied(kept)
            }
            Some(Known::Copy) => Judged::Copy,
            // Without the earlier key, the request may have been executed. A refusal would deny that.
            Some(Known::Applied(_)) | None => Judged::NeedsNoReply,
            Some(_) => self.judge(now, &key, &origin),
        };
        match judged {
            Judged::Orderable => return true,
            Judged::Applied(kept) => self.answer_from_kept(kept, asker),
            Judged::NeedsNoReply => {}
            Judged::Copy => self.intake.copies_dropped += 1,
            Judged::Full => self.refuse_as_full(now, &origin, &asker),
        }
        self.store.drop_waiting(at, &mut self.pool);
        false
    }

    /// Whether a standard R2P2 client was served recently. Duplicate detection then needs exact arrival times (HC7c).
    #[must_use]
    pub fn expects_copies(&self) -> bool {
        self.intake.copies_end.is_some()
    }
}

/// `None` if the flags contradict each other or the session. No entry can encode that, and followers would reject the
/// append (HC13).
pub(in crate::replica) fn kind_of(request: &Incoming) -> Option<EntryKind> {
    let in_session = request.id.session != 0;
    match (request.flags.opens, request.flags.closes) {
        (false, false) if request.policy == Policy::ReplicatedRead => Some(EntryKind::Read),
        (false, false) => Some(EntryKind::Write),
        (true, false) if !in_session && !request.plain => Some(EntryKind::Open),
        (false, true) if in_session => Some(EntryKind::Close),
        _ => None,
    }
}
