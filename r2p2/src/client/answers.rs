//! Handling of received packets: replies, refusals and ACKs.

use core::net::SocketAddr;
use core::time::Duration;

use crate::Instant;
use crate::ack::{ACK_PAYLOAD, Wanted};
use crate::drops::DropReason;
use crate::extension::{Extension, number_of};
use crate::fragment::low_16;
use crate::header::{Header, MessageKind};
use crate::opening::OpeningReply;
use crate::ordered;
use crate::packet::Packet;
use crate::random::Random;
use crate::read_index::{is_marked, unmark};
use crate::reassembly::{Arrived, Progress, Response};
use crate::refusal::{PLAIN_DROP, Reason, Refusal};
use crate::signed::KeyId;
use crate::table::Place;

use super::Client;
use super::config::{Event, Mode};
use super::link::{Link, Session};
use super::numbers::Numbers;
use super::requests::Open;

impl Client {
    /// Processes a datagram from `from`. Arbitrary contents are safe (HC13).
    #[inline]
    pub fn receive(&mut self, now: Instant, from: SocketAddr, datagram: &[u8]) {
        self.set_now(now);
        if self.key.is_some() {
            self.receive_signed(from, datagram)
        } else {
            self.take(from, datagram)
        }
    }

    /// When the request in flight that `datagram` refers to was submitted. Call it before [`Self::receive`], which may
    /// end the request. It does not authenticate the datagram.
    #[must_use]
    pub fn submitted_at(&self, datagram: &[u8]) -> Option<Instant> {
        let place = match self.config.mode {
            Mode::Plain => self.requests.find(Header::parse(datagram).ok()?.request_id.into()),
            Mode::Session | Mode::Sessionless => {
                let number = number_of(datagram)?;
                let in_session = unmark(self.link.session().unwrap_or(0), number);
                self.requests.find(in_session).or_else(|| self.find_stale_read(0, number))
            }
        };
        Some(self.requests.submitted_at(self.requests.get(place?), self.config.give_up_after))
    }

    /// Processes a packet that needs no further authentication.
    pub(super) fn take(&mut self, from: SocketAddr, datagram: &[u8]) {
        if self.receive_fast(from, datagram).is_none() {
            self.take_any(from, datagram);
        }
    }

    #[inline(never)]
    fn take_any(&mut self, from: SocketAddr, datagram: &[u8]) {
        let packet = Packet::parse(datagram);
        let bypasses_route = self.read_index.is_some() && packet.as_ref().is_ok_and(is_read_index);
        let taken = match packet {
            Ok(packet) if self.stale.are_used() && self.take_stale(from, &packet) => return,
            Ok(packet) if self.answers_split_query(&packet) => {
                return self.on_split_answer(from, &packet);
            }
            Ok(packet) if self.answers_check(&packet) => {
                match self.on_check_answer(from, &packet) {
                    Ok(()) => return,
                    dropped => dropped,
                }
            }
            Ok(packet) if let Some(sent) = self.answered_probe(&packet) => {
                match self.on_probe_answer(sent, &packet) {
                    Ok(()) => return,
                    dropped => dropped,
                }
            }
            Ok(packet) => match packet.header.kind {
                MessageKind::Response => self.on_response(from, &packet),
                MessageKind::Ack => self.on_ack(from, &packet),
                MessageKind::Drop => self.on_refusal(from, &packet),
                _ => Err(DropReason::Unexpected),
            },
            Err(error) => Err(error.into()),
        };
        match taken {
            Ok(()) if bypasses_route => {}
            Ok(()) => self.route_is_usable(),
            Err(reason) => {
                if reason == DropReason::SecondAnswer && is_first_packet(datagram) {
                    self.on_second_answer();
                }
                self.drops.count(reason);
            }
        }
        self.settle_reads();
    }

