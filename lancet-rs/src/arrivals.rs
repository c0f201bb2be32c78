//! The open-loop schedule, which does not depend on replies.
//!
//! Each thread iterates its own [`Arrivals`]: times in nanoseconds since the start, drawn only from a seeded stream. A
//! late sender therefore cannot reduce the load, and latency from the scheduled time includes the wait for the sender.
//! The original Lancet measures from the actual send (wire.md 5).
//!
//! Invariants:
//! - A1. Times never decrease, and all are before the end of the run.
//! - A2. The same rate, seed and thread give the same times, regardless of sends and replies.
//! - A3. The threads' schedules add up to the run's rate. Merged exponential gaps stay exponential. Fixed schedules
//!   interleave evenly, because thread `k` of `n` starts `k` overall gaps late.

use core::ops::Range;
use core::time::Duration;

use clap::ValueEnum;
use rand_distr::{Distribution as _, Exp1};

use crate::random::{Purpose, Stream, stream};

/// The distribution of inter-arrival times.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum Gaps {
    /// Exponential gaps: a Poisson process, as from many independent users.
    Exponential,
    /// Equal gaps.
    Fixed,
}

/// The whole run's schedule, before it is divided among threads.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// Distribution of the gaps.
    pub gaps: Gaps,
    /// Requests per second over all threads. Must be positive.
    pub rate: f64,
    /// How long requests are scheduled.
    pub duration: Duration,
    /// Seed of the run.
    pub seed: u64,
    /// Threads that share the rate; at least 1.
    pub threads: u32,
}

/// One thread's part of the schedule, as times in nanoseconds since the start.
#[derive(Clone, Debug)]
pub struct Arrivals {
    gaps: Gaps,
    /// Mean gap of this thread, in nanoseconds.
    gap_ns: f64,
    /// The last time drawn, in nanoseconds. The fraction prevents rounding errors from accumulating.
    at_ns: f64,
    end_ns: f64,
    random: Stream,
    /// Times drawn in advance. A batch keeps the generator's state in registers.
    drawn: [u64; AHEAD],
    /// The indexes in `drawn` that are not consumed yet.
    left: Range<usize>,
}

const AHEAD: usize = 64;

impl Schedule {
    /// The part of the schedule for `thread`, counted from 0.
    ///
    /// # Panics
    ///
    /// If the schedule has no threads or no rate, or `thread` is out of range.
    #[must_use]
    pub fn of_thread(&self, thread: u32) -> Arrivals {
        assert!(self.rate > 0.0 && self.rate.is_finite(), "a schedule has a rate");
        assert!(thread < self.threads, "a schedule is divided among its threads");
        let whole_gap_ns = 1e9 / self.rate;
        let gap_ns = whole_gap_ns * f64::from(self.threads);
        // The first fixed moment is the start plus the thread's offset, so one gap is taken off in advance.
        let at_ns = match self.gaps {
            Gaps::Exponential => 0.0,
            Gaps::Fixed => whole_gap_ns * f64::from(thread) - gap_ns,
        };
        let end_ns = self.duration.as_secs_f64() * 1e9;
        let random = stream(self.seed, thread, Purpose::Arrivals);
        Arrivals { gaps: self.gaps, gap_ns, at_ns, end_ns, random, drawn: [0; AHEAD], left: 0..0 }
    }
}

impl Arrivals {
    #[inline(never)]
    fn draw(&mut self) {
        let mut gaps = [1.0; AHEAD];
        if self.gaps == Gaps::Exponential {
            gaps.fill_with(|| Exp1.sample(&mut self.random));
        }
        let (mut at_ns, mut count) = (self.at_ns, 0);
        for (moment, gap) in self.drawn.iter_mut().zip(gaps) {
            at_ns += gap * self.gap_ns;
            *moment = nanoseconds(at_ns);
            // Half a nanosecond absorbs the rounding error in a sum of equal gaps.
            count += usize::from(at_ns + 0.5 < self.end_ns);
        }
        (self.at_ns, self.left) = (at_ns, 0..count);
    }
}

impl Iterator for Arrivals {
    type Item = u64;

    #[inline]
    fn next(&mut self) -> Option<u64> {
        if self.left.is_empty() && self.at_ns + 0.5 < self.end_ns {
            self.draw();
        }
        self.left.next().map(|place| self.drawn[place])
    }
}

/// Rounds to whole nanoseconds.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates, and schedules are far below 2^63 ns"
)]
fn nanoseconds(at_ns: f64) -> u64 {
    (at_ns + 0.5) as i64 as u64
}

#[cfg(test)]
mod tests;
