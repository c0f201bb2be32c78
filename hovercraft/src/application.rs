//! The application half of a node. It executes committed entries in order and sends replies (design, section 5, and
//! HC3, HC5, HC7d).
//!
//! It receives [`Command`]s in log order and passes packets to the caller's `transmit`, so replies leave on the
//! application thread's own queue. Stored replies are in an array indexed by [`Slot`]. The array is written only in log
//! order, so it stays consistent with the network half's tables without a lock.
//!
//! Invariants:
//! - A1. No reply is sent for an entry that is not applied (HC7d). Commands are handled in order, one at a time.
//! - A2. A standard R2P2 client gets no reply later than `answer_ttl`, by either log time or local time (HC3c).
//! - A3. After a panic that leaves the service's state inconsistent, nothing more is executed and no entry is answered
//!   (A1). The state is retained so that an operator can save it.
//! - A4. A service that has discarded a step (HC29g) counts as stopped until the next snapshot is installed. Its entry
//!   is neither applied nor answered, and the network half sees no failure.

use core::net::SocketAddr;
use core::time::Duration;
use std::panic::{AssertUnwindSafe, catch_unwind};

use r2p2::Instant;
use r2p2::ack::{Wanted, emit_wanted};
use r2p2::buffer::{Pool, copy_short};
use r2p2::opening::OpeningReply;
use r2p2::pacing::{self, LongSends};
use r2p2::refusal::Reason;
use r2p2::service::events::Caller;
use r2p2::service::{ChangesState, Context, Outcome, Service};
use r2p2::signed;
use raft_core::ids::LogIndex;

use crate::command::{AnswerTo, Completion, Execute, Install, Tell, Told};
use crate::limits::Limits;
use crate::ring::Command;
use crate::spans::Spans;
use crate::table::Slot;
use crate::totals::Refusals;
use crate::trace::{Phase, Trace};

mod answers;
mod batches;
mod counters;
mod events;
mod finished;
mod flushing;
pub(crate) mod kept;
mod last_reply;
mod leaving;
mod link;
mod long_replies;
mod panics;
mod snapshots;
mod timing;

use answers::{Done, RETRY};
pub use counters::ApplicationCounters;
use finished::Finished;
pub use flushing::Flushing;
use kept::{KeptReplies, KeptResult};
use last_reply::LastReply;
use leaving::{Leaving, Until};
use long_replies::LongReplies;
use snapshots::Handed;

/// The callback that sends a packet. Its arguments are destination, header and payload.
pub type Transmit<'a> = dyn FnMut(SocketAddr, &[u8], &[u8]) + 'a;

/// Bounds of the application half.
#[derive(Clone, Copy, Debug)]
pub struct ApplicationSettings {
    /// The deadline for replying to a standard R2P2 client, and the retention time of long replies (HC3c).
    pub answer_ttl: Duration,
    /// Bytes of long answers being sent or kept.
    pub long_answer_bytes: usize,
    /// Longest reply to a query.
    pub reply_max: u32,
    /// Seed of its tables.
    pub seed: u64,
}

/// How an execution ended, its reply in the buffer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Ended {
    Reply(Outcome),
    Refused(Reason),
    /// It has no result (A4).
    Discarded,
}

/// The application half, around a service.
#[derive(Clone, Debug)]
pub struct Application<S> {
    service: S,
    settings: ApplicationSettings,
    kept: KeptReplies,
    long_replies: LongReplies,
    reply: LastReply,
    /// Of the last entry.
    done: Done,
    pool: Pool,
    long: LongSends,
    leaving: Leaving,
    applied: LogIndex,
    /// The last entry at which an event may have changed the state.
    started: LogIndex,
    /// From here on the last long answer is forgotten.
    short_from: LogIndex,
    /// Its length.
    long_reply_bytes: u32,
    /// The bytes of long replies that were sent, and the total at which this half waits (HC20e).
    link_bytes: u64,
    link_limit: u64,
    log_time_us: u64,
    heard_us: u64,
    commands: u32,
    stopped: bool,
    /// Whether the service has stopped only until the next snapshot (A4).
    is_superseded: bool,
    /// Totals.
    pub counters: ApplicationCounters,
    /// Refusals sent.
    pub refusals: Refusals,
    finished: Finished,
    trace: Trace,
    spans: Spans,
    run: timing::Run,
    handed: Handed<S>,
}

