//! Client-side congestion control for an overloaded cluster (design HC20b, HC20c).
//!
//! A refusal that names a retry time starts a congestion window. It bounds how far above the floor a request may be
//! sent, shrinks by a quarter per round trip with refusals, and grows by one per window of answers. So the excess waits
//! at the client, where it costs the cluster nothing and where its outcome is certain.
//!
//! A middlebox cannot name a retry time. A client that measures round trips derives one from them.
//!
//! Invariants:
//! - G1. While there is a window, a request is not sent if too little of its timeout is left. It ends as not sent.
//! - G2. The cluster counts as unable to serve the load in time when a request has ended as in G1, or when requests
//!   keep arriving while the backlog already takes longer than their timeout. During that time, unsent requests wait
//!   only briefly, so that those which are sent have a low latency.
//! - G3. A refused request that runs out of time is [cancelled](crate::cancel). Only the oldest request in flight is
//!   cancelled, because the cancellation's floor also abandons all requests below it.

use core::time::Duration;

use super::link::Link;
use super::{Client, EVERY_SERVER, Event};
use crate::Instant;
use crate::extension::Flags;
use crate::fragment::Form;
use crate::header::Policy;
use crate::refusal::Refusal;
use crate::table::Place;

/// The unit of the next two times is the retry time that refusals name, up to this. A longer one is only a request's turn.
const UNIT_MAX: Duration = Duration::from_millis(50);
/// Without a refusal for so long, the window doubles and G2 ends.
const QUIET: u32 = 50;
/// How long an unsent request waits under G2.
const BRIEFLY: u32 = 4;
/// In retry times: the time that G1 and G3 keep in reserve.
const RESERVE: u32 = 20;
/// The retry time after a middlebox's refusal, in microseconds: from the timer's resolution to a leader's default.
const DERIVED_US: (u32, u32) = (1_000, 10_000);

/// The state while the cluster refuses requests, and for a while after.
#[derive(Clone, Debug)]
pub(super) struct Congestion {
    pub(super) window: u64,
    /// The retry time of the last refusal.
    pause: Duration,
    /// When the window last shrank.
    shrunk_at: Instant,
    /// The count of answers when it last changed.
    answered: u64,
    /// Since when answers have come without a long pause, and when the last one came. Each with the count of answers
    /// then.
    began: (Instant, u64),
    latest: (Instant, u64),
    /// When G2 last held.
    shed_at: Option<Instant>,
    /// No request below this number is held back.
    released: u64,
    /// The request whose cancellation is to be sent.
    cancels: Option<u64>,
}

impl Congestion {
    fn unit(&self) -> Duration {
        self.pause.min(UNIT_MAX)
    }
}

impl Client {
    /// Numbers above the floor that may be sent.
    #[inline]
    pub(super) fn send_window(&self) -> u64 {
        let window = self.admission_window();
        self.reply_window.as_ref().map_or(window, |it| window.min(self.numbers_allowed_by(it)))
    }

    /// Numbers above the floor that the cluster admits.
    #[inline]
    fn admission_window(&self) -> u64 {
        let window = self.link.window();
        self.congestion.as_ref().map_or(window, |congestion| congestion.window.min(window))
    }

    /// The request at `place` was refused for overload. Returns the refusal with its retry time, if there is one.
    pub(super) fn on_overload(&mut self, place: Place, mut refusal: Refusal) -> Refusal {
        let (is_named, round_trip) = (refusal.retry_after().is_some(), self.loss.round_trip());
        let has_middlebox = self.middlebox(self.requests.get(place).policy).is_some();
        if !is_named && has_middlebox && !round_trip.is_zero() && matches!(self.link, Link::Open(_))
        {
            let half = u32::try_from(round_trip.as_micros() / 2).unwrap_or(u32::MAX);
            refusal.retry_after_us = half.clamp(DERIVED_US.0, DERIVED_US.1);
        }
        if let Some(pause) = refusal.retry_after() {
            self.on_congestion(place, pause);
            if pause >= UNIT_MAX {
                self.suspend_checks();
            }
        }
        refusal
    }

