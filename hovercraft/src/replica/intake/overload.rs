//! Admission control by queueing delay (design HC20).
//!
//! Like `CoDel` (RFC 8289), the leader tolerates a burst and acts on a standing queue. It measures how many requests
//! are executed per *target* delay. When more than that wait and the queue does not drain, it admits only that many
//! until the refusals stop.
//!
//! On full links, each refusal takes the place of a part of a reply (HC20e). A refusal then names the request's turn,
//! and a retry has precedence over a new request. Most requests are thus refused only once.

use core::time::Duration;

use planted::Bug;
use r2p2::answer::AnswerForm;
use r2p2::reassembly::Request as Incoming;
use r2p2::refusal::{Reason, Refusal};
use r2p2::request_id::RequestId;
use r2p2::{Instant, cancel};
use raft_core::ids::LogIndex;

use super::packets::{RESERVE_PART, is_starved};
use crate::command::AnswerTo;
use crate::entry::Request;
use crate::log_time::micros;
use crate::replica::{Replica, Stage};
use crate::replier::ReplierPolicy;

/// The target is `limits.unordered_expiry` divided by this: 20 ms by default.
const TARGETS_PER_EXPIRY: u32 = 20;
/// This many requests are always admitted, to keep all nodes busy.
const LIMIT_MIN: u64 = 8;
/// Samples in a row in which the queue must be too long.
const STANDING: u32 = 3;
/// A queue that does not grow is tolerated up to this many targets. Closed-loop clients cause such a queue, and bound
/// it themselves.
const TOLERATED: u64 = 10;
/// On full links the target is this many times longer, because a node's progress is known that much later.
const FULL_LINKS: u32 = 5;
/// The latest turn that a refusal names, in such targets. A client's default timeout is twice as long.
const TURN_MAX: u32 = 10;
/// Standard R2P2 clients do not retry, so they are refused only after the limit has been in force for this many
/// targets.
const PLAIN_GRACE: u32 = 15;
/// The limit is lifted after this many targets without a refusal.
const QUIET: u32 = 25;
/// Refusals must go on for this long before `health` reports them.
const REPORTED_AFTER: Duration = Duration::from_secs(1);

/// The state of the controller.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Overload {
    /// Requests in the system above which new ones are refused.
    limit: Option<u64>,
    /// When the limit was set, and when it last refused a request.
    since: Instant,
    refused_at: Instant,
    /// When the present sample began, the applied index then, and when it may end.
    began: (Instant, u64),
    next: Instant,
    /// Requests executed per target, smoothed.
    rate: u64,
    /// Whether the links were full at the last sample, and the turn that the last refusal named then.
    are_links_full: bool,
    last_turn: Instant,
    /// Consecutive samples with too long a queue, and its shortest length in them.
    standing: (u32, u64),
    /// The store's count of expired requests at the last sample, and until when its last increase counts.
    expired: u64,
    expiring_until: Instant,
    /// Requests confirmed as not executed. Total.
    pub(super) cancelled: u64,
}

impl Overload {
    #[inline]
    pub(super) fn is_limiting(&self) -> bool {
        self.limit.is_some()
    }

    pub(super) fn is_reported(&self) -> bool {
        self.is_limiting() && self.refused_at >= self.since + REPORTED_AFTER
    }

    /// Whether admitted requests have recently expired before their turn. A starved one then goes first (HC20f).
    pub(super) fn is_expiring(&self, now: Instant) -> bool {
        now < self.expiring_until
    }

    fn scale(&self) -> u32 {
        if self.are_links_full { FULL_LINKS } else { 1 }
    }

    /// How long the client of a refused request should wait.
    fn next_pause(&mut self, now: Instant, target: Duration) -> Duration {
        if !self.are_links_full {
            return target / 2;
        }
        let per_request = target / u32::try_from(self.rate).unwrap_or(u32::MAX).max(1);
        let pause = (self.last_turn + per_request).saturating_sub(now);
        let pause = pause.clamp(target / 2, target * TURN_MAX);
        self.last_turn = now + pause;
        pause
    }

