//! Statistical methods for latency samples. All functions are pure.
//!
//! Consecutive latencies are correlated, because requests wait in the same queue. Methods that assume independent
//! samples give intervals that are far too narrow. These methods split a run into batches by time, and estimate the
//! error from the variation between the batches.
#![allow(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "counts are far below 2^53, and ranks are checked before they are converted"
)]

/// The number of batches in a phase.
pub(crate) const BATCHES: usize = 20;

/// The 97.5 % quantile of Student's t distribution, for 1 to 19 degrees of freedom.
const STUDENT: [f64; BATCHES - 1] = [
    12.706, 4.303, 3.182, 2.776, 2.571, 2.447, 2.365, 2.306, 2.262, 2.228, 2.201, 2.179, 2.160,
    2.145, 2.131, 2.120, 2.110, 2.101, 2.093,
];

/// The 99.5 % quantile of the normal distribution, for a two-sided test at the 1 % level.
const NORMAL_995: f64 = 2.5758;

/// A trend counts as drift only if the two halves of a phase differ by more than this factor.
const DRIFT_MIN: f64 = 1.1;

/// The rank of a quantile among `count` sorted values, counted from 1.
pub(crate) fn rank(count: u64, quantile: f64) -> u64 {
    // The product can exceed a whole number by a rounding error.
    let exact = count as f64 * quantile * (1.0 - 4.0 * f64::EPSILON);
    (exact.ceil() as u64).max(1)
}

/// The size of a batch, and how many of its values exceed the quantile of the whole sample.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tail {
    pub(crate) above: u64,
    pub(crate) count: u64,
}

/// The ranks that bound the 95 % confidence interval of a quantile. A bound is `None` if the sample is too small for it.
pub(crate) fn interval_ranks(tails: &[Tail], quantile: f64) -> [Option<u64>; 2] {
    let batches = tails.iter().filter(|tail| tail.count > 0).count();
    if batches < 2 {
        return [None; 2];
    }
    let count = tails.iter().map(|tail| tail.count).sum::<u64>() as f64;
    let share = tails.iter().map(|tail| tail.above).sum::<u64>() as f64 / count;
    // The standard error of a ratio, because batches of equal duration differ in size.
    let squares: f64 =
        tails.iter().map(|tail| (tail.above as f64 - share * tail.count as f64).powi(2)).sum();
    let between_batches = (squares * batches as f64 / (batches - 1) as f64).sqrt() / count;
    let binomial = (quantile * (1.0 - quantile) / count).sqrt();
    let half = STUDENT[batches.min(BATCHES) - 2] * between_batches.max(binomial);
    [(count * (quantile - half)).floor(), (count * (quantile + half)).ceil()]
        .map(|rank| (1.0..=count).contains(&rank).then_some(rank as u64))
}

/// The number of independent samples from which a quantile's interval has an upper bound.
pub(crate) fn samples_needed(quantile: f64) -> u64 {
    (STUDENT[BATCHES - 2].powi(2) * quantile / (1.0 - quantile)).ceil() as u64
}

/// The result of a test for a trend.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trend {
    /// The median of the second half divided by that of the first.
    pub(crate) ratio: f64,
    /// Whether the trend is both significant and large.
    pub(crate) drifts: bool,
}

/// Applies the Mann-Kendall test to a series. Values may be infinite.
pub(crate) fn trend(series: &[f64; BATCHES]) -> Trend {
    let mut score = 0;
    for (index, earlier) in series.iter().enumerate() {
        score +=
            series[index + 1..].iter().map(|later| later.total_cmp(earlier) as i32).sum::<i32>();
    }
    let weight = |count: usize| (count * (count - 1) * (2 * count + 5)) as f64;
    let all = sorted(series);
    let ties: f64 = all.chunk_by(|a, b| a.total_cmp(b).is_eq()).map(|tie| weight(tie.len())).sum();
    let deviation = ((weight(BATCHES) - ties) / 18.0).sqrt();
    let is_significant = f64::from(score.abs()) > NORMAL_995 * deviation;

    let (first, second) = series.split_at(BATCHES / 2);
    let [first, second] = [first, second].map(median);
    let ratio = if first.total_cmp(&second).is_eq() { 1.0 } else { second / first };
    Trend { ratio, drifts: is_significant && !(1.0 / DRIFT_MIN..=DRIFT_MIN).contains(&ratio) }
}

/// The Kolmogorov distance between the values and the exponential distribution with mean 1.
pub(crate) fn distance_to_exponential(values: &[f64]) -> f64 {
    let count = values.len() as f64;
    let distance = |(below, value): (usize, &f64)| {
        let expected = 1.0 - (-value).exp();
        (expected - below as f64 / count).max((below + 1) as f64 / count - expected)
    };
    sorted(values).iter().enumerate().map(distance).fold(0.0, f64::max)
}

/// The variance of at least two counts divided by their mean. It is 1 for a Poisson process, and higher for bursts.
pub(crate) fn dispersion(counts: &[u32]) -> f64 {
    let windows = counts.len() as f64;
    let mean = counts.iter().copied().map(f64::from).sum::<f64>() / windows;
    let squares: f64 = counts.iter().map(|&count| (f64::from(count) - mean).powi(2)).sum();
    if mean > 0.0 { squares / (windows - 1.0) / mean } else { 0.0 }
}

fn sorted(values: &[f64]) -> Vec<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted
}

fn median(values: &[f64]) -> f64 {
    let sorted = sorted(values);
    f64::midpoint(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2])
}

#[cfg(test)]
mod tests;