    fn on_congestion(&mut self, place: Place, pause: Duration) {
        let open = self.requests.get(place);
        if !matches!(self.link, Link::Open(_)) {
            return;
        }
        let (now, answered) = (self.now, self.ordered_answers());
        let congestion = self.congestion.get_or_insert(Congestion {
            window: u64::MAX,
            pause,
            shrunk_at: Instant::ZERO,
            answered,
            began: (now, answered),
            latest: (now, answered),
            shed_at: None,
            released: u64::MAX,
            cancels: None,
        });
        congestion.pause = pause.min(self.config.retry_max);
        if open.sent_at >= congestion.shrunk_at {
            let admitted = congestion.window.min(open.number - self.numbers.floor() + 1);
            congestion.window = (admitted * 3 / 4).max(1);
            (congestion.shrunk_at, congestion.answered) = (now, answered);
        }
    }

    /// The timer of a refused request has expired; false if it is simply to be sent again.
    pub(super) fn holds_back(&mut self, place: Place) -> bool {
        let (reserve, open) = (self.reserve(), self.requests.get(place));
        let Some(congestion) = self.congestion.as_mut().filter(|_| !open.closes) else {
            return false;
        };
        let above_floor = open.number - self.numbers.floor();
        let is_late = self.now + self.requests.limit_reserve(open, reserve) >= open.give_up_at;
        let (number, give_up_at) = (open.number, open.give_up_at);
        if is_late && above_floor == 0 {
            congestion.cancels = Some(number);
            self.requests.wait_until(place, self.now + congestion.pause);
        } else if is_late || above_floor >= congestion.window {
            congestion.released = congestion.released.min(number);
            self.requests.get_mut(place).is_held = true;
            self.requests.wait_until(place, give_up_at);
        } else {
            return false;
        }
        true
    }

    /// The latest time for the timer of a refused request, so that it can still be cancelled.
    pub(super) fn cancel_at(&self, place: Place) -> Instant {
        let open = self.requests.get(place);
        match self.congestion {
            Some(_) => {
                open.give_up_at.saturating_sub(self.requests.limit_reserve(open, self.reserve()))
            }
            None => Instant::MAX,
        }
    }

    /// Runs before anything is sent. Grows the window, drops requests that are too late, and releases those that fit
    /// into the window.
    #[inline(never)]
    pub(super) fn follow_congestion(&mut self) {
        let (now, answered, reserve) = (self.now, self.ordered_answers(), self.reserve());
        if let Some(congestion) = self.congestion.as_mut().filter(|it| it.latest.1 < answered) {
            // An outage says nothing about the rate that follows it.
            if now > congestion.latest.0 + reserve / 2 {
                congestion.began = (now, answered);
            }
            congestion.latest = (now, answered);
        }
        if self.is_backlog_hopeless() {
            self.congestion.iter_mut().for_each(|congestion| congestion.shed_at = Some(self.now));
        }
        while let Some(place) = self.requests.oldest_fresh()
            && self.shed_deadline().is_some_and(|due| due <= self.now)
        {
            // G2: a very short timeout says nothing about the cluster.
            let is_evidence =
                self.requests.limit_reserve(self.requests.get(place), reserve) == reserve;
            self.end(place, |tag, number| Event::NotSent { tag, number });
            if let Some(congestion) = self.congestion.as_mut().filter(|_| is_evidence) {
                congestion.shed_at = Some(self.now);
            }
        }
        let Some(congestion) = &mut self.congestion else { return };
        let quiet = congestion.unit() * QUIET;
        let is_quiet = self.now >= congestion.shrunk_at + quiet;
        if answered - congestion.answered >= congestion.window {
            congestion.answered = answered;
            congestion.window += if is_quiet { congestion.window } else { 1 };
        }
        if is_quiet && self.reply_window.is_some() {
            // The other window takes over. Requests that wait for it must not prolong G2.
            congestion.window = self.link.window();
        }
        let is_over = is_quiet && self.requests.len() == self.stale.open;
        let is_open = congestion.window >= self.link.window();
        self.release_held();
        let holds = self.congestion.as_ref().is_some_and(|one| one.released != u64::MAX);
        if is_over || (is_open && is_quiet && !holds) {
            self.congestion = None;
        }
    }

