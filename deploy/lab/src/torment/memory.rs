//! Whether the memory of nodes grows: a look at each in a calm that is always the same, and a line through the looks.
//!
//! What a node holds depends on the values in its log and store, and on what was done to it just before: megabytes, where growth is
//! a tenth of one. So torments that judge it ([`JUDGED`]) make a calm now and then, and look at its end. No two lives begin alike:
//! the line has one slope for all, and a height of its own for each life. How far the looks are from it says how far the slope may
//! be wrong: that, and no fixed time, decides whether a torment was long enough for a verdict. Half an hour is the least, for until
//! then tables fill.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::process::Identity;

/// From this length on growth can be judged: somebody lives through the second half with full tables.
pub const JUDGED: Duration = Duration::from_secs(30 * 60);

/// Growth above this is a finding, in percent an hour.
pub const MOST: f64 = 1.0;

/// Looks beyond those that the heights and the slope take, for an error that means something.
const FREE_MIN: usize = 10;

/// A life that has touched what it ever will: tables are full ([`super::LOG`]) after five minutes, and buffers have been as long as they
/// get after a quarter of an hour.
const WARM: Duration = Duration::from_secs(15 * 60);

/// A look at a node's memory.
#[derive(Clone, Copy, Debug)]
pub struct Resident {
    life: Identity,
    /// Since the torment began.
    second: f64,
    bytes: f64,
}

impl Resident {
    /// As it is now; none when the node has just ended.
    #[must_use]
    pub fn of(life: Identity, at: Duration) -> Option<Self> {
        #[expect(clippy::cast_precision_loss, reason = "a resident set is far below 2^53 bytes")]
        let bytes = life.resident_bytes()? as f64;
        Some(Self { life, second: at.as_secs_f64(), bytes })
    }

    /// What it holds, in 10⁶ bytes.
    #[must_use]
    pub fn megabytes(&self) -> f64 {
        self.bytes / 1e6
    }
}

/// How fast memory grows, in percent of the mean an hour.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Growth {
    /// By the line.
    pub slope: f64,
    /// Standard error of that; none when there are too few looks to tell.
    pub error: Option<f64>,
}

impl Growth {
    /// Whether it is more than [`MOST`] whatever the noise: two standard errors above.
    #[must_use]
    pub fn grows_clearly(&self) -> bool {
        self.error.is_some_and(|error| self.slope - 2.0 * error > MOST)
    }

    /// Whether a slope of [`MOST`] would stand out of the noise: it is two standard errors at least.
    #[must_use]
    pub fn is_clear(&self) -> bool {
        self.error.is_some_and(|error| 2.0 * error <= MOST)
    }
}

/// Whether the oldest lives are spared at this moment of a torment of this length: they are to be warm when the second half begins.
#[must_use]
pub fn spares(now: Duration, length: Duration) -> bool {
    length >= JUDGED && now + WARM >= length / 2
}

/// Growth over the second half of a torment; none without enough looks at lives that are old enough for their tables to be full.
#[must_use]
pub fn growth(looks: &[Resident], length: Duration) -> Option<Growth> {
    let mut begins: BTreeMap<Identity, f64> = BTreeMap::new();
    for look in looks {
        begins.entry(look.life).or_insert(look.second);
    }
    let (half, warm) = (length.as_secs_f64() / 2.0, WARM.as_secs_f64());
    let is_old = |look: &&Resident| look.second >= half && look.second >= begins[&look.life] + warm;
    let looks: Vec<&Resident> = looks.iter().filter(is_old).collect();
    let line = line(&looks)?;
    let mean = mean(&looks, |look| look.bytes);
    let percent = |per_second: f64| per_second * 3_600.0 / mean * 100.0;
    Some(Growth { slope: percent(line.slope), error: line.error.map(percent) })
}

