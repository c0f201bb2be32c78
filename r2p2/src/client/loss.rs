//! Loss detection from measured round trips, after RACK-TLP (RFC 8985) and RFC 9002.
//!
//! A request is retried early in two cases. *Gap*: a request that was sent later has been answered. *Probe*: nothing
//! has been answered for a probe timeout, and it is the oldest open request. The retry timer in `requests.rs` remains
//! as the fallback. It follows the round trips too. A client without a session has only that timer.
//!
//! Invariants:
//! - D1. During a silence only one request is probed, at doubling intervals. So early retries do not feed an overload.
//! - D2. Retries after gaps are paid for by answers: at most one for five, and one for 128 if the retries turn out
//!   needless.
//! - D3. Each needless retry widens the margin, and each answer narrows it a little. That settles below 1 % of needless
//!   retries.
//! - D4. Early retries do not count as timeouts: they do not make a client leave the multicast group or a middlebox.
//! - D5. The fallback timer does not retry a request whose reply may be queued behind replies that are still arriving
//!   (RFC 6298, 5.3).
//! - D6. After a reply of several packets, a probe waits twice as long. Such replies queue on the links of different
//!   nodes, so their round trips differ more than a few samples show. A needless probe also adds a whole reply to the
//!   leader's link, which delays the appends and causes more probes. A client that pauses between its
//!   requests sends no probes.

use core::net::SocketAddr;
use core::time::Duration;

use super::link::Link;
use super::requests::Open;
use super::{Client, ClientConfig, Mode, SHORT_MAX};
use crate::Instant;
use crate::drops::DropReason;
use crate::rtt::Rtt;
use crate::table::Place;

/// The margin at first, and at least, in nanoseconds. Timers are no more exact than the latter.
const MARGIN_FIRST: u64 = 1_000_000;
const MARGIN_MIN: u64 = 200_000;
/// D3: a needless retry adds an eighth to the margin, and an answer takes off one part in this many.
const MARGIN_DECAY: u64 = 1_024;

/// D2, in answers.
const RETRY_COST: i64 = 5;
const NEEDLESS_COST: i64 = 128;
const CREDIT_MAX: i64 = 256 * RETRY_COST;
const DEBT_MAX: i64 = 32 * NEEDLESS_COST;

/// Doublings of a timeout, at most.
const BACKOFF_MAX: u32 = 12;
/// Unanswered probes after which the next server is tried.
const PROBES_PER_SERVER: u32 = 3;

/// The order of transmissions: by time, then by number.
type Sent = (Instant, u64);

/// The state of the detector.
#[derive(Clone, Debug)]
pub(super) struct Loss {
    /// Whether timers follow the round trips.
    is_adaptive: bool,
    /// Whether requests are retried early. That needs a session's floor.
    pub(super) retries_early: bool,
    pub(super) rtt: Rtt,
    /// How much later than usual an answer may come, in nanoseconds.
    margin: u64,
    /// Doublings of the timeouts since the last round-trip sample (Karn's algorithm).
    backoff: u32,
    /// From a request's first transmission to its retry timer.
    pub(super) timeout: Duration,
    credit: i64,
    /// The answers that `margin` and `credit` account for.
    counted: u64,
    /// The last answer, until the next tick takes it into account.
    answer: Option<Answer>,
    /// When an answer last came, and the latest transmission that was answered.
    answered_at: Instant,
    newest: Sent,
    /// When a reply of several packets last came.
    long_reply_at: Option<Instant>,
    /// Further doublings of the probe timeout, after a reply of several packets (D6).
    long_doublings: u32,
    /// At this time, whatever was sent before this transmission counts as lost.
    gap: Option<(Instant, Sent)>,
    /// The transmission of the last such gap.
    handled: Sent,
}

#[derive(Clone, Copy, Debug)]
struct Answer {
    sent: Sent,
    /// The attempts that it may belong to.
    tries: u32,
    is_long: bool,
}

