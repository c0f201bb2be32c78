//! A window for long replies on a slow path (design HC20d).
//!
//! A full queue drops single packets of many replies, and their remaining packets waste the link. So the client keeps
//! only about one *period* of replies in flight, and further requests wait at the client. As in FAST TCP, the next
//! window is the number of replies in the last period plus a constant. It therefore shrinks while a round trip takes
//! longer than a period, and grows otherwise.
//!
//! Invariants:
//! - W1. A window starts only when a retry timer expires or a reply is incomplete, while replies are long and a round
//!   trip takes longer than a period. It ends when no request waits for it at the end of a period.
//! - W2. A request whose reply is overdue does not occupy the window. Stale reads bypass it.
//! - W3. A period has at most one window of retries, and they displace new requests. The others wait in their timers,
//!   which check their age again (C5).
//! - W4. A request that has waited for most of its timeout ends as not sent.
//! - W5. A pause of `pause.rs` is a period with a window of zero, and the next window is one. Retries and the closing
//!   request do not wait for its end.

use core::time::Duration;

use super::requests::Open;
use super::{Client, Event};
use crate::Instant;

/// The smallest window, and the amount by which a window exceeds the last period's replies.
const EXTRA: u64 = 2;
/// W4: the time that a request must have left, in periods.
const RESERVE: u32 = 4;

/// The window of one period.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplyWindow {
    size: u64,
    pub(super) ends_at: Instant,
    /// At the start of the period: the requests that occupied the window, and the totals of requests and of replies.
    occupied: u64,
    sent: u64,
    answered: u64,
    /// The retries that were due in this period, including those that had to wait.
    retries: u64,
}

impl Client {
    /// W1: a retry timer has expired, or a reply is incomplete.
    pub(super) fn consider_reply_window(&mut self) {
        let is_queued = self.loss.rtt.smoothed() > self.period();
        if self.reply_window.is_none() && is_queued && self.loss.has_long_replies(self.now) {
            self.start_period(0);
        }
    }

    /// How many numbers above the floor may be sent.
    #[inline(never)]
    pub(super) fn numbers_allowed_by(&self, window: &ReplyWindow) -> u64 {
        let Some(next) = self.requests.oldest_fresh() else { return u64::MAX };
        if window.size == 0 {
            let next = self.requests.get(next);
            return next.number - self.numbers.floor() + u64::from(next.closes);
        }
        let sent = self.ordered_requests().saturating_sub(window.sent);
        let occupied = window.occupied + sent + window.retries.min(window.size);
        let room =
            (window.size + self.ordered_answers() - window.answered).saturating_sub(occupied);
        self.requests.get(next).number - self.numbers.floor() + room
    }

    /// W3: counts a retry. Returns the time until which it has to wait, if any.
    pub(super) fn delay_retry(&mut self) -> Option<Instant> {
        let window = self.reply_window.as_mut().filter(|window| window.size > 0)?;
        window.retries += 1;
        (window.retries > window.size).then_some(window.ends_at)
    }

    /// Starts the next period if this one has ended.
    #[inline(never)]
    pub(super) fn advance_reply_window(&mut self) {
        let Some(last) = self.reply_window.take_if(|it| it.ends_at <= self.now) else { return };
        let reserve = (self.period() * RESERVE).min(self.config.give_up_after / 4);
        while let Some(place) = self.requests.oldest_fresh()
            && let open = self.requests.get(place)
            && open.give_up_at <= self.now + self.requests.limit_reserve(open, reserve)
        {
            self.end(place, |tag, number| Event::NotSent { tag, number }); // W4
        }
        if last.retries > last.size || self.requests.oldest_fresh().is_some() {
            self.start_period(self.ordered_answers() - last.answered);
        }
    }

    /// Lets no new request leave before `ends_at`.
    pub(super) fn close_reply_window(&mut self, ends_at: Instant) {
        let (sent, answered) = (self.ordered_requests(), self.ordered_answers());
        self.reply_window =
            Some(ReplyWindow { size: 0, ends_at, occupied: 0, sent, answered, retries: 0 });
    }

    /// Starts a period after one with so many replies.
    fn start_period(&mut self, replies: u64) {
        let overdue = self.now.saturating_sub(self.loss.overdue_after());
        let occupies = |open: &Open| open.stale_attempt.is_none() && open.sent_at > overdue; // W2
        let occupied = self.requests.count(|open| open.tries > 0 && occupies(open));
        self.reply_window = Some(ReplyWindow {
            size: if self.recent_pause().is_zero() { replies + EXTRA } else { 1 },
            ends_at: self.now + self.period(),
            occupied: occupied as u64,
            sent: self.ordered_requests(),
            answered: self.ordered_answers(),
            retries: 0,
        });
    }

    /// The round trip of an idle path, plus the tolerated queueing delay.
    pub(super) fn period(&self) -> Duration {
        self.loss.rtt.least() + self.config.retry_after
    }

    /// The requests sent so far, without the stale reads that are open or answered.
    fn ordered_requests(&self) -> u64 {
        self.counters.sent.saturating_sub(self.stale.answered + self.stale.open as u64)
    }
}
