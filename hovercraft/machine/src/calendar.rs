//! The replicated date (design HC23e). It advances with log time, and the voters' clocks correct it.
//!
//! Invariants:
//! - D1. The date never decreases. If it is ahead of the clocks, it stands still until they have caught up.
//! - D2. A correction moves the date only as far as a majority of the clocks requires.

use r2p2::service::events::Clocks;

/// All values are microseconds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Calendar {
    /// The log time of the last correction.
    pub(crate) log_time_us: u64,
    /// The corrected date at that time.
    pub(crate) date_us: u64,
    /// The date before that correction (D1).
    pub(crate) floor_us: u64,
}

impl Calendar {
    /// A date that is too early can be corrected later, so the first one is the earliest.
    pub(crate) fn new(log_time_us: u64, clocks: Clocks) -> Self {
        Self { log_time_us, date_us: clocks.earliest_us, floor_us: 0 }
    }

    /// D2.
    pub(crate) fn corrected(self, log_time_us: u64, clocks: Clocks) -> Self {
        let date_us = self.running(log_time_us).min(clocks.latest_us).max(clocks.earliest_us);
        Self { log_time_us, date_us, floor_us: self.date_at(log_time_us) }
    }

    fn running(self, log_time_us: u64) -> u64 {
        self.date_us.saturating_add(log_time_us.saturating_sub(self.log_time_us))
    }

    pub(crate) fn date_at(self, log_time_us: u64) -> u64 {
        self.running(log_time_us).max(self.floor_us)
    }

    /// The first log time from the last correction on at which the date is at least `date_us`.
    pub(crate) fn log_time_of(self, date_us: u64) -> u64 {
        let wait_us =
            if date_us <= self.floor_us { 0 } else { date_us.saturating_sub(self.date_us) };
        self.log_time_us.saturating_add(wait_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn d1_a_date_that_is_ahead_waits_for_the_clocks() {
        let calendar = Calendar::new(0, Clocks::at(1_000)).corrected(100, Clocks::at(1_050));
        assert_eq!(
            [100, 149, 150, 151].map(|at| calendar.date_at(at)),
            [1_100, 1_100, 1_100, 1_101]
        );
        assert_eq!([1_000, 1_100, 1_101].map(|date| calendar.log_time_of(date)), [100, 100, 151]);
    }

    #[test]
    fn d2_only_a_majority_moves_the_date() {
        let calendar = Calendar::new(0, Clocks::at(1_000));
        let date_after = |earliest_us, latest_us| {
            calendar.corrected(100, Clocks { earliest_us, latest_us }).date_at(200)
        };
        assert_eq!(date_after(1_100, 9_999), 1_200, "one clock is ahead");
        assert_eq!(date_after(0, 1_100), 1_200, "one clock is behind");
        assert_eq!(date_after(5_000, 9_999), 5_100, "the cluster was down");
    }
}
