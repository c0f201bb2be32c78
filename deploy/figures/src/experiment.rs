//! One experiment and its results.

use serde::{Deserialize, Serialize};

/// A cluster, a workload, and the way to load it.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Experiment {
    /// The cluster.
    pub system: System,
    /// The requests.
    pub workload: Workload,
    /// When requests are sent.
    pub load: Load,
}

/// The cluster of an experiment.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[non_exhaustive]
pub struct System {
    /// The replication mode.
    pub mode: Mode,
    /// The number of nodes.
    pub nodes: u8,
    /// Which node replies. `None` keeps the default.
    pub replier: Option<Replier>,
    /// The most replies that a node may owe. `None` keeps the default.
    pub bound: Option<u32>,
    /// The middlebox's limit on requests in the system, if there is a middlebox.
    pub middlebox: Option<u32>,
    /// How nodes send and receive packets.
    pub backend: Backend,
    /// The parts of the protocol that run as eBPF programs.
    pub in_kernel: Vec<KernelPart>,
    /// The rate of each node's link in the paper, in Mbit/s.
    pub link_mbit: u32,
    /// Whether batching and retries are the product's or the paper's.
    pub setting: Setting,
}

/// A replication mode, as in the cluster configuration.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Mode {
    /// One server.
    Unreplicated,
    /// The leader replicates request bodies.
    Raft,
    /// Clients send requests to all nodes.
    Hovercraft,
    /// As `Hovercraft`, and a switch aggregates acknowledgements.
    #[serde(rename = "hovercraft++")]
    HovercraftPlusPlus,
}

/// A policy for choosing the replier, as in the cluster configuration.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Replier {
    /// Always the leader.
    Leader,
    /// The node with the shortest queue.
    Jbsq,
    /// As `Jbsq`, and ties rotate.
    JbsqRotating,
    /// A random node whose queue is not full.
    Random,
}

/// The network stack of the paper's nodes.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Backend {
    /// Kernel bypass with multicast, as in HovercRaft.
    Dpdk,
    /// Kernel UDP without multicast, as in Electrode.
    Kernel,
}

/// A part of the protocol that can run in the kernel.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum KernelPart {
    /// A tc program copies a broadcast.
    Tc,
    /// A follower's kernel acknowledges appends.
    FastAck,
    /// The leader's kernel waits for a quorum of acknowledgements.
    Quorum,
}

/// The two configurations in which each figure is shown.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Setting {
    /// The product's defaults.
    Shipped,
    /// One request per datagram, and no retry after a refusal. With [`Backend::Kernel`], also one entry per append,
    /// and a thread that sleeps as soon as it is idle. In the simulator, a service time of whole microseconds ends at a
    /// tick of a microsecond clock.
    Paper,
}

/// The requests of an experiment.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Workload {
    /// The synthetic service.
    Synthetic {
        /// The usual service time in microseconds.
        service_us: f64,
        /// The fraction of requests that take ten times as long.
        slow_share: f64,
        /// The request size including the service's header, at least 24.
        request_bytes: u32,
        /// The reply size including the service's header, at least 8.
        reply_bytes: u32,
        /// The fraction of requests that are read-only.
        reads: f64,
    },
    /// YCSB-E on Redis: 95 % scans of up to 10 records, and 5 % inserts of 1 kB.
    YcsbE,
    /// Retwis as Electrode's published client runs it: each transaction reads one key and writes three. There are
    /// 100,000 keys with a Zipf exponent of 0.75. Throughput counts committed transactions.
    RetwisAddUser,
    /// The requests of [`Self::YcsbE`] on the `kv` service, which scans inside the node.
    YcsbEOnKv,
}

/// How load is applied, and which points result.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Load {
    /// Poisson arrivals at rates from almost idle to saturation. One point per rate.
    Curve,
    /// Searches for the highest rate with a p99 within the limit. One point.
    UnderSlo {
        /// The limit in microseconds.
        p99_us: u32,
    },
    /// A closed loop with one request in flight per client. One point per number of clients.
    Closed {
        /// The numbers of clients.
        clients: Vec<u32>,
    },
    /// Evenly spaced arrivals at fractions of the closed-loop capacity without kernel parts. One point per fraction.
    Paced {
        /// The fractions, from 0 to 1.
        utilizations: Vec<f64>,
    },
    /// Poisson arrivals at a fraction of the highest rate with a p99 of 500 us. The leader is killed in the middle.
    /// One point per interval of time.
    LeaderKilled {
        /// The fraction, from 0 to 1.
        utilization: f64,
    },
    /// Evenly spaced bursts of requests, as a load generator sends them when it is the bottleneck. One point. Only the
    /// simulator runs it.
    Bursts {
        /// The requests of a burst.
        requests: u32,
        /// Requests per second.
        rate: u32,
    },
}

/// One measurement. A value that was not measured is `None`.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Point {
    /// Requests scheduled per second, in an open loop.
    pub offered_rps: Option<f64>,
    /// The number of clients, in a closed loop.
    pub clients: Option<u32>,
    /// Seconds since the leader was killed. Negative before that.
    pub seconds: Option<f64>,
    /// Replies per second.
    pub achieved_rps: f64,
    /// Requests per second that ended as refused.
    pub refused_rps: f64,
    /// The median latency in microseconds.
    pub p50_us: Option<f64>,
    /// The p99 latency in microseconds. Unanswered requests rank above all replies. With [`Load::LeaderKilled`], it
    /// covers only replies, as in the paper.
    pub p99_us: Option<f64>,
    /// The leader's CPU use, in percent of one core.
    pub leader_cpu_percent: Option<f64>,
    /// The followers' mean CPU use, in percent of one core.
    pub follower_cpu_percent: Option<f64>,
    /// The time for which the leader's threads work for each reply, in nanoseconds. Polling in vain does not count.
    pub leader_busy_ns: Option<f64>,
}
