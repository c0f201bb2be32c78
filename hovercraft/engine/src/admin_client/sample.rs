//! Samples of the members, and the rates and latencies between two samples. `top` and the admin page show them.

use core::time::Duration;
use std::net::SocketAddr;
use std::time::Instant;

use hovercraft_config::Group;
use serde::Serialize;

use super::survey::survey;
use super::{AdminError, ask_each, get};
use crate::report::NodeStatus;

/// The column headings of `top`.
pub const HEADINGS: [&str; 12] = [
    "node",
    "role",
    "term",
    "commit",
    "applied",
    "lag",
    "applied/s",
    "answers/s",
    "queue",
    "unordered",
    "p50",
    "p99",
];

/// A cumulative histogram: each upper bound in seconds, with its count.
pub(crate) type Buckets = Vec<(f64, u64)>;

/// All members at one moment.
#[derive(Debug)]
#[non_exhaustive]
pub struct Sample {
    pub at: Instant,
    pub nodes: Vec<NodeSample>,
}

/// One member at one moment.
#[derive(Debug)]
#[non_exhaustive]
pub struct NodeSample {
    pub id: u8,
    pub status: Option<NodeStatus>,
    /// The latency from a request's log append to its reply.
    pub answered: Buckets,
}

/// One member's row. Unknown values are null.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Row {
    pub node: u8,
    pub answers: bool,
    /// Empty if the member does not respond.
    pub role: String,
    pub(crate) term: Option<u64>,
    pub(crate) commit: Option<u64>,
    pub(crate) applied: Option<u64>,
    /// The highest commit index of any member minus this member's applied index.
    pub lag: Option<u64>,
    pub applied_per_s: Option<f64>,
    pub answers_per_s: Option<f64>,
    /// The queue depth as the leader counts it.
    pub queue: Option<u64>,
    pub(crate) unordered: Option<u32>,
    /// The latency from log append to reply since the previous sample, as a bucket's upper bound in microseconds.
    pub p50_us: Option<f64>,
    pub p99_us: Option<f64>,
}

impl NodeSample {
    pub fn new(id: u8, status: Option<NodeStatus>, answered: Buckets) -> Self {
        Self { id, status, answered }
    }
}

impl Sample {
    pub fn new(at: Instant, nodes: Vec<NodeSample>) -> Self {
        Self { at, nodes }
    }

    /// Queries the current members.
    pub fn take(group: &Group, timeout: Duration) -> Self {
        Self::of(&survey(group, timeout).group(group), timeout)
    }

    /// Queries exactly the members of this group.
    pub fn of(group: &Group, timeout: Duration) -> Self {
        let nodes = ask_each(&group.members, |one| Ok(ask(timeout, one.id.number(), one.admin)));
        Self { at: Instant::now(), nodes: nodes.into_iter().flatten().collect() }
    }
}

fn ask(timeout: Duration, id: u8, admin: SocketAddr) -> NodeSample {
    let status = get(admin, "/status", timeout).and_then(|answer| {
        let unknown_format = |_| AdminError::Strange("the status has an unknown format");
        serde_json::from_slice(&answer).map_err(unknown_format)
    });
    let status: Option<NodeStatus> = status.ok();
    // Skip the second timeout for a member that did not respond.
    let metrics = status.as_ref().and_then(|_| get(admin, "/metrics", timeout).ok());
    let answered = metrics.map(|text| buckets(&String::from_utf8_lossy(&text)));
    NodeSample { id, status, answered: answered.unwrap_or_default() }
}

/// Extracts the reply latency histogram from the text of `/metrics`.
fn buckets(metrics: &str) -> Buckets {
    let own = "hovercraft_request_duration_seconds_bucket{";
    let lines = metrics.lines().filter_map(|line| line.strip_prefix(own)?.split_once('}'));
    let lines = lines.filter(|(labels, _)| labels.contains("phase=\"answered\""));
    let bucket = |(labels, count): (&str, &str)| {
        let (_, bound) = labels.split_once("le=\"")?;
        let bound = bound.split('"').next()?;
        let bound = if bound == "+Inf" { f64::INFINITY } else { bound.parse().ok()? };
        Some((bound, count.split_whitespace().next()?.parse().ok()?))
    };
    lines.filter_map(bucket).collect()
}

/// The counts since `before`. If the node restarted in between, these are its counts since the restart.
fn since(before: &Buckets, after: &Buckets) -> Buckets {
    let earlier = |place: usize| before.get(place).map_or(0, |&(_, count)| count);
    let mut pairs = after.iter().enumerate();
    let has_restarted = pairs.any(|(place, &(_, count))| count < earlier(place));
    let counted = |(place, &(bound, count)): (usize, &(f64, u64))| {
        (bound, if has_restarted { count } else { count - earlier(place) })
    };
    after.iter().enumerate().map(counted).collect()
}