impl Loss {
    pub(super) fn new(retry_after: Duration) -> Self {
        Self {
            is_adaptive: false,
            retries_early: false,
            rtt: Rtt::default(),
            margin: MARGIN_FIRST,
            backoff: 0,
            timeout: retry_after,
            credit: CREDIT_MAX,
            counted: 0,
            answer: None,
            answered_at: Instant::ZERO,
            newest: (Instant::ZERO, 0),
            long_reply_at: None,
            long_doublings: 0,
            gap: None,
            handled: (Instant::ZERO, 0),
        }
    }

    /// The probe timeout after so many probes; none while the detector is off or has no sample.
    #[inline]
    pub(super) fn probe_timeout(&self, probes: u32) -> Option<Duration> {
        let doublings = self.backoff.saturating_add(probes).min(BACKOFF_MAX);
        let is_on = self.is_adaptive && self.rtt.is_known();
        is_on.then(|| Duration::from_nanos(self.rtt.timeout_ns(self.margin) << doublings))
    }

    #[inline(always)]
    pub(super) fn answered(&mut self, now: Instant, open: &Open) {
        let (sent, is_long) = ((open.sent_at, open.number), open.heard_at.is_some());
        // A refused attempt gets no reply, so it neither makes the sample ambiguous nor shows a timer that is too short.
        let tries = (open.tries - open.refused_first).max(1);
        self.answer = Some(Answer { sent, tries, is_long });
        self.answered_at = now;
    }

    /// The time after which a reply is overdue, without backoff. Zero for a fixed timer.
    pub(super) fn overdue_after(&self) -> Duration {
        let is_on = self.is_adaptive && self.rtt.is_known();
        Duration::from_nanos(if is_on { self.rtt.timeout_ns(self.margin) } else { 0 })
    }

    pub(super) fn is_adaptive(&self) -> bool {
        self.is_adaptive
    }

    /// The expected round trip. Zero for a fixed timer.
    pub(super) fn round_trip(&self) -> Duration {
        if self.is_adaptive { self.rtt.smoothed() } else { Duration::ZERO }
    }

    /// Whether a reply of several packets came within the last round trip.
    pub(super) fn has_long_replies(&self, now: Instant) -> bool {
        self.long_reply_at.is_some_and(|at| now < at + self.overdue_after())
    }

    /// Forgets the doublings, whose cause was a fault and not a long round trip.
    pub(super) fn restart_backoff(&mut self, config: &ClientConfig) {
        if self.is_adaptive {
            self.backoff = 0;
            self.update_timeout(config);
        }
    }

    #[inline(always)]
    fn update_timeout(&mut self, config: &ClientConfig) {
        // Without a sample, the fallback timer itself has to back off until an answer comes before it.
        let unmeasured = || config.retry_after.saturating_mul(1 << self.backoff);
        let timeout = self.probe_timeout(1).unwrap_or_else(unmeasured);
        self.timeout = timeout.clamp(config.retry_after, config.retry_max);
    }

    /// D3.
    fn widen_margin(&mut self, most: Duration) {
        let most = u64::try_from(most.as_nanos()).unwrap_or(u64::MAX).min(1 << 32);
        self.margin = (self.margin + self.margin / 8).min(most);
    }
}

impl Client {
    /// Derives retry times from measured round trips from now on, so that a lost packet costs about two of them.
    /// [`ClientConfig::retry_after`](super::ClientConfig::retry_after) becomes the least value of the fallback timer.
    /// Long requests are paced by feedback. Without a session, only the fallback timer adapts. Retries of standard
    /// R2P2 requests are not affected.
    pub fn enable_loss_detection(&mut self) {
        self.loss.is_adaptive = self.config.mode != Mode::Plain;
        self.loss.retries_early = self.config.mode == Mode::Session && !self.is_session_optional;
        self.long.enable_feedback();
    }

