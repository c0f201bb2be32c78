//! Transmission, one packet at a time: opening requests, membership queries, retransmission requests, requests, and the
//! packets of long requests.

use core::net::SocketAddr;

use crate::Instant;
use crate::answer;
use crate::extension::{FLAG_REPEATS, FLAGS_AT, Flags};
use crate::fragment::{Form, low_16};
use crate::header::Policy;
use crate::members::{self, BYPASS_PAYLOAD, LEADER_PAYLOAD, QUESTION_PAYLOAD};
use crate::read_index::unmark;
use crate::table::Place;

use super::config::{EVERY_SERVER, Mode};
use super::link::{Link, Opening};
use super::{Client, SHORT_MAX, stale};

/// A packet to send, in two parts to be gathered.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Transmit<'a> {
    /// The destination. [`EVERY_SERVER`](super::EVERY_SERVER) means each address in [`Self::copies`].
    pub to: SocketAddr,
    /// All servers if each gets a copy, otherwise empty.
    pub copies: &'a [SocketAddr],
    /// Header bytes.
    pub head: &'a [u8],
    /// The bytes after the header.
    pub tail: &'a [u8],
}

impl Transmit<'_> {
    /// Whether the packet is a retry.
    #[must_use]
    pub fn repeats(&self) -> bool {
        self.head.get(FLAGS_AT).is_some_and(|bits| bits & FLAG_REPEATS != 0)
    }
}

/// Where the tail of the packet is whose head stands in [`Client::head`].
enum Tail {
    Opening,
    Empty,
    Question,
    Report,
    Cancellation,
    Asked(usize),
    Request(Place, usize),
}

