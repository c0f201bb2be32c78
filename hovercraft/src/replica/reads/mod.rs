//! ReadIndex reads: linearizable reads that this node answers without a log entry (design HC28).
//!
//! A read waits in one queue, first for a read round that gives it an index (`rounds.rs`), and then until the entries
//! up to that index are dispatched. It follows them through the ring to the application half.
//!
//! ```text
//!   front │ confirmed │ in the current round │ for the next round │ back
//! ```
//!
//! A retry of any read, ordered or not, is first checked against the work of all voters (`retries.rs`, `occupancy.rs`).
//!
//! Invariants:
//! - R1. A read is executed on the state after the last dispatched entry, with that entry's index and log time. That
//!   entry is not below the read's index (HC28c).
//! - R2. The read's session and its client's right are checked against that same state.
//! - R3. A read that this node does not queue or refuse takes the path of an ordered read. A queued read that it drops
//!   is retried by its client (HC28d).
//! - R4. Reads take a bounded part of the ring, so that they delay the entries behind them only briefly.
//! - R5. A state machine's read sees the effect of every timer that was due when the leader confirmed it (HC28c).

use core::time::Duration;
use std::collections::VecDeque;

use planted::Bug;
use r2p2::Instant;
use r2p2::answer::AnswerForm;
use r2p2::buffer::Body;
use r2p2::read_index;
use r2p2::refusal::{Reason, Refusal};
use r2p2::request_id::ClientAddress;
use raft_core::ids::LogIndex;

use super::{Arrival, Replica, Settings, Stage};
use crate::command::{AnswerTo, Execute};
use crate::log_time::micros;
use crate::ring::Command;
use crate::strangers;
use crate::totals::totals;
use crate::wire::ReadName;

mod occupancy;
mod retries;
mod rounds;

use occupancy::{InRing, ServiceWork};
use retries::{Retries, Retry};
use rounds::{Rounds, RoundsState};

/// R4: two turns of the application half.
const IN_RING_MAX: u32 = 64;

totals! {
    /// What has become of ReadIndex reads, and of the retries of all reads.
    pub(super) ReadCounters {
        /// Reads that were executed without a log entry.
        read_index_executed,
        /// Reads that took the path of an ordered read.
        read_index_ordered,
        /// Reads that were refused because of overload.
        read_index_refused,
        /// Queued reads that expired, gave way to a retry, or whose session or right had ended.
        read_index_dropped,
        /// Read rounds begun.
        read_rounds,
        /// Times that a round's query was sent again, to all voters.
        read_rounds_repeated,
        /// Queries of other nodes answered.
        read_queries_answered,
        /// Retries of reads that passed their check.
        read_retries_admitted,
        /// Retries of reads that were dropped, usually because an earlier attempt was in progress.
        read_retries_dropped,
        /// Retries of reads that occupied this node, whichever node has checked them.
        read_retries_occupied,
    }
}

/// A read in the queue.
#[derive(Clone, Debug)]
struct Read {
    client: ClientAddress,
    session: u64,
    number: u64,
    body: Body,
    arrived: Instant,
    /// Valid once the read is confirmed.
    index: LogIndex,
    /// The leader's log time then, if the service has timers. Otherwise 0.
    confirmed_us: u64,
}

impl Read {
    fn name(&self) -> ReadName {
        ReadName { scope: self.session, number: self.number }
    }

    /// The read keeps its place, and is dropped for lack of a session (R2).
    fn cancel(&mut self) {
        self.session = 0;
    }

    fn is_cancelled(&self) -> bool {
        self.session == 0
    }
}

/// How fast reads leave the queue for the ring.
#[derive(Clone, Copy, Debug, Default)]
struct Pace {
    /// When the last one did.
    last_at: Instant,
    /// The end of the current period, and the reads in that period and the one before.
    period_end: Instant,
    count: u32,
    earlier: u32,
}

impl Pace {
    fn advance(&mut self, now: Instant, period: Duration) {
        if now >= self.period_end {
            (self.period_end, self.earlier, self.count) = (now + period, self.count, 0);
        }
    }

    fn per_target(&self) -> u32 {
        self.count.max(self.earlier).max(IN_RING_MAX)
    }
}

