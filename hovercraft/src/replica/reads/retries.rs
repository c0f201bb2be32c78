//! Keeps the retries of a slow read from occupying a majority (design HC5a).
//!
//! The node that would order or execute a retried read first asks the voters whether that read occupies them. The retry
//! waits for this *retry check*, and is then admitted or dropped. Its client needs no support for that.
//!
//! Invariants:
//! - T1. A retry is admitted only if the read occupies no voter, or would still occupy less than half of them.
//! - T2. A voter that has not answered counts as occupied until a check runs out of patience. It is then *silent*, and
//!   no check waits for it before it answers again. A failure therefore delays retries only once.
//!   A voter that the same read has occupied before always gets the full patience.
//! - T3. A node that is asked drops its ReadIndex attempts that have not reached the ring.
//! - T4. A follower keeps a retry only to bind it to an entry. As the next leader, it would order it unchecked.
//! - T5. A check affects only when and where a read is executed, and never its result.

use core::time::Duration;
use std::collections::VecDeque;

use r2p2::Instant;
use r2p2::buffer::Body;
use r2p2::reassembly::Request as Incoming;
use raft_core::entry::Payload;
use raft_core::ids::{NodeId, NodeSet};

use super::occupancy::InRing;
use super::{IN_RING_MAX, Read};
use crate::command::AnswerTo;
use crate::log_time::micros;
use crate::replica::log::key_of;
use crate::replica::{Replica, Settings};
use crate::store::BodyKey;
use crate::wire::{Notice, Occupancy, RETRY_CHECKS, ReadName, RetryQuery};

/// The limit on checks in progress, unless the node admits fewer requests. Further retries are dropped.
const CHECKS_MAX: usize = 1_024;

/// So many recent answers of occupied voters are remembered (T2).
const SIGHTINGS: usize = 16;

#[derive(Clone, Copy, Debug)]
struct Sighting {
    name: ReadName,
    node: NodeId,
}

#[derive(Clone, Debug)]
pub(super) enum Retry {
    ReadIndex(Read),
    Ordered { request: Incoming, asker: AnswerTo, group: bool },
}

impl Retry {
    fn into_body(self) -> Body {
        match self {
            Self::ReadIndex(read) => read.body,
            Self::Ordered { request, .. } => request.body,
        }
    }
}

/// The voters' answers in one check.
#[derive(Clone, Copy, Debug, Default)]
struct Answers {
    missing: NodeSet,
    occupied: u32,
    delayed: u32,
    is_any_free: bool,
}

impl Answers {
    fn add(&mut self, occupancy: Occupancy) {
        match occupancy {
            Occupancy::Free => self.is_any_free = true,
            Occupancy::Blocked => {}
            Occupancy::Delayed => self.delayed += 1,
            Occupancy::Occupied => self.occupied += 1,
        }
    }

    /// Whether the retry is admitted (T1, T2). `None` while that depends on missing answers.
    fn verdict(self, voters: u32, silent: NodeSet) -> Option<bool> {
        let allows = |occupied: u32| occupied == 0 || 2 * (occupied + 1) < voters;
        let missing = self.missing.without(silent).len();
        // A delayed read gains nothing by moving to another blocked node.
        let delayed = if self.is_any_free { 0 } else { self.delayed };
        if allows(self.occupied + delayed + missing) {
            return Some(true);
        }
        (missing == 0 || !allows(self.occupied)).then_some(false)
    }
}

#[derive(Clone, Debug)]
struct Check {
    query: RetryQuery,
    retry: Retry,
    answers: Answers,
    /// A replier that has yet to get the read's entry or its commit. Any answer from it counts as occupied.
    unaware: Option<NodeId>,
    /// The voters that this read has occupied before.
    seen_at: NodeSet,
    repeat_at: Instant,
    /// It starts at one or two round trips, and doubles.
    pause: Duration,
    /// The patience that is left at `repeat_at`. It is counted in pauses, because this process may be stopped itself.
    patience: Duration,
}

