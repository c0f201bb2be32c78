//! A model of the queue in a node's outgoing link, and the reply bytes that it allows (design HC20e).
//!
//! The model drains the queue at the link's estimated rate. Replies may fill it up to a target delay. A probe waits in
//! the same queue, and its echo has the time of its arrival. That gives the queueing delay in one direction, as in
//! LEDBAT (RFC 6817), and corrects both the model and the rate. A round trip would include the other member's queue.
//!
//! Invariants:
//! - L1. The rate falls only when a probe has waited for longer than the target. Light traffic says nothing about a link.
//! - L2. The rate at most doubles per echo. A token bucket passes its first bytes at any rate.
//! - L3. A delay is the difference to that of a probe on the empty link, so the two clocks need not agree. The link is
//!   drained for that measurement: at first, and when a delay has lasted for long.
//! - L4. If no member answers for several election timeouts, replies have no limit until one does. No consensus traffic
//!   is left to protect.
//! - L5. Every voter gets each probe, and only the first echo counts. One slow member therefore delays no reply.

use core::time::Duration;

use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeId};

use crate::log_time::micros;

/// The bytes that may always be queued. They are about TCP's initial window (RFC 6928).
const BURST: u64 = 12_000;

/// The target delay is the maximum election timeout divided by this.
const TARGETS_PER_TIMEOUT: u32 = 10;

/// L3, in maximum election timeouts.
const REMEASURED_AFTER: u32 = 32;

/// L4, in maximum election timeouts. A burst of appends or requests can delay an echo by more than one.
const UNLIMITED_AFTER: u32 = 3;

/// The bounds of the rate, in bytes per second.
const RATE_MIN: u64 = 1_000;
const RATE_MAX: u64 = 100_000_000_000;

/// The newest probes, whose echoes count.
const KEPT: usize = 32;

/// A position in the stream of reply bytes, and when it was reached.
#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    bytes: u64,
    at: Instant,
}

#[derive(Clone, Copy, Debug, Default)]
struct Probe {
    sent: Mark,
    /// The node's applied index then.
    applied: LogIndex,
    /// Whether all earlier bytes were known to have left.
    is_alone: bool,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// L3. Replies wait once their total has reached `limit`.
    Draining {
        limit: u64,
    },
    Pacing,
    /// L4.
    Unlimited,
}

/// The answer to a probe.
#[derive(Clone, Copy, Debug)]
pub(super) struct Echo {
    pub(super) from: NodeId,
    pub(super) number: u64,
    /// The probe's arrival on that member's clock.
    pub(super) arrival_us: u64,
}

/// The state of one node's link.
#[derive(Clone, Debug)]
pub(super) struct Link {
    election_timeout: Duration,
    phase: Phase,
    /// In bytes per second.
    rate: u64,
    /// The bytes that the application half has sent, and the total at which it waits.
    sent: u64,
    limit: u64,
    /// What has left the link according to the model, and according to the last echo.
    left: Mark,
    confirmed: Mark,
    /// The replies of the entries before this one have left the link.
    pub(super) confirmed_index: LogIndex,
    probes: [Probe; KEPT],
    /// The numbers of the newest probe, and of the newest one with an echo.
    newest: u64,
    answered: u64,
    /// Since when a probe has been waiting for an echo.
    unanswered_since: Option<Instant>,
    /// L3, for each member: its clock at the arrival of a probe that does not wait, minus this node's at the departure.
    offsets_us: [Option<i128>; NodeId::MAX_NODES as usize],
    /// When a probe last left without waiting.
    empty_at: Instant,
    /// The times of the last probe with an echo.
    queued: Duration,
    round_trip: Duration,
    /// The newest probes in a row that have waited.
    probes_delayed: u32,
    /// Until when the last long delay counts.
    full_until: Instant,
    /// Times that the link has become full. Total.
    pub(super) times_full: u64,
}

impl Link {
    /// The probes have the numbers after `number`.
    pub(super) fn new(election_timeout: Duration, number: u64, now: Instant) -> Self {
        let start = Mark { bytes: 0, at: now };
        Self {
            election_timeout,
            phase: Phase::Draining { limit: 2 * BURST },
            rate: rate_of(BURST, election_timeout / TARGETS_PER_TIMEOUT),
            sent: 0,
            limit: 2 * BURST,
            left: start,
            confirmed: start,
            confirmed_index: LogIndex::ZERO,
            probes: [Probe::default(); KEPT],
            newest: number,
            answered: number,
            unanswered_since: None,
            offsets_us: Default::default(),
            empty_at: now,
            queued: Duration::ZERO,
            round_trip: Duration::ZERO,
            probes_delayed: 0,
            full_until: Instant::ZERO,
            times_full: 0,
        }
    }