    fn on_response(&mut self, from: SocketAddr, packet: &Packet<'_>) -> Result<(), DropReason> {
        if self.is_about_members(packet) {
            return self.on_members(from, packet);
        }
        if let Some(extension) = packet.extension
            && self.is_opening(extension.number)
        {
            return self.on_opened(from, &extension, packet.payload);
        }
        let place = self.addressed(packet)?;
        let now = self.now;
        let arrived = Arrived { now, not_before: now, from: from.into() };
        match self.reassembly.response(arrived, packet, &mut self.pool) {
            Progress::Whole(response) => {
                if !packet.header.place.is_single() {
                    self.on_reply_packet(from, place);
                    self.pause_after_reply(place);
                }
                match self.read_index.is_some() && is_read_index(packet) {
                    true => self.on_read_index_answer(from, place, response),
                    false => self.on_answer(from, place, response),
                }
            }
            Progress::Partial => self.on_reply_packet(from, place),
            // Counted there.
            Progress::Duplicate | Progress::Dropped(_) => {}
        }
        Ok(())
    }

    fn on_opened(
        &mut self,
        from: SocketAddr,
        extension: &Extension,
        payload: &[u8],
    ) -> Result<(), DropReason> {
        if self.declines_session(from, extension) {
            self.continue_without_session();
            return Ok(());
        }
        let (signing_grants, reply) = self.split_signing_grant(OpeningReply::parse(payload)?);
        let granted = ordered::granted(reply).filter(|_| self.order.is_some());
        let reply = granted.unwrap_or(reply);
        if extension.session == 0 || reply.window == 0 {
            return Err(DropReason::Number);
        }
        let cluster =
            extension.session ^ extension.executed ^ self.key.map_or(0, KeyId::session_mask);
        if !self.may_open(from, cluster) {
            if let Link::Opening(opening) = &mut self.link {
                opening.passed_over = true;
            }
            self.contacts.hurry(self.now, self.config.retry_after);
            return Err(DropReason::Stranger);
        }
        if self.holds_session() {
            return Err(DropReason::Stranger);
        }
        if self.contacts.known.is_none_or(|(known, _)| known != cluster) {
            self.contacts.known = Some((cluster, 0));
        }
        self.prove(from);
        if let Link::Opening(opening) = &self.link {
            self.everybody_answered(opening.tries, opening.sent_at);
        }
        if let Some(order) = &mut self.order {
            order.is_denied = false;
            if granted.is_none() {
                self.deny_order(Some(extension.session));
                return Ok(());
            }
        }
        let session = Session::new(extension.session, cluster, reply, self.now);
        self.counters.sessions += 1;
        self.opening_refusal = None;
        self.tell(Event::SessionOpened {
            session: session.session,
            window: reply.window,
            expiry: session.expiry,
        });
        self.link = Link::Open(Session { signing_grants, ..session });
        self.begin_reads_at(from);
        if self.is_session_optional {
            self.resend_moved_requests();
        }
        self.close_if_done();
        Ok(())
    }

    fn on_answer(&mut self, from: SocketAddr, place: Place, response: Response) {
        if self.order.is_some() {
            return self.on_ordered_answer(from, place, response);
        }
        let now = self.now;
        // A request that was answered outside the log does not keep the session alive.
        if let Link::Open(session) = &mut self.link
            && (response.executed != 0 || self.is_session_optional)
        {
            session.used_at = now;
        }
        self.heard_from(from, place);
        self.prove(from);
        self.end_answered(from, place, response);
    }

    #[inline(always)]
    pub(super) fn end_answered(&mut self, from: SocketAddr, place: Place, response: Response) {
        // The event has a clone: the buffer is used again once that is gone.
        let body = response.body.clone();
        self.pool.give_back(response.body);
        let (executed, outcome) = (response.executed, response.outcome);
        self.end(place, |tag, number| Event::Answered {
            tag,
            number,
            executed,
            outcome,
            body,
            from,
        });
    }

