//! The client's part of an ordered session (design HC22c).
//!
//! The cluster executes the requests of such a session in the order of their numbers. It keeps no reply to a read, so
//! it executes a retried read at a later index. The client makes sure that this changes nothing that the caller sees.
//!
//! Invariants:
//! - O1. No request is sent in a session that the cluster has not granted as ordered.
//! - O2. A write is not sent while an earlier read is in flight. So no attempt of a read sees a later write.
//! - O3. Replies to reads are accepted in order, and only at rising log indexes. A read whose reply is older than an
//!   earlier read's is sent again. Without log indexes, one read is in flight at a time.
//! - O4. A request that follows an unused number is first sent when it is at the floor. The cluster would otherwise
//!   wait for that number.
//! - O5. An idle session is not replaced while an abandoned write may still be executed in it.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use core::net::SocketAddr;

use planted::Bug;

use super::link::{Link, Opening};
use super::requests::Open;
use super::{Client, EVERY_SERVER, Mode, SHORT_MAX};
use crate::Instant;
use crate::buffer::Pool;
use crate::drops::DropReason;
use crate::extension::{Extension, Flags};
use crate::fragment::Form;
use crate::header::Policy;
use crate::ordered::parse_gap;
use crate::packet::Packet;
use crate::reassembly::Response;
use crate::table::Place;

/// The state of a client whose sessions are ordered.
#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    /// The last number that was sent, or 0 if the cluster may never see that request (O4).
    last_sent: u64,
    /// The reads in flight, by number.
    reads: VecDeque<Read>,
    /// The log index of the last accepted reply to a read.
    read_index: u64,
    /// Whether replies have log indexes. An unreplicated server of release 0.3.0 or earlier sends none.
    has_indexes: bool,
    /// The highest number of an answered request, and of a write that was sent and ended without a reply (O5).
    answered: u64,
    abandoned: u64,
    /// When an answered request was last retried.
    repaired_at: Instant,
    /// Whether the cluster's last reply to an opening did not grant an ordered session.
    pub(super) is_denied: bool,
    /// The ordinary session that the cluster opened instead, until it is closed.
    unwanted: Option<u64>,
}

/// A read in flight, and its reply if that waits for an earlier read (O3).
#[derive(Clone, Debug)]
struct Read {
    number: u64,
    reply: Option<(SocketAddr, Response)>,
}

impl Order {
    /// Whether a request may be sent for the first time (O2 to O4).
    pub(super) fn may_send(&self, open: &Open, floor: u64) -> bool {
        let passes_reads = match open.policy {
            Policy::ReplicatedRead => self.has_indexes,
            _ => Bug::WritePassesRead.is_planted(),
        };
        open.number == floor
            || (open.number == self.last_sent + 1 && (self.reads.is_empty() || passes_reads))
    }

    /// O5. A reply to a later request proves that the cluster has passed the abandoned one.
    pub(super) fn has_unsettled_write(&self) -> bool {
        self.abandoned > self.answered
    }

    /// Forgets the last session, whose requests have all ended.
    pub(super) fn restart(&mut self) {
        let reads = core::mem::take(&mut self.reads);
        *self = Self { reads, ..Self::default() };
    }

    /// Notes the end of a request of the session.
    pub(super) fn ended(&mut self, open: &Open, was_executed: bool, pool: &mut Pool) {
        let read = self.place_of_read(open.number).and_then(|at| self.reads.remove(at));
        if let Some((_, reply)) = read.and_then(|read| read.reply) {
            pool.give_back(reply.body);
        }
        if !open.policy.is_replicated() {
            return;
        }
        if was_executed {
            self.answered = self.answered.max(open.number);
            return;
        }
        if open.policy == Policy::Replicated && open.tries > 0 {
            self.abandoned = self.abandoned.max(open.number);
        }
        if self.last_sent == open.number {
            self.last_sent = 0;
        }
    }

    fn place_of_read(&self, number: u64) -> Option<usize> {
        self.reads.binary_search_by_key(&number, |read| read.number).ok()
    }

