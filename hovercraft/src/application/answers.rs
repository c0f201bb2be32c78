//! The application half's replies: first replies, and replies to retries from stored results (design HC3c, HC7d).

use core::net::SocketAddr;

use planted::Plant;
use r2p2::Instant;
use r2p2::answer::{self, AnswerForm};
use r2p2::fragment::Form;
use r2p2::opening::OpeningReply;
use r2p2::refusal::{Reason, Refusal};
use r2p2::service::{Outcome, Service};
use r2p2::signed;
use raft_core::ids::{LogIndex, NodeId};

use super::{Application, Ended, KeptResult, Transmit, Until};
use crate::command::{AnswerTo, Execute, Told};
use crate::log_time::micros;
use crate::table::Slot;
use crate::trace::Phase;

/// The result of an entry, for retries that arrived in the meantime.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Done {
    /// Nothing to answer.
    Nothing,
    /// The reply is in the buffer, and names this index.
    Ran {
        ended: Ended,
        executed: u64,
    },
    Told {
        index: LogIndex,
        what: Told,
    },
}

/// In place of an entry's timestamp: log time does not limit the reply to a retry or a query (A2).
pub(super) const RETRY: u64 = u64::MAX;

/// Of such replies a link of 10 Gbit/s carries two million a second.
const SHORT_MAX: usize = 512;

/// Entries for which a longer one is remembered.
const LONG_FOR: u64 = 256;