    pub(super) fn on_ack(
        &mut self,
        from: SocketAddr,
        packet: &Packet<'_>,
    ) -> Result<(), DropReason> {
        let Some(extension) = packet.extension else {
            return self.on_plain_ack(from, packet);
        };
        if extension.flags.opens && self.key.is_some() {
            return self.on_challenge(from, extension.number, packet.payload);
        }
        if !extension.flags.wanted {
            return self.on_gap_report(from, packet, extension);
        }
        let wanted = Wanted::parse(packet.payload)?;
        let (session, number) = (extension.session, extension.number);
        if self.find_stale_read(session, number).is_none() {
            self.addressed(packet)?;
        }
        if !self.is_member(from) {
            return Err(DropReason::Stranger);
        }
        self.repeat_packets(from, session, number, wanted)
    }

    /// The rest of a long request goes to the source of its first ACK (wire.md 1.4); another ACK changes nothing.
    fn on_plain_ack(&mut self, from: SocketAddr, packet: &Packet<'_>) -> Result<(), DropReason> {
        if packet.payload != ACK_PAYLOAD {
            return Err(DropReason::Payload);
        }
        let place = self.addressed(packet)?;
        if !self.requests.get(place).wants_ack {
            return Err(DropReason::Duplicate);
        }
        let form = self.form(place);
        let open = self.requests.get_mut(place);
        let pushed = self.long.push(self.now, from, form, open.body.clone(), 1);
        open.wants_ack = pushed.is_err();
        Ok(())
    }

    pub(super) fn parse_refusal(
        &mut self,
        from: SocketAddr,
        packet: &Packet<'_>,
    ) -> Result<Refusal, DropReason> {
        match packet.extension {
            Some(_) if !self.is_member(from) => {
                // The sender may be a member that the cluster has not announced yet.
                self.contacts.hurry(self.now, self.config.retry_max);
                Err(DropReason::Stranger)
            }
            Some(_) => Ok(Refusal::parse(packet.payload)?),
            None if packet.payload == PLAIN_DROP => Ok(Refusal::new(Reason::Overload)),
            None => Err(DropReason::Payload),
        }
    }

    fn on_refusal(&mut self, from: SocketAddr, packet: &Packet<'_>) -> Result<(), DropReason> {
        let refusal = self.parse_refusal(from, packet)?;
        if let Some(Extension { session, number: 0, .. }) = packet.extension
            && refusal == Refusal::NEW_LEADER
        {
            return self.on_new_leader(from, session);
        }
        let (number, request_id) = (packet.extension.map(|e| e.number), packet.header.request_id);
        if let Link::Opening(opening) = &self.link
            && number.map_or(low_16(opening.nonce) == request_id, |number| number == opening.nonce)
        {
            self.opening_refused(refusal);
            return Ok(());
        }
        let place = match packet.extension {
            // A switch may refuse with a plain one: by port and id (wire.md 6).
            None if self.config.mode != Mode::Plain => {
                self.link.session().ok_or(DropReason::NotOpen)?;
                let number = self.numbers.by_request_id(request_id);
                number.and_then(|number| self.requests.find(number)).ok_or(DropReason::NotOpen)?
            }
            _ => self.addressed(packet)?,
        };
        self.refuse(place, refusal)
    }

