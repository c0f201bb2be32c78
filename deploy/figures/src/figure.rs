//! A figure, its series and its published numbers.

use crate::experiment::{Experiment, Point};

/// A figure of a paper, in one setting.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Figure {
    /// The name in file names and on the command line, such as `hovercraft-7` or `electrode-5`.
    pub name: &'static str,
    /// What the figure shows.
    pub title: &'static str,
    /// The paper's result in words, including the numbers that have no place on the axes.
    pub claim: &'static str,
    /// The horizontal axis.
    pub x: Quantity,
    /// The vertical axis of each panel.
    pub y: Vec<Quantity>,
    /// The curves or groups of bars.
    pub series: Vec<Series>,
}

/// One curve, or one bar of each group.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Series {
    /// The label in the legend.
    pub label: String,
    /// The experiments whose points make up the series.
    pub experiments: Vec<Experiment>,
    /// The paper's numbers for this series.
    pub published: Vec<Published>,
}

/// A number from a paper.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Published {
    /// The position on the figure's horizontal axis. `None` if the paper's number has no position.
    pub x: Option<f64>,
    /// What the number measures.
    pub quantity: Quantity,
    /// The number.
    pub value: f64,
    /// Whether the number was read from a plot, and is therefore approximate.
    pub is_approximate: bool,
}

/// What an axis shows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Quantity {
    /// Replies per second.
    Throughput,
    /// Refused requests per second.
    Refused,
    /// The median latency in microseconds.
    P50,
    /// The p99 latency in microseconds.
    P99,
    /// The request size in bytes.
    RequestBytes,
    /// The number of nodes.
    Nodes,
    /// Seconds since the leader was killed.
    Seconds,
    /// The leader's CPU use in percent of one core.
    LeaderCpu,
    /// A follower's CPU use in percent of one core.
    FollowerCpu,
}

impl Quantity {
    /// The value of this quantity at a point of an experiment.
    #[must_use]
    pub fn of(self, experiment: &Experiment, point: &Point) -> Option<f64> {
        match self {
            Self::Throughput => Some(point.achieved_rps),
            Self::Refused => Some(point.refused_rps),
            Self::P50 => point.p50_us,
            Self::P99 => point.p99_us,
            Self::RequestBytes => match experiment.workload {
                crate::Workload::Synthetic { request_bytes, .. } => Some(request_bytes.into()),
                _ => None,
            },
            Self::Nodes => Some(experiment.system.nodes.into()),
            Self::Seconds => point.seconds,
            Self::LeaderCpu => point.leader_cpu_percent,
            Self::FollowerCpu => point.follower_cpu_percent,
        }
    }
}
