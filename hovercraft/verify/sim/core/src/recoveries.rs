//! The share of the runs that recover slowly under lasting faults (design HC27).

use core::fmt;

use crate::coverage::Coverage;

/// The results of the liveness check in a batch of runs.
#[derive(Clone, Copy, Debug)]
pub struct Recoveries {
    /// The runs with the present client. Clients of earlier releases must be served, but may take longer.
    runs: u64,
    /// The runs in which some client needed over three election timeouts.
    slow: u64,
}

impl Recoveries {
    /// Counts them from a batch's coverage.
    #[must_use]
    pub fn of(coverage: &Coverage) -> Self {
        let runs = coverage.of("lasting_recoveries_timed");
        Self { runs, slow: runs - coverage.of("lasting_served_in_3_timeouts") }
    }

    /// Whether the share of slow runs is above `percent`, by more than three standard deviations.
    #[must_use]
    pub fn exceed(self, percent: u8) -> bool {
        let expected = (self.runs * u64::from(percent)).div_ceil(100);
        self.slow > expected + (9 * expected).isqrt()
    }
}

impl fmt::Display for Recoveries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { runs, slow } = self;
        write!(f, "{slow} of {runs} runs with lasting faults needed over three election timeouts")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_larger_sample_has_a_smaller_margin() {
        let exceed = |runs, slow| Recoveries { runs, slow }.exceed(4);
        assert_eq!([exceed(100, 10), exceed(100, 11)], [false, true]);
        assert_eq!([exceed(10_000, 460), exceed(10_000, 461)], [false, true]);
    }
}
