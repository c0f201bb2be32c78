//! The JSON types of the admin API, shared by the node that writes them and the tools that read them.
//!
//! Values that can use all 64 bits (incarnation, cluster ID) are strings of 16 hex digits, because many JSON parsers
//! keep only 53 bits. Indexes are numbers.

mod members;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The name of [`ChangeReport`] in the first release.
pub use self::members::ChangeReport as WishReport;
pub use self::members::{ChangeReport, MemberReport, Members};

/// The response to `GET /status`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeStatus {
    /// The node's member ID.
    pub id: u8,
    /// The node's incarnation, as 16 hex digits.
    pub incarnation: String,
    /// The cluster ID, as 16 hex digits. All zeros before the node has joined a cluster.
    pub cluster_id: String,
    /// The name of the node's group.
    pub group: String,
    /// `unreplicated`, `raft` or `hovercraft`.
    pub mode: String,
    /// `joining`, `silent`, `follower`, `candidate`, `leader` or `alone`.
    pub role: String,
    /// This incarnation's status in the current configuration: `voter`, `learner`, `silent`, `joining`, `removed` or
    /// `alone`.
    pub standing: String,
    /// Whether the node is shutting down and waits until the cluster can continue without it.
    #[serde(default)]
    pub leaving: bool,
    /// The member that must become a voter again before this node may stop, if the leader knows one.
    #[serde(default)]
    pub leaves_after: Option<u8>,
    /// The current term.
    pub term: u64,
    /// The leader that this node knows, which may be itself.
    pub leader: Option<u8>,
    /// The position in the group's `switches`, from 1, of the aggregator that this leader uses. `None` if the node
    /// sends appends directly or sends none.
    #[serde(default)]
    pub aggregator: Option<usize>,
    /// The highest index that the node knows to be committed.
    pub commit: u64,
    /// The highest applied index.
    pub applied: u64,
    /// The index of the last log entry.
    pub last: u64,
    /// The number of requests that are waiting to be ordered.
    pub unordered: u32,
    /// The number of open sessions.
    pub sessions: u64,
    /// The address on which the node receives client multicast. `None` in modes without multicast.
    #[serde(default)]
    pub multicast: Option<SocketAddr>,
    /// Whether client requests reach the node only through other nodes, and never at the multicast address.
    #[serde(default)]
    pub deaf: bool,
    /// Whether the node receives small packets from other members but no large ones.
    #[serde(default)]
    pub narrow: bool,
    /// How client requests reach all nodes: `multicast`, or `unicast` with one copy per node. `None` before the first
    /// request, and in modes without fan-out.
    #[serde(default)]
    pub fan_out: Option<String>,
    /// The number of request bodies that the log refers to and the node has not received.
    pub missing_bodies: u64,
    /// The number of appends that are waiting for a body.
    pub parked: u64,
    /// The leader's view of each member that has reported in this term. Empty on other nodes.
    pub queue: Vec<QueueStatus>,
    /// The node's cluster keys. `None` if the cluster has no key.
    #[serde(default)]
    pub keys: Option<KeysStatus>,
    /// The name of the service.
    pub service: String,
    /// Whether the service still executes requests. False after a fatal panic, or if no member has a body that the log
    /// refers to.
    pub serving: bool,
    /// `split` or `inline`.
    pub threads: String,
    /// `spin`, `yield` or `sleep`.
    pub idle: String,
    /// The NIC that the node uses through AF_XDP (`--xdp`). `None` without AF_XDP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub card: Option<String>,
    /// Seconds since the node started.
    pub uptime_s: u64,
    /// The program's version.
    pub version: String,
    /// The protocol level that the node supports. Releases that extend the protocol raise it
    /// ([`hovercraft::wire::PROTOCOL`]).
    #[serde(default = "first_protocol")]
    pub protocol: u16,
    /// The protocol rules that the cluster uses. `None` before the node has joined a cluster, and in the first release.
    #[serde(default)]
    pub rules: Option<RulesStatus>,
    /// Counters since the node started.
    pub counters: Totals,
}

/// The protocol rules, identified by the protocol level that introduced them (HC14).
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct RulesStatus {
    /// The active rules.
    pub in_force: u16,
    /// The rules that the node's configuration asks for. `hovercraft-ctl upgrade` activates them.
    pub wanted: u16,
}

fn first_protocol() -> u16 {
    1
}

/// Cluster keys, identified by check values of 8 hex digits (HC6b, HC13).
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeysStatus {
    /// The key that the node signs its messages with.
    pub sends: String,
    /// A second key that the node accepts.
    pub accepts: Option<String>,
    /// The key that wraps the hash key in the newest configuration that the node knows to be committed.
    pub wraps: Option<String>,
    /// A key that the node needs to unwrap the hash key but does not have. The node cannot participate, or soon cannot.
    pub lacks: Option<String>,
}

/// The response to `POST /reload`: the check values of the active keys.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeysReloaded {
    /// The key that the node signs its messages with.
    pub sends: String,
    /// A second key that the node accepts.
    pub accepts: Option<String>,
}

/// The leader's view of a member's queue (HC4).
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct QueueStatus {
    /// The member ID.
    pub id: u8,
    /// The number of entries that the member has yet to execute.
    pub depth: u64,
    /// The applied index that the member last reported.
    pub applied: u64,
    /// The highest index at which its log is known to match the leader's.
    pub matched: u64,
    /// The number of entries in the leader's log that the member is not known to have.
    pub lag: u64,
}

/// Counters by name, since the node started.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Totals {
    /// Counters of the network half.
    pub replica: BTreeMap<String, u64>,
    /// Counters of the application half.
    pub application: BTreeMap<String, u64>,
    /// Counters of the back end, summed over both queues.
    pub backend: BTreeMap<String, u64>,
}

/// The response to `POST /transfer`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct TransferStarted {
    /// Whether a leadership transfer has started.
    pub started: bool,
}

/// The response to `POST /upgrade`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Upgraded {
    /// Whether the active rules changed.
    pub changed: bool,
}

/// The response to `GET /challenge`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Challenge {
    /// 32 hex digits, valid for one command within ten seconds.
    pub challenge: String,
}

/// The response to `GET /trace`: the events that one node has recorded for some requests.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeTrace {
    /// The node's member ID.
    pub node: u8,
    /// The events of all threads, ordered by the node's clock.
    pub events: Vec<TraceStep>,
}

/// One step of a request on one node.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct TraceStep {
    /// Nanoseconds on this node's clock. Not comparable between nodes.
    pub at_ns: u64,
    /// `network` or `application`.
    pub thread: String,
    /// The name of the `hovercraft::trace::Phase`.
    pub phase: String,
    /// The log index, or 0 if it is unknown or there is none.
    pub index: u64,
    /// The request, as `session:number` or `ip:port:id`. `None` if the step does not identify it.
    pub request: Option<String>,
    /// The designated replier, or the node that the request was forwarded to. 0 if there is none.
    pub replier: u8,
    /// The number of the `r2p2::refusal::Reason` if the request was rejected, else 0.
    pub detail: u16,
}