/// The state of this node's retry checks.
#[derive(Clone, Debug)]
pub(super) struct Retries {
    checks: VecDeque<Check>,
    checks_max: usize,
    serial: u16,
    /// No check is due before this time.
    pub(super) due_at: Option<Instant>,
    silent: NodeSet,
    /// The leader that the last hint was about (HC19), and until when that hint counts.
    suspect: Option<NodeId>,
    suspect_until: Instant,
    sightings: VecDeque<Sighting>,
    are_voters_prompt: bool,
}

impl Retries {
    pub(super) fn new(settings: &Settings) -> Self {
        let checks_max = (settings.in_system_max as usize).min(CHECKS_MAX);
        Self {
            checks: VecDeque::with_capacity(checks_max),
            checks_max,
            serial: 0,
            due_at: None,
            silent: NodeSet::EMPTY,
            suspect: None,
            suspect_until: Instant::ZERO,
            sightings: VecDeque::with_capacity(SIGHTINGS),
            are_voters_prompt: false,
        }
    }

    fn remove(&mut self, place: usize) -> Retry {
        let check = self.checks.remove(place).expect("the caller has found the check");
        self.due_at.take_if(|_| self.checks.is_empty());
        check.retry
    }
}

impl Replica {
    /// Declares that each member polls the network on a core that its service does not use. A slow read then never
    /// silences a node, so the reads of a silent one move on after a few round trips (HC5a).
    pub fn expect_prompt_members(&mut self) {
        self.reads.retries.are_voters_prompt = true;
    }

    /// Handles the retry of an ordered read.
    #[cold]
    pub(in crate::replica) fn on_retried_read(
        &mut self,
        now: Instant,
        request: Incoming,
        asker: AnswerTo,
        group: bool,
    ) {
        let hash = self.hash_body(&request.id, &request.body);
        let key = BodyKey { id: request.id, hash };
        let found = self.store.find(&key);
        let is_waiting = found.is_some_and(|at| self.store.is_orderable(at));
        if is_waiting || request.body[..] == r2p2::cancel::BODY {
            return self.admit(now, request, asker, group);
        }
        if !self.leads() {
            self.admit(now, request, asker, group);
            return self.store.keep_from_ordering(&key); // T4
        }
        // An overload must not cause checks as well.
        if found.is_none() && self.refuses_for_delay(now, &asker, &request) {
            return self.pool.give_back(request.body);
        }
        let (name, unaware) = (ReadName::of(&key.id, hash), self.unaware_replier(now, &key));
        self.check_retry(now, name, Retry::Ordered { request, asker, group }, unaware);
    }

    /// Handles a retried read in mode `unreplicated`. At most one of its retries waits for the service.
    #[cold]
    pub(in crate::replica) fn on_retried_read_alone(
        &mut self,
        now: Instant,
        request: Incoming,
        asker: AnswerTo,
    ) {
        let name = ReadName::of(&request.id, self.keys.hasher().fast_hash(&request.body));
        self.reads.work.forget_done(self.dispatch.consumed());
        if self.reads.work.in_ring.iter().any(|read| read.name == name) {
            return self.drop_retry(request.body);
        }
        let after = self.dispatch.dispatched();
        self.execute_unreplicated(now, request, asker);
        let in_ring = &mut self.reads.work.in_ring;
        if self.dispatch.dispatched() > after && in_ring.len() < IN_RING_MAX as usize {
            in_ring.push_back(InRing { name, after, done_at: self.dispatch.issued() });
        }
    }

