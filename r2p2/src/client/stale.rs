//! Stale reads: read-only requests that one server answers from its own state, outside the log (HovercRaft, section
//! 6.1).
//!
//! Invariants:
//! - R1. A stale read is sent without the session. It takes no place in the session's window and does not wait for a
//!   session to open. Its replies, refusals and timeouts do not affect the route or the timers of other requests.
//! - R2. New stale reads go to the servers in turn. A server that left one unanswered gets one per `retry_max` until it
//!   replies again. A retry goes to the next server.
//! - R3. Each attempt is executed separately, so the packets of two replies must not be combined. Each attempt
//!   therefore has its own number on the wire. Standard R2P2 has no room for that, so it asks each server at most once.

use alloc::vec::Vec;
use core::net::SocketAddr;

use super::requests::Open;
use super::{Client, Event, Mode, SubmitError};
use crate::Instant;
use crate::drops::DropReason;
use crate::header::{MessageKind, Policy};
use crate::packet::Packet;
use crate::reassembly::{Arrived, Progress};
use crate::refusal::Reason;
use crate::table::Place;

/// The top bits of a stale read's number. No other request has them.
pub(super) const MARK: u64 = 0xFF << 56;
/// R3: the position of the attempt in the number on the wire.
const ATTEMPT_SHIFT: u32 = 48;
const ATTEMPT: u64 = 0xFF << ATTEMPT_SHIFT;

/// The state that all stale reads share.
#[derive(Clone, Debug, Default)]
pub(super) struct StaleReads {
    /// The next number. 0 before the first stale read.
    next: u64,
    /// How many are in flight, and how many were answered.
    pub(super) open: usize,
    pub(super) answered: u64,
    /// The server that was chosen last.
    turn: usize,
    /// By server index. Empty before the first stale read and after a change of members.
    pub(super) servers: Vec<Server>,
}

/// R2: whether a server answers stale reads.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Server {
    heard_at: Option<Instant>,
    skipped_until: Option<Instant>,
}

impl StaleReads {
    /// Whether a stale read was submitted.
    #[inline]
    pub(super) fn are_used(&self) -> bool {
        self.next != 0
    }

    /// The next stale read starts at a new random number.
    pub(super) fn restart(&mut self) {
        self.next = 0;
    }
}

/// R3: the number on the wire.
pub(super) fn wire_number(number: u64, attempt: u8) -> u64 {
    number | u64::from(attempt) << ATTEMPT_SHIFT
}

impl Client {
    /// Submits a read that one server answers from its own state, and returns its number. The reply may miss writes
    /// that have completed. It needs neither a session nor a leader, and it is retried on the other servers.
    ///
    /// Use it only with replicated servers. An unreplicated server executes such a request like a write. If
    /// [`Self::has_stale_reads`] is false, this submits a [`Policy::ReplicatedRead`].
    ///
    /// # Errors
    ///
    /// [`SubmitError`] if the request was not accepted.
    pub fn submit_stale_read(
        &mut self,
        now: Instant,
        body: &[u8],
        tag: u64,
    ) -> Result<u64, SubmitError> {
        if !self.has_stale_reads() {
            return self.submit(now, Policy::ReplicatedRead, body, tag);
        }
        self.check_room(now, body.len())?;
        if !self.stale.are_used() {
            // A random start, so that a restarted client takes no reply to its previous run.
            self.stale.next = MARK | self.random.next() >> 18;
        }
        let is_plain = self.config.mode == Mode::Plain;
        let number = if is_plain { self.next_number() } else { Some(self.stale.next) };
        let number = number.ok_or(SubmitError::Full)?;
        let place = self.add_request(now, number, Policy::Fixed, body, tag)?;
        if is_plain {
            self.numbers.take(now);
        }
        self.stale.next += 1;
        self.stale.open += 1;
        self.requests.get_mut(place).stale_attempt = Some(0);
        // R1: the list of retries does not wait for the session.
        self.requests.repeat(place);
        Ok(number)
    }

    /// Whether servers accept stale reads from this client. They accept none from a client with a key, because only a
    /// session protects against a replayed request (HC16c).
    #[must_use]
    pub fn has_stale_reads(&self) -> bool {
        self.key.is_none()
    }

    /// The number of answered requests, without stale reads.
    #[inline]
    pub(super) fn ordered_answers(&self) -> u64 {
        self.counters.answered - self.stale.answered
    }

    /// R2: the destination of the next attempt, and the index of that server.
    #[inline(never)]
    pub(super) fn stale_destination(&mut self, place: Place) -> (SocketAddr, Option<usize>) {
        let count = self.config.servers.len();
        if count == 0 {
            return self.destination(Policy::Fixed, 0);
        }
        let Self { stale, now, .. } = self;
        stale.servers.resize(count, Server::default());
        let server = if let Some(previous) = self.requests.get(place).sent_to {
            (previous + 1) % count
        } else {
            let mut in_turn = (1..=count).map(|step| (stale.turn + step) % count);
            let is_usable = |&at: &usize| stale.servers[at].skipped_until.is_none_or(|t| t <= *now);
            stale.turn = in_turn.find(is_usable).unwrap_or((stale.turn + 1) % count);
            if let Some(until) = &mut stale.servers[stale.turn].skipped_until {
                *until = *now + self.config.retry_max;
            }
            stale.turn
        };
        (self.config.servers[server], Some(server))
    }