    /// The total of bytes up to which replies may be sent.
    #[inline]
    pub(super) fn limit(&self) -> u64 {
        self.limit
    }

    /// The total of bytes that the application half has sent.
    pub(super) fn sent(&self) -> u64 {
        self.sent
    }

    /// Whether replies have recently waited in the link.
    #[inline]
    pub(super) fn is_full(&self, now: Instant) -> bool {
        now < self.full_until
    }

    /// Whether two probes in a row have waited, and the model still has a queue. A single one may have met a pause.
    #[inline(always)]
    pub(super) fn has_standing_queue(&self, now: Instant) -> bool {
        self.probes_delayed >= 2
            && self.sent > self.left.bytes + bytes_in(self.rate, now.saturating_sub(self.left.at))
    }

    /// The delay that replies may add to the link's queue.
    pub(super) fn target(&self) -> Duration {
        self.election_timeout / TARGETS_PER_TIMEOUT
    }

    /// When [`Self::advance`] is due. That is only while replies wait.
    #[inline]
    pub(super) fn deadline(&self) -> Option<Instant> {
        (self.sent >= self.limit).then(|| self.left.at + self.target() / 4)
    }

    /// Records the total of bytes that the application half has sent.
    pub(super) fn set_sent(&mut self, now: Instant, bytes: u64) {
        assert!(bytes >= self.sent, "the total of reply bytes has decreased");
        self.drain_model(now);
        // Without replies there are no probes, so such a time is no silence.
        if now >= self.probes[place(self.newest)].sent.at + self.election_timeout {
            self.unanswered_since = None;
        }
        self.sent = bytes;
    }

    /// L4.
    pub(super) fn remove_limit(&mut self) {
        (self.phase, self.limit) = (Phase::Unlimited, u64::MAX);
    }

    /// Updates the limit. Returns the number of the probe that is due, and records it as sent.
    pub(super) fn advance(&mut self, now: Instant, applied: LogIndex) -> Option<u64> {
        if self.deadline().is_some_and(|at| at <= now) {
            self.note_full(now);
        }
        self.drain_model(now);
        let patience = (self.election_timeout * UNLIMITED_AFTER).max(4 * self.round_trip);
        if self.unanswered_since.is_some_and(|since| now >= since + patience) {
            self.remove_limit();
        }
        let room = BURST + bytes_in(self.rate, self.target());
        self.limit = match self.phase {
            Phase::Draining { limit } => limit,
            // Each change of the limit wakes the application half.
            Phase::Pacing if self.limit.saturating_sub(self.sent) > room / 2 => {
                self.limit.min(self.left.bytes + room)
            }
            Phase::Pacing => self.left.bytes + room,
            Phase::Unlimited => u64::MAX,
        };
        if !self.is_probe_due(now) {
            return None;
        }
        self.newest += 1;
        let (sent, is_alone) =
            (Mark { bytes: self.sent, at: now }, self.confirmed.bytes == self.sent);
        self.probes[place(self.newest)] = Probe { sent, applied, is_alone };
        self.unanswered_since.get_or_insert(now);
        Some(self.newest)
    }

    /// Handles an echo. Only the first one of a recent probe gives a delay (L5).
    pub(super) fn on_echo(&mut self, now: Instant, echo: Echo) {
        let Echo { from, number, arrival_us } = echo;
        if number < self.answered || number > self.newest || self.newest - number >= KEPT as u64 {
            return;
        }
        let probe = self.probes[place(number)];
        let offset_us = i128::from(arrival_us) - i128::from(micros(probe.sent.at));
        if number == self.answered {
            // This copy of the probe has waited as long as the first one.
            self.offsets_us[from.place()]
                .get_or_insert(offset_us - i128::from(micros(self.queued)));
            return;
        }
        self.round_trip = now.saturating_sub(probe.sent.at);
        (self.answered, self.confirmed_index) = (number, probe.applied);
        self.unanswered_since = (number < self.newest).then_some(now);
        let mut left = Mark { bytes: probe.sent.bytes, at: now };
        match self.phase {
            Phase::Pacing => {
                self.queued = self.delay(from, offset_us);
                left.at = probe.sent.at + self.queued;
                self.measure(left);
            }
            Phase::Draining { .. } if probe.is_alone => {
                self.phase = Phase::Pacing;
                self.offsets_us = Default::default();
                self.offsets_us[from.place()] = Some(offset_us);
                (self.queued, self.empty_at) = (Duration::ZERO, now);
            }
            Phase::Draining { .. } => {}
            Phase::Unlimited => self.phase = Phase::Draining { limit: self.sent },
        }
        (self.left, self.confirmed) = (left, left);
    }

