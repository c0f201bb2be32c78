//! Self-checks that show whether a measurement can be trusted.

use serde::{Deserialize, Serialize};

use crate::arrivals::Gaps;
use crate::batches::{Batch, Sends};
use crate::histogram::Latencies;
use crate::percentiles::Estimate;
use crate::report::span;
use crate::statistics::{BATCHES, dispersion, distance_to_exponential, samples_needed, trend};

/// The generator is late if its own delay exceeds this share of the latency that is reported.
pub(crate) const LATE_SHARE: f64 = 0.2;

/// The arrival check needs this many windows.
const WINDOWS_MIN: usize = 20;

/// By how much the dispersion of the sends may differ from the schedule's, in addition to the sampling error.
const DISPERSION_TOLERANCE: f64 = 0.3;

/// The result of one check.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Check {
    pub(crate) name: String,
    /// `None` if there was too little data.
    pub(crate) passed: Option<bool>,
    /// What was measured, and the remedy after a failure.
    pub(crate) detail: String,
}

/// The name of the check of the generator's lateness.
pub(crate) const GENERATOR: &str = "generator";

impl Check {
    fn new(name: &str, passed: bool, measured: &str, remedy: &str) -> Self {
        let detail = if passed { measured.to_owned() } else { format!("{measured}. {remedy}") };
        Self { name: name.to_owned(), passed: Some(passed), detail }
    }

    fn undecided(name: &str) -> Self {
        Self { name: name.to_owned(), passed: None, detail: "too few requests".to_owned() }
    }

    pub(crate) fn verdict(&self) -> &'static str {
        match self.passed {
            Some(true) => "passed",
            Some(false) => "failed",
            None => "undecided",
        }
    }
}

/// Compares the generator's lateness with `reference_us`, the latency or limit at the same percentile.
pub(crate) fn generator(lateness: &Latencies, percentile: f64, reference_us: f64) -> Check {
    let Some(late_us) = lateness.percentile_us(percentile) else {
        return Check::undecided(GENERATOR);
    };
    let [late, reference] = [late_us, reference_us].map(Some).map(span);
    let measured = format!("its p{percentile} lateness is {late}, compared with {reference}");
    let remedy = "Give lancet its own cores with --idle spin, or add --threads";
    Check::new(GENERATOR, late_us <= LATE_SHARE * reference_us, &measured, remedy)
}

/// Compares the actual sends with the requested arrival process.
///
/// Only bursts fail this check. A sender's minimum gap raises the Kolmogorov distance, but hardly affects a queue.
pub(crate) fn arrivals(sends: &Sends, gaps: Gaps) -> Check {
    const NAME: &str = "arrivals";
    if sends.counts.len() < WINDOWS_MIN {
        return Check::undecided(NAME);
    }
    let (expected, distance) = match gaps {
        Gaps::Exponential => {
            let distance = distance_to_exponential(&sends.gaps);
            (1.0, format!(", and the Kolmogorov distance of their gaps is {distance:.3}"))
        }
        Gaps::Fixed => (0.0, String::new()),
    };
    #[allow(clippy::cast_precision_loss, reason = "a few thousand windows")]
    let sampling_error = 3.0 * expected * (2.0 / sends.counts.len() as f64).sqrt();
    let found = dispersion(&sends.counts);
    let passed = (found - expected).abs() <= DISPERSION_TOLERANCE + sampling_error;
    let measured =
        format!("the sends have a dispersion of {found:.2}, ideally {expected}{distance}");
    let remedy = "The generator sent in bursts. Give it its own cores with --idle spin";
    Check::new(NAME, passed, &measured, remedy)
}

/// Looks for a trend in the p90 of one phase's batches.
pub(crate) fn stationarity(batches: &[Batch]) -> Check {
    const NAME: &str = "stationarity";
    let series: Vec<f64> = batches.iter().filter_map(|batch| batch.quantile(0.9)).collect();
    let Ok(series) = <[f64; BATCHES]>::try_from(series) else { return Check::undecided(NAME) };
    let trend = trend(&series);
    let measured = if trend.ratio.is_normal() {
        format!("p90 in the second half is {:.2} times that in the first", trend.ratio)
    } else {
        "p90 is unanswered in one half only".to_owned()
    };
    let remedy = "The service is overloaded or still warming up. Lower the rate, or run longer";
    Check::new(NAME, !trend.drifts, &measured, remedy)
}

/// Checks that the percentile's confidence interval has an upper bound.
pub(crate) fn samples(estimate: &Estimate, batches: &[&Batch]) -> Check {
    const NAME: &str = "samples";
    let sizes = || batches.iter().map(|batch| batch.latencies.len());
    // An interrupted run may end within its first batch.
    if sizes().filter(|&size| size > 0).count() < 2 {
        return Check::undecided(NAME);
    }
    let requests: u64 = sizes().sum();
    let (percentile, needed) = (estimate.percentile, samples_needed(estimate.percentile / 100.0));
    if estimate.high.is_some() {
        let measured = format!("{requests} requests give p{percentile} an upper bound");
        return Check::new(NAME, true, &measured, "");
    }
    let measured = if requests < needed {
        format!("an upper bound for p{percentile} needs {needed} requests, not {requests}")
    } else {
        format!("p{percentile} has no upper bound, because the slow requests came in a few bursts")
    };
    Check::new(NAME, false, &measured, "Run longer")
}
