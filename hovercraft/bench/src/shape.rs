//! What a row measures: the cluster, its clients and their requests.

use core::time::Duration;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::services::ServiceName;

/// Virtual time of a step where nothing is paced.
const STEP: Duration = Duration::from_micros(2);
/// Bytes of a long message in one packet, about.
const LONG_PAYLOAD: usize = 1_300;
/// Steps from one batch to the next, at least.
const PERIOD: u64 = 2;

/// What one row of the table measures.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Shape {
    pub mode: Mode,
    pub nodes: u8,
    /// Bytes of a request's body, at least [`REQUEST_MIN`].
    pub request: usize,
    /// Bytes of a reply's body, at least [`REPLY_MIN`].
    pub reply: usize,
    /// Requests that arrive together.
    pub batch: usize,
    pub replier: Replier,
    /// Messages between nodes carry a MAC (HC13).
    pub key: bool,
    /// Whether the client has a key too.
    #[serde(default)]
    pub client_key: bool,
    /// Whether nodes and clients encrypt (HC30). It implies `client_key`.
    #[serde(default)]
    pub encryption: bool,
    /// The network.
    #[serde(default)]
    pub wire: Wire,
    /// Sessions that send one request per packet to nodes with their default settings. With 0, one session coalesces
    /// its requests, and the nodes keep neither a trace nor long replies.
    #[serde(default)]
    pub sessions: u32,
    #[serde(default)]
    pub service: ServiceName,
    /// Reads among 1,000 requests.
    #[serde(default)]
    pub reads_per_thousand: u32,
    /// Whether the reads use ReadIndex, all at the node after the leader.
    #[serde(default)]
    pub read_index: bool,
    /// Whether the nodes run the engine's turns instead of the benchmark's loop.
    #[serde(default)]
    pub engine: bool,
    /// Whether the nodes keep their logs on disk.
    #[serde(default)]
    pub disk: bool,
    /// Whether a batch waits until the last one is answered and the network is idle.
    #[serde(default)]
    pub alone: bool,
    /// Whether the last of the nodes is a learner.
    #[serde(default)]
    pub learner: bool,
}

/// The network that carries the packets.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Wire {
    /// In-memory vectors.
    #[default]
    Memory,
    /// DPDK in this process: queues, network stack, ports on rings.
    Inproc,
    /// The RDMA back end, on a simulated fabric.
    Rdma,
}

/// How requests are replicated.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mode {
    Raft,
    Hovercraft,
    /// HovercRaft with an aggregator.
    #[value(name = "hovercraft++")]
    #[serde(rename = "hovercraft++")]
    HovercraftPlusPlus,
}

/// Which node replies.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Replier {
    Jbsq,
    Random,
    Leader,
}

impl Mode {
    /// Clients send to the group.
    pub(crate) fn is_multicast(self) -> bool {
        self != Self::Raft
    }
}

impl Shape {
    /// Bursts in which the long messages of a batch leave one sender. A turn sends one burst. Zero for short messages.
    pub(crate) fn bursts(&self) -> u64 {
        let packets = self.reply.max(self.request).div_ceil(LONG_PAYLOAD) * self.batch;
        if packets == self.batch {
            return 0;
        }
        packets.div_ceil(r2p2::pacing::Settings::default().burst.into()) as u64
    }

    /// Steps from one batch to the next: what is paced must have left by then.
    pub(crate) fn period(&self) -> u64 {
        PERIOD.max(self.bursts() + 1)
    }

    /// Virtual time of a step.
    pub(crate) fn step_time(&self) -> Duration {
        if self.bursts() == 0 { STEP } else { r2p2::pacing::Settings::default().gap }
    }

    /// Whether the request with this number is a read. Reads are spread evenly.
    pub(crate) fn is_read(&self, number: u64) -> bool {
        let share = u64::from(self.reads_per_thousand);
        number * share % 1_000 + share >= 1_000
    }

    /// The command line that asks for this row.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let Self { mode, nodes, request, reply, batch, replier, key, client_key, wire, .. } = self;
        let named = [
            ("--mode", word(*mode)),
            ("--nodes", nodes.to_string()),
            ("--request", request.to_string()),
            ("--reply", reply.to_string()),
            ("--batch", batch.to_string()),
            ("--replier", word(*replier)),
            ("--wire", word(*wire)),
            ("--service", word(self.service)),
            ("--reads", (f64::from(self.reads_per_thousand) / 1_000.0).to_string()),
        ];
        let sessions = (self.sessions > 0).then(|| ("--sessions", self.sessions.to_string()));
        let named =
            named.into_iter().chain(sessions).flat_map(|(name, value)| [name.to_owned(), value]);
        let flags = [
            (!key).then_some("--no-key"),
            client_key.then_some("--client-key"),
            self.encryption.then_some("--encryption"),
            self.read_index.then_some("--read-index"),
            self.engine.then_some("--engine"),
            self.disk.then_some("--disk"),
            self.alone.then_some("--alone"),
            self.learner.then_some("--learner"),
        ];
        named.chain(flags.into_iter().flatten().map(str::to_owned)).collect()
    }
}

/// As the command line and cluster.ron spell it.
pub(crate) fn word(value: impl ValueEnum) -> String {
    value.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
}

/// The header of a synthetic request.
pub(crate) const REQUEST_MIN: usize = 24;
/// The size field of a synthetic reply.
pub(crate) const REPLY_MIN: usize = 8;