    /// D5: until when the fallback timer of this request has to wait, if that is in the future.
    pub(super) fn reply_expected_until(&self, open: &Open) -> Option<Instant> {
        let Loss { is_adaptive, answered_at, newest, .. } = self.loss;
        let overdue_after = self.loss.overdue_after().min(self.config.retry_max);
        let is_in_line = (open.sent_at, open.number) > newest && answered_at > open.sent_at;
        let until = if is_adaptive && is_in_line {
            answered_at + overdue_after.max(self.config.retry_after)
        } else {
            open.sent_at + overdue_after.max(self.recent_pause())
        };
        (until > self.now).then_some(until)
    }

    /// Takes the last answer into account, and retries what counts as lost.
    #[inline]
    pub(super) fn detect_losses(&mut self) {
        if let Some(answer) = self.loss.answer.take() {
            self.measure(answer);
        }
        if !self.loss.retries_early || self.requests.len() == 0 {
            self.loss.gap = None;
            return;
        }
        if let Some((_, before)) = self.loss.gap.take_if(|(due, _)| *due <= self.now) {
            self.loss.handled = before;
            self.retry_sent_before(before);
        }
        let Some(place) = self.oldest_sent() else { return };
        let open = self.requests.get(place);
        if self.loss.gap.is_none()
            && (open.sent_at, open.number).max(self.loss.handled) < self.loss.newest
        {
            // Answers come from several nodes, so they overtake each other. The more the round trips vary, the further.
            let Loss { rtt, margin, .. } = self.loss;
            let spread =
                rtt.timeout(Duration::from_nanos(margin / 2)).saturating_sub(rtt.smoothed());
            let wait = spread.max(rtt.smoothed() / 4);
            self.loss.gap = Some((self.now + wait, self.loss.newest));
        }
        if self.probe_due(open).is_some_and(|due| due <= self.now) {
            let (sent_to, sent_at, probes) = (open.sent_to, open.sent_at, open.early);
            if probes >= PROBES_PER_SERVER {
                self.try_another(sent_to, sent_at);
            }
            self.retry_early(place);
        }
    }

    /// When [`Self::detect_losses`] next has something to do.
    #[inline]
    pub(super) fn loss_deadline(&self) -> Option<Instant> {
        if !self.loss.is_adaptive || self.requests.len() == 0 {
            return None;
        }
        if self.loss.answer.is_some() {
            return Some(self.now);
        }
        let oldest = self.oldest_sent().filter(|_| self.loss.retries_early);
        let probe = oldest.and_then(|place| self.probe_due(self.requests.get(place)));
        probe.into_iter().chain(self.loss.gap.map(|(due, _)| due)).min()
    }

    /// A request was answered twice, so a retry of it was needless.
    pub(super) fn on_second_answer(&mut self) {
        self.loss.widen_margin(self.config.retry_after);
        self.loss.credit = (self.loss.credit - NEEDLESS_COST).max(-DEBT_MAX);
    }

    /// `from` has become the leader. What was sent to another server is sent to it at once.
    pub(super) fn on_new_leader(
        &mut self,
        from: SocketAddr,
        session: u64,
    ) -> Result<(), DropReason> {
        let server = self.config.servers.iter().position(|&server| server == from);
        let server = server.ok_or(DropReason::Stranger)?;
        if !matches!(&self.link, Link::Open(link) if link.session == session) {
            return Err(DropReason::NotOpen);
        }
        (self.preferred, self.preferred_since) = (server, self.now);
        self.contacts.left_server_at = None;
        self.follow_leader(server);
        // An explicit `retry_after` keeps its meaning.
        let mut next = self.numbers.open_from(0).filter(|_| self.loss.retries_early);
        while let Some(number) = next {
            next = self.numbers.open_from(number + 1);
            let Some(place) = self.requests.find(number) else { continue };
            let open = self.requests.get(place);
            let is_elsewhere = open.sent_to.is_some_and(|to| to != server || open.refused);
            if is_elsewhere && open.cancellation.is_none() {
                self.retry_early(place);
            }
        }
        Ok(())
    }

