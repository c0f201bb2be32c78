//! What `top` shows: two looks at the members, and what happened between them.

use core::time::Duration;
use std::net::SocketAddr;
use std::time::Instant;

use hovercraft_config::Group;
use serde::Serialize;

use super::survey::survey;
use super::{AdminError, ask_each, get};
use crate::report::NodeStatus;

/// Above the rows.
pub(crate) const HEADINGS: [&str; 12] = [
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

/// What a histogram counted up to each bound, in seconds.
pub(crate) type Buckets = Vec<(f64, u64)>;

/// One look.
#[derive(Debug)]
pub(crate) struct Sample {
    pub(crate) at: Instant,
    pub(crate) nodes: Vec<NodeSample>,
}

/// One member at one moment.
#[derive(Debug)]
pub(crate) struct NodeSample {
    pub(crate) id: u8,
    pub(crate) status: Option<NodeStatus>,
    /// Time from a request's place in the log to its answer.
    pub(crate) answered: Buckets,
}

/// One member as it is shown; what is not known is null.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Row {
    pub(crate) node: u8,
    pub(crate) answers: bool,
    /// Empty when it does not answer.
    pub(crate) role: String,
    pub(crate) term: Option<u64>,
    pub(crate) commit: Option<u64>,
    pub(crate) applied: Option<u64>,
    /// Entries between the highest commit index that anybody names and what it has applied.
    pub(crate) lag: Option<u64>,
    pub(crate) applied_per_s: Option<f64>,
    pub(crate) answers_per_s: Option<f64>,
    /// What its leader counts against it.
    pub(crate) queue: Option<u64>,
    pub(crate) unordered: Option<u32>,
    /// Of the answers since the last look: from the log to the answer, in microseconds, at most.
    pub(crate) p50_us: Option<f64>,
    pub(crate) p99_us: Option<f64>,
}

impl Sample {
    /// Asks the members that there are now.
    pub(crate) fn take(group: &Group, timeout: Duration) -> Self {
        let group = survey(group, timeout).group(group);
        let nodes = ask_each(&group.members, |one| Ok(ask(timeout, one.id.number(), one.admin)));
        Self { at: Instant::now(), nodes: nodes.into_iter().flatten().collect() }
    }
}

fn ask(timeout: Duration, id: u8, admin: SocketAddr) -> NodeSample {
    let status = get(admin, "/status", timeout).and_then(|answer| {
        let strange = |_| AdminError::Strange("a status of another version");
        serde_json::from_slice(&answer).map_err(strange)
    });
    let status: Option<NodeStatus> = status.ok();
    // Who did not answer is not waited for again.
    let metrics = status.as_ref().and_then(|_| get(admin, "/metrics", timeout).ok());
    let answered = metrics.map(|text| buckets(&String::from_utf8_lossy(&text)));
    NodeSample { id, status, answered: answered.unwrap_or_default() }
}

/// The histogram of answered requests in the text of `/metrics`.
pub(crate) fn buckets(metrics: &str) -> Buckets {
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

/// How many were counted since `before`, up to each bound; all of them when that was another life of the node.
fn since(before: &Buckets, after: &Buckets) -> Buckets {
    let earlier = |place: usize| before.get(place).map_or(0, |&(_, count)| count);
    let mut pairs = after.iter().enumerate();
    let other_life = pairs.any(|(place, &(_, count))| count < earlier(place));
    let counted = |(place, &(bound, count)): (usize, &(f64, u64))| {
        (bound, if other_life { count } else { count - earlier(place) })
    };
    after.iter().enumerate().map(counted).collect()
}

/// The bound below which this share of the counted lies; of the last bucket, which has none, the bound before it.
pub(crate) fn quantile(counted: &Buckets, share: f64) -> Option<f64> {
    let total = counted.last().map(|&(_, count)| count).filter(|&count| count > 0)?;
    #[expect(clippy::cast_precision_loss, reason = "shares of counts")]
    let place = counted.iter().position(|&(_, count)| count as f64 >= share * total as f64)?;
    let finite = counted[..=place].iter().rev().find(|(bound, _)| bound.is_finite());
    finite.map(|&(bound, _)| bound)
}

/// A latency quantile over the replies of all members between two samples, in microseconds.
pub(crate) fn cluster_quantile_us(before: &Sample, now: &Sample, share: f64) -> Option<f64> {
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

/// A row for each member, the rates as of the time between two looks.
pub(crate) fn rows(before: Option<&Sample>, now: &Sample) -> Vec<Row> {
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
            let same_life = was.zip(status).filter(|(was, is)| was.incarnation == is.incarnation);
            #[expect(clippy::cast_precision_loss, reason = "a rate for people")]
            let rate = |count: u64| seconds.map(|seconds| count as f64 / seconds);
            let applied = same_life.map(|(was, is)| is.applied.saturating_sub(was.applied));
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
    /// Under [`HEADINGS`].
    pub(crate) fn cells(&self) -> [String; 12] {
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