    /// Ends a sample, at which `applied` entries are executed and `waiting` requests are not. A commit takes
    /// `commit_time`.
    fn sample(
        &mut self,
        now: Instant,
        target: Duration,
        commit_time: Duration,
        (applied, waiting): (u64, u64),
    ) {
        let (elapsed, done) =
            (now.saturating_sub(self.began.0), applied.saturating_sub(self.began.1));
        if self.limit.is_some() && now >= self.refused_at + target * QUIET {
            (self.limit, self.standing) = (None, (0, 0));
        }
        // A stall is not an overload. The sample continues until there is progress, so the stall counts once.
        if done == 0 && waiting > 0 && elapsed < target * TARGETS_PER_EXPIRY {
            return self.next = now + target / 4;
        }
        (self.began, self.next) = ((now, applied), now + target);
        let rate = done.saturating_mul(micros(target)) / micros(elapsed).max(1);
        self.rate = rate.max(self.rate.midpoint(rate));
        // Requests that wait for their commit do not count as queued.
        let in_commit = self.rate.saturating_mul(2 * micros(commit_time)) / micros(target).max(1);
        let limit = self.rate.saturating_add(in_commit).max(LIMIT_MIN);
        self.standing = match self.standing {
            _ if waiting <= limit => (0, 0),
            (0, _) => (1, waiting),
            (samples, first) => (samples.saturating_add(1), first.min(waiting)),
        };
        let (samples, least) = self.standing;
        let tolerated = TOLERATED / u64::from(self.scale());
        let is_long = waiting > least.saturating_add(limit) || waiting / tolerated > limit;
        if self.limit.is_none() && samples >= STANDING && is_long {
            (self.limit, self.since, self.refused_at) = (Some(limit), now, now);
        }
        self.limit = self.limit.map(|_| limit);
    }
}

impl Replica {
    /// Takes a sample if one is due. Returns when the next one is.
    pub(in crate::replica) fn watch_queue(&mut self, now: Instant) -> Instant {
        if now >= self.intake.overload.next {
            self.sample_queue(now);
        }
        self.intake.overload.next
    }

    #[inline(never)]
    fn sample_queue(&mut self, now: Instant) {
        let (applied, waiting) = self.load();
        let waiting = if self.leads() || self.membership.stage() == Stage::Unreplicated {
            waiting
        } else {
            0
        };
        let expired = self.store.counters.unordered_expired;
        if core::mem::replace(&mut self.intake.overload.expired, expired) != expired && waiting > 0
        {
            self.intake.overload.expiring_until = now + self.settings.election_timeout_max;
        }
        let commit_time = self.replication.commit_time();
        self.intake.overload.are_links_full = self.scheduler.are_links_full(now);
        self.intake.overload.sample(now, self.delay_target(), commit_time, (applied, waiting));
    }

    fn delay_target(&self) -> Duration {
        self.dispatch.limits().unordered_expiry / TARGETS_PER_EXPIRY * self.intake.overload.scale()
    }

    /// The applied index, and the number of requests after it. The fastest member counts, because a slow leader does
    /// not mean an overloaded cluster. That does not hold if only the leader replies.
    #[inline(never)]
    fn load(&self) -> (u64, u64) {
        let own = self.dispatch.applied();
        let applied = match self.settings.replier_policy() {
            ReplierPolicy::Leader => own,
            _ => own.max(self.ordering.repliers().furthest()),
        };
        (applied.to_wire(), self.waiting_behind(applied))
    }

    /// Whether admission control is limiting the queue, and the queue is at that limit.
    #[inline(always)]
    pub(in crate::replica) fn is_at_delay_limit(&self) -> bool {
        self.intake.overload.limit.is_some_and(|limit| self.load().1 >= limit)
    }