    /// O3.
    fn is_outdated(&self, reply: &Response) -> bool {
        (1..=self.read_index).contains(&reply.executed) && !Bug::ReadPassesRead.is_planted()
    }
}

impl Client {
    /// Makes this client's sessions ordered: its replicated requests take effect in the order of submission. A request
    /// that ends without a reply takes effect before its successor, or never. Call it before anything is sent.
    ///
    /// If the cluster does not support that, no session opens, and [`Self::is_order_denied`] returns true.
    ///
    /// # Panics
    ///
    /// If the client does not use sessions.
    pub fn set_ordered(&mut self) {
        assert_eq!(self.config.mode, Mode::Session, "only sessions are ordered");
        self.order = Some(Box::default());
        self.fast_path = false;
    }

    /// Whether the cluster has declined the last request for an ordered session, because it runs an earlier release or
    /// has not been upgraded. The client keeps asking, once per `retry_max`.
    #[must_use]
    pub fn is_order_denied(&self) -> bool {
        self.order.as_ref().is_some_and(|order| order.is_denied)
    }

    /// O1: the cluster has opened the ordinary session `instead`, or none.
    pub(super) fn deny_order(&mut self, instead: Option<u64>) {
        let Some(order) = &mut self.order else { return };
        (order.is_denied, order.unwanted) = (true, instead);
        let due = self.now + self.config.retry_max;
        self.link = Link::Opening(Opening::new(self.random.next_nonzero(), due));
    }

    /// Writes the header that closes an unwanted session. It is sent once. If it is lost, the session expires.
    pub(super) fn send_unwanted_close(&mut self) -> Option<SocketAddr> {
        let session = self.order.as_mut()?.unwanted.take()?;
        let policy = Policy::Replicated;
        let (to, _) = self.destination(policy, 0);
        let flags = Flags { closes: true, copies: to == EVERY_SERVER, ..Flags::NONE };
        self.head = Form::Request { session, number: 1, above_floor: 0, policy, flags }.single();
        Some(to)
    }

    /// Notes the first attempt of the request at `place`.
    #[inline(never)]
    pub(super) fn note_first_attempt(&mut self, place: Place) {
        let open = self.requests.get(place);
        let Some(order) = self.order.as_mut().filter(|_| open.stale_attempt.is_none()) else {
            return;
        };
        if order.place_of_read(open.number).is_some() {
            // See `restart_read`.
            self.counters.sent -= 1;
            self.counters.repeated += 1;
            return;
        }
        order.last_sent = if open.policy.is_replicated() { open.number } else { 0 };
        if open.policy == Policy::ReplicatedRead {
            order.reads.push_back(Read { number: open.number, reply: None });
        }
    }

    /// Handles a complete reply.
    #[inline(never)]
    pub(super) fn on_ordered_answer(&mut self, from: SocketAddr, place: Place, reply: Response) {
        self.exclude_wait_for_repair(place);
        self.heard_from(from, place);
        self.prove(from);
        let (Some(order), open) = (&mut self.order, self.requests.get_mut(place)) else { return };
        if let (Link::Open(session), true) = (&mut self.link, open.policy.is_replicated()) {
            session.used_at = self.now;
        }
        order.has_indexes |= reply.executed != 0;
        let Some(at) = order.place_of_read(open.number) else {
            return self.end_answered(from, place, reply);
        };
        // Of two replies, the later execution is less likely to be outdated.
        let mut spare = Some((from, reply));
        let index = |reply: &Option<(_, Response)>| reply.as_ref().map(|(_, it)| it.executed);
        if index(&spare) > index(&order.reads[at].reply) {
            core::mem::swap(&mut spare, &mut order.reads[at].reply);
        }
        spare.into_iter().for_each(|(_, reply)| self.pool.give_back(reply.body));
        // The read is not retried while it has a reply.
        open.heard_at = Some(self.now);
        self.stop_sending(place);
        self.requests.wait_until(place, Instant::MAX);
    }

