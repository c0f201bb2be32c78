//! Random numbers from a seed (splitmix64): the same seed gives the same run.

use core::time::Duration;

/// A generator.
#[derive(Clone, Debug)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Any number.
    pub(crate) fn next(&mut self) -> u64 {
        hovercraft_splitmix::next(&mut self.0)
    }

    /// Any number but 0.
    pub(crate) fn next_nonzero(&mut self) -> u64 {
        self.next().max(1)
    }

    /// Any time that is shorter than `limit`.
    pub(crate) fn below(&mut self, limit: Duration) -> Duration {
        limit / 1_024 * u32::try_from(self.next() % 1_024).unwrap_or(0)
    }

    /// At least `hint`, at most half as long again.
    pub(crate) fn at_least(&mut self, hint: Duration) -> Duration {
        let parts = u32::try_from(self.next() % 513).unwrap_or(0);
        hint.saturating_add(hint / 1_024 * parts)
    }

    /// Between three and five quarters of `around`, so that many clients do not act as one.
    pub(crate) fn jitter(&mut self, around: Duration) -> Duration {
        let parts = u32::try_from(self.next() % 513).unwrap_or(0);
        // Durations are slow to divide.
        if around.as_secs() == 0 {
            return Duration::from_nanos(
                u64::from(around.subsec_nanos()) * u64::from(768 + parts) / 1_024,
            );
        }
        around * (768 + parts) / 1_024
    }
}
