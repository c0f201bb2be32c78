//! Timeouts of single requests, and giving up a request early.
//!
//! Invariants:
//! - T1. A request that is given up ends like one that times out. So the rules for abandoned requests apply (HC7b,
//!   HC22c, HC28f).
//! - T2. No timeout weakens at-most-once execution. A session refuses retries once it has expired (HC7b). Other retries
//!   are bounded by the time since the submission or the first attempt (HC7c, HC7g).
//! - T3. The client leaves a silent server or group, even if every request ends before its retry timer expires.

use core::time::Duration;

use super::requests::Open;
use super::{Client, Event};
use crate::Instant;
use crate::table::Place;

/// A series of requests that were given up, without any reply in between (T3).
#[derive(Clone, Copy, Debug)]
pub(super) struct Silence {
    since: Instant,
    /// The count of answers at its start.
    answered: u64,
}

impl Client {
    /// Lets a request time out at `since + timeout`, instead of after
    /// [`give_up_after`](super::ClientConfig::give_up_after). Call it before the next [`Self::poll_transmit`].
    ///
    /// Returns false, and changes nothing, if the request was already sent or has ended.
    ///
    /// # Panics
    ///
    /// If that time overflows.
    pub fn set_timeout(&mut self, number: u64, since: Instant, timeout: Duration) -> bool {
        let Some(place) = self.requests.find(number) else { return false };
        let open = self.requests.get(place);
        if open.has_left() || open.closes {
            return false;
        }
        let submitted_at = self.requests.submitted_at(open, self.config.give_up_after);
        self.requests.set_own_timeout(place, submitted_at, timeout);
        let open = self.requests.get_mut(place);
        (open.give_up_at, open.repeat_until) = (since + timeout, since + timeout);
        let due = open.give_up_at.min(self.now + self.config.give_up_after);
        self.requests.scan_at = self.requests.scan_at.min(due);
        true
    }

    /// Ends a request now, as [`Event::NotSent`] if it was never sent and otherwise as [`Event::Unknown`]. It is not
    /// sent again. Returns false if no request with this number is in flight.
    pub fn give_up(&mut self, now: Instant, number: u64) -> bool {
        self.set_now(now);
        let place = self.requests.find(number).filter(|&place| !self.requests.get(place).closes);
        let Some(place) = place else { return false };
        if self.requests.get(place).has_left() {
            self.note_given_up(place);
            self.end(place, |tag, number| Event::Unknown { tag, number });
        } else {
            self.end(place, |tag, number| Event::NotSent { tag, number });
        }
        self.settle_reads();
        true
    }

    /// The number of a request in flight that has this tag. This may visit all requests.
    #[must_use]
    pub fn number_of(&self, tag: u64) -> Option<u64> {
        let place = self.requests.any(&mut 0, |open| open.tag == tag && !open.closes)?;
        Some(self.requests.get(place).number)
    }

    /// Ends all unsent requests that have timed out. With different timeouts, they need not be the oldest ones.
    #[cold]
    pub(super) fn expire_unsent(&mut self) {
        let mut earliest = Instant::MAX;
        let mut next = self.requests.oldest_fresh();
        while let Some(place) = next {
            next = self.requests.next_fresh(place);
            let give_up_at = self.requests.get(place).give_up_at;
            if give_up_at <= self.now {
                self.end(place, |tag, number| Event::NotSent { tag, number });
            } else {
                // A request that is submitted later may wait behind this one.
                earliest = earliest.min(give_up_at).min(self.now + self.config.give_up_after);
            }
        }
        self.requests.scan_at = earliest;
    }

    /// T3: does for the choice of the server what the request's retry timer would have done.
    #[cold]
    pub(super) fn note_given_up(&mut self, place: Place) {
        let &Open { sent_to, sent_at, refused, heard_at, .. } = self.requests.get(place);
        if self.requests.get(place).stale_attempt.is_some() {
            return self.skip_server(place);
        }
        if self.requests.get(place).read_index_server.is_some() {
            return self.leave_server(place);
        }
        if refused || heard_at.is_some() {
            return;
        }
        let answered = self.ordered_answers();
        self.silence.take_if(|silence| silence.answered != answered);
        let since = self.silence.get_or_insert(Silence { since: sent_at, answered }).since;
        if self.now >= since + self.loss.timeout {
            self.silence = None;
            self.note_missed_by(sent_to);
            self.note_unanswered(place);
            self.try_another(sent_to, sent_at);
            self.check_route(sent_at);
        }
    }
}