    /// See [`Check::unaware`]. The store keeps a body until all members have its entry (HC1d).
    fn unaware_replier(&self, now: Instant, key: &BodyKey) -> Option<NodeId> {
        let index = self.store.last_entry(key)?;
        let entry = self.core.entry(index).filter(|&entry| key_of(entry) == Some(*key))?;
        let Payload::Command(request) = &entry.payload else { return None };
        let age_us = self.log_time_us(now).saturating_sub(request.stamp_us);
        let is_on_its_way = self.core.match_index(request.replier) < Some(index)
            && age_us < micros(self.read_patience());
        (index > self.core.commit() || is_on_its_way).then_some(request.replier)
    }

    /// Begins the check of a retry.
    #[cold]
    pub(super) fn check_retry(
        &mut self,
        now: Instant,
        name: ReadName,
        retry: Retry,
        unaware: Option<NodeId>,
    ) {
        let own = self.yield_read(now, name);
        let (missing, patience) = (self.voters_to_ask(), self.read_patience());
        let retries = &mut self.reads.retries;
        if own == Occupancy::Occupied || retries.checks.len() >= retries.checks_max {
            return self.drop_retry(retry.into_body());
        }
        retries.serial = retries.serial.wrapping_add(1);
        let query = RetryQuery { name, serial: retries.serial };
        let mut answers = Answers { missing, ..Answers::default() };
        answers.add(own);
        let round_trips = (2 * self.replication.commit_time()).max(self.reads.rounds.round_trip());
        let pause = round_trips.min(patience);
        let sightings = retries.sightings.iter().filter(|it| it.name == name);
        let seen_at = sightings.fold(NodeSet::EMPTY, |set, it| set.or(NodeSet::only(it.node)));
        let patience =
            if retries.are_voters_prompt && seen_at.is_empty() { pause } else { patience };
        let (repeat_at, place) = (now + pause, retries.checks.len());
        let check = Check { query, retry, answers, unaware, seen_at, repeat_at, pause, patience };
        retries.checks.push_back(check);
        retries.due_at = Some(retries.due_at.map_or(repeat_at, |at| at.min(repeat_at)));
        self.send_about_reads(now, missing, Notice::RetryQuery(query));
        self.try_to_end_check(now, place);
    }

    /// The other voters, except those of earlier releases (HC14).
    fn voters_to_ask(&self) -> NodeSet {
        let voters = self.core.configuration().electorate();
        let others = voters.without(NodeSet::only(self.settings.me));
        self.membership.that_understand(RETRY_CHECKS, others)
    }

    /// Gives way to another attempt of a read as far as possible (T3), and returns what remains.
    fn yield_read(&mut self, now: Instant, name: ReadName) -> Occupancy {
        self.reads.queue.iter_mut().filter(|read| read.name() == name).for_each(Read::cancel);
        for check in self.reads.retries.checks.iter_mut().filter(|it| it.query.name == name) {
            match &mut check.retry {
                Retry::Ordered { .. } => return Occupancy::Occupied,
                // Its check continues, because it may find a silent voter.
                Retry::ReadIndex(read) => read.cancel(),
            }
        }
        let occupancy = self.occupancy(now, name);
        self.reads.counters.read_retries_occupied += u64::from(occupancy == Occupancy::Occupied);
        occupancy
    }

    fn drop_retry(&mut self, body: Body) {
        self.reads.counters.read_retries_dropped += 1;
        self.pool.give_back(body);
    }

    /// Admits or drops a retry if its check has enough answers. Returns whether it has.
    fn try_to_end_check(&mut self, now: Instant, place: usize) -> bool {
        let retries = &mut self.reads.retries;
        let voters = self.core.configuration().electorate().len();
        if let Some(id) = retries.suspect.take().filter(|_| now < retries.suspect_until) {
            retries.silent.insert(id);
        }
        let Check { answers, seen_at, .. } = retries.checks[place];
        let Some(is_admitted) = answers.verdict(voters, retries.silent.without(seen_at)) else {
            return false;
        };
        let has_room = self.reads.queue.len() < self.settings.in_system_max as usize;
        match retries.remove(place) {
            Retry::ReadIndex(read) if is_admitted && has_room && !read.is_cancelled() => {
                self.reads.counters.read_retries_admitted += 1;
                self.reads.queue.push_back(Read { arrived: now, ..read });
            }
            Retry::Ordered { request, asker, group } if is_admitted && self.leads() => {
                self.reads.counters.read_retries_admitted += 1;
                self.intake.expect_entry_of_retry();
                self.admit(now, request, asker, group);
            }
            retry => self.drop_retry(retry.into_body()),
        }
        true
    }

