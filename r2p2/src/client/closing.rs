//! Closing a session.

use super::link::Link;
use super::requests::Open;
use super::{Client, Event};
use crate::Instant;
use crate::buffer::Body;
use crate::header::Policy;
use crate::refusal::Reason;
use crate::table::Place;

impl Client {
    /// Stops accepting requests. When those in flight have ended, closes the session and reports [`Event::Closed`].
    pub fn close(&mut self, now: Instant) {
        self.set_now(now);
        self.closing = true;
        self.close_if_done();
    }

    /// Like [`Self::close`], but retries the closing request at least until `deadline`.
    pub fn close_by(&mut self, now: Instant, deadline: Instant) {
        self.closes_by = deadline;
        self.close(now);
    }

    /// Whether the closing request ended without the cluster's confirmation. The session may then remain until it expires.
    #[must_use]
    pub fn is_session_abandoned(&self) -> bool {
        self.is_abandoned
    }

    /// Ends the closing request with its outcome.
    #[cold]
    pub(super) fn end_closing(&mut self, place: Place, outcome: Event) {
        self.is_abandoned = !matches!(
            outcome,
            Event::Answered { .. }
                | Event::Refused { reason: Reason::UnknownSession | Reason::NotKept, .. }
        );
        self.end_only(place, |_, _| outcome);
        self.closed();
    }

    pub(super) fn close_if_done(&mut self) {
        if !self.closing || self.requests.len() > 0 {
            return;
        }
        match &self.link {
            Link::Open(_) => {
                let Some(number) = self.next_number() else { return };
                self.numbers.take(self.now);
                let give_up_at = self.closes_by.max(self.now + self.config.give_up_after);
                let nothing = Body::default();
                let mut closing = Open::new(number, 0, Policy::Replicated, nothing, give_up_at);
                closing.closes = true;
                self.requests.add(number, || closing);
            }
            Link::Free | Link::Opening(_) => self.closed(),
            Link::Closed => {}
        }
    }

    pub(super) fn closed(&mut self) {
        self.link = Link::Closed;
        self.events.push_back(Event::Closed);
    }
}
