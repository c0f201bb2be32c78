//! Measures the share of a run's appends that went through the aggregator.
//!
//! A leader whose aggregator fails replicates directly, so no other check of a run notices a switch that does nothing.

use std::collections::BTreeMap;

use crate::admin::Status;
use crate::cluster::{self, View};

/// The counters of one node since it started.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    /// Appends sent to the aggregator, whether it relayed them or not.
    aggregated: u64,
    /// Appends with entries sent directly, one for each follower.
    direct: u64,
    /// How often an aggregator began to work.
    used: u64,
}

/// Adds up the counters of all nodes, across their restarts.
#[derive(Debug)]
pub(super) struct Aggregation {
    followers: u64,
    running: BTreeMap<u8, Counts>,
    ended: Vec<Counts>,
}

impl Aggregation {
    /// `None` if the cluster cannot use an aggregator.
    pub(super) fn of(plan: &cluster::Plan) -> Option<Self> {
        let followers = u64::from(plan.node_count()).saturating_sub(1);
        (plan.aggregated && followers > 0).then(|| Self::new(followers))
    }

    fn new(followers: u64) -> Self {
        Self { followers, running: BTreeMap::new(), ended: Vec::new() }
    }

    /// Reads the counters. Call it before a node is killed, and at the end.
    pub(super) fn sample(&mut self, view: &View) {
        let statuses = view.awake().into_iter().filter_map(|node| view.status(node).ok());
        statuses.for_each(|status| self.note(&status));
    }

    fn note(&mut self, status: &Status) {
        let count = |name| status.more.get("counters")?.get("replica")?.get(name)?.as_u64();
        let [aggregated, direct, used] = ["appends_aggregated", "appends_sent", "aggregator_used"]
            .map(|name| count(name).unwrap_or(0));
        self.running.insert(status.id, Counts { aggregated, direct, used });
    }

    /// Notes that the counters of these nodes start at 0 again.
    pub(super) fn restarted(&mut self, nodes: &[u8]) {
        self.ended.extend(nodes.iter().filter_map(|node| self.running.remove(node)));
    }

    /// The share, from 0 to 1, of the appends to followers that the leaders left to a working aggregator.
    pub(super) fn share(&self) -> f64 {
        let all = || self.running.values().chain(&self.ended);
        let aggregated: u64 = all().filter(|one| one.used > 0).map(|one| one.aggregated).sum();
        let direct: u64 = all().map(|one| one.direct).sum();
        let relayed = aggregated * self.followers;
        relayed as f64 / (relayed + direct).max(1) as f64
    }
}

/// The line of the report.
pub(super) fn sentence(share: f64) -> String {
    if share > 0.0 {
        return format!("aggregated: {:.1} % of the appends", share * 100.0);
    }
    "aggregated: NONE of the appends, so the run fails. The switch does not work: see its log and the leader's".to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn status(id: u8, aggregated: u64, direct: u64, used: u64) -> Status {
        let replica = json!({"appends_aggregated": aggregated, "appends_sent": direct, "aggregator_used": used});
        let status = json!({"id": id, "role": "leader", "term": 1, "commit": 0, "applied": 0, "last": 0,
            "unordered": 0, "counters": {"replica": replica}});
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn the_counts_of_a_killed_leader_are_kept() {
        let mut aggregation = Aggregation::new(2);
        aggregation.note(&status(1, 10, 0, 1));
        aggregation.note(&status(1, 30, 4, 1));
        aggregation.restarted(&[1]);
        aggregation.note(&status(1, 0, 0, 0));
        aggregation.note(&status(2, 0, 16, 0));
        assert_eq!(sentence(aggregation.share()), "aggregated: 75.0 % of the appends");
    }

    #[test]
    fn appends_that_the_aggregator_never_answered_do_not_count() {
        let mut aggregation = Aggregation::new(2);
        aggregation.note(&status(1, 50, 100, 0));
        assert!(sentence(aggregation.share()).contains("NONE"));
    }
}