impl<S: Service + 'static> Application<S> {
    /// Whether this node has sent no long reply recently. Pass it to
    /// [`Replica::set_short_replies`](crate::replica::Replica::set_short_replies).
    #[must_use]
    pub fn replies_are_short(&self) -> bool {
        self.applied >= self.short_from
    }

    /// The length of the last long reply, or zero if [`Self::replies_are_short`]; for
    /// [`Replica::set_long_reply_bytes`](crate::replica::Replica::set_long_reply_bytes).
    #[inline]
    #[must_use]
    pub fn long_reply_bytes(&self) -> u32 {
        if self.replies_are_short() { 0 } else { self.long_reply_bytes }
    }

    /// The index that the reply in the buffer names.
    #[inline(always)]
    pub(super) fn index_in_reply(&self, execute: &Execute) -> u64 {
        let names_index = execute.replicated || (execute.read && self.needs_index(execute));
        if names_index { execute.index.to_wire() } else { 0 }
    }

    /// Whether the client of an unreplicated read must tell this execution from that of a retry (HC3d). The packets of
    /// two long replies could mix. An ordered client needs the index in every reply once it has seen one (HC22e).
    fn needs_index(&self, read: &Execute) -> bool {
        let is_long = |to: &AnswerTo| {
            let form = AnswerForm::new(&to.id(), to.plain).response_of(0, Outcome::Done);
            !fits_one_packet(&form, to.client.socket(), self.reply.bytes().len())
        };
        read.reply_keep_max == Execute::ORDERED_READ
            || (self.reply.bytes().len() > SHORT_MAX && read.answer.as_ref().is_some_and(is_long))
    }

    /// Answers the entry that was done last.
    pub(super) fn answer_done(
        &mut self,
        now: Instant,
        to: &AnswerTo,
        stamp_us: u64,
        transmit: &mut Transmit<'_>,
    ) {
        match self.done {
            Done::Nothing => {}
            Done::Ran { ended, executed } => {
                self.send(now, to, stamp_us, ended, executed, transmit)
            }
            Done::Told { index, what } => match what {
                Told::Opened { keep, .. } => {
                    self.answer_kept(now, keep, index, to, stamp_us, transmit);
                }
                Told::Repetition { slot, first } => {
                    self.answer_kept(now, slot, first, to, stamp_us, transmit);
                }
                Told::Closed => {
                    self.reply.set(&[]);
                    self.send(
                        now,
                        to,
                        stamp_us,
                        Ended::Reply(Outcome::Done),
                        index.to_wire(),
                        transmit,
                    );
                }
                Told::Refused(reason) => self.send_refusal(to, reason, transmit),
            },
        }
    }

    /// HC7d: from the kept reply, naming the index at which the request was executed.
    pub(super) fn answer_kept(
        &mut self,
        now: Instant,
        slot: Slot,
        index: LogIndex,
        to: &AnswerTo,
        stamp_us: u64,
        transmit: &mut Transmit<'_>,
    ) {
        let Some(kept) = self.kept.get(slot).filter(|kept| kept.index == index) else {
            return; // let go since the question was asked
        };
        let executed = kept.reported;
        self.counters.repetitions_answered += 1;
        match kept.result {
            KeptResult::Opened(session) => {
                if let Ok(reply) = OpeningReply::parse(&kept.bytes) {
                    self.counters.answers += 1;
                    self.trace.record(Phase::Answered, LogIndex::from_wire(executed), &to.id());
                    let packet = answer::opened(session, to.number, executed, reply);
                    transmit(to.client.socket(), &packet, &[]);
                }
            }
            KeptResult::Reply(outcome) => {
                self.reply.set(&kept.bytes);
                self.counters.reply_bytes_copied += kept.bytes.len() as u64;
                self.send(now, to, stamp_us, Ended::Reply(outcome), executed, transmit);
            }
            KeptResult::Failed => self.send_refusal(to, Reason::Failed, transmit),
            KeptResult::TooLong => self.send_refusal(to, Reason::ReplyTooLong, transmit),
            KeptResult::NotKept => match self.long_replies.get(slot, index) {
                Some(long) => {
                    self.reply.set_shared(long.bytes.clone());
                    self.send(now, to, stamp_us, Ended::Reply(long.outcome), executed, transmit);
                }
                // The plain protocol cannot say that a reply is lost (HC7d).
                None if to.plain => {}
                None => self.send_refusal(to, Reason::NotKept, transmit),
            },
        }
    }

    #[inline(always)]
    pub(super) fn send(
        &mut self,
        now: Instant,
        to: &AnswerTo,
        stamp_us: u64,
        ended: Ended,
        executed: u64,
        transmit: &mut Transmit<'_>,
    ) {
        let outcome = match ended {
            Ended::Reply(outcome) => outcome,
            Ended::Refused(reason) => return self.send_refusal(to, reason, transmit),
            Ended::Discarded => return,
        };
        if self.reply.bytes().len() > SHORT_MAX {
            return self.send_longer(now, to, stamp_us, outcome, executed, transmit);
        }
        self.send_short(to, outcome, executed, transmit);
    }

    /// Sends a reply that fits in one packet to any client.
    #[inline(never)]
    fn send_short(
        &mut self,
        to: &AnswerTo,
        outcome: Outcome,
        executed: u64,
        transmit: &mut Transmit<'_>,
    ) {
        let form = self.count_reply(to, outcome, executed);
        transmit(to.client.socket(), &form.single(), self.reply.bytes());
    }

    /// Counts and traces a reply, and returns its form.
    #[inline(always)]
    fn count_reply(&mut self, to: &AnswerTo, outcome: Outcome, executed: u64) -> Form {
        self.counters.answers = self.counters.answers.wrapping_add(1);
        self.trace_request(Phase::Answered, LogIndex::from_wire(executed), to);
        AnswerForm::new(&to.id(), to.plain).response_of(executed, outcome)
    }

    /// Traces a step of the request that `to` answers.
    #[inline(always)]
    pub(super) fn trace_request(&mut self, phase: Phase, index: LogIndex, to: &AnswerTo) {
        if to.session == 0 {
            return self.trace_sessionless(phase, index, to);
        }
        self.trace.record(phase, index, &to.id());
    }

    /// The ID of such a request includes its client's address.
    #[inline(never)]
    fn trace_sessionless(&mut self, phase: Phase, index: LogIndex, to: &AnswerTo) {
        self.trace.record(phase, index, &to.id());
    }

    #[inline(never)]
    fn send_longer(
        &mut self,
        now: Instant,
        to: &AnswerTo,
        stamp_us: u64,
        outcome: Outcome,
        executed: u64,
        transmit: &mut Transmit<'_>,
    ) {
        let len = self.reply.bytes().len();
        self.short_from = self.applied.plus(LONG_FOR);
        self.long_reply_bytes = u32::try_from(len).unwrap_or(u32::MAX);
        if len > signed::REPLY_MAX && to.client.key().is_some() {
            return self.send_refusal(to, Reason::ReplyTooLong, transmit);
        }
        let form = self.count_reply(to, outcome, executed);
        let address = to.client.socket();
        if fits_one_packet(&form, address, len) {
            self.link_bytes += len as u64;
            return transmit(address, &form.single(), self.reply.bytes());
        }
        let body = self.reply.share(&mut self.pool, &mut self.counters.reply_bytes_copied);
        let sent = body.is_some_and(|body| self.long.push(now, address, form, body, 0).is_ok());
        if !sent {
            self.counters.long_answers_dropped += 1;
        } else if to.plain {
            self.leaving.add(form, address, self.until(to, stamp_us));
        }
        self.send_long(now, transmit);
    }

    pub(super) fn send_refusal(
        &mut self,
        to: &AnswerTo,
        reason: Reason,
        transmit: &mut Transmit<'_>,
    ) {
        self.counters.answers += 1;
        self.refusals.count(reason);
        let (none, nobody) = (LogIndex::ZERO, NodeId::default());
        self.trace.record_more(Phase::Refused, none, &to.id(), nobody, reason as u16);
        let refusal = match reason {
            Reason::UnknownSession => Refusal::UNKNOWN_SESSION_IN_LOG,
            reason => Refusal::new(reason),
        };
        let packet = AnswerForm::new(&to.id(), to.plain).refusal(refusal);
        transmit(to.client.socket(), &packet, &[]);
    }

    /// A2: the deadline for a reply to the entry with this timestamp, or to a [`RETRY`].
    fn until(&self, to: &AnswerTo, stamp_us: u64) -> Until {
        let ttl = self.settings.answer_ttl;
        Until { own: to.asked + ttl, log_us: stamp_us.saturating_add(micros(ttl)) }
    }

    /// A2, for a first reply.
    #[inline(always)]
    pub(super) fn is_in_time(&mut self, now: Instant, to: &AnswerTo, stamp_us: u64) -> bool {
        let ttl = self.settings.answer_ttl;
        let in_time = !to.plain
            || planted::is(Plant::Hc3cLate)
            || (now.saturating_sub(to.asked) <= ttl
                && self.heard_us.saturating_sub(stamp_us) <= micros(ttl));
        if !in_time {
            self.counters.too_late += 1;
        }
        in_time
    }

    /// A2, for a retry: the retry itself must be recent enough.
    pub(super) fn is_young(&mut self, now: Instant, to: &AnswerTo) -> bool {
        let young = !to.plain || now.saturating_sub(to.asked) < self.settings.answer_ttl;
        self.counters.too_late += u64::from(!young);
        young
    }
}

fn fits_one_packet(form: &Form, to: SocketAddr, len: usize) -> bool {
    len <= form.payload_max() - signed::trailer_to(to)
}
