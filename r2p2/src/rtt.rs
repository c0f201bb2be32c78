//! An estimator of the round-trip time, as in RFC 9002, section 5.
//!
//! Retries, admission and bulk transfers follow measured delays. Their code is in these files:
//!
//! | file | job |
//! |---|---|
//! | `r2p2/src/client/loss.rs` | retries after a gap or a probe timeout |
//! | `r2p2/src/client/congestion.rs` | the client's window under overload, and cancellations (HC20) |
//! | `r2p2/src/client/upload.rs` | the client's window for long requests (HC20g) |
//! | `r2p2/src/client/reply_window.rs`, `pause.rs` | the client's window and pause on a slow link (HC20d) |
//! | `r2p2/src/pacing/feedback.rs` | the sending rate of long messages |
//! | `hovercraft/src/replica/scheduler/link.rs` | paces a node's long replies (HC20e) |
//! | `hovercraft/src/replica/intake/overload.rs` | admission by queueing delay (HC20) |
//! | `hovercraft/src/replica/replication/tail_probe.rs` | the leader's tail-loss probe (HC21b) |
//! | `hovercraft/src/congestion.rs` | the window for snapshots and missing bodies (HC21a) |
//! | `hovercraft/src/replica/catch_up/throttle.rs` | slows writers while a node catches up (HC21c) |

use core::time::Duration;

/// The smoothed round-trip time and its variation.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Rtt {
    /// All in nanoseconds, and zero before the first sample.
    smoothed: u64,
    variation: u64,
    least: u64,
}

/// Longer samples count as this long, so that no sum overflows.
const SAMPLE_MAX: Duration = Duration::from_secs(60);

impl Rtt {
    /// Adds a sample. It must not come from a retransmitted packet, whose answer is ambiguous. A sample of zero is
    /// ignored.
    #[inline]
    pub fn sample(&mut self, rtt: Duration) {
        let rtt = rtt.min(SAMPLE_MAX);
        self.sample_ns(rtt.as_secs() * 1_000_000_000 + u64::from(rtt.subsec_nanos()));
    }

    /// [`Self::sample`] in nanoseconds.
    #[inline]
    pub fn sample_ns(&mut self, rtt: u64) {
        let rtt = rtt.min(SAMPLE_MAX.as_secs() * 1_000_000_000);
        if self.smoothed == 0 {
            *self = Self { smoothed: rtt, variation: rtt / 2, least: rtt };
        } else if rtt > 0 {
            self.variation = (3 * self.variation + self.smoothed.abs_diff(rtt)) / 4;
            self.smoothed = (7 * self.smoothed + rtt) / 8;
            self.least = self.least.min(rtt);
        }
    }

    /// Whether there was a sample.
    #[inline]
    #[must_use]
    pub fn is_known(&self) -> bool {
        self.smoothed > 0
    }

    /// The moving average.
    #[must_use]
    pub fn smoothed(&self) -> Duration {
        Duration::from_nanos(self.smoothed)
    }

    /// The lowest sample.
    #[must_use]
    pub fn least(&self) -> Duration {
        Duration::from_nanos(self.least)
    }

    /// When an answer is overdue: the average, plus four times the variation or `margin`, whichever is more.
    #[inline]
    #[must_use]
    pub fn timeout(&self, margin: Duration) -> Duration {
        Duration::from_nanos(self.timeout_ns(u64::try_from(margin.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// [`Self::timeout`] in nanoseconds.
    #[inline]
    #[must_use]
    pub fn timeout_ns(&self, margin: u64) -> u64 {
        self.smoothed.saturating_add((4 * self.variation).max(margin))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_follows_the_samples() {
        let (mut rtt, us) = (Rtt::default(), Duration::from_micros);
        rtt.sample(Duration::ZERO);
        assert!(!rtt.is_known());
        rtt.sample(us(800));
        assert_eq!(rtt.timeout(us(0)), us(2_400));
        rtt.sample(us(1_600));
        assert_eq!((rtt.smoothed(), rtt.timeout(us(0))), (us(900), us(2_900)));
        (0..200).for_each(|_| rtt.sample(us(100)));
        assert_eq!((rtt.least(), rtt.timeout(us(50))), (us(100), us(150)));
        rtt.sample(Duration::MAX);
        assert!(rtt.timeout(us(0)) < 2 * SAMPLE_MAX);
    }
}
