//! The result of a soak test, as JSON and as a table. The JSON keys are released.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::sample::{Metric, PerMetric, Phase, Sample};
use super::verdict::{Bound, Parameters};

#[derive(Debug, Serialize)]
pub(super) struct Report {
    #[serde(flatten)]
    pub(super) parameters: Parameters,
    /// How often each fault was injected.
    pub(super) faults: BTreeMap<&'static str, u32>,
    pub(super) bounds: PerMetric<Bound>,
    #[serde(rename = "eras")]
    pub(super) halves: [Half; 2],
    pub(super) rest: Vec<AtRest>,
    pub(super) failures: Vec<String>,
    pub(super) passed: bool,
    pub(super) samples: Vec<Sample>,
}

/// One half of the test.
#[derive(Debug, Serialize)]
pub(super) struct Half {
    #[serde(rename = "era")]
    pub(super) phase: Phase,
    pub(super) nodes: Vec<NodeHalf>,
}

/// One node in one half.
#[derive(Debug, Serialize)]
pub(super) struct NodeHalf {
    pub(super) node: u8,
    pub(super) samples: usize,
    /// Entries applied between the node's first and last sample.
    pub(super) applied: u64,
    /// The time between these two samples.
    pub(super) seconds: u32,
    pub(super) metrics: Vec<Trend>,
}

/// The line fitted to one metric of one node in one half.
#[derive(Debug, Serialize)]
pub(super) struct Trend {
    pub(super) metric: Metric,
    pub(super) samples: usize,
    pub(super) min: u64,
    pub(super) max: u64,
    pub(super) slope_per_hour: i64,
    /// How far the line rises from the first fitted sample to the last.
    pub(super) rise: i64,
    /// False for memory in a run that is too short to fill all tables.
    pub(super) judged: bool,
    pub(super) grows: bool,
}

/// One metric of an idle node, before and after the load.
#[derive(Debug, Serialize)]
pub(super) struct AtRest {
    pub(super) node: u8,
    pub(super) metric: Metric,
    pub(super) before: Option<u64>,
    pub(super) after: u64,
    /// The size of the buffer pool.
    #[serde(rename = "of")]
    pub(super) capacity: Option<u64>,
    #[serde(rename = "left")]
    pub(super) leaked: bool,
}

impl AtRest {
    pub(super) fn before_and_after(&self) -> String {
        let before = self.before.map_or_else(|| "unknown".to_owned(), |value| value.to_string());
        format!("{before} before the load, {} after it", self.after)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: Vec<String> =
            self.faults.iter().map(|(fault, count)| format!("{fault} {count}")).collect();
        writeln!(f, "faults: {}\n", faults.join(", "))?;

        let nodes = || {
            let halves = self.halves.iter();
            halves.flat_map(|half| half.nodes.iter().map(|node| (half.phase.name(), node)))
        };
        writeln!(
            f,
            "half       node  what              samples          min          max   slope per hour"
        )?;
        for (phase, NodeHalf { node, metrics, .. }) in nodes() {
            for Trend { metric, samples, min, max, slope_per_hour, judged, grows, .. } in metrics {
                let remark = match (grows, judged) {
                    (true, _) => "  GROWS",
                    (false, true) => "",
                    (false, false) => "  not judged: the run is too short to fill all tables",
                };
                let metric = metric.name();
                writeln!(
                    f,
                    "{phase:<10} {node:<5} {metric:<17} {samples:>7} {min:>12} {max:>12} {slope_per_hour:>16}{remark}"
                )?;
            }
        }
        writeln!(f)?;
        for (phase, NodeHalf { node, applied, seconds, .. }) in nodes() {
            writeln!(f, "{phase:<10} {node:<5} {applied} requests applied in {seconds} s")?;
        }
        writeln!(f)?;
        for rest in &self.rest {
            let pool = rest.capacity.map(|size| format!(", of {size}")).unwrap_or_default();
            let (node, metric) = (rest.node, rest.metric.name());
            writeln!(f, "at rest: node {node}, {metric}: {}{pool}", rest.before_and_after())?;
        }
        writeln!(f, "\n{}", if self.passed { "PASSED: nothing grows" } else { "FAILED:" })?;
        self.failures.iter().try_for_each(|failure| writeln!(f, "  {failure}"))
    }
}
