//! Detects memory growth in a chaos test, by linear regression over samples of resident memory.
//!
//! A node's memory use varies by megabytes with its stored values and with recent faults. The growth to detect is a
//! tenth of a megabyte. A test that is long enough ([`JUDGED`]) therefore samples only at the end of identical calm
//! phases.
//!
//! Each node incarnation starts at a different level, so the fit has one common slope and one intercept per
//! incarnation. The slope's standard error decides whether the test was long enough for a verdict. The minimum is half
//! an hour, because tables are still filling before that.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::process::Identity;

/// The shortest test in which growth is judged. Some node then runs through the second half with full tables.
pub const JUDGED: Duration = Duration::from_secs(30 * 60);

/// The largest growth that passes, in percent per hour.
pub const MOST: f64 = 1.0;

/// The degrees of freedom that a meaningful standard error needs.
const FREE_MIN: usize = 10;

/// The warm-up time of a node. Its tables are full after 5 minutes ([`super::LOG`]), and its buffers have reached their
/// final size after 15.
const WARM: Duration = Duration::from_secs(15 * 60);

/// A sample of a node's resident memory.
#[derive(Clone, Copy, Debug)]
pub struct Resident {
    incarnation: Identity,
    /// The time since the test began.
    second: f64,
    bytes: f64,
}

impl Resident {
    /// Takes a sample. Returns `None` if the node has just exited.
    #[must_use]
    pub fn of(incarnation: Identity, at: Duration) -> Option<Self> {
        #[expect(clippy::cast_precision_loss, reason = "a resident set is far below 2^53 bytes")]
        let bytes = incarnation.resident_bytes()? as f64;
        Some(Self { incarnation, second: at.as_secs_f64(), bytes })
    }

    /// The resident memory in 10⁶ bytes.
    #[must_use]
    pub fn megabytes(&self) -> f64 {
        self.bytes / 1e6
    }
}

/// The rate of memory growth, in percent of the mean per hour.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Growth {
    /// The fitted slope.
    pub slope: f64,
    /// The slope's standard error, or `None` with too few samples.
    pub error: Option<f64>,
}

impl Growth {
    /// Whether the slope exceeds [`MOST`] by more than two standard errors.
    #[must_use]
    pub fn grows_clearly(&self) -> bool {
        self.error.is_some_and(|error| self.slope - 2.0 * error > MOST)
    }

    /// Whether the noise is low enough to detect a slope of [`MOST`], which must be at least two standard errors.
    #[must_use]
    pub fn is_clear(&self) -> bool {
        self.error.is_some_and(|error| 2.0 * error <= MOST)
    }
}

/// Whether the oldest nodes are spared at this time. They must be warmed up when the second half begins.
#[must_use]
pub fn spares(now: Duration, length: Duration) -> bool {
    length >= JUDGED && now + WARM >= length / 2
}

/// The growth over the second half of a test, or `None` without enough samples of warmed-up nodes.
#[must_use]
pub fn growth(samples: &[Resident], length: Duration) -> Option<Growth> {
    let mut begins: BTreeMap<Identity, f64> = BTreeMap::new();
    for sample in samples {
        begins.entry(sample.incarnation).or_insert(sample.second);
    }
    let (half, warm) = (length.as_secs_f64() / 2.0, WARM.as_secs_f64());
    let is_old = |sample: &&Resident| {
        sample.second >= half && sample.second >= begins[&sample.incarnation] + warm
    };
    let samples: Vec<&Resident> = samples.iter().filter(is_old).collect();
    let line = line(&samples)?;
    let mean = mean(&samples, |sample| sample.bytes);
    let percent = |per_second: f64| per_second * 3_600.0 / mean * 100.0;
    Some(Growth { slope: percent(line.slope), error: line.error.map(percent) })
}

