//! A window of less than one request: a pause after each long reply (design HC20d).
//!
//! Many clients can overflow a slow link's queue although each has only one request in flight. Their retries and
//! retransmission requests then fill the link with duplicates. Such a client therefore waits after a reply, before it
//! sends its next request. The pause grows by half of the queueing delay above a target, and shrinks likewise below it.
//! The waiting time thus moves from the link's queue into the clients, and the link stays busy.
//!
//! Invariants:
//! - P1. Only a *stall* raises the pause's ceiling: a reply's first packet was late, and its server needs more than a
//!   period for a missing one. A slow service or random loss alone causes no stall. Nor does a failover.
//! - P2. The ceiling shrinks with time, and faster while the pause is at it. The delay may have a cause that no pause
//!   removes, such as a longer path or senders that do not pause.
//! - P3. A pause takes at most half of a request's timeout. It delays a retry for at most `retry_max`.
//! - P4. A client with more than [`OPEN_MAX`] open requests only uses the window of `reply_window.rs`.
//! - P5. A client may never have seen an empty queue. So after a stall, its lowest delay counts as that of the idle
//!   path only when it is measured again. Until then the whole delay counts as queueing.

use core::net::SocketAddr;
use core::time::Duration;

use super::Client;
use crate::Instant;
use crate::table::Place;

/// Each reply takes this part off the pause, so that the pauses of all clients become equal.
const LEAK: u32 = 64;
/// P1: the ceiling, in multiples of the time that a request and its pause have taken.
const CEILING: u32 = 4;
/// P2: the ceiling loses this part of the time that passes, and this part of itself with each pause that reaches it.
const AGING: u32 = 128;
const CEILING_DECAY: u32 = 8;
/// P4.
const OPEN_MAX: usize = 4;
/// P5: two delays are equal if they differ by less than this part of the target.
const TOLERANCE: u32 = 32;
/// A delay below this part of the target shows an idle link.
const IDLE: u32 = 8;

/// The measurements of long replies, and the pause that follows from them.
#[derive(Clone, Debug, Default)]
pub(super) struct Pause {
    length: Duration,
    ceiling: Duration,
    /// When the last pause began, and when it ends.
    began: Instant,
    ends_at: Instant,
    /// The time from a request's last transmission to the first packet of the latest long reply.
    first_packet_after: Duration,
    /// The lowest such time, and whether it may include queueing (P5).
    least: Option<Duration>,
    doubts_least: bool,
    /// That time if it was measured twice, and otherwise zero.
    round_trip: Duration,
    /// The server that was asked for packets since the last one came.
    pub(super) asked: Option<SocketAddr>,
    /// The length of the latest stall since the last complete reply, or zero.
    stall: Duration,
    /// When a reply last found the link busy. The leak has doubled so many times since.
    busy_at: Instant,
    leak_doublings: u32,
}

impl Client {
    /// How long the packets of the latest long reply took. Zero for a fixed timer.
    pub(super) fn reply_delay(&self) -> Duration {
        self.pause.first_packet_after.max(self.pause.stall)
    }

    /// How long a missing packet may take. The queueing delay may double meanwhile.
    pub(super) fn packet_timeout(&self) -> Duration {
        (2 * self.reply_delay()).saturating_sub(self.pause.round_trip)
    }

    /// The length of the last pause, up to `retry_max` (P3). Zero if no long reply has come for a while.
    pub(super) fn recent_pause(&self) -> Duration {
        let (Pause { length, ends_at, .. }, most) = (&self.pause, self.config.retry_max);
        if self.now <= *ends_at + 2 * most { most.min(*length) } else { Duration::ZERO }
    }