    /// How long a probe has waited on its way to a member (L3).
    fn delay(&mut self, member: NodeId, offset_us: i128) -> Duration {
        let baseline = &mut self.offsets_us[member.place()];
        let delay_us = baseline.map_or(micros(self.queued).into(), |it| offset_us - it);
        // A delay outside these bounds shows that the baseline is wrong.
        let delay_us = delay_us.clamp(0, micros(self.round_trip).into());
        *baseline = Some(offset_us - delay_us);
        Duration::from_micros(u64::try_from(delay_us).expect("at most a round trip"))
    }

    /// Adjusts the rate to a probe that has left the link at this mark.
    fn measure(&mut self, left: Mark) {
        let (target, queued, left_at) = (self.target(), self.queued, left.at);
        let bytes = left.bytes - self.confirmed.bytes;
        let elapsed = left_at.saturating_sub(self.confirmed.at);
        let has_waited = queued >= target / 4;
        self.probes_delayed = if has_waited { self.probes_delayed.saturating_add(1) } else { 0 };
        let wanted = if queued > target {
            // Before the bytes that this probe has waited for, the link may have been idle.
            rate_of(bytes, elapsed.min(queued + 4 * target))
        } else {
            let measured = rate_of(bytes, elapsed);
            self.rate.max(if has_waited { measured } else { measured * 3 / 2 }) // L1
        };
        self.rate = wanted.min(2 * self.rate).clamp(RATE_MIN, RATE_MAX); // L2
        if queued >= target / 2 {
            self.note_full(left_at);
        }
        if !has_waited {
            self.empty_at = left_at;
        } else if left_at >= self.empty_at + self.election_timeout * REMEASURED_AFTER {
            self.phase = Phase::Draining { limit: self.sent };
        }
    }

    fn note_full(&mut self, now: Instant) {
        self.times_full += u64::from(!self.is_full(now));
        self.full_until = self.full_until.max(now + self.election_timeout);
    }

    fn is_probe_due(&self, now: Instant) -> bool {
        let last = self.probes[place(self.newest)].sent;
        let (has_bytes, waits) = (self.sent >= last.bytes + BURST, self.sent >= self.limit);
        let is_answered = self.unanswered_since.is_none();
        let interval = 2 * self.target();
        match self.phase {
            Phase::Draining { .. } if is_answered => self.sent >= BURST,
            Phase::Draining { .. } => now >= last.at + interval.max(2 * self.round_trip),
            Phase::Pacing => has_bytes && ((waits && is_answered) || now >= last.at + interval),
            Phase::Unlimited => has_bytes && now >= last.at + self.election_timeout,
        }
    }

    fn drain_model(&mut self, now: Instant) {
        let bytes = self.left.bytes + bytes_in(self.rate, now.saturating_sub(self.left.at));
        self.left = Mark { bytes: bytes.min(self.sent), at: now };
    }
}

fn rate_of(bytes: u64, time: Duration) -> u64 {
    let rate = u128::from(bytes) * 1_000_000_000 / time.as_nanos().max(1);
    u64::try_from(rate).unwrap_or(RATE_MAX).min(RATE_MAX)
}

/// Saturates far below an overflow of any total.
fn bytes_in(rate: u64, time: Duration) -> u64 {
    let bytes = u128::from(rate) * time.as_nanos() / 1_000_000_000;
    u32::try_from(bytes).unwrap_or(u32::MAX).into()
}

fn place(number: u64) -> usize {
    usize::try_from(number % KEPT as u64).expect("less than the number of kept probes")
}

#[cfg(test)]
mod tests;
