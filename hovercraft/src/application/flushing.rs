//! When the application half flushes its replies within a turn.
//!
//! A reply should leave before the next execution, whose length is unknown. But a flush is a system call on kernel UDP,
//! and replies that leave together can share a datagram. So flushes are rationed by a token bucket. Execution time fills
//! it, and each flush takes a *period* from it.
//!
//! The bucket saves up to 16 flushes. Under a heavy load of quick requests, a reply can still wait for one period and
//! for one unexpectedly slow execution. The replies of a batch leave together.
//!
//! Invariants:
//! - F1. The period is eight times the measured cost of a flush, within 2 and 50 µs.
//! - F2. No execution begins while a reply has waited for a period, as far as the driver has read the clock.
//! - F3. Slow executions and idle time leave tokens. A reply then waits for no execution at all.

use r2p2::Instant;

use crate::spans::nanoseconds;

const PERIOD_MIN_NS: u64 = 2_000;
const PERIOD_MAX_NS: u64 = 50_000;

/// Flushes may add one part in so many to the execution time.
const COSTS_PER_PERIOD: u64 = 8;

/// The capacity of the bucket, in periods.
const PERIODS_MAX: u64 = 16;

/// The time between two turns counts one part in so many, because the thread may have run the network half.
const IDLE_PARTS: u64 = 16;

/// The flush policy of a driver of [`Application`](super::Application). The node and the simulator share it.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct Flushing {
    has_replies: bool,
    tokens_ns: u64,
    period_ns: u64,
    /// The last time that was passed in.
    now_ns: u64,
}

impl Default for Flushing {
    fn default() -> Self {
        Self { has_replies: false, tokens_ns: 0, period_ns: PERIOD_MIN_NS, now_ns: 0 }
    }
}

impl Flushing {
    /// A turn begins to execute commands.
    #[inline]
    pub fn begin_turn(&mut self, now: Instant) {
        let idle_ns = self.advance(now);
        self.earn(idle_ns / IDLE_PARTS);
    }

    /// A packet was queued.
    #[inline]
    pub fn queued(&mut self) {
        self.has_replies = true;
    }

    /// Commands were executed until now.
    #[inline]
    pub fn executed(&mut self, now: Instant) {
        let busy_ns = self.advance(now);
        self.earn(busy_ns);
    }

    /// Whether to flush before the next command.
    #[inline]
    #[must_use]
    pub fn is_due(&self) -> bool {
        self.has_replies && self.tokens_ns >= self.period_ns
    }

    /// The flush that was due has lasted from [`Self::executed`] until now.
    pub fn flushed(&mut self, now: Instant) {
        self.pay();
        // The period falls at once and rises in steps, because a thread can be preempted during a flush.
        let period_ns = self.advance(now).saturating_mul(COSTS_PER_PERIOD).min(2 * self.period_ns);
        self.period_ns = period_ns.clamp(PERIOD_MIN_NS, PERIOD_MAX_NS);
    }

    /// The turn has ended with a flush, which was not timed.
    #[inline]
    pub fn end_turn(&mut self) {
        if self.has_replies {
            self.pay();
            // A period that is longer than every turn would never be measured again.
            self.period_ns = (self.period_ns - self.period_ns / 1_024).max(PERIOD_MIN_NS);
        }
    }

    #[inline]
    fn advance(&mut self, now: Instant) -> u64 {
        let before_ns = core::mem::replace(&mut self.now_ns, nanoseconds(now));
        self.now_ns.saturating_sub(before_ns)
    }

    #[inline]
    fn earn(&mut self, ns: u64) {
        self.tokens_ns = self.tokens_ns.saturating_add(ns).min(PERIODS_MAX * self.period_ns);
    }

    #[inline]
    fn pay(&mut self) {
        (self.has_replies, self.tokens_ns) = (false, self.tokens_ns.saturating_sub(self.period_ns));
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;

    /// Runs turns of these executions, each with a reply. Returns the flushes within the last turn, and the longest time
    /// that one of its replies has waited.
    fn turns(
        flushing: &mut Flushing,
        count: u32,
        executions_ns: &[u64],
        flush_ns: u64,
    ) -> (u32, u64) {
        let (mut now_ns, mut last) = (flushing.now_ns, (0, 0));
        for _ in 0..count {
            let mut oldest_ns = None;
            last = (0, 0);
            flushing.begin_turn(Duration::from_nanos(now_ns));
            for ns in executions_ns {
                if flushing.is_due() {
                    now_ns += flush_ns;
                    flushing.flushed(Duration::from_nanos(now_ns));
                    (oldest_ns, last.0) = (None, last.0 + 1);
                }
                now_ns += ns;
                last.1 = last.1.max(now_ns - *oldest_ns.get_or_insert(now_ns));
                flushing.queued();
                flushing.executed(Duration::from_nanos(now_ns));
            }
            flushing.end_turn();
        }
        last
    }

    #[test]
    fn f1_f2_the_wait_follows_the_cost_of_a_flush() {
        let flushing = &mut Flushing::default();
        assert_eq!(turns(flushing, 9, &[1_000; 32], 20), (15, 1_000));
        assert_eq!(turns(flushing, 9, &[1_000; 32], 1_000), (3, 7_000));
        assert_eq!(turns(flushing, 9, &[1_000; 32], 5_000), (0, 31_000));
        assert_eq!(turns(flushing, 500, &[1_000; 32], 20), (15, 1_000), "it is measured again");
        assert_eq!(turns(flushing, 9, &[50; 32], 20), (0, 1_550));
    }

    #[test]
    fn f3_no_reply_waits_after_slow_executions_or_an_idle_time() {
        let bimodal = [300, 300, 300, 10_000, 300, 10_000];
        assert_eq!(turns(&mut Flushing::default(), 3, &bimodal, 20), (5, 0));
        let flushing = &mut Flushing::default();
        flushing.begin_turn(Duration::from_millis(1));
        assert_eq!(turns(flushing, 1, &[300, 20_000_000], 20), (1, 0));
    }
}
