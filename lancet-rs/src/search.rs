//! Chooses the rates and durations of a sweep, a search, or a run with `--precision`.
//!
//! This module does no I/O. It calls a function that measures one step.

use core::str::FromStr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::cli::{RATE_MAX, parse_rate};
use crate::point::{Kind, Point, main_percentile};
use crate::slo::Slo;

/// The first rate of a search, in requests per second.
pub(crate) const FIRST_RATE: f64 = 1_000.0;

/// A search tries no lower rate.
const RATE_MIN: f64 = 50.0;

/// The factor between the rates of a search until it has both a passing and a failing one.
const GROWTH: f64 = 4.0;

/// Maximum number of rates in a sweep.
const STEPS_MAX: u32 = 1_000;

/// An interval counts as precise only if the slow requests are spread over this many of the 20 batches.
const BATCHES_IN_TAIL_MIN: usize = 15;

/// The rates `FROM:TO:STEP`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sweep(Vec<f64>);

/// When a step is good enough.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Goal {
    /// A step runs until its verdict is significant.
    pub(crate) slo: Option<Slo>,
    /// A step runs until the relative error of its main percentile is at most this.
    pub(crate) precision: Option<f64>,
    /// A step that misses the SLO with a late generator is discarded, and repeated once.
    pub(crate) discards_late: bool,
    pub(crate) duration: Duration,
    pub(crate) duration_max: Duration,
}

/// Runs steps, and collects all their results.
pub(crate) struct Steps<F> {
    goal: Goal,
    /// Measures a rate (`None` in a closed loop) for a duration. Returns `None` after an interruption.
    measure: F,
    pub(crate) points: Vec<Point>,
}

/// The rates between which the SLO stops being met.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
#[allow(clippy::struct_field_names, reason = "JSON keys carry their unit")]
pub(crate) struct Bracket {
    pub(crate) highest_met_rps: Option<f64>,
    /// The lowest rate above that one which violated the SLO.
    pub(crate) lowest_violated_rps: Option<f64>,
    /// The lowest rate between those two that the generator could not send in time.
    pub(crate) generator_limit_rps: Option<f64>,
}

impl Sweep {
    pub(crate) fn first(&self) -> f64 {
        self.0[0]
    }
}

impl FromStr for Sweep {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let numbers = text.split(':').map(parse_rate).collect::<Result<Vec<_>, _>>()?;
        let [from, to, step] = numbers[..] else {
            return Err("write FROM:TO:STEP, as in 10k:100k:10k".to_owned());
        };
        if !numbers.iter().all(|&rate| rate > 0.0 && rate <= RATE_MAX) {
            return Err(format!("each number must be above 0 and at most {RATE_MAX:e}"));
        }
        if from > to {
            return Err("FROM must not be above TO".to_owned());
        }
        // The tolerance keeps TO despite rounding errors.
        let rates = (0..=STEPS_MAX).map(|index| from + f64::from(index) * step);
        let rates: Vec<f64> = rates.take_while(|&rate| rate <= to + step * 1e-9).collect();
        if rates.len() > STEPS_MAX as usize {
            return Err(format!("a sweep has at most {STEPS_MAX} rates: raise STEP"));
        }
        Ok(Self(rates))
    }
}

impl Goal {
    /// Whether the point has the requested precision.
    pub(crate) fn is_precise(&self, point: &Point) -> bool {
        let Some(precision) = self.precision else { return true };
        point.estimate(main_percentile(self.slo)).is_some_and(|estimate| {
            estimate.batches_in_tail >= BATCHES_IN_TAIL_MIN
                && estimate.relative_error().is_some_and(|error| error <= precision)
        })
    }

    fn needs_more_time(&self, point: &Point) -> bool {
        let low = point.estimate(main_percentile(self.slo)).and_then(|estimate| estimate.low);
        // No duration gives a value to a percentile that is certainly unanswered.
        let is_hopeless = low.is_some_and(|low| low.unanswered);
        let is_undecided = point.slo.is_some_and(|verdict| !verdict.significant);
        !is_hopeless && (is_undecided || !self.is_precise(point))
    }
}

impl<F, E> Steps<F>
where
    F: FnMut(Option<f64>, Duration) -> Result<Option<Point>, E>,
{
    pub(crate) fn new(goal: Goal, measure: F) -> Self {
        Self { goal, measure, points: Vec::new() }
    }

    /// Measures one rate, and doubles the duration until the goal is reached. Returns `false` after an interruption.
    pub(crate) fn settle(&mut self, rate: Option<f64>) -> Result<bool, E> {
        let (mut duration, mut was_late) = (self.goal.duration, false);
        loop {
            let Some(mut point) = (self.measure)(rate, duration)? else { return Ok(false) };
            // Latency includes lateness, so a late generator cannot cause a false pass.
            let is_late = point.is_generator_late() && !point.slo.is_some_and(|slo| slo.met);
            let is_final = if self.goal.discards_late && is_late {
                point.kind = Kind::Late;
                core::mem::replace(&mut was_late, true)
            } else if self.goal.needs_more_time(&point) && duration * 2 <= self.goal.duration_max {
                (point.kind, duration, was_late) = (Kind::Superseded, duration * 2, false);
                false
            } else {
                true
            };
            self.points.push(point);
            if is_final {
                return Ok(true);
            }
        }
    }

    pub(crate) fn sweep(&mut self, sweep: &Sweep) -> Result<(), E> {
        for &rate in &sweep.0 {
            if !self.settle(Some(rate))? {
                break;
            }
        }
        Ok(())
    }

    /// Bisects until the rates that meet and miss the SLO differ by at most the fraction `width`.
    pub(crate) fn search(&mut self, width: f64) -> Result<(), E> {
        let mut next = Some(FIRST_RATE);
        while next.is_some() && self.settle(next)? {
            next = Bracket::of(&self.points).next_rate(width);
        }
        Ok(())
    }
}

impl Bracket {
    pub(crate) fn of(points: &[Point]) -> Self {
        let rates = |kind: Kind, met: Option<bool>| {
            let matches = move |point: &&Point| {
                point.kind == kind && (met.is_none() || point.slo.map(|slo| slo.met) == met)
            };
            points.iter().filter(matches).filter_map(|point| point.rate_rps)
        };
        let met = rates(Kind::Step, Some(true)).reduce(f64::max);
        let is_above = |rate: &f64| met.is_none_or(|met| *rate > met);
        let violated = rates(Kind::Step, Some(false)).filter(is_above).reduce(f64::min);
        let is_below = |rate: &f64| violated.is_none_or(|violated| *rate < violated);
        let late = rates(Kind::Late, None).filter(is_below).filter(is_above).reduce(f64::min);
        Self { highest_met_rps: met, lowest_violated_rps: violated, generator_limit_rps: late }
    }

    fn next_rate(&self, width: f64) -> Option<f64> {
        let low = self.highest_met_rps;
        match (low, self.generator_limit_rps.or(self.lowest_violated_rps)) {
            (Some(low), Some(high)) => {
                let middle = (low * high).sqrt().round();
                (high > low * (1.0 + width) && low < middle && middle < high).then_some(middle)
            }
            (Some(low), None) => Some(low * GROWTH).filter(|&rate| rate <= RATE_MAX),
            (None, Some(high)) => Some((high / GROWTH).round()).filter(|&rate| rate >= RATE_MIN),
            (None, None) => None,
        }
    }
}

#[cfg(test)]
mod tests;
