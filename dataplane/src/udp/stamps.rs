//! Converts the kernel's receive timestamps to lower bounds on arrival times.
//!
//! The timestamps use the wall clock, which may be set while a packet waits. The conversion to the monotonic clock
//! therefore uses the largest offset between both clocks since the queue was last seen empty. That was before any
//! queued packet arrived. So a change of the wall clock can make a packet seem older, but never younger.
//!
//! Invariants:
//! - W1. [`Stamps::moment`] is never later than the packet's arrival.
//! - W2. A packet without a timestamp gets the bound zero. It arrived before the kernel enabled timestamps.

use core::time::Duration;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::backend::Instant;
use crate::not_before::{BURST, Read};

/// The clock offset for one receive queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stamps {
    /// The largest lead of the wall clock over the monotonic clock since the queue was last seen empty.
    ahead: Duration,
    /// The times before a short burst. The burst counts as having emptied the queue once the next read shows no error
    /// (N2 in `not_before.rs`).
    short: Option<Times>,
}

/// Both clocks at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    own: Instant,
    wall: Duration,
}

impl Times {
    /// Reads the wall clock after `own`, so that the offset errs on the large side.
    pub(super) fn at(own: Instant) -> Self {
        Self { own, wall: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() }
    }

    fn ahead(self) -> Duration {
        self.wall.saturating_sub(self.own)
    }
}

impl Stamps {
    /// Starts with an unknown offset, because queued packets may have older timestamps. Timestamps give no bound until
    /// the queue is seen empty.
    pub(super) fn new() -> Self {
        Self { ahead: Duration::MAX, short: None }
    }

    /// Records a read that took place between `before` and `after`.
    pub(super) fn read(&mut self, read: Read, before: Times, after: Times) {
        let short = self.short.take().filter(|_| read != Read::Failed);
        self.ahead = short.map_or(self.ahead, Times::ahead);
        match read {
            Read::Empty => self.ahead = before.ahead(),
            Read::Packets(count) => {
                self.ahead = self.ahead.max(after.ahead());
                self.short = (count < BURST).then_some(before);
            }
            Read::Failed => {}
        }
    }

    /// A lower bound on the arrival time of a packet with this timestamp.
    pub(super) fn moment(&self, stamp: Option<Duration>) -> Instant {
        stamp.map_or(Instant::ZERO, |stamp| stamp.saturating_sub(self.ahead))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);
    const MS: Duration = Duration::from_millis(1);

    fn times(own: u32, wall: u32) -> Times {
        Times { own: own * S, wall: wall * S }
    }

    #[test]
    fn w1_a_wall_clock_that_is_set_makes_no_packet_younger() {
        let came = 11 * S + 400 * MS;
        for set in [1_007, 1_017] {
            let mut stamps = Stamps::new();
            stamps.read(Read::Packets(BURST), times(9, 1_009), times(9, 1_009));
            assert_eq!(stamps.moment(Some(1_000 * S)), Instant::ZERO, "it may wait since before");
            stamps.read(Read::Packets(1), times(10, 1_010), times(10, 1_010));
            stamps.read(Read::Packets(1), times(11, 1_011), times(11, 1_011));
            assert_eq!(stamps.moment(Some(1_010 * S + 400 * MS)), 10 * S + 400 * MS);
            // It came at 11.4 s, before or after the clock was set back or forward.
            stamps.read(Read::Packets(BURST), times(12, set), times(12, set));
            for stamp in [1_011 * S + 400 * MS, (set - 1) * S + 400 * MS] {
                assert!(stamps.moment(Some(stamp)) <= came, "{set} {stamp:?}");
            }
            stamps.read(Read::Empty, times(20, 1_025), times(20, 1_025));
            assert_eq!(stamps.moment(Some(1_026 * S)), 21 * S, "what was set is history");
        }
    }

    #[test]
    fn a_short_burst_that_an_error_ended_has_emptied_nothing() {
        let mut stamps = Stamps::new();
        stamps.read(Read::Packets(3), times(10, 1_010), times(10, 1_010));
        stamps.read(Read::Failed, times(11, 1_011), times(11, 1_011));
        stamps.read(Read::Packets(BURST), times(12, 1_012), times(12, 1_012));
        assert_eq!(stamps.moment(Some(1_011 * S)), Instant::ZERO);
    }

    #[test]
    fn w2_without_a_stamp_nothing_is_said() {
        let mut stamps = Stamps::new();
        stamps.read(Read::Empty, times(10, 1_010), times(10, 1_010));
        assert_eq!(stamps.moment(None), Instant::ZERO);
    }
}