    fn refuse(&mut self, place: Place, refusal: Refusal) -> Result<(), DropReason> {
        let open = self.requests.get(place);
        if open.tries == 0 {
            return Err(DropReason::NotOpen);
        }
        // C5: the refusal is final for a standard R2P2 request that will not be retried.
        let ends = self.config.mode == Mode::Plain && open.tries >= self.config.tries_max;
        match refusal.reason {
            Reason::Overload if refusal == Refusal::NOT_EXECUTED && open.cancellation.is_some() => {
                self.end(place, |tag, number| Event::NotSent { tag, number });
            }
            reason @ (Reason::Overload | Reason::NoLeader)
                if !self.retries_refused && !open.closes =>
            {
                if reason == Reason::NoLeader {
                    self.try_another(open.sent_to, open.sent_at);
                }
                self.end(place, |tag, number| Event::Refused { tag, number, reason });
            }
            Reason::Overload | Reason::NoLeader if !ends => self.back_off(place, refusal),
            // A retry crossed the reply in flight. That reply is complete, or its missing packets will be requested.
            Reason::NotKept if self.is_heard(place) => return Err(DropReason::SecondAnswer),
            Reason::UnknownSession if self.config.mode == Mode::Session && !open.closes => {
                self.lose_session(place, refusal == Refusal::UNKNOWN_SESSION_IN_LOG);
            }
            // The limit can be raised, and a node that has not learned of it may refuse a retry of what was executed.
            Reason::TooLarge if open.tries > 1 => {
                self.end(place, |tag, number| Event::Unknown { tag, number });
            }
            // This also covers the closing request: an unknown session counts as closed.
            reason => self.end(place, |tag, number| Event::Refused { tag, number, reason }),
        }
        Ok(())
    }

    /// The refusal does not decide the request's outcome (HC10). The request keeps its ID and is retried later.
    fn back_off(&mut self, place: Place, mut refusal: Refusal) {
        self.counters.backed_off += 1;
        let open = self.requests.get_mut(place);
        // Each forwarded copy of an attempt can get its own refusal.
        let is_first = !core::mem::replace(&mut open.refused, true);
        open.refusals = open.refusals.saturating_add(is_first.into());
        open.refused_first += u32::from(is_first && open.refused_first + 1 == open.tries);
        let (refusals, sent_to, sent_at) = (open.refusals, open.sent_to, open.sent_at);
        if refusal.reason == Reason::NoLeader {
            self.try_another(sent_to, sent_at);
        }
        if refusal.reason == Reason::Overload {
            refusal = self.on_overload(place, refusal);
            let is_turned_away = is_first && refusal.retry_after().is_some();
            let open = self.requests.get_mut(place);
            open.turned_away += u32::from(is_turned_away);
            open.awaits_turn |= is_turned_away;
        }
        self.stop_sending(place);
        let mut pause = self.pause_after(refusal, refusals);
        if refusal.reason == Reason::NoLeader {
            // An election takes a few round trips.
            pause = self.loss.probe_timeout(refusals).map_or(pause, |soon| soon.min(pause));
        }
        self.requests.wait_until(place, (self.now + pause).min(self.cancel_at(place)));
    }

    fn opening_refused(&mut self, refusal: Refusal) {
        // An unreplicated server of an earlier release has no sessions at all.
        if self.order.is_some() && refusal.reason == Reason::UnknownSession {
            return self.deny_order(None);
        }
        if self.is_session_optional && refusal.reason != Reason::Overload {
            return self.continue_without_session();
        }
        self.counters.backed_off += 1;
        self.opening_refusal = Some(refusal);
        // The value in such a refusal is no delay.
        let refusal =
            if refusal.reason == Reason::Failed { Refusal::new(Reason::Failed) } else { refusal };
        let Link::Opening(opening) = &self.link else { return };
        let tries = opening.tries.saturating_sub(opening.earlier_tries);
        let (sent_to, sent_at) = (opening.sent_to, opening.sent_at);
        if refusal.reason == Reason::NoLeader {
            self.try_another(sent_to, sent_at);
        }
        let pause = self.pause_after(refusal, tries);
        if let Link::Opening(opening) = &mut self.link {
            opening.due = self.now + pause.min(self.config.give_up_after);
        }
    }

    /// The delay before the next attempt. It grows from the refusal's hint, or follows the timeout backoff if there is
    /// no hint.
    fn pause_after(&mut self, refusal: Refusal, refusals: u32) -> Duration {
        let Some(hint) = refusal.retry_after() else { return self.pause(refusals) };
        let doubled = 1u32.checked_shl(refusals.saturating_sub(1)).unwrap_or(u32::MAX);
        let longer = hint.saturating_mul(doubled).min(self.config.retry_max);
        self.random.at_least(longer.max(hint))
    }