    pub(in crate::replica) fn on_retry_query(
        &mut self,
        now: Instant,
        from: NodeId,
        query: RetryQuery,
    ) {
        let occupancy = self.yield_read(now, query.name);
        self.send_about_reads(now, NodeSet::only(from), Notice::RetryReply(query, occupancy));
    }

    pub(in crate::replica) fn on_retry_reply(
        &mut self,
        now: Instant,
        from: NodeId,
        query: RetryQuery,
        occupancy: Occupancy,
    ) {
        let retries = &mut self.reads.retries;
        retries.silent.remove(from);
        retries.sightings.retain(|it| it.name != query.name || it.node != from);
        if occupancy == Occupancy::Occupied {
            retries.sightings.truncate(SIGHTINGS - 1);
            retries.sightings.push_front(Sighting { name: query.name, node: from });
        }
        let awaits = |it: &Check| it.query == query && it.answers.missing.contains(from);
        let Some(place) = retries.checks.iter().position(awaits) else { return };
        let Check { answers, unaware, .. } = &mut retries.checks[place];
        answers.missing.remove(from);
        answers.add(if *unaware == Some(from) { Occupancy::Occupied } else { occupancy });
        self.try_to_end_check(now, place);
    }

    /// Repeats the queries that are due, and ends the checks that wait only for silent voters (T2).
    #[cold]
    pub(in crate::replica) fn advance_retry_checks(&mut self, now: Instant) {
        let (mut place, count) = (0, self.reads.retries.checks.len());
        while let Some(check) = self.reads.retries.checks.get_mut(place) {
            let (query, missing) = (check.query, check.answers.missing);
            if check.repeat_at <= now && check.patience.is_zero() {
                check.seen_at = NodeSet::EMPTY;
                self.reads
                    .retries
                    .sightings
                    .retain(|it| !missing.contains(it.node) || it.name != query.name);
                self.reads.retries.silent = self.reads.retries.silent.or(missing);
            } else if check.repeat_at <= now {
                check.pause = (2 * check.pause).min(check.patience);
                check.patience = check.patience.saturating_sub(check.pause);
                check.repeat_at = now + check.pause;
                let to = missing.and(self.voters_to_ask());
                self.send_about_reads(now, to, Notice::RetryQuery(query));
            }
            place += usize::from(!self.try_to_end_check(now, place));
        }
        let retries = &mut self.reads.retries;
        retries.due_at = retries.checks.iter().map(|check| check.repeat_at).min();
        if retries.checks.len() < count {
            // The driver may sleep after a tick.
            self.end_burst(now);
        }
    }

    /// Asks the silent voters about no read, to learn when they are back (T2).
    pub(in crate::replica) fn probe_silent_voters(&mut self, now: Instant) {
        let silent = self.reads.retries.silent.and(self.voters_to_ask());
        self.reads.retries.silent = silent;
        self.send_about_reads(now, silent, Notice::RetryQuery(RetryQuery::default()));
    }

    /// Notes a hint that the leader has failed. The next check takes it as silent (T2).
    pub(in crate::replica) fn doubt_leaders_reads(&mut self, now: Instant) {
        let retries = &mut self.reads.retries;
        retries.suspect = self.core.leader().or(retries.suspect);
        retries.due_at = retries.due_at.map(|_| now);
        retries.suspect_until = now + self.settings.election_timeout_max;
    }
}
