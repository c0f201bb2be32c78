//! Chooses an index that no member has passed yet, and that the log reaches soon.
//!
//! The index is never further ahead than the log has just grown. Extrapolating a short sample would turn one write to a
//! nearly idle cluster into an index that the log does not reach.

use core::time::Duration;

use crate::admin_client::AdminError;

/// A log that does not grow for this long counts as idle.
const IDLE: Duration = Duration::from_millis(20);

/// How far the index is in the future. That doubles each time that a member has already passed it.
const LEAD: Duration = Duration::from_millis(200);

/// Half of the time for which a member waits for the index.
const LEAD_MAX: Duration = Duration::from_millis(1_500);

/// The leader's commit index at one time.
pub(super) struct Sample {
    pub(super) commit: u64,
    pub(super) time: Duration,
}

/// `sample_after` waits for the given time before it samples.
pub(super) fn choose(
    times_late: u32,
    sample_after: &mut dyn FnMut(Duration) -> Result<Sample, AdminError>,
) -> Result<u64, AdminError> {
    let first = sample_after(Duration::ZERO)?;
    if times_late == 0 && sample_after(IDLE)?.commit == first.commit {
        return Ok(first.commit);
    }
    let last = sample_after((LEAD * (1 << times_late)).min(LEAD_MAX))?;
    let growth = last.commit.saturating_sub(first.commit);
    // A pause of this process lengthens the measurement.
    let measured = last.time.saturating_sub(first.time).max(LEAD_MAX);
    let ahead = u128::from(growth) * LEAD_MAX.as_micros() / measured.as_micros();
    Ok(last.commit.saturating_add(u64::try_from(ahead).unwrap_or(growth)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many entries the index is ahead of a log. Each query takes `delay_ms`.
    fn ahead(times_late: u32, delay_ms: u64, commit_at_ms: fn(u64) -> u64) -> u64 {
        let (mut time, mut commit) = (Duration::ZERO, 0);
        let index = choose(times_late, &mut |wait| {
            time += wait + Duration::from_millis(delay_ms);
            commit = commit_at_ms(time.as_millis().try_into().unwrap());
            Ok(Sample { commit, time })
        });
        index.unwrap() - commit
    }

    #[test]
    fn a_single_write_is_not_extrapolated() {
        for times_late in 0..super::super::TRIES {
            assert_eq!(ahead(times_late, 0, |_| 100), 0);
            assert_eq!(ahead(times_late, 0, |ms| 100 + u64::from(ms > 10)), 1);
        }
    }

    #[test]
    fn a_steady_log_reaches_the_index_while_the_members_wait() {
        assert_eq!(
            [0, 1, 2, 3, 5].map(|late| ahead(late, 0, |ms| ms)),
            [220, 400, 800, 1_500, 1_500]
        );
        assert_eq!(ahead(0, 2_000, |ms| ms), 1_500);
    }
}