/// In bytes per second: the line of least squares with one slope for all lives and a height of each one's own.
fn line(looks: &[&Resident]) -> Option<Growth> {
    let mut lives: BTreeMap<Identity, Vec<&Resident>> = BTreeMap::new();
    for look in looks {
        lives.entry(look.life).or_default().push(look);
    }
    // Each look as seen from the middle of its life.
    let mut centred = Vec::with_capacity(looks.len());
    for looks in lives.values() {
        let (second, bytes) = (mean(looks, |look| look.second), mean(looks, |look| look.bytes));
        centred.extend(looks.iter().map(|look| (look.second - second, look.bytes - bytes)));
    }
    let variance: f64 = centred.iter().map(|(second, _)| second * second).sum();
    let covariance: f64 = centred.iter().map(|(second, bytes)| second * bytes).sum();
    if variance == 0.0 {
        return None;
    }
    let slope = covariance / variance;
    let rest: f64 = centred.iter().map(|(second, bytes)| (bytes - slope * second).powi(2)).sum();
    let free = looks.len().saturating_sub(lives.len() + 1);
    #[expect(clippy::cast_precision_loss, reason = "a count of looks")]
    let error = (free >= FREE_MIN).then(|| (rest / free as f64 / variance).sqrt());
    Some(Growth { slope, error })
}

fn mean(looks: &[&Resident], of: impl Fn(&Resident) -> f64) -> f64 {
    #[expect(clippy::cast_precision_loss, reason = "a count of looks")]
    let count = looks.len() as f64;
    looks.iter().map(|look| of(look)).sum::<f64>() / count
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// A look every 100 seconds; `bytes` by the life's age.
    fn looks(start: u64, seconds: core::ops::Range<u32>, bytes: fn(f64) -> f64) -> Vec<Resident> {
        let life = Identity { pid: 1, start };
        let from = f64::from(seconds.start);
        let look = |second: u32| {
            let second = f64::from(second);
            Resident { life, second, bytes: bytes(second - from) }
        };
        seconds.step_by(100).map(look).collect()
    }

    #[test]
    fn memory_that_grows_is_seen_whatever_lives_began_with() {
        // 2 MB an hour, of 100 and 130 MB.
        let mut all = looks(1, 0..3_600, |age| 1e8 + age * 2e6 / 3_600.0);
        all.extend(looks(2, 0..3_600, |age| 1.3e8 + age * 2e6 / 3_600.0));
        let found = growth(&all, HOUR).unwrap();
        assert!((found.slope - 100.0 * 2.0 / 116.5).abs() < 0.01, "{found:?}");
        assert!(found.is_clear() && found.error.unwrap() < 1e-6, "{found:?}");
    }

    #[test]
    fn noise_is_told_from_growth() {
        // Up and down by 5 % from look to look: half an hour says nothing of 1 % an hour.
        let noisy = |age: f64| 1e8 * (1.0 + 0.05 * (age / 100.0 * 2.4).floor().sin());
        let found = growth(&looks(1, 0..3_600, noisy), HOUR).unwrap();
        assert!(!found.is_clear() && found.error.unwrap() > 1.0, "{found:?}");
        assert!(found.slope.abs() < 3.0 * found.error.unwrap(), "{found:?}");
    }

    #[test]
    fn lives_that_begin_low_and_tables_that_fill_are_no_growth() {
        let fills = |age: f64| 1e8 + age.min(350.0) * 1e5;
        let mut all = looks(1, 0..2_400, fills);
        all.extend(looks(2, 2_400..3_600, fills));
        let found = growth(&all, HOUR).unwrap();
        assert!(found.slope.abs() < 1e-6, "{found:?}");
        assert_eq!(growth(&looks(1, 3_400..3_600, fills), HOUR), None);
    }

    #[test]
    fn the_oldest_life_is_spared_where_memory_is_judged_only() {
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        assert!(!spares(minutes(14), HOUR) && spares(minutes(15), HOUR) && spares(HOUR, HOUR));
        assert!(!spares(minutes(3), minutes(3)));
    }
}