/// The least-squares fit in bytes per second, with a common slope and one intercept per incarnation.
fn line(samples: &[&Resident]) -> Option<Growth> {
    let mut incarnations: BTreeMap<Identity, Vec<&Resident>> = BTreeMap::new();
    for sample in samples {
        incarnations.entry(sample.incarnation).or_default().push(sample);
    }
    // Centre each sample on the mean of its incarnation.
    let mut centred = Vec::with_capacity(samples.len());
    for samples in incarnations.values() {
        let (second, bytes) =
            (mean(samples, |sample| sample.second), mean(samples, |sample| sample.bytes));
        centred.extend(samples.iter().map(|sample| (sample.second - second, sample.bytes - bytes)));
    }
    let variance: f64 = centred.iter().map(|(second, _)| second * second).sum();
    let covariance: f64 = centred.iter().map(|(second, bytes)| second * bytes).sum();
    if variance == 0.0 {
        return None;
    }
    let slope = covariance / variance;
    let rest: f64 = centred.iter().map(|(second, bytes)| (bytes - slope * second).powi(2)).sum();
    let free = samples.len().saturating_sub(incarnations.len() + 1);
    #[expect(clippy::cast_precision_loss, reason = "a count of looks")]
    let error = (free >= FREE_MIN).then(|| (rest / free as f64 / variance).sqrt());
    Some(Growth { slope, error })
}

fn mean(samples: &[&Resident], of: impl Fn(&Resident) -> f64) -> f64 {
    #[expect(clippy::cast_precision_loss, reason = "a count of looks")]
    let count = samples.len() as f64;
    samples.iter().map(|sample| of(sample)).sum::<f64>() / count
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// One sample every 100 seconds. `bytes` maps the node's age to its memory.
    fn samples(start: u64, seconds: core::ops::Range<u32>, bytes: fn(f64) -> f64) -> Vec<Resident> {
        let incarnation = Identity { pid: 1, start };
        let from = f64::from(seconds.start);
        let sample = |second: u32| {
            let second = f64::from(second);
            Resident { incarnation, second, bytes: bytes(second - from) }
        };
        seconds.step_by(100).map(sample).collect()
    }

    #[test]
    fn memory_that_grows_is_seen_whatever_lives_began_with() {
        // 2 MB an hour, of 100 and 130 MB.
        let mut all = samples(1, 0..3_600, |age| 1e8 + age * 2e6 / 3_600.0);
        all.extend(samples(2, 0..3_600, |age| 1.3e8 + age * 2e6 / 3_600.0));
        let found = growth(&all, HOUR).unwrap();
        assert!((found.slope - 100.0 * 2.0 / 116.5).abs() < 0.01, "{found:?}");
        assert!(found.is_clear() && found.error.unwrap() < 1e-6, "{found:?}");
    }

    #[test]
    fn noise_is_told_from_growth() {
        // With 5 % of noise per sample, half an hour cannot show a growth of 1 % per hour.
        let noisy = |age: f64| 1e8 * (1.0 + 0.05 * (age / 100.0 * 2.4).floor().sin());
        let found = growth(&samples(1, 0..3_600, noisy), HOUR).unwrap();
        assert!(!found.is_clear() && found.error.unwrap() > 1.0, "{found:?}");
        assert!(found.slope.abs() < 3.0 * found.error.unwrap(), "{found:?}");
    }

    #[test]
    fn lives_that_begin_low_and_tables_that_fill_are_no_growth() {
        let fills = |age: f64| 1e8 + age.min(350.0) * 1e5;
        let mut all = samples(1, 0..2_400, fills);
        all.extend(samples(2, 2_400..3_600, fills));
        let found = growth(&all, HOUR).unwrap();
        assert!(found.slope.abs() < 1e-6, "{found:?}");
        assert_eq!(growth(&samples(1, 3_400..3_600, fills), HOUR), None);
    }

    #[test]
    fn the_oldest_life_is_spared_where_memory_is_judged_only() {
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        assert!(!spares(minutes(14), HOUR) && spares(minutes(15), HOUR) && spares(HOUR, HOUR));
        assert!(!spares(minutes(3), minutes(3)));
    }
}
