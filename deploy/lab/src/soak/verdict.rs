//! Derives the verdict of a soak test from its samples.
//!
//! A line is fitted to each metric over the last two thirds of each half. The metric grows if the slope exceeds
//! [`Bound::per_hour`] and the line rises by more than [`Bound::least`] over the fitted samples.
//!
//! Memory is rarely returned once it is allocated, so its line is the least-squares fit. Queue lengths and buffer
//! counts spike during a fault, so their line is the Theil-Sen estimate, which ignores outliers.
#![expect(clippy::cast_precision_loss, reason = "byte and sample counts are far below 2^53")]

use std::collections::BTreeMap;

use serde::Serialize;
use stdio::eprintln;

use super::report::{AtRest, Half, NodeHalf, Report, Trend};
use super::sample::{Metric, PerMetric, Phase, Sample};

/// The limits on the growth of one metric.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Bound {
    /// The largest slope that passes.
    per_hour: i64,
    /// A total rise of up to this much is noise, whatever its slope.
    least: i64,
}

const BOUNDS: PerMetric<Bound> = PerMetric {
    resident_bytes: Bound { per_hour: 16 << 20, least: 2 << 20 },
    body_bytes: Bound { per_hour: 8 << 20, least: 1 << 20 },
    unordered: Bound { per_hour: 600, least: 100 },
    receive_buffers: Bound { per_hour: 60, least: 32 },
    transmit_buffers: Bound { per_hour: 60, least: 32 },
};

/// The number of requests that fill the log and all tables of a node with `--small-tables`.
const WARM_UP_REQUESTS: u64 = 90_000;

/// How many more buffers of a pool may be in use after the load than before it.
const BUFFER_SLACK: u64 = 16;

/// A virtio queue returns transmitted buffers only when it needs their slots, so it may hold this many.
const VIRTIO_RING: u64 = 256;

/// The Theil-Sen estimate is quadratic in the number of points, so longer series are thinned to this many.
const THEIL_SEN_POINTS_MAX: usize = 2_000;

/// What the test was asked to do.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Parameters {
    pub(super) wire: &'static str,
    pub(super) nodes: u8,
    pub(super) minutes: u32,
    pub(super) rate: u32,
    pub(super) seed: u64,
}

impl Parameters {
    pub(super) const fn half_seconds(self) -> u32 {
        self.minutes * 30
    }

    /// The sampling interval. A short run is sampled more often, to have enough points for a slope.
    pub(super) const fn sample_seconds(self) -> u32 {
        if self.minutes < 5 { 2 } else { 10 }
    }

    /// The start of each half that is left out of the fit.
    const fn warm_up_seconds(self) -> u32 {
        self.half_seconds() / 3
    }
}

/// What happened during the test.
#[derive(Debug, Default)]
pub(super) struct Observations {
    pub(super) samples: Vec<Sample>,
    faults: BTreeMap<&'static str, u32>,
    failures: Vec<String>,
}

impl Observations {
    pub(super) fn count(&mut self, fault: &'static str) {
        *self.faults.entry(fault).or_default() += 1;
    }

    /// Records and prints a failure. The test continues.
    pub(super) fn fail(&mut self, failure: String) {
        eprintln!("FAILED: {failure}");
        self.failures.push(failure);
    }
}

pub(super) fn judge(parameters: Parameters, observed: Observations) -> Report {
    let Observations { samples, faults, failures: during_run } = observed;
    let halves = [Phase::AllAlive, Phase::OneDead].map(|phase| half(parameters, &samples, phase));
    let rest = at_rest(parameters, &samples);

    let mut failures: Vec<String> =
        halves.iter().flat_map(|half| failures_of(parameters, half)).collect();
    failures.extend(rest.iter().filter(|rest| rest.leaked).map(|rest| {
        format!("node {}: {} at rest: {}", rest.node, rest.metric.name(), rest.before_and_after())
    }));
    failures.extend(during_run);
    let passed = failures.is_empty();
    Report { parameters, faults, bounds: BOUNDS, halves, rest, failures, passed, samples }
}

fn failures_of(parameters: Parameters, half: &Half) -> Vec<String> {
    let phase = half.phase.name();
    let mut failures = Vec::new();
    for NodeHalf { node, applied, seconds, metrics, .. } in &half.nodes {
        for trend in metrics.iter().filter(|trend| trend.grows) {
            let (metric, slope) = (trend.metric.name(), trend.slope_per_hour);
            failures.push(format!("node {node}, {phase}: {metric} grows by {slope} per hour"));
        }
        // A node must apply at least a quarter of the offered load.
        if applied * 4 < u64::from(*seconds) * u64::from(parameters.rate) {
            failures.push(format!(
                "node {node}, {phase}: only {applied} requests applied in {seconds} s"
            ));
        }
    }
    // Every running node must answer at least 70 % of the samples.
    let needed = u64::from(parameters.half_seconds()) * 7 / 10;
    let covered = |node: &NodeHalf| node.samples as u64 * u64::from(parameters.sample_seconds());
    let running = parameters.nodes - u8::from(half.phase == Phase::OneDead);
    if half.nodes.iter().filter(|node| covered(node) >= needed).count() != usize::from(running) {
        let counts: BTreeMap<u8, usize> =
            half.nodes.iter().map(|node| (node.node, node.samples)).collect();
        failures.push(format!("{phase}: nodes answered too seldom, samples per node: {counts:?}"));
    }
    failures
}