    /// How often a stale read has gone to all servers. Its timeout doubles each time.
    pub(super) fn stale_rounds(&self, open: &Open) -> u32 {
        open.tries / self.server_count()
    }

    fn server_count(&self) -> u32 {
        u32::try_from(self.config.servers.len()).unwrap_or(u32::MAX).max(1)
    }

    /// The last attempt of a stale read was refused or not answered in time.
    pub(super) fn retry_stale_read(&mut self, place: Place) {
        self.skip_server(place);
        if !self.may_retry_stale_read(place) {
            return self.requests.wait_until(place, Instant::MAX);
        }
        self.stop_sending(place);
        let attempt = &mut self.requests.get_mut(place).stale_attempt;
        *attempt = attempt.map(|attempt| attempt.wrapping_add(1));
        self.requests.repeat(place);
    }

    fn may_retry_stale_read(&self, place: Place) -> bool {
        let open = self.requests.get(place);
        match self.config.mode {
            Mode::Plain => open.tries < self.server_count() && self.now <= open.repeat_until, // R3
            Mode::Session | Mode::Sessionless => open.tries < self.config.tries_max,
        }
    }

    /// R2. A server that has answered a later read has only lost a packet.
    pub(super) fn skip_server(&mut self, place: Place) {
        let open = self.requests.get(place);
        let server = open.sent_to.and_then(|server| self.stale.servers.get_mut(server));
        if let Some(server) = server.filter(|it| it.heard_at.is_none_or(|at| at <= open.sent_at)) {
            server.skipped_until = Some(self.now + self.config.retry_max);
            self.contacts.hurry(self.now, self.config.retry_max);
        }
    }

    /// The stale read in flight with this session and number on the wire.
    pub(super) fn find_stale_read(&self, session: u64, number: u64) -> Option<Place> {
        let place = self.requests.find(number & !ATTEMPT).filter(|_| session == 0)?;
        self.requests.get(place).stale_attempt.map(|_| place)
    }

    /// Handles a packet that refers to a stale read. Returns false for any other packet.
    #[inline(never)]
    pub(super) fn take_stale(&mut self, from: SocketAddr, packet: &Packet<'_>) -> bool {
        let (session, number) = match (packet.extension, self.config.mode) {
            (None, Mode::Plain) => (0, packet.header.request_id.into()),
            (Some(extension), Mode::Session | Mode::Sessionless) => {
                (extension.session, extension.number)
            }
            _ => return false,
        };
        let Some(place) = self.find_stale_read(session, number) else {
            // Other numbers without a session are random, so they match these bits too rarely to matter.
            let is_late = session == 0
                && packet.header.kind == MessageKind::Response
                && (number & !ATTEMPT) >> 32 == self.stale.next >> 32;
            if is_late {
                self.drops.count(DropReason::SecondAnswer);
            }
            return is_late;
        };
        let taken = match packet.header.kind {
            MessageKind::Response => {
                self.on_stale_response(from, place, packet);
                Ok(())
            }
            MessageKind::Ack => self.on_ack(from, packet),
            MessageKind::Drop => self.on_stale_refusal(from, place, packet),
            _ => Err(DropReason::Unexpected),
        };
        if let Err(reason) = taken {
            self.drops.count(reason);
        }
        true
    }

    fn on_stale_response(&mut self, from: SocketAddr, place: Place, packet: &Packet<'_>) {
        let now = self.now;
        // A server that is reached through address translation replies from an unlisted address.
        let server = self.config.servers.iter().position(|&server| server == from);
        let server = server.or(self.requests.get(place).sent_to);
        if let Some(server) = server.and_then(|server| self.stale.servers.get_mut(server)) {
            *server = Server { heard_at: Some(now), skipped_until: None };
        }
        let arrived = Arrived { now, not_before: now, from: from.into() };
        match self.reassembly.response(arrived, packet, &mut self.pool) {
            Progress::Whole(response) => self.end_answered(from, place, response),
            Progress::Partial => self.requests.get_mut(place).heard_at = Some(now),
            Progress::Duplicate | Progress::Dropped(_) => {}
        }
    }

    fn on_stale_refusal(
        &mut self,
        from: SocketAddr,
        place: Place,
        packet: &Packet<'_>,
    ) -> Result<(), DropReason> {
        let reason = self.parse_refusal(from, packet)?.reason;
        // These two describe one server, and the others describe the request.
        let may_retry = match reason {
            Reason::Overload => self.retries_refused,
            reason => reason == Reason::Failed,
        };
        let open = self.requests.get(place);
        let has_asked_all = open.tries >= self.server_count();
        let is_final = reason == Reason::Failed && has_asked_all;
        if !may_retry || is_final || !self.may_retry_stale_read(place) {
            self.end(place, |tag, number| Event::Refused { tag, number, reason });
            return Ok(());
        }
        self.counters.backed_off += 1;
        // After the first round the retry timer sets the pace.
        if !has_asked_all && !open.is_queued {
            self.retry_stale_read(place);
        }
        Ok(())
    }
}