impl Client {
    /// The next packet to send. After every other call, call this until it returns `None`.
    pub fn poll_transmit(&mut self) -> Option<Transmit<'_>> {
        let (to, tail) = if let Some((to, tail)) = self.next_short() {
            let tail = match tail {
                Tail::Opening if self.key.is_some() => &self.challenge[..],
                Tail::Opening | Tail::Empty => &[],
                Tail::Question if self.contacts.reports_bypass => &BYPASS_PAYLOAD,
                Tail::Question if self.leader.is_wanted => &LEADER_PAYLOAD,
                Tail::Question => &QUESTION_PAYLOAD,
                Tail::Report => {
                    let payload = members::reporting_silent(self.contacts.reachability.reported());
                    self.asked[..payload.len()].copy_from_slice(&payload);
                    &self.asked[..payload.len()]
                }
                Tail::Cancellation => &crate::cancel::BODY,
                Tail::Asked(len) => &self.asked[..len],
                Tail::Request(place, len) => &self.requests.get(place).body[..len],
            };
            (to, tail)
        } else {
            let place = self.next_long()?;
            let paced = self.long.take_packet(self.now, place)?;
            self.head = paced.head;
            (paced.to, paced.payload)
        };
        let packet =
            || Transmit { to, copies: copies(&self.config.servers, to), head: &self.head, tail };
        match &mut self.signing {
            None => Some(packet()),
            Some(signing) => signing.sign(self.now, &packet(), &self.link),
        }
    }

    /// How the request at `place` travels now.
    pub(super) fn form(&self, place: Place) -> Form {
        let open = self.requests.get(place);
        let policy = open.policy;
        self.form_to(place, self.destination(policy, open.silent_tries()).0)
    }

    /// The same, to where it goes now.
    fn form_to(&self, place: Place, to: SocketAddr) -> Form {
        let open = self.requests.get(place);
        let (number, policy) = (open.number, open.policy);
        if self.config.mode == Mode::Plain {
            return Form::PlainRequest { request_id: low_16(number), policy };
        }
        if let Some(attempt) = open.stale_attempt {
            let flags = Flags { repeats: open.tries > 0, ..Flags::NONE };
            let number = stale::wire_number(number, attempt);
            return Form::Request { session: 0, number, above_floor: 0, policy, flags };
        }
        let session = self.link.session().unwrap_or(0);
        let copies = to == EVERY_SERVER;
        let flags = Flags { closes: open.closes, repeats: open.tries > 0, copies, ..Flags::NONE };
        let above_floor = self.numbers.above_floor(number);
        Form::Request { session, number, above_floor, policy, flags }
    }

    fn next_short(&mut self) -> Option<(SocketAddr, Tail)> {
        self.return_to_first_route();
        // A report precedes the retries that it is meant to help.
        if let Some(to) = self.send_check() {
            return Some((to, Tail::Report));
        }
        if matches!(self.link, Link::Opening(_)) {
            if let Some(to) = self.send_unwanted_close() {
                return Some((to, Tail::Empty));
            }
            // A plain unicast query would tell a node that multicast has failed.
            if let Some(to) = self.send_split_query() {
                return Some((to, Tail::Report));
            }
            if let Some(to) = self.send_opening() {
                return Some((to, Tail::Opening));
            }
        }
        if let Some(to) = self.send_question() {
            return Some((to, Tail::Question));
        }
        if !self.reassembly.is_empty()
            && let Some((to, len)) = self.send_asks()
        {
            return Some((to, Tail::Asked(len)));
        }
        if self.congestion.is_some() {
            self.follow_congestion();
            if let Some(to) = self.send_cancellation() {
                return Some((to, Tail::Cancellation));
            }
        }
        let (window, ready) = (self.send_window(), self.link.session().is_some());
        while let Some(place) = self.requests.to_send(|open| {
            ready
                && self.numbers.is_within(open.number, window)
                && self.order.as_ref().is_none_or(|it| it.may_send(open, self.numbers.floor()))
        }) {
            if let Some((to, len)) = self.send_fast(place).or_else(|| self.send_request(place)) {
                return Some((to, Tail::Request(place, len)));
            }
        }
        self.upload.as_ref()?;
        self.send_probe().map(|to| (to, Tail::Report))
    }

    #[inline(never)]
    fn send_opening(&mut self) -> Option<SocketAddr> {
        let Link::Opening(opening) = &self.link else { return None };
        if opening.due > self.now {
            return None;
        }
        let repeat_within = self.config.plain_window.saturating_sub(self.config.packet_life);
        let (tries, sent_to, sent_at) = (opening.tries, opening.sent_to, opening.sent_at);
        let earlier_tries = opening.earlier_tries;
        let fallback_time = self.fallback_time().filter(|_| self.is_session_optional);
        if tries > 0 && fallback_time.is_some_and(|at| at <= self.now) {
            self.continue_without_session();
            return None;
        }
        if opening.first_sent.is_some_and(|at| at + repeat_within < self.now) {
            // HC7c: the nonce may be forgotten by now. A session that it opened is left to expire.
            self.link = Link::Opening(Opening {
                tries,
                earlier_tries,
                ..Opening::new(self.random.next_nonzero(), self.now)
            });
        }
        if tries > 0 {
            self.try_another(sent_to, sent_at);
            self.check_route(sent_at);
        }
        let (to, server) = match self.is_opening_starved(tries) {
            true => self.direct_destination(Policy::Replicated, tries),
            false => self.destination(Policy::Replicated, tries),
        };
        let pause = self.pause(tries.saturating_sub(earlier_tries) + 1);
        let (now, signing) = (self.now, self.signing_options());
        let Link::Opening(opening) = &mut self.link else { return None };
        let mut form = opening.form(to == EVERY_SERVER);
        if let Form::Request { above_floor: options, .. } = &mut form {
            *options = signing | self.order.as_ref().map_or(0, |_| crate::ordered::OPTION);
        }
        self.head = form.fragment(0, 0)?.head;
        opening.first_sent = opening.first_sent.or(Some(now));
        opening.tries += 1;
        (opening.sent_to, opening.sent_at, opening.due) = (server, now, now + pause);
        if self.is_session_optional {
            // Without a waiting request, the next attempt is deferred.
            opening.due = match fallback_time {
                Some(at) if at > now => opening.due.min(at),
                Some(_) => opening.due,
                None => Instant::MAX,
            };
        }
        if tries > 0 {
            self.note_retry();
        }
        Some(to)
    }

    #[inline(never)]
    fn send_asks(&mut self) -> Option<(SocketAddr, usize)> {
        while let Some(ask) = self.reassembly.poll_wanted(self.now, &mut self.asked) {
            let current = self.link.session() == Some(ask.session);
            let is_open = current && self.requests.find(unmark(ask.session, ask.number)).is_some();
            if is_open || self.find_stale_read(ask.session, ask.number).is_some() {
                if !self.may_ask(&ask.key) {
                    continue;
                }
                self.head = answer::wanted(ask.session, ask.number);
                self.counters.asks += 1;
                self.pause.asked = Some(ask.to.socket());
                return Some((ask.to.socket(), ask.len));
            }
            self.reassembly.forget(&ask.key, &mut self.pool);
        }
        None
    }

    /// Sends a request's first packet, all of them with the extension; gives its head and bytes if it goes at once.
    #[inline(never)]
    fn send_request(&mut self, place: Place) -> Option<(SocketAddr, usize)> {
        if self.may_use_read_index(self.requests.get(place).policy)
            && let Some(sent) = self.send_read_index(place)
        {
            return Some(sent);
        }
        let open = self.requests.get(place);
        let silent = open.sent_to.filter(|_| !open.refused);
        let (timed_tries, (to, server)) = match open.stale_attempt {
            None if open.tries == 0 => (0, self.first_destination(open)),
            None if self.is_starved(open) => {
                (open.backoffs(), self.direct_destination(open.policy, open.tries))
            }
            None => (open.backoffs(), self.destination(open.policy, open.silent_tries())),
            Some(_) => (self.stale_rounds(open), self.stale_destination(place)),
        };
        self.note_missed_by(silent.filter(|_| server.is_none()));
        let open = self.requests.get(place);
        let form = self.form_to(place, to);
        if let Form::Request { session, number, policy, .. } = form
            && open.heard_at.is_some()
            && policy != Policy::Replicated
        {
            // HC3d: a server that has dropped its reply executes the request again.
            self.reassembly.forget_unindexed(session, number, &mut self.pool);
        }
        let (long, len, tries) = (open.is_long(&form, self.trailer()), open.body.len(), open.tries);
        let repeat_within = self.config.plain_window.saturating_sub(self.config.packet_life);
        let (now, plain) = (self.now, self.config.mode == Mode::Plain);
        let pause = self.pause(timed_tries + 1);
        let open = self.requests.get_mut(place);
        let keeps_timer = open.is_early && !open.refused;
        open.early += u32::from(open.is_early);
        if tries == 0 {
            self.counters.sent += 1;
            if self.config.mode != Mode::Session {
                open.repeat_until = now + repeat_within; // HC7c
            }
        } else {
            self.counters.repeated += 1;
        }
        open.tries += 1;
        (open.sent_at, open.sent_to, open.refused) = (now, server, false);
        open.wants_ack = long && plain;
        let is_unexplained =
            !core::mem::take(&mut open.awaits_turn) && open.stale_attempt.is_none();
        if keeps_timer {
            self.requests.wait_on(place);
        } else {
            self.requests.wait_until(place, now + pause);
        }
        if tries > 0 && is_unexplained {
            self.note_retry();
        }
        if tries == 0 && self.order.is_some() {
            self.note_first_attempt(place);
        }
        if long && !plain {
            let body = self.requests.get(place).body.clone();
            self.begin_upload();
            // If the queue is full, the retry timer sends the request again.
            let _full = self.long.push(now, to, form, body, 0);
            return None;
        }
        if !long {
            self.head = form.single();
            return Some((to, len));
        }
        let fragment = form.fragment(0, len)?;
        self.head = fragment.head;
        Some((to, fragment.range.len()))
    }

    /// Sends no more packets of a long request.
    #[inline]
    pub(super) fn stop_sending(&mut self, place: Place) {
        if self.requests.get(place).body.size() as usize > SHORT_MAX {
            self.stop_sending_long(place);
        }
    }

    #[inline(never)]
    fn stop_sending_long(&mut self, place: Place) {
        let form = self.form(place);
        let open = self.requests.get(place);
        if open.is_long(&form, self.trailer()) {
            let to = self.destination(open.policy, open.silent_tries()).0;
            self.long.forget(&form, to);
            let open = self.requests.get_mut(place);
            (open.uploaded_through, open.is_upload_slow) = (0, false);
        }
    }

    /// The destination of a request after `tries` attempts, and the index of that server.
    #[inline(always)]
    pub(super) fn destination(&self, policy: Policy, tries: u32) -> (SocketAddr, Option<usize>) {
        if let Some(middlebox) = self.middlebox(policy) {
            return (middlebox, None);
        }
        self.direct_destination(policy, tries)
    }

    /// The same without any middlebox.
    #[inline(always)]
    fn direct_destination(&self, policy: Policy, tries: u32) -> (SocketAddr, Option<usize>) {
        let server = self.config.servers.get(self.preferred).copied();
        let group = self.config.group.filter(|_| policy.is_replicated() || server.is_none());
        match (group, server) {
            (Some(group), _) => (self.everybody_at(group, tries), None),
            (None, Some(server)) => (server, Some(self.preferred)),
            (None, None) => unreachable!("checked by ClientConfig: there is a server or a group"),
        }
    }
}

/// The servers that get a copy of a packet addressed to `to`.
fn copies(servers: &[SocketAddr], to: SocketAddr) -> &[SocketAddr] {
    if to == EVERY_SERVER { servers } else { &[] }
}
