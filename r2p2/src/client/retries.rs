//! The retry timer, and the choice of the server to ask.

use core::net::SocketAddr;
use core::time::Duration;

use super::link::Link;
use super::requests::Requests;
use super::{Client, Event};
use crate::Instant;
use crate::reassembly::{self, MessageKey};
use crate::refusal::Reason;
use crate::table::Place;

impl Client {
    pub(super) fn on_due(&mut self, place: Place) {
        let (now, patience) = (self.now, self.patience());
        let form = self.form(place);
        let open = self.requests.get(place);
        let (sent_to, sent_at, refused) = (open.sent_to, open.sent_at, open.refused);
        let is_stale_read = open.stale_attempt.is_some();
        if open.give_up_at <= now {
            if open.has_own_timeout {
                self.note_given_up(place);
            } else if !is_stale_read {
                self.note_unanswered(place);
                self.check_route(sent_at);
            }
            self.end(place, |tag, number| Event::Unknown { tag, number });
            return;
        }
        if refused && self.holds_back(place) {
            return;
        }
        self.consider_reply_window();
        let open = self.requests.get(place);
        let (give_up_at, tries) = (open.give_up_at, open.tries);
        let to = self.destination(open.policy, open.silent_tries()).0;
        let sending = open.is_long(&form, self.trailer()) && self.long.is_sending(&form, to);
        let upload = self.wait_for_upload(place, sending);
        let open = self.requests.get(place);
        let heard = open.heard_at.map(|at| at + patience).filter(|&until| until > now);
        if let Some(until) = heard.or(upload) {
            self.requests.wait_until(place, until);
        } else if is_stale_read {
            self.retry_stale_read(place);
        } else if let Some(until) = self.reply_expected_until(open).filter(|_| !refused) {
            // A later request may be answered in the meantime.
            self.requests.wait_until(place, until.min(now + self.config.retry_after));
        } else {
            let has_tries = tries < self.config.tries_max && open.cancellation.is_none();
            let repeats = has_tries && now <= open.repeat_until;
            if !refused {
                self.try_another(sent_to, sent_at);
                self.check_route(sent_at);
            }
            match if repeats { self.delay_retry() } else { Some(give_up_at) } {
                None => self.requests.repeat(place),
                Some(until) => self.requests.wait_until(place, until),
            }
        }
    }

    /// Whether a long answer is coming in.
    pub(super) fn is_heard(&self, place: Place) -> bool {
        let heard_at = self.requests.get(place).heard_at;
        heard_at.is_some_and(|at| at + self.patience() > self.now)
    }

    /// How long to wait for and request the missing packets of a reply before retrying the request.
    fn patience(&self) -> Duration {
        let reassembly::Settings { ask_after, ask_tries, .. } = self.config.reassembly;
        let overdue_after = self.loss.overdue_after().max(self.packet_timeout());
        (ask_after * u32::from(ask_tries)).max(overdue_after.min(self.config.retry_max))
    }

    /// Whether to send the retransmission request that is due for this reply. The packets take a round trip to come, so
    /// an earlier repetition would only have them sent twice.
    pub(super) fn may_ask(&mut self, reply: &MessageKey) -> bool {
        self.consider_reply_window();
        let ask_after = self.config.reassembly.ask_after.as_micros().max(1);
        let round_trip = self.loss.round_trip().max(self.reply_delay());
        let every = round_trip.as_micros().div_ceil(ask_after).max(1);
        u128::from(self.reassembly.asks(reply).saturating_sub(1)).is_multiple_of(every)
    }

    /// Time to the next try after `tries` of them.
    pub(super) fn pause(&mut self, tries: u32) -> Duration {
        let doubled = 1u32.checked_shl(tries.saturating_sub(1)).unwrap_or(u32::MAX);
        let pause = self.loss.timeout.saturating_mul(doubled).min(self.config.retry_max);
        self.random.jitter(pause)
    }

    /// Lets the opening and all requests be retried as if they had been sent once. That spares a request that
    /// waits for its turn, or has a reply or a part of one.
    pub(super) fn restart_backoff(&mut self) {
        self.loss.restart_backoff(&self.config);
        let timeout = self.loss.timeout;
        if let Link::Opening(opening) = &mut self.link
            && opening.tries > 0
        {
            opening.earlier_tries = opening.tries;
            opening.due = opening.due.min(opening.sent_at + timeout);
        }
        self.for_each_timer(usize::MAX, |requests, place| {
            requests.restart_backoff(place, requests.get(place).sent_at + timeout);
        });
    }

    /// Lets the opening and the `count` oldest requests be retried after the plain timeout, unless they were refused.
    /// Their backoff continues.
    pub(super) fn hasten_oldest(&mut self, count: usize) {
        let timeout = self.loss.overdue_after().max(self.config.retry_after);
        let is_refused = self.opening_refusal().is_some_and(|reason| reason != Reason::NoLeader);
        if let Link::Opening(opening) = &mut self.link
            && opening.tries > 0
            && opening.due != Instant::MAX
            && !is_refused
        {
            opening.due = opening.due.min(opening.sent_at + timeout);
        }
        self.for_each_timer(count, |requests, place| {
            let open = requests.get(place);
            if !open.refused {
                requests.hasten(place, open.sent_at + timeout);
            }
        });
    }

    /// Visits those of the `count` oldest requests that wait only for their retry timers.
    fn for_each_timer(&mut self, count: usize, visit: impl Fn(&mut Requests, Place)) {
        let mut next = self.numbers.open_from(0);
        for _ in 0..count {
            let Some(number) = next else { return };
            next = self.numbers.open_from(number + 1);
            let Some(place) = self.requests.find(number) else { continue };
            let open = self.requests.get(place);
            let has_timer = open.tries > 0 && !open.is_queued && !open.is_held;
            if has_timer && !open.awaits_turn && open.heard_at.is_none() {
                visit(&mut self.requests, place);
            }
        }
    }

    /// A server did not answer what was sent to it at `sent_at`: the next one is asked, unless another try did that.
    pub(super) fn try_another(&mut self, sent_to: Option<usize>, sent_at: Instant) {
        let silent = self.heard_at <= sent_at && self.preferred_since <= sent_at;
        if sent_to == Some(self.preferred) && silent {
            self.preferred = (self.preferred + 1) % self.config.servers.len();
            self.preferred_since = self.now;
            self.contacts.left_server_at = Some(self.now);
            self.contacts.hurry(self.now, self.config.retry_after);
        }
    }

    /// `from` answered a request: it is asked from now on, if the request had gone to one server.
    #[inline(always)]
    pub(super) fn heard_from(&mut self, from: SocketAddr, place: Place) {
        let open = self.requests.get(place);
        self.loss.answered(self.now, open);
        if open.read_index_server.is_some() {
            return self.on_read_ordered(place);
        }
        if open.sent_to.is_none() {
            return self.everybody_answered(open.silent_tries(), open.sent_at);
        }
        (self.heard_at, self.leader.misses) = (self.now, 0);
        self.prefer(from);
    }

    /// Sends the next requests to this server, if it is a known one.
    #[inline(always)]
    pub(super) fn prefer(&mut self, from: SocketAddr) {
        if self.config.servers[self.preferred] != from
            && let Some(server) = self.config.servers.iter().position(|&server| server == from)
        {
            self.preferred = server;
            self.preferred_since = self.now;
        }
    }
}