/// The state of ReadIndex reads.
#[derive(Clone, Debug)]
pub(super) struct Reads {
    queue: VecDeque<Read>,
    /// How many reads at the front have their index.
    confirmed: usize,
    rounds: Rounds,
    retries: Retries,
    work: ServiceWork,
    pace: Pace,
    /// Reads queued and queries answered, modulo 2^32.
    traffic: u32,
    counters: ReadCounters,
}

/// The protocol state of [`Reads`]: each read's session, number and index, and the rounds.
pub(super) type ReadsState = (Vec<(u64, u64, LogIndex)>, RoundsState);

impl Reads {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            queue: VecDeque::new(),
            confirmed: 0,
            rounds: Rounds::new(settings),
            retries: Retries::new(settings),
            work: ServiceWork::new(),
            pace: Pace::default(),
            traffic: 0,
            counters: ReadCounters::default(),
        }
    }

    /// Whether any read waits.
    #[inline(always)]
    pub(super) fn are_waiting(&self) -> bool {
        !self.queue.is_empty()
    }

    /// When [`Replica::advance_retry_checks`] is due.
    #[inline(always)]
    pub(super) fn retry_deadline(&self) -> Option<Instant> {
        self.retries.due_at
    }

    /// A value that changes when this node works for a read.
    #[inline]
    pub(super) fn traffic(&self) -> u32 {
        self.traffic
    }

    pub(super) fn counters(&self) -> ReadCounters {
        self.counters
    }

    pub(super) fn protocol_state(&self) -> ReadsState {
        let reads = self.queue.iter().map(|read| (read.session, read.number, read.index));
        (reads.collect(), self.rounds.protocol_state())
    }

    /// Takes the oldest read, wherever it waits.
    #[inline]
    fn pop_if(&mut self, is_due: impl FnOnce(&Read) -> bool) -> Option<Read> {
        let read = self.queue.pop_front_if(|read| is_due(read))?;
        match self.confirmed.checked_sub(1) {
            Some(confirmed) => self.confirmed = confirmed,
            None => self.rounds.forget_read(),
        }
        Some(read)
    }
}

impl Replica {
    /// Queues or refuses a packet that asks for a ReadIndex read. Returns false if the packet must take the path of
    /// other requests (R3).
    #[inline(never)]
    pub(super) fn receive_read(&mut self, now: Instant, arrival: &Arrival<'_>) -> bool {
        let Some(request) = read_index::parse(arrival.bytes) else { return false };
        let (session, number) = (request.session, request.number);
        let client = ClientAddress::from(arrival.from);
        let (cluster_id, last) = (self.membership.cluster_id(), self.core.last_index());
        let is_valid = !arrival.group
            && strangers::is_ours(session ^ client.session_mask(), cluster_id, last)
            && request.body.len() <= self.dispatch.limits().request_max as usize;
        let target = self.read_delay_target();
        let waited = self.reads.queue.front().map(|oldest| now.saturating_sub(oldest.arrived));
        let is_stuck = match waited {
            Some(waited) => waited > target && now > self.reads.pace.last_at + target,
            None => !self.may_execute_reads() || !self.can_begin_rounds(),
        };
        if !is_valid || is_stuck {
            self.reads.counters.read_index_ordered += 1;
            return false;
        }
        self.counters.request_packets += 1;
        self.reads.traffic = self.reads.traffic.wrapping_add(1);
        // A burst may fill the queue. A standing queue is as long as the service can execute within the target.
        let is_standing = self.reads.confirmed > 0 && waited.is_some_and(|it| it > target / 4);
        let limit = if is_standing { self.reads.pace.per_target() } else { u32::MAX };
        let has_room = self.reads.queue.len() < limit.min(self.settings.in_system_max) as usize;
        if let Some(body) = has_room.then(|| self.pool.copy(request.body)).flatten() {
            self.counters.body_bytes_copied += request.body.len() as u64;
            let index = LogIndex::ZERO;
            let read = Read { client, session, number, body, arrived: now, index, confirmed_us: 0 };
            if request.repeats {
                self.check_retry(now, read.name(), Retry::ReadIndex(read), None);
            } else {
                self.reads.queue.push_back(read);
            }
        } else {
            self.reads.counters.read_index_refused += 1;
            let pause = u32::try_from(micros(target / 2)).unwrap_or(u32::MAX);
            let refusal =
                Refusal { reason: Reason::Overload, retry_after_us: pause.clamp(1, u32::MAX - 1) };
            let form = AnswerForm::Extended { session, number: read_index::mark(number) };
            self.send_refusal(form, arrival.from, refusal);
        }
        true
    }

