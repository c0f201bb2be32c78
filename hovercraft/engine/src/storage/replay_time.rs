//! Estimates the time of the next replay, for a service that measures its steps. Members and observers share it.

use core::time::Duration;

/// A snapshot is due when the steps since the last one have taken this long, so that a replay takes no longer. Writing
/// snapshots for that reason takes at most one part in [`WORK_SHARE`] of the time.
const WORK_MAX: Duration = Duration::from_secs(10);
const WORK_SHARE: u32 = 10;

/// The last snapshot that this process has written.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LastSnapshot {
    /// The service's total work when it was taken.
    pub(crate) work: Duration,
    /// How long it took to write.
    pub(crate) took: Duration,
}

impl LastSnapshot {
    /// The time of a replay, given the service's total work so far.
    pub(crate) fn replay_time(self, work: Duration) -> Duration {
        work.saturating_sub(self.work)
    }

    pub(crate) fn has_long_replay(self, work: Duration) -> bool {
        self.replay_time(work) >= WORK_MAX.max(self.took * WORK_SHARE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_asks_for_a_snapshot_unless_snapshots_would_take_much_of_the_time() {
        let is_due = |saved_s, took_s, work_s| {
            let [work, took, total] = [saved_s, took_s, work_s].map(Duration::from_secs);
            LastSnapshot { work, took }.has_long_replay(total)
        };
        assert_eq!([is_due(0, 0, 9), is_due(0, 0, 10)], [false, true]);
        assert_eq!([is_due(50, 1, 59), is_due(50, 1, 60)], [false, true]);
        assert_eq!([is_due(50, 20, 249), is_due(50, 20, 250)], [false, true]);
    }
}