fn half(parameters: Parameters, samples: &[Sample], phase: Phase) -> Half {
    let mut by_node: BTreeMap<u8, Vec<&Sample>> = BTreeMap::new();
    for sample in samples.iter().filter(|sample| sample.phase == phase) {
        by_node.entry(sample.node).or_default().push(sample);
    }
    let nodes = by_node.into_iter().map(|(node, samples)| {
        let (first, last) = (samples[0], samples[samples.len() - 1]);
        let trends =
            Metric::ALL.into_iter().filter_map(|metric| trend(parameters, &samples, metric));
        NodeHalf {
            node,
            samples: samples.len(),
            applied: last.applied.saturating_sub(first.applied),
            seconds: last.seconds - first.seconds,
            metrics: trends.collect(),
        }
    });
    Half { phase, nodes: nodes.collect() }
}

/// The trend of a metric in one node's samples of one half. Returns `None` if fewer than three samples can be fitted.
fn trend(parameters: Parameters, samples: &[&Sample], metric: Metric) -> Option<Trend> {
    let point = |sample: &&Sample| Some((sample.seconds, metric.of(&sample.values)?));
    let mut series: Vec<(u32, u64)> = samples.iter().filter_map(point).collect();
    let from = series.first()?.0 + parameters.warm_up_seconds();
    series.retain(|&(seconds, _)| seconds >= from);
    let [(first, _), _, .., (last, _)] = series[..] else { return None };

    let points: Vec<(f64, f64)> =
        series.iter().map(|&(seconds, value)| (f64::from(seconds), value as f64)).collect();
    let slope = if metric.is_memory() { least_squares(&points) } else { theil_sen(&points) };
    let (slope_per_hour, rise) = (round(slope * 3_600.0), round(slope * f64::from(last - first)));

    let warm_up = u64::from(parameters.warm_up_seconds()) * u64::from(parameters.rate);
    let judged = !metric.is_memory() || warm_up >= WARM_UP_REQUESTS;
    let bound = metric.of(&BOUNDS);
    let values = || series.iter().map(|&(_, value)| value);
    Some(Trend {
        metric,
        samples: series.len(),
        min: values().min()?,
        max: values().max()?,
        slope_per_hour,
        rise,
        judged,
        grows: judged && slope_per_hour > bound.per_hour && rise > bound.least,
    })
}

#[expect(clippy::cast_possible_truncation, reason = "slopes of byte counts fit in 63 bits")]
fn round(value: f64) -> i64 {
    value.round() as i64
}

fn least_squares(points: &[(f64, f64)]) -> f64 {
    let count = points.len() as f64;
    let mean_x = points.iter().map(|(x, _)| x).sum::<f64>() / count;
    let mean_y = points.iter().map(|(_, y)| y).sum::<f64>() / count;
    let variance: f64 = points.iter().map(|(x, _)| (x - mean_x).powi(2)).sum();
    let covariance: f64 = points.iter().map(|(x, y)| (x - mean_x) * (y - mean_y)).sum();
    if variance > 0.0 { covariance / variance } else { 0.0 }
}

/// The median of the slopes between all pairs of points, which are sorted by `x`.
fn theil_sen(points: &[(f64, f64)]) -> f64 {
    let step = points.len().div_ceil(THEIL_SEN_POINTS_MAX);
    let points: Vec<_> = points.iter().step_by(step).collect();
    let mut slopes = Vec::new();
    for (index, (x, y)) in points.iter().enumerate() {
        let earlier = points[..index].iter().filter(|(earlier_x, _)| earlier_x < x);
        slopes.extend(earlier.map(|(earlier_x, earlier_y)| (y - earlier_y) / (x - earlier_x)));
    }
    slopes.sort_by(f64::total_cmp);
    slopes.get(slopes.len() / 2).copied().unwrap_or(0.0)
}

/// Compares the requests and buffers that each node holds after the load with those that it held before.
fn at_rest(parameters: Parameters, samples: &[Sample]) -> Vec<AtRest> {
    let in_phase = |phase| samples.iter().filter(move |sample| sample.phase == phase);
    let ring = if parameters.wire == "vhost" { VIRTIO_RING } else { 0 };
    let mut rest = Vec::new();
    for last in in_phase(Phase::RestAfter) {
        let first = in_phase(Phase::RestBefore).find(|first| first.node == last.node);
        for (metric, slack, free) in [
            (Metric::Unordered, 0, None),
            (Metric::ReceiveBuffers, BUFFER_SLACK, last.free.receive_buffers),
            (Metric::TransmitBuffers, BUFFER_SLACK + ring, last.free.transmit_buffers),
        ] {
            let Some(after) = metric.of(&last.values) else { continue };
            let before = first.and_then(|first| metric.of(&first.values));
            let capacity = free.map(|free| after + free);
            let leaked = after > before.unwrap_or(0) + slack;
            rest.push(AtRest { node: last.node, metric, before, after, capacity, leaked });
        }
    }
    rest
}

#[cfg(test)]
mod tests;