    /// The tolerated time in the queue. It is the leader's target for ordered requests (HC20a).
    fn read_delay_target(&self) -> Duration {
        self.dispatch.limits().unordered_expiry / 20
    }

    /// Whether this node's state may answer clients (HC18d, HC26b).
    fn may_execute_reads(&self) -> bool {
        self.membership.stage() == Stage::Member
            && self.dispatch.has_caught_up()
            && !self.dispatch.is_stopped()
            && !self.has_diverged()
            && !self.awaits_repair()
    }

    /// Advances the waiting reads. Call it at the end of a burst and on a tick, if any read waits.
    #[inline(never)]
    pub(super) fn advance_reads(&mut self, now: Instant) {
        let expiry = self.dispatch.limits().unordered_expiry;
        while let Some(read) = self.reads.pop_if(|read| read.arrived + expiry <= now) {
            self.drop_read(read);
        }
        self.advance_rounds(now);
        if self.reads.confirmed > 0 && self.may_execute_reads() {
            self.execute_reads(now);
        }
    }

    /// When [`Self::advance_reads`] is due without any input.
    #[inline]
    pub(super) fn reads_deadline(&self) -> Option<Instant> {
        let expires_at =
            self.reads.queue.front()?.arrived + self.dispatch.limits().unordered_expiry;
        Some(expires_at.min(self.reads.rounds.deadline()))
    }

    fn drop_read(&mut self, read: Read) {
        self.reads.counters.read_index_dropped += 1;
        self.pool.give_back(read.body);
    }

    /// Sends the confirmed reads whose entries are dispatched to the application half (R1, R4).
    fn execute_reads(&mut self, now: Instant) {
        let (index, stamp_us) = (self.dispatch.dispatched(), self.dispatch.table().log_time_us());
        self.reads.pace.advance(now, self.read_delay_target());
        self.reads.work.forget_done(self.dispatch.consumed());
        let in_ring = u32::try_from(self.reads.work.in_ring.len()).unwrap_or(u32::MAX);
        let (room, mut count) = (IN_RING_MAX.saturating_sub(in_ring), 0);
        let (applied, next_timer_us) = (self.dispatch.applied(), self.machine.next_timer_us());
        // R5. Only the applied entries' timers are known here. The leader appends a tick for one that is due.
        let has_timers_fired = |read: &Read| {
            read.confirmed_us <= stamp_us
                || (read.index <= applied
                    && next_timer_us.is_none_or(|due| due > read.confirmed_us))
        };
        let is_ready = |read: &Read| read.index <= index && has_timers_fired(read);
        while self.reads.confirmed > 0
            && count < room
            && self.dispatch.outstanding() < self.settings.commands_max / 2
            && let Some(read) =
                self.reads.pop_if(|read| is_ready(read) || Bug::ReadBeforeIndex.is_planted())
        {
            if !self.is_read_permitted(&read, stamp_us) {
                self.drop_read(read);
                continue;
            }
            let Read { client, session, number, arrived: asked, .. } = read;
            if self.machine.tracks_clients() {
                self.report_caller((index, stamp_us), session, client);
            }
            let (number, reply_max) = (read_index::mark(number), self.dispatch.limits().reply_max);
            self.command(Command::Execute(Execute {
                index,
                replicated: true,
                stamp_us,
                read: true,
                body: read.body.clone(),
                keep: None,
                reply_keep_max: 0,
                reply_max,
                answer: Some(AnswerTo { client, plain: false, session, number, asked }),
            }));
            let done_at = self.dispatch.issued();
            self.reads.work.in_ring.push_back(InRing { name: read.name(), after: index, done_at });
            self.pool.give_back(read.body);
            count += 1;
        }
        if count > 0 {
            self.reads.counters.read_index_executed += u64::from(count);
            self.reads.pace.count += count;
            self.reads.pace.last_at = now;
        }
    }

    /// R2. A number below the session's floor is a late copy or a replay.
    fn is_read_permitted(&self, read: &Read, stamp_us: u64) -> bool {
        let table = self.dispatch.table();
        table.is_open(read.session, stamp_us, self.dispatch.limits())
            && table.is_new(read.session, read.number)
            && (!self.intake.checks_access() || self.access().right_of(read.client).is_some())
    }
}
