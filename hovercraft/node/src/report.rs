//! What a node says of itself, as JSON: types for the node that writes it and for tools that read it.
//!
//! Numbers of 64 bits that may have all of them in use (incarnation, cluster id) are 16 hexadecimal digits, since many
//! readers of JSON keep 53 bits only. Indexes are numbers.

mod members;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// Its name in the first release.
pub use self::members::ChangeReport as WishReport;
pub(crate) use self::members::Namesake;
pub use self::members::{ChangeReport, MemberReport, Members};

/// The answer to `GET /status`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeStatus {
    /// The node's number.
    pub id: u8,
    /// This life of its memory, 16 hex digits.
    pub incarnation: String,
    /// Its cluster, 16 hex digits; zeros before it is in one.
    pub cluster_id: String,
    /// Name of its group.
    pub group: String,
    /// `unreplicated`, `raft` or `hovercraft`.
    pub mode: String,
    /// `joining`, `silent`, `follower`, `candidate`, `leader` or `alone`.
    pub role: String,
    /// `voter`, `learner`, `silent`, `joining`, `removed` or `alone`: what the configuration in force says of this life.
    pub standing: String,
    /// Whether it was asked to end, and waits until the others can do without it.
    #[serde(default)]
    pub leaving: bool,
    /// Who has to vote again before it may, where the leader can name one.
    #[serde(default)]
    pub leaves_after: Option<u8>,
    /// Its term.
    pub term: u64,
    /// Whom it follows; itself when it leads.
    pub leader: Option<u8>,
    /// By way of which of its group's `switches` it leads, from 1 on; none: it sends appends directly, or none at all.
    #[serde(default)]
    pub aggregator: Option<usize>,
    /// Committed up to here, as far as it knows.
    pub commit: u64,
    /// Applied up to here.
    pub applied: u64,
    /// Last entry of its log.
    pub last: u64,
    /// Requests that wait to be ordered.
    pub unordered: u32,
    /// Open sessions.
    pub sessions: u64,
    /// Where it listens for clients' multicast; none in modes without.
    #[serde(default)]
    pub multicast: Option<SocketAddr>,
    /// Whether clients' requests come by way of others alone, and none to that address.
    #[serde(default)]
    pub deaf: bool,
    /// Whether it hears other members, and none of their long packets.
    #[serde(default)]
    pub narrow: bool,
    /// How clients' requests come to all nodes: `multicast`, or `unicast`, as a copy for each; none before the first, and in modes without.
    #[serde(default)]
    pub fan_out: Option<String>,
    /// Bodies that its log names and that it has yet to get.
    pub missing_bodies: u64,
    /// Appends that wait for a body.
    pub parked: u64,
    /// The leader's view of each member that has reported in this term; empty on others.
    pub queue: Vec<QueueStatus>,
    /// Its cluster keys; none in a cluster without.
    #[serde(default)]
    pub keys: Option<KeysStatus>,
    /// What it serves.
    pub service: String,
    /// Whether the service still executes: false after a panic that it does not survive, or when nobody has a body that the log
    /// names.
    pub serving: bool,
    /// `split` or `inline`.
    pub threads: String,
    /// `spin`, `yield` or `sleep`.
    pub idle: String,
    /// The card whose own rings it has beside the kernel's sockets (`--xdp`); none without.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub card: Option<String>,
    /// Seconds since it started.
    pub uptime_s: u64,
    /// The version of its program.
    pub version: String,
    /// What it understands: counted up by releases that add to it ([`hovercraft::wire::PROTOCOL`]).
    #[serde(default = "first_protocol")]
    pub protocol: u16,
    /// By which rules its cluster goes; none before it stands in one, and of the first release.
    #[serde(default)]
    pub rules: Option<RulesStatus>,
    /// Totals since it started.
    pub counters: Totals,
}

/// The rules that decide, by the protocol with which they came (HC14).
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct RulesStatus {
    /// Those in force.
    pub in_force: u16,
    /// Those that the node's file asks for: `hovercraft-ctl upgrade` puts them in force.
    pub wanted: u16,
}

fn first_protocol() -> u16 {
    1
}

/// Cluster keys by their check values, 8 hex digits each (HC6b, HC13).
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeysStatus {
    /// What the node sends is under this one.
    pub sends: String,
    /// It accepts this one as well.
    pub accepts: Option<String>,
    /// The hash key is wrapped under this one in the newest configuration that the node knows to be committed.
    pub wraps: Option<String>,
    /// The node lacks this one to take the hash key out of a configuration: it takes no part, or not for long.
    pub lacks: Option<String>,
}

/// The answer to `POST /reload`: the keys in force now, by their check values.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeysReloaded {
    /// What the node sends is under this one.
    pub sends: String,
    /// It accepts this one as well.
    pub accepts: Option<String>,
}

/// A member as its leader sees it (HC4).
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct QueueStatus {
    /// Number of the member.
    pub id: u8,
    /// Entries that it has yet to execute.
    pub depth: u64,
    /// How far it said it has applied.
    pub applied: u64,
    /// How far its log is known to equal the leader's.
    pub matched: u64,
    /// Entries of the leader's log that it is not known to have.
    pub lag: u64,
}

/// Totals by name, each since the node's start.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Totals {
    /// Of the network half.
    pub replica: BTreeMap<String, u64>,
    /// Of the application half.
    pub application: BTreeMap<String, u64>,
    /// Of the back end, both queues together.
    pub backend: BTreeMap<String, u64>,
}

/// The answer to `POST /transfer`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct TransferStarted {
    /// Whether leadership is on its way to somebody else.
    pub started: bool,
}

/// The answer to `POST /upgrade`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Upgraded {
    /// Whether other rules are in force than before.
    pub changed: bool,
}

/// The answer to `GET /challenge`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Challenge {
    /// 32 hex digits, good for one command within ten seconds.
    pub challenge: String,
}

/// The answer to `GET /trace`: what one node's threads keep of some requests.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeTrace {
    /// The node.
    pub node: u8,
    /// Events of its threads, in the order of its clock.
    pub events: Vec<TraceStep>,
}

/// One step of a request on one node.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct TraceStep {
    /// Nanoseconds of this node's clock, which no other node's is compared with.
    pub at_ns: u64,
    /// `network` or `application`.
    pub thread: String,
    /// As `hovercraft::trace::Phase` names it.
    pub phase: String,
    /// Log index; 0 = not known yet, or none.
    pub index: u64,
    /// The request, `session:number` or `ip:port:id`; none where the step does not know it.
    pub request: Option<String>,
    /// The node chosen to answer, or passed on to; 0 = none.
    pub replier: u8,
    /// Why a request was refused, as `r2p2::refusal::Reason`'s number; else 0.
    pub detail: u16,
}