    fn measure(&mut self, Answer { sent, tries, is_long }: Answer) {
        let answered = self.ordered_answers();
        let pauses = is_long && !self.recent_pause().is_zero();
        let loss = &mut self.loss;
        let took = loss.answered_at.saturating_sub(sent.0);
        if tries == 1 {
            loss.rtt.sample(took);
            loss.backoff = 0;
        } else {
            loss.backoff = (loss.backoff + 1).min(BACKOFF_MAX);
            // After a real loss the answer takes an ordinary round trip.
            if took < loss.rtt.least() || took > loss.rtt.timeout(loss.rtt.smoothed()) {
                loss.widen_margin(self.config.retry_after);
            }
        }
        if tries == 1 || took >= loss.rtt.least() {
            loss.newest = loss.newest.max(sent);
        }
        if !loss.is_adaptive {
            return;
        }
        loss.long_doublings = 0;
        if is_long {
            loss.long_doublings = if pauses { BACKOFF_MAX } else { 1 };
            loss.long_reply_at = Some(loss.answered_at);
        }
        let answers = answered - loss.counted;
        loss.counted = answered;
        loss.credit = loss.credit.saturating_add_unsigned(answers).min(CREDIT_MAX);
        let decay = loss.margin * answers.min(MARGIN_DECAY / 2) / MARGIN_DECAY;
        loss.margin = (loss.margin - decay).max(MARGIN_MIN);
        loss.update_timeout(&self.config);
    }

    #[inline]
    fn oldest_sent(&self) -> Option<Place> {
        self.requests.find(self.numbers.floor()).filter(|&place| self.requests.get(place).tries > 0)
    }

    /// D1. The fallback timer takes over when the interval reaches it.
    #[inline]
    fn probe_due(&self, open: &Open) -> Option<Instant> {
        let doublings = open.early.saturating_add(self.loss.long_doublings); // D6
        let timeout = self.loss.probe_timeout(doublings).filter(|_| self.may_retry_early(open))?;
        (timeout < self.loss.timeout).then(|| open.sent_at.max(self.loss.answered_at) + timeout)
    }

    /// The packets of long messages are recovered one by one, and refusals have their own timer.
    #[inline]
    fn may_retry_early(&self, open: &Open) -> bool {
        let is_short = open.body.size() as usize <= SHORT_MAX && open.heard_at.is_none();
        let has_tries = open.tries < self.config.tries_max;
        is_short && has_tries && !open.refused && !open.is_queued && open.policy.is_replicated()
    }

    fn retry_sent_before(&mut self, before: Sent) {
        let mut next = self.numbers.open_from(0);
        while let Some(number) = next.filter(|_| self.loss.credit >= RETRY_COST) {
            next = self.numbers.open_from(number + 1);
            let Some(place) = self.requests.find(number) else { continue };
            let open = self.requests.get(place);
            let is_overtaken = (open.sent_at, number) < before;
            if open.tries == 0 || (open.tries == 1 && !is_overtaken) {
                return;
            }
            // A request that is only slow is overtaken again and again.
            let waited = |timeout| open.sent_at + timeout <= self.now;
            let is_due = open.early == 0 || self.loss.probe_timeout(open.early).is_some_and(waited);
            if is_overtaken && is_due && self.may_retry_early(open) {
                if self.delay_retry().is_some() {
                    return;
                }
                self.loss.credit -= RETRY_COST;
                self.retry_early(place);
            }
        }
    }

    /// D4.
    fn retry_early(&mut self, place: Place) {
        let open = self.requests.get_mut(place);
        if !open.is_queued && open.tries < self.config.tries_max {
            open.is_early = true;
            self.requests.repeat(place);
        }
    }
}