/// The upper bound of the bucket that holds this quantile. For the unbounded last bucket it is the previous bound.
fn quantile(counted: &Buckets, share: f64) -> Option<f64> {
    let total = counted.last().map(|&(_, count)| count).filter(|&count| count > 0)?;
    #[expect(clippy::cast_precision_loss, reason = "shares of counts")]
    let place = counted.iter().position(|&(_, count)| count as f64 >= share * total as f64)?;
    let finite = counted[..=place].iter().rev().find(|(bound, _)| bound.is_finite());
    finite.map(|&(bound, _)| bound)
}

/// A latency quantile over the replies of all members between two samples, in microseconds.
pub fn cluster_quantile_us(before: &Sample, now: &Sample, share: f64) -> Option<f64> {
    let histograms = now.nodes.iter().filter_map(|node| {
        let old = before.nodes.iter().find(|old| old.id == node.id)?;
        // A member that missed the previous sample would contribute all replies since its start.
        let is_in_both = !old.answered.is_empty() && !node.answered.is_empty();
        is_in_both.then(|| since(&old.answered, &node.answered))
    });
    let total = histograms.reduce(|mut total, histogram| {
        total.iter_mut().zip(histogram).for_each(|((_, sum), (_, count))| *sum += count);
        total
    })?;
    quantile(&total, share).map(|seconds| seconds * 1e6)
}

/// A row for each member, with rates over the time between the two samples.
pub fn rows(before: Option<&Sample>, now: &Sample) -> Vec<Row> {
    let answered = || now.nodes.iter().filter_map(|node| node.status.as_ref());
    let commit = answered().map(|status| status.commit).max().unwrap_or(0);
    let leader = answered().filter(|status| status.role == "leader").max_by_key(|one| one.term);
    now.nodes
        .iter()
        .map(|node| {
            let old = before.and_then(|sample| sample.nodes.iter().find(|old| old.id == node.id));
            let seconds = before.map(|old| now.at.saturating_duration_since(old.at).as_secs_f64());
            let seconds = seconds.filter(|&seconds| seconds > 0.0);
            let status = node.status.as_ref();
            let was = old.and_then(|old| old.status.as_ref());
            let same_incarnation =
                was.zip(status).filter(|(was, is)| was.incarnation == is.incarnation);
            #[expect(clippy::cast_precision_loss, reason = "a rate for people")]
            let rate = |count: u64| seconds.map(|seconds| count as f64 / seconds);
            let applied = same_incarnation.map(|(was, is)| is.applied.saturating_sub(was.applied));
            let counted = old.map(|old| since(&old.answered, &node.answered)).unwrap_or_default();
            let answers = counted.last().map(|&(_, count)| count);
            let queues = leader.map(|leader| leader.queue.as_slice()).unwrap_or_default();
            let us = |share| quantile(&counted, share).map(|seconds| seconds * 1e6);
            Row {
                node: node.id,
                answers: status.is_some(),
                role: status.map(|status| status.role.clone()).unwrap_or_default(),
                term: status.map(|status| status.term),
                commit: status.map(|status| status.commit),
                applied: status.map(|status| status.applied),
                lag: status.map(|status| commit.saturating_sub(status.applied)),
                applied_per_s: applied.and_then(rate),
                answers_per_s: answers.and_then(rate),
                queue: queues.iter().find(|queue| queue.id == node.id).map(|queue| queue.depth),
                unordered: status.map(|status| status.unordered),
                p50_us: us(0.5),
                p99_us: us(0.99),
            }
        })
        .collect()
}

impl Row {
    /// The cells under [`HEADINGS`].
    pub fn cells(&self) -> [String; 12] {
        let number = |value: Option<u64>| value.map_or_else(none, |value| value.to_string());
        let rate = |value: Option<f64>| value.map_or_else(none, |value| format!("{value:.0}"));
        let time = |value: Option<f64>| match value {
            None => none(),
            Some(us) if us < 1e4 => format!("{us:.0} us"),
            Some(us) => format!("{:.0} ms", us / 1e3),
        };
        let role = if self.answers { self.role.clone() } else { "no answer".to_owned() };
        [
            self.node.to_string(),
            role,
            number(self.term),
            number(self.commit),
            number(self.applied),
            number(self.lag),
            rate(self.applied_per_s),
            rate(self.answers_per_s),
            number(self.queue),
            number(self.unordered.map(u64::from)),
            time(self.p50_us),
            time(self.p99_us),
        ]
    }
}

fn none() -> String {
    "-".to_owned()
}

#[cfg(test)]
mod tests;