    /// Measures a packet of a long reply.
    pub(super) fn on_reply_packet(&mut self, from: SocketAddr, place: Place) {
        let was_asked = self.pause.asked.take() == Some(from);
        let open = self.requests.get_mut(place);
        match open.heard_at.replace(self.now) {
            None if self.loss.is_adaptive() => {
                self.pause.first_packet_after = self.now.saturating_sub(open.sent_at);
                if open.tries == 1 {
                    self.pause.follow_least(self.target() / TOLERANCE);
                }
            }
            Some(before) if was_asked && self.loss.is_adaptive() => {
                let waited = self.now.saturating_sub(before);
                let Pause { first_packet_after, round_trip, .. } = self.pause;
                let was_late = first_packet_after > round_trip + self.target() / IDLE;
                if was_late && waited > self.period() {
                    (self.pause.stall, self.pause.doubts_least) = (waited, true);
                }
            }
            _ => {}
        }
    }

    /// Adjusts the pause to a long reply that is now complete, and starts it.
    pub(super) fn pause_after_reply(&mut self, place: Place) {
        let has_stalled = !core::mem::take(&mut self.pause.stall).is_zero();
        if !has_stalled && self.pause.ceiling.is_zero() {
            return;
        }
        let (now, target, timeout) = (self.now, self.target(), self.config.give_up_after);
        let (pause, open) = (&mut self.pause, self.requests.get(place));
        let is_over = !has_stalled && now > pause.busy_at + 2 * timeout;
        if is_over || self.requests.len() > OPEN_MAX {
            (pause.length, pause.ceiling) = (Duration::ZERO, Duration::ZERO);
            return;
        }
        // A request that left before the last pause does not show that pause's effect.
        if open.sent_at < pause.began {
            return;
        }
        // A retry that took just the idle path's round trip followed a random loss.
        let was_idle = !pause.round_trip.is_zero()
            && pause.first_packet_after.abs_diff(pause.round_trip) < target / TOLERANCE;
        let delay = if has_stalled || (open.tries > 1 && !was_idle) {
            now.saturating_sub(self.requests.submitted_at(open, timeout).max(pause.ends_at))
        } else {
            pause.first_packet_after
        };
        pause.ceiling = pause.ceiling.saturating_sub(now.saturating_sub(pause.began) / AGING); // P2
        if has_stalled {
            let ceiling = pause.ceiling.max((pause.length + delay) * CEILING); // P1
            pause.ceiling = ceiling.min(timeout / 2); // P3
        }
        pause.start(now, delay, target);
        if pause.ends_at > now {
            self.close_reply_window(self.pause.ends_at);
        }
    }

    /// The tolerated queueing delay. It is above that of a reply window, which would otherwise take the whole link.
    fn target(&self) -> Duration {
        self.config.retry_after * 5 / 4
    }
}

impl Pause {
    /// P5.
    fn follow_least(&mut self, tolerance: Duration) {
        let (delay, least) = (self.first_packet_after, self.least.unwrap_or(Duration::MAX));
        if delay.abs_diff(least) < tolerance {
            (self.doubts_least, self.round_trip) = (false, delay);
        } else if delay < least {
            self.round_trip = Duration::ZERO;
            self.doubts_least |= !self.ceiling.is_zero();
        }
        self.least = Some(least.min(delay));
    }

    /// Starts the pause after a reply that took `delay`.
    fn start(&mut self, now: Instant, delay: Duration, target: Duration) {
        let idle = self.least.filter(|_| !self.doubts_least).unwrap_or_default();
        let queued = delay.saturating_sub(idle);
        if queued < target / IDLE {
            // Three such replies end any pause, so a client soon uses what others have left.
            self.leak_doublings = (2 * self.leak_doublings + 1).min(LEAK.ilog2());
        } else {
            (self.busy_at, self.leak_doublings) = (now, 0);
        }
        let kept = self.length.saturating_sub(self.length / (LEAK >> self.leak_doublings));
        self.length = (kept + queued / 2).saturating_sub(target / 2);
        if self.length > self.ceiling {
            // P2. The target lets the ceiling reach zero.
            self.ceiling = self.ceiling.saturating_sub((self.ceiling + target) / CEILING_DECAY);
            self.length = self.ceiling;
        }
        (self.began, self.ends_at) = (now, now + self.length);
    }
}