    /// Refuses a new request if the queue is at its limit (HC20a). Cancellations and requests to open or close a
    /// session are exempt, because they cost the service nothing.
    pub(in crate::replica) fn refuses_for_delay(
        &mut self,
        now: Instant,
        asker: &AnswerTo,
        request: &Incoming,
    ) -> bool {
        let Incoming { id, body, flags, above_floor, .. } = request;
        let is_spared = || now < self.intake.overload.since + self.delay_target() * PLAIN_GRACE;
        if !self.is_at_delay_limit() || body[..] == cancel::BODY || (asker.plain && is_spared()) {
            return false;
        }
        let Overload { limit, are_links_full, .. } = self.intake.overload;
        let limit = limit.expect("the queue is at its limit");
        let reserve = if are_links_full && flags.repeats {
            limit
        } else if is_starved(id.session, *flags, *above_floor) {
            limit.div_ceil(RESERVE_PART) // HC20f
        } else {
            0
        };
        if self.load().1 < limit + reserve {
            return false;
        }
        self.refuse_until_later(now, asker);
        true
    }

    /// Refuses a request for overload, and names when to retry it.
    pub(super) fn refuse_until_later(&mut self, now: Instant, asker: &AnswerTo) {
        let pause = self.intake.overload.next_pause(now, self.delay_target());
        self.intake.overload.refused_at = now;
        self.counters.refused_overload += 1;
        let pause = u32::try_from(micros(pause)).unwrap_or(u32::MAX);
        let refusal =
            Refusal { reason: Reason::Overload, retry_after_us: pause.clamp(1, u32::MAX - 1) };
        self.send_refusal(
            AnswerForm::new(&asker.id(), asker.plain),
            asker.client.socket(),
            refusal,
        );
    }

    /// Notifies the client if the cancelled request was not executed (HC20c). Called before the committed cancellation
    /// raises its session's floor above that request.
    pub(in crate::replica) fn confirm_cancellation(&mut self, request: &Request, to: &AnswerTo) {
        let RequestId { session, number, .. } = request.id;
        let Some(number) = number.checked_sub(u64::from(request.above_floor) + 1) else { return };
        let is_open =
            self.dispatch.table().is_open(session, request.stamp_us, self.dispatch.limits());
        if is_open
            && (self.dispatch.table().is_new(session, number)
                || Bug::RefusalOfExecuted.is_planted())
        {
            self.intake.overload.cancelled += 1;
            let packet = AnswerForm::Extended { session, number }.refusal(Refusal::NOT_EXECUTED);
            self.outbox.to_client(to.client.socket(), &[&packet]);
        }
    }

    /// The number of requests that are unordered, or in the log and not yet applied here.
    #[inline(always)]
    pub(super) fn in_system(&self) -> u64 {
        self.waiting_behind(self.dispatch.applied())
    }

    /// The number of requests that are unordered, or in the log after `applied`.
    #[inline(always)]
    pub(super) fn waiting_behind(&self, applied: LogIndex) -> u64 {
        if self.membership.stage() == Stage::Unreplicated {
            return self.dispatch.outstanding().into();
        }
        self.core.last_index().since(applied) + u64::from(self.store.unordered())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: Duration = Duration::from_millis(20);

    /// The limit after samples in which 40 requests are executed, with these queue lengths.
    fn limit_after(queues: &[u64]) -> Option<u64> {
        let mut overload = Overload::default();
        for (step, &waiting) in (1..).zip(queues) {
            overload.sample(TARGET * step, TARGET, Duration::ZERO, (40 * u64::from(step), waiting));
        }
        overload.limit
    }

    #[test]
    fn only_a_queue_that_grows_or_is_far_too_long_sets_a_limit() {
        assert_eq!(limit_after(&[160, 320, 480]), Some(40));
        assert_eq!(limit_after(&[2_000; 3]), Some(40));
        assert_eq!(limit_after(&[256; 50]), None, "a closed loop");
        assert_eq!(limit_after(&[400, 360, 320, 280, 240]), None, "a burst that drains");
        assert_eq!(limit_after(&[160, 320, 30, 160, 320]), None);
    }

    #[test]
    fn a_stall_sets_no_limit_and_a_limit_ends_with_the_refusals() {
        let mut overload = Overload::default();
        for step in 1..30 {
            overload.sample(TARGET * step, TARGET, Duration::ZERO, (0, 100 * u64::from(step)));
        }
        assert_eq!(overload.limit, None);
        assert_eq!(limit_after(&[&[160, 320, 480][..], &[0; 25]].concat()), None);
    }
}