impl<S: Service + 'static> Application<S> {
    /// Around a service with an empty state.
    #[must_use]
    pub fn new(service: S, settings: ApplicationSettings) -> Self {
        let long = pacing::Settings {
            bytes_max: settings.long_answer_bytes,
            keep_for: settings.answer_ttl,
            ..pacing::Settings::default()
        };
        let mut long = LongSends::new(long, settings.seed);
        long.enable_feedback();
        Self {
            service,
            kept: KeptReplies::default(),
            long_replies: LongReplies::default(),
            reply: LastReply::new(),
            done: Done::Nothing,
            pool: Pool::new(2 * settings.long_answer_bytes),
            long,
            leaving: Leaving::default(),
            applied: LogIndex::ZERO,
            started: LogIndex::ZERO,
            short_from: LogIndex::ZERO,
            long_reply_bytes: 0,
            link_bytes: 0,
            link_limit: u64::MAX,
            log_time_us: 0,
            heard_us: 0,
            commands: 0,
            stopped: false,
            is_superseded: false,
            counters: ApplicationCounters::default(),
            refusals: Refusals::default(),
            finished: Finished::default(),
            trace: Trace::default(),
            spans: Spans::default(),
            run: timing::Run::default(),
            handed: Handed::default(),
            settings,
        }
    }

    /// Handles one command. `heard_us` is the highest log time that the network half has received from the newest
    /// leader.
    pub fn handle_command(
        &mut self,
        now: Instant,
        heard_us: u64,
        command: Command,
        transmit: &mut Transmit<'_>,
    ) {
        self.begin(now, heard_us);
        match command {
            Command::Execute(ref execute) => self.execute(now, execute, transmit),
            Command::Tell(tell) => self.tell(now, &tell, transmit),
            Command::Also(to) => {
                if self.is_young(now, &to) {
                    self.answer_done(now, &to, RETRY, transmit);
                }
            }
            Command::Kept { slot, index, to } => {
                if self.is_young(now, &to) {
                    self.answer_kept(now, slot, index, &to, RETRY, transmit);
                }
            }
            Command::Events(events) => self.handle_events(&events),
            Command::Query { body, to, refuse } => self.query(now, &body, &to, refuse, transmit),
            Command::Wanted { client, session, number, ranges } => {
                let mut payload = [0; 4 * crate::command::WANTED_MAX];
                let holes = ranges.iter().take_while(|range| range.1 > 0);
                let holes = holes.map(|&(first, count)| first..first.saturating_add(count));
                let len = emit_wanted(holes, &mut payload);
                if let Ok(wanted) = Wanted::parse(&payload[..len]) {
                    self.long.wanted(now, client.socket(), session, number, wanted);
                }
            }
            Command::Refuse { to, reason } => self.send_refusal(&to, reason, transmit),
            Command::Snapshot(start) => self.take(*start),
            Command::Install(install) => self.install(&install),
        }
    }

    /// [`Self::handle_command`] for an execute command, which it reads in place.
    #[inline(always)]
    pub fn handle_execute(
        &mut self,
        now: Instant,
        heard_us: u64,
        execute: &Execute,
        transmit: &mut Transmit<'_>,
    ) {
        self.begin(now, heard_us);
        self.execute(now, execute, transmit);
    }

    #[inline(always)]
    fn begin(&mut self, now: Instant, heard_us: u64) {
        self.trace.at(now);
        // The ring bounds the commands between two reports.
        self.commands = self.commands.wrapping_add(1);
        self.heard_us = heard_us;
    }

    /// Enables request tracing, which is off by default.
    pub fn set_trace(&mut self, trace: Trace) {
        self.trace = trace;
    }

    /// Follows the limits in force. From the first call on, it also keeps replies above `reply_keep_max`, up to
    /// `replies_bytes_max`.
    pub fn set_limits(&mut self, limits: &Limits) {
        (self.settings.answer_ttl, self.settings.reply_max) = (limits.answer_ttl, limits.reply_max);
        self.long_replies.budget = usize::try_from(limits.replies_bytes_max).unwrap_or(usize::MAX);
    }

    /// Sets the middleboxes that get feedback about finished requests (HC10). There are none by default.
    pub fn set_middleboxes(&mut self, boxes: Vec<SocketAddr>) {
        self.finished = Finished::new(boxes);
    }

    /// Sends packets of long answers that are due. `heard_us` as in [`Self::handle_command`].
    pub fn tick(&mut self, now: Instant, heard_us: u64, transmit: &mut Transmit<'_>) {
        self.heard_us = heard_us;
        self.send_long(now, transmit);
    }

    /// Call this at the end of every loop iteration, busy or idle. It reports finished requests to the middleboxes
    /// (HC10) and frees the buffers of long replies.
    #[inline]
    pub fn end_turn(&mut self, now: Instant, transmit: &mut Transmit<'_>) {
        self.pool.trim(now);
        self.long_replies.trim(now);
        self.counters.feedback_sent += self.finished.tell(now, transmit);
    }

    fn send_long(&mut self, now: Instant, transmit: &mut Transmit<'_>) {
        self.counters.too_late += self.leaving.stop_late(now, self.heard_us, &mut self.long);
        while !self.waits_for_link()
            && let Some(paced) = self.long.poll(now)
        {
            self.link_bytes += (paced.head.len() + paced.payload.len()) as u64;
            transmit(paced.to, &paced.head, paced.payload);
        }
        self.long.expire(now);
    }

    /// When [`Self::tick`] or [`Self::end_turn`] is next due if no command arrives.
    #[inline]
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if self.long.is_empty() || self.waits_for_link() {
            return self.finished.deadline();
        }
        self.long.deadline().into_iter().chain(self.finished.deadline()).min()
    }

    /// Returns the report for the network half, and resets the count of commands.
    pub fn take_completion(&mut self) -> Completion {
        let commands = core::mem::take(&mut self.commands);
        Completion { commands, applied: self.applied, stopped: self.stopped && !self.is_superseded }
    }

    /// Read-only access to the service.
    pub fn service(&self) -> &S {
        &self.service
    }

    /// The service's current log position, which is the context of a query outside the log.
    #[must_use]
    pub fn context(&self) -> Context {
        Context { index: self.applied.to_wire(), log_time_us: self.log_time_us }
    }

    /// The last index that was executed here or reported by the network half.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// Every total with its name, always in the same order.
    pub fn totals(&self) -> impl Iterator<Item = (&'static str, u64)> + use<S> {
        self.counters.iter().chain(self.refusals.iter())
    }

    #[inline(always)]
    fn execute(&mut self, now: Instant, execute: &Execute, transmit: &mut Transmit<'_>) {
        if self.stopped {
            core::hint::cold_path();
            return self.done = Done::Nothing; // A3
        }
        self.applied = execute.index;
        self.log_time_us = execute.stamp_us;
        let ended = self.run(execute);
        if let Some(slot) = execute.keep {
            self.keep(slot, execute, ended);
        }
        let phase = if execute.read { Phase::Queried } else { Phase::Executed };
        let executed = self.index_in_reply(execute);
        self.done = Done::Ran { ended, executed };
        self.run.add_execution();
        let Some(to) = &execute.answer else {
            return self.trace.record_index(phase, execute.index);
        };
        self.trace_request(phase, execute.index, to);
        self.finished.add(to, execute.replicated);
        if self.is_in_time(now, to, execute.stamp_us) {
            self.run.add_answer(to.asked);
            self.send(now, to, execute.stamp_us, ended, executed, transmit);
        }
    }

    /// Runs the service; its reply is in the buffer.
    #[inline(always)]
    fn run(&mut self, execute: &Execute) -> Ended {
        let context = Context { index: execute.index.to_wire(), log_time_us: execute.stamp_us };
        if !execute.replicated
            && let Some(to) = &execute.answer
        {
            // Mode `unreplicated` has no access list.
            self.name_caller(&context, || Caller::new(to.session, to.client).with_operate(true));
        }
        if execute.read {
            self.counters.reads += 1;
            return self.read(&context, &execute.body, execute.reply_max, execute.answer.as_ref());
        }
        let mut reply = self.reply.begin(execute.reply_max as usize);
        self.counters.executed = self.counters.executed.wrapping_add(1);
        let service = &mut self.service;
        let run = AssertUnwindSafe(|| service.execute(&context, &execute.body, &mut reply));
        match catch_unwind(run) {
            Ok(outcome) => self.counters.ended(&reply, outcome),
            Err(payload) => self.end_panicked(payload),
        }
    }

    /// Queries the service and leaves the reply in the buffer. A read runs on only one node. Its panic must fail only
    /// that request, and not stop one replier after another (HC13). A read changes nothing, so the state stays
    /// consistent.
    #[inline(never)]
    fn read(
        &mut self,
        context: &Context,
        body: &[u8],
        reply_max: u32,
        to: Option<&AnswerTo>,
    ) -> Ended {
        // A scan fills the space that it gets, and signed packets carry less.
        let is_signed = to.is_some_and(|to| to.client.key().is_some());
        let deliverable = if is_signed { signed::REPLY_MAX } else { usize::MAX };
        let mut reply = self.reply.begin(deliverable.min(reply_max as usize));
        let service = &self.service;
        match catch_unwind(AssertUnwindSafe(|| service.query(context, body, &mut reply))) {
            Ok(Ok(outcome)) => self.counters.ended(&reply, outcome),
            Ok(Err(ChangesState)) => Ended::Refused(Reason::ChangesState),
            Err(_) => {
                self.counters.panics += 1;
                Ended::Refused(Reason::Failed)
            }
        }
    }

    #[inline(always)]
    fn keep(&mut self, slot: Slot, execute: &Execute, ended: Ended) {
        let keep_max = execute.reply_keep_max as usize;
        let (kept, reply) = (self.kept.at(slot), self.reply.written());
        kept.index = execute.index;
        kept.reported = execute.reported_index();
        if let Ended::Reply(outcome) = ended
            && kept.result != KeptResult::NotKept
            && kept.is_made_for(reply.len())
            && reply.len() <= keep_max
        {
            copy_short(&mut kept.bytes, reply);
            let copied = &mut self.counters.reply_bytes_copied;
            *copied = copied.wrapping_add(reply.len() as u64);
            return kept.result = KeptResult::Reply(outcome);
        }
        core::hint::cold_path();
        self.keep_resized(slot, execute, ended);
    }

    /// Keeps a result that does not replace one of the same length.
    #[inline(never)]
    fn keep_resized(&mut self, slot: Slot, execute: &Execute, ended: Ended) {
        let keep_max = execute.reply_keep_max as usize;
        let (kept, reply) = (self.kept.at(slot), self.reply.written());
        if kept.result == KeptResult::NotKept {
            self.long_replies.release(slot);
        }
        kept.bytes.clear();
        kept.let_go(reply.len());
        kept.result = match ended {
            Ended::Refused(Reason::ReplyTooLong) => KeptResult::TooLong,
            Ended::Refused(_) => KeptResult::Failed,
            Ended::Discarded => {
                kept.index = LogIndex::ZERO;
                KeptResult::Failed
            }
            Ended::Reply(outcome) if reply.len() > keep_max => {
                if keep_max == 0 {
                    kept.bytes = Vec::new();
                }
                let len = reply.len();
                let copied = &mut self.counters.reply_bytes_copied;
                let take = |pool: &mut Pool| self.reply.move_to(pool, copied);
                self.long_replies.keep((slot, execute.index), outcome, len, take);
                KeptResult::NotKept
            }
            Ended::Reply(outcome) => {
                // Never more than the longest reply that is kept: the limit in bytes rests on it.
                kept.bytes.reserve_exact(reply.len());
                kept.bytes.extend_from_slice(reply);
                self.counters.reply_bytes_copied += reply.len() as u64;
                KeptResult::Reply(outcome)
            }
        };
    }

    fn tell(&mut self, now: Instant, tell: &Tell, transmit: &mut Transmit<'_>) {
        self.done = Done::Nothing;
        if self.stopped {
            return; // A3
        }
        self.applied = tell.index;
        self.log_time_us = tell.stamp_us;
        if let Told::Opened { session, window, expiry_ms, keep } = tell.what {
            self.long_replies.release(keep);
            let kept = self.kept.at(keep);
            kept.index = tell.index;
            kept.reported = tell.index.to_wire();
            kept.result = KeptResult::Opened(session);
            kept.bytes.clear();
            kept.bytes.extend_from_slice(&OpeningReply { window, expiry_ms }.emit());
        }
        self.done = Done::Told { index: tell.index, what: tell.what };
        if let Some(request) = &tell.answer {
            self.finished.add(request, true);
            if self.is_in_time(now, request, tell.stamp_us) {
                self.answer_done(now, request, tell.stamp_us, transmit);
            }
        }
    }

    fn query(
        &mut self,
        now: Instant,
        body: &[u8],
        to: &AnswerTo,
        refuse: bool,
        transmit: &mut Transmit<'_>,
    ) {
        self.counters.queries += 1;
        self.trace.record(Phase::Queried, LogIndex::ZERO, &to.id());
        let context = self.context();
        let ended = if self.is_superseded {
            Ended::Discarded
        } else if self.stopped {
            Ended::Refused(Reason::Failed)
        } else {
            self.name_caller(&context, || Caller::new(0, to.client));
            self.read(&context, body, self.settings.reply_max, Some(to))
        };
        if refuse || ended != Ended::Refused(Reason::ChangesState) {
            self.send(now, to, RETRY, ended, 0, transmit);
        }
        self.finished.add(to, false);
    }
}

#[cfg(test)]
mod tests;