    /// Handles a session that the cluster does not know. A request that was refused after a retry has an unknown
    /// outcome, because the session may have ended between the attempts. So does one that was refused without proof,
    /// because the refusal may come from another cluster.
    fn lose_session(&mut self, refused: Place, is_proven: bool) {
        // With a proof, the session may still exist and have two clients (HC7f).
        if self.is_session_optional && !is_proven {
            return self.replace_lost_session();
        }
        let reason = Reason::UnknownSession;
        let open = self.requests.get(refused);
        // A ReadIndex attempt in a session that has ended gets no refusal, so such a read always needs a retry.
        let once = is_proven && (open.tries == 1 || self.may_use_read_index(open.policy));
        self.end_only(refused, |tag, number| match once {
            true => Event::Refused { tag, number, reason },
            false => Event::Unknown { tag, number },
        });
        self.session_is_gone();
    }

    /// Ends sent but unanswered requests with an unknown outcome. They are never sent in another session.
    pub(super) fn session_is_gone(&mut self) {
        let session = self.link.session().unwrap_or(0);
        let (mut list, closing) = (0, self.closing);
        let ends = |open: &Open| closing || open.stale_attempt.is_none();
        while let Some(place) = self.requests.any(&mut list, ends) {
            let sent = self.requests.get(place).tries > 0;
            self.end_only(place, |tag, number| match sent {
                true => Event::Unknown { tag, number },
                false => Event::NotSent { tag, number },
            });
        }
        self.tell(Event::SessionLost { session });
        if self.closing {
            self.closed();
        } else {
            self.open_session();
        }
    }

    /// Detaches this endpoint from the one that it was copied from, for example after `fork`. The original keeps the
    /// session and the requests in flight, and this copy opens its own session. `seed` must not be derived from any
    /// copied state.
    pub fn separate(&mut self, now: Instant, seed: u64) {
        self.set_now(now);
        self.random = Random::new(seed);
        self.stale.restart();
        let mut list = 0;
        while let Some(place) = self.requests.any(&mut list, |_| true) {
            // The original also sends those that have not left yet.
            self.end_only(place, |tag, number| Event::Unknown { tag, number });
        }
        match self.config.mode {
            Mode::Session if self.closing => self.closed(),
            Mode::Session if self.is_session_optional => {
                self.numbers = Numbers::across_sessions(self.random.next());
                self.open_session();
            }
            Mode::Session => self.open_session(),
            mode => self.numbers = Numbers::new(mode, self.random.next()),
        }
    }

    fn is_opening(&self, nonce: u64) -> bool {
        matches!(&self.link, Link::Opening(opening) if opening.nonce == nonce)
    }

    /// The request in flight that a packet refers to.
    fn addressed(&self, packet: &Packet<'_>) -> Result<Place, DropReason> {
        let (session, number) = match packet.extension {
            None => (None, u64::from(packet.header.request_id)),
            Some(Extension { session, number, .. }) => (Some(session), unmark(session, number)),
        };
        let expected = (self.config.mode != Mode::Plain).then_some(self.link.session());
        if session.map(Some) != expected {
            return Err(DropReason::NotOpen);
        }
        self.requests.find(number).ok_or_else(|| {
            let given = match session {
                None => self.numbers.by_request_id(packet.header.request_id).is_some(),
                Some(_) => self.numbers.was_given(number),
            };
            let answer = packet.header.kind == MessageKind::Response && given;
            if answer { DropReason::SecondAnswer } else { DropReason::NotOpen }
        })
    }
}

fn is_read_index(packet: &Packet<'_>) -> bool {
    packet.extension.is_some_and(|it| is_marked(it.session, it.number))
}

fn is_first_packet(datagram: &[u8]) -> bool {
    Packet::parse(datagram).is_ok_and(|packet| packet.header.place.index() == 0)
}
