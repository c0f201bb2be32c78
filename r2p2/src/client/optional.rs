//! Optional sessions, for one unreplicated server (design HC7g).
//!
//! Such a server also executes requests without a session, but must then remember each ID. A session saves that work.
//! The client therefore prefers one, and no request fails for lack of it.
//!
//! Invariants:
//! - P1. Numbers start at a random value and never restart. A request keeps its number in another session, or in none.
//! - P2. The client continues without sessions if the server declines one, or leaves a request waiting for half of the
//!   configured timeout. It never tries again.
//! - P3. The requests of a lost session move to the next one, unless the same process may have executed them. An
//!   execution renews the session, so only a restart can end the session soon after one.
//! - P4. A request moves only if its last attempt was within the time in which one without a session is retried (HC7c).
//!   It then waits for the next session, at most until its timeout.
//! - P5. Only the retry timer causes retries, because the server executes a retried read again.

use core::net::SocketAddr;

use super::link::Link;
use super::numbers::Numbers;
use super::{Client, Event, Mode};
use crate::Instant;
use crate::extension::Extension;
use crate::table::Place;

impl Client {
    /// Makes sessions optional. Use it for one unreplicated server, and call it before anything is submitted.
    ///
    /// Requests then survive a restart of the server, and are sent without a session if it grants none.
    /// [`Event::SessionLost`] with the session 0 reports that fallback.
    ///
    /// # Panics
    ///
    /// Unless the client has ordinary, unsigned sessions.
    pub fn set_session_optional(&mut self) {
        let is_ordinary = self.order.is_none() && self.key.is_none() && self.read_index.is_none();
        assert!(
            self.config.mode == Mode::Session && is_ordinary,
            "only ordinary sessions are optional"
        );
        self.is_session_optional = true;
        self.loss.retries_early = false; // P5
        self.numbers = Numbers::across_sessions(self.random.next());
    }

    /// Whether [`Self::set_session_optional`] was called.
    #[must_use]
    pub fn is_session_optional(&self) -> bool {
        self.is_session_optional
    }

    /// When the client stops waiting for an optional session (P2). `None` while no request waits.
    pub(super) fn fallback_time(&self) -> Option<Instant> {
        let oldest = self.requests.get(self.requests.find(self.numbers.floor())?);
        let timeout = self.config.give_up_after;
        Some((self.requests.submitted_at(oldest, timeout) + timeout).saturating_sub(timeout / 2))
    }

    /// Whether this reply to the opening request rules out an optional session. A server that knows no sessions has
    /// executed that request. A reply from another address reveals a router, which may have several servers.
    pub(super) fn declines_session(&self, from: SocketAddr, reply: &Extension) -> bool {
        self.is_session_optional && (reply.session == 0 || !self.config.servers.contains(&from))
    }

    /// P2.
    #[cold]
    pub(super) fn continue_without_session(&mut self) {
        self.config.mode = Mode::Sessionless;
        self.link = Link::Free;
        self.resend_moved_requests();
        self.numbers.leave_sessions();
        self.tell(Event::SessionLost { session: 0 });
    }

    /// Opens another session, and holds the requests that may move to it (P3, P4).
    #[cold]
    pub(super) fn replace_lost_session(&mut self) {
        let Link::Open(lost) = self.link.clone() else { return };
        let repeat_within = self.config.plain_window.saturating_sub(self.config.packet_life);
        self.for_each_sent(|client, place| {
            client.stop_sending(place);
            let open = client.requests.get(place);
            let give_up_at = open.give_up_at;
            let first_sent = match open.tries {
                1 => open.sent_at,
                _ => client.requests.submitted_at(open, client.config.give_up_after),
            };
            let moves = client.now <= first_sent + lost.expiry / 2
                && open.sent_at <= first_sent + repeat_within
                && open.tries < client.config.tries_max
                && open.cancellation.is_none();
            if moves {
                client.requests.get_mut(place).heard_at = None;
                client.requests.wait_until(place, give_up_at);
            } else {
                client.end_only(place, |tag, number| Event::Unknown { tag, number });
            }
        });
        self.tell(Event::SessionLost { session: lost.session });
        self.open_session();
        self.close_if_done();
    }

    /// Queues the requests that [`Self::replace_lost_session`] has held.
    pub(super) fn resend_moved_requests(&mut self) {
        let repeat_within = self.config.plain_window.saturating_sub(self.config.packet_life);
        self.for_each_sent(|client, place| {
            if client.config.mode == Mode::Sessionless {
                client.requests.get_mut(place).repeat_until = client.now + repeat_within; // HC7c
            }
            client.requests.repeat(place);
        });
    }

    /// Visits the requests that were sent and have not ended, in the order of their numbers.
    fn for_each_sent(&mut self, mut visit: impl FnMut(&mut Self, Place)) {
        let mut next = self.numbers.open_from(0);
        while let Some(number) = next {
            if let Some(place) = self.requests.find(number)
                && self.requests.get(place).tries > 0
            {
                visit(self, place);
            }
            next = self.numbers.open_from(number + 1);
        }
    }
}
