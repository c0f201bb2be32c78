//! Measures how a cluster came through the kill of all its nodes.

use std::fmt;
use std::time::Duration;

use evidence::history::{Operation, OperationKind, OperationOutcome};
use serde::Serialize;

/// The kill of all nodes, as the clients saw it. The field names are JSON keys.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Outage {
    /// The writes that were acknowledged before it. The history check finds any that is lost.
    writes_before: usize,
    /// The longest gap between acknowledged writes from then on. `None` if the load had no later one.
    gap_ms: Option<f64>,
    /// Whether all nodes are voters again, and have applied all committed entries.
    pub(super) recovered: bool,
}

impl Outage {
    /// Also returns the longest gap before the kill, in milliseconds. All nodes were dead at `killed`.
    pub(super) fn of(
        history: &[Operation],
        killed: Duration,
        recovered: bool,
    ) -> (Self, Option<f64>) {
        let writes = history.iter().filter(|operation| {
            operation.kind == OperationKind::Write
                && operation.outcome == OperationOutcome::Answered
        });
        let times = writes.filter_map(|write| write.completed_us).map(Duration::from_micros);
        Self::of_times(times.collect(), killed, recovered)
    }

    fn of_times(
        mut times: Vec<Duration>,
        killed: Duration,
        recovered: bool,
    ) -> (Self, Option<f64>) {
        times.sort_unstable();
        let writes_before = times.partition_point(|&time| time < killed);
        let gap_ms = longest_gap_ms(&times[writes_before.saturating_sub(1)..]);
        (Self { writes_before, gap_ms, recovered }, longest_gap_ms(&times[..writes_before]))
    }
}

fn longest_gap_ms(times: &[Duration]) -> Option<f64> {
    let gaps = times.array_windows().map(|&[earlier, later]| later.saturating_sub(earlier));
    gaps.max().map(|gap| gap.as_secs_f64() * 1e3)
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "all nodes killed after {} acknowledged writes: ", self.writes_before)?;
        match self.gap_ms {
            _ if !self.recovered => f.write_str("they did NOT recover, so the run fails"),
            Some(gap) => write!(f, "they recovered from disk, with a gap of {gap:.0} ms"),
            None => f.write_str("they recovered from disk after the load's last write"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outage(seconds: &[u64], recovered: bool) -> (Outage, Option<f64>) {
        let times = seconds.iter().copied().map(Duration::from_secs).collect();
        Outage::of_times(times, Duration::from_secs(10), recovered)
    }

    #[test]
    fn the_failover_and_the_outage_have_a_gap_each() {
        let (outage, failover_ms) = outage(&[6, 1, 3, 9, 8, 16, 17], true);
        assert_eq!(failover_ms, Some(3_000.0));
        assert_eq!(
            outage.to_string(),
            "all nodes killed after 5 acknowledged writes: they recovered from disk, with a gap of 7000 ms"
        );
    }

    #[test]
    fn nodes_that_stay_down_are_reported() {
        let (outage, _) = outage(&[1, 2], false);
        assert_eq!(outage.gap_ms, None);
        assert!(outage.to_string().ends_with("the run fails"), "{outage}");
    }
}