    /// A request cannot be executed before a lost predecessor is retried, so its round trip counts from that retry.
    /// Otherwise each loss would lengthen the timeouts that repair the next one.
    fn exclude_wait_for_repair(&mut self, place: Place) {
        let oldest = self.requests.find(self.numbers.floor()).map(|at| self.requests.get(at));
        let retried_at = oldest.filter(|open| open.tries > 1).map(|open| open.sent_at);
        let (Some(order), open) = (&mut self.order, self.requests.get_mut(place)) else { return };
        if open.tries > 1 {
            order.repaired_at = order.repaired_at.max(open.sent_at);
            return;
        }
        // A reply that comes sooner than a round trip after a retry has not waited for it.
        let has_waited_for = |&retry: &Instant| retry + self.loss.rtt.least() <= self.now;
        let retries = retried_at.into_iter().chain([order.repaired_at]);
        open.sent_at = retries.filter(has_waited_for).fold(open.sent_at, Instant::max);
    }

    /// Ends the oldest reads that have their replies (O3). Call it after any request may have ended.
    #[inline(always)]
    pub(super) fn settle_reads(&mut self) {
        if self.order.is_some() {
            self.accept_replies();
        }
    }

    #[inline(never)]
    fn accept_replies(&mut self) {
        while let Some(order) = &mut self.order
            && let Some(Read { number, reply: Some((_, reply)) }) = order.reads.front()
        {
            if order.is_outdated(reply) {
                return self.restart_outdated_reads();
            }
            let (Some(place), Some((from, reply))) =
                (self.requests.find(*number), order.reads[0].reply.take())
            else {
                unreachable!("a read is listed only while it is in flight")
            };
            order.read_index = reply.executed;
            self.end_answered(from, place, reply);
        }
    }

    fn restart_outdated_reads(&mut self) {
        let Some(mut order) = self.order.take() else { return };
        for at in 0..order.reads.len() {
            let read = &order.reads[at];
            let is_outdated = read.reply.as_ref().is_some_and(|(_, it)| order.is_outdated(it));
            let place = self.requests.find(read.number);
            if let Some(((_, reply), place)) =
                order.reads[at].reply.take_if(|_| is_outdated).zip(place)
            {
                self.pool.give_back(reply.body);
                self.restart_read(place);
            }
        }
        self.order = Some(order);
    }

    /// Sends a read again. Its last attempt was not lost, so its timers start as for a first attempt.
    fn restart_read(&mut self, place: Place) {
        let open = self.requests.get_mut(place);
        if open.cancellation.is_none() {
            open.forget_tries();
            (open.heard_at, open.is_early) = (None, false);
            self.requests.repeat(place);
        }
    }

    /// Retries the requests that a gap report names. Long requests and refused ones have their own recovery.
    pub(super) fn on_gap_report(
        &mut self,
        from: SocketAddr,
        packet: &Packet<'_>,
        Extension { session, number: first, flags, .. }: Extension,
    ) -> Result<(), DropReason> {
        if self.order.is_none() || flags != Flags::NONE {
            return Err(DropReason::Unexpected);
        }
        let end = first.saturating_add(parse_gap(packet.payload)?.into());
        if !self.is_member(from) {
            return Err(DropReason::Stranger);
        }
        if self.link.session() != Some(session) {
            return Err(DropReason::NotOpen);
        }
        let mut next = self.numbers.open_from(first);
        while let Some(number) = next.filter(|&number| number < end) {
            next = self.numbers.open_from(number + 1);
            let Some(place) = self.requests.find(number) else { continue };
            let open = self.requests.get_mut(place);
            let is_waiting = !open.refused && !open.is_queued && open.cancellation.is_none();
            let is_short = open.body.size() as usize <= SHORT_MAX && open.heard_at.is_none();
            if is_waiting && is_short && (1..self.config.tries_max).contains(&open.tries) {
                open.is_early = true;
                self.requests.repeat(place);
            }
        }
        Ok(())
    }
}