    /// G2: whether the newest request has just come, and would time out at the rate of the answers so far.
    fn is_backlog_hopeless(&self) -> bool {
        let (Some(congestion), Some(oldest), Some(newest)) = (
            &self.congestion,
            self.requests.oldest_fresh(),
            self.requests.find(self.numbers.newest()),
        ) else {
            return false;
        };
        let timeout = self.config.give_up_after;
        let waited = |place| {
            self.now.saturating_sub(self.requests.submitted_at(self.requests.get(place), timeout))
        };
        if waited(oldest) < self.reserve() || waited(newest) > congestion.pause {
            return false;
        }
        let (began, latest) = (congestion.began, congestion.latest);
        let (elapsed, answered) = (latest.0.saturating_sub(began.0), latest.1 - began.1);
        let needed = (self.requests.len() - self.stale.open) as u128 * elapsed.as_micros();
        elapsed >= self.reserve() && needed > u128::from(answered) * timeout.as_micros()
    }

    /// When a window next needs a tick. For [`Self::follow_congestion`] that is late on purpose, so that one wake-up
    /// drops many requests.
    #[inline]
    pub(super) fn congestion_deadline(&self) -> Option<Instant> {
        let period_end = self.reply_window.as_ref().map(|window| window.ends_at);
        let Some(congestion) = &self.congestion else { return period_end };
        self.shed_deadline().map(|due| due + congestion.unit()).into_iter().chain(period_end).min()
    }

    /// From when the oldest unsent request is dropped (G1, G2).
    fn shed_deadline(&self) -> Option<Instant> {
        let congestion = self.congestion.as_ref()?;
        let open = self.requests.get(self.requests.oldest_fresh()?);
        let late =
            open.give_up_at.saturating_sub(self.requests.limit_reserve(open, self.reserve()));
        let submitted = self.requests.submitted_at(open, self.config.give_up_after);
        let sheds = congestion.shed_at.filter(|&at| submitted < at + congestion.unit() * QUIET);
        let brief = sheds.map(|_| submitted + congestion.unit() * BRIEFLY);
        (!open.closes).then(|| brief.map_or(late, |brief| brief.min(late)))
    }

    /// Writes the header of the cancellation that is due, and returns its destination.
    pub(super) fn send_cancellation(&mut self) -> Option<core::net::SocketAddr> {
        let cancelled = self.congestion.as_mut()?.cancels.take()?;
        let (place, session) = (self.requests.find(cancelled)?, self.link.session()?);
        let numbers = &mut self.numbers;
        let open = self.requests.get_mut(place);
        let repeats = open.cancellation.is_some();
        let number = *open.cancellation.get_or_insert_with(|| numbers.skip());
        let above_floor = u16::try_from(number - (cancelled + 1)).ok()?;
        let policy = Policy::ReplicatedRead;
        let (to, _) = self.destination(policy, 0);
        let flags = Flags { repeats, copies: to == EVERY_SERVER, ..Flags::NONE };
        self.head = Form::Request { session, number, above_floor, policy, flags }.single();
        Some(to)
    }

    fn release_held(&mut self) {
        let end = self.numbers.floor().saturating_add(self.admission_window());
        while let Some(congestion) = &mut self.congestion {
            let Some(number) = self.numbers.open_from(congestion.released) else {
                return congestion.released = u64::MAX;
            };
            if number >= end {
                return congestion.released = number;
            }
            congestion.released = number + 1;
            let held = self.requests.find(number).filter(|&at| self.requests.get(at).is_held);
            let Some(place) = held else { continue };
            self.requests.get_mut(place).is_held = false;
            self.on_due(place);
            if self.requests.find(number).is_some_and(|at| self.requests.get(at).is_held) {
                return; // It is cancelled when it has become the oldest.
            }
        }
    }

    /// How much of a request's timeout it takes to have it answered or cancelled.
    fn reserve(&self) -> Duration {
        let pause = self.congestion.as_ref().map_or(Duration::ZERO, |congestion| congestion.pause);
        (pause * RESERVE).max(self.loss.rtt.timeout(pause)).min(self.config.give_up_after / 4)
    }
}
