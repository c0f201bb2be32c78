//! Responses of the admin endpoint that are not public API. The public ones are in [`crate::report`].

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::compare::Comparison;
use crate::disk::DiskReport;
use crate::divergence::Divergence;
use crate::limits::Values;
use crate::machine::MachineReport;
use crate::nic::Problem;
use crate::report::Namesake;

/// The response to `GET /noticed`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Noticed {
    /// The bootstrap of the cluster, if this incarnation took part in it.
    pub(crate) born: Option<Bootstrap>,
    /// The comparison that found a difference, or else the latest one while this node is the leader.
    pub(crate) states: Option<Compared>,
    /// Two nodes with the same ID, while this node is the leader and receives messages from both.
    pub(crate) namesake: Option<Namesake>,
    /// The state of its disk. `None` in memory mode.
    pub(crate) disk: Option<DiskReport>,
    /// Problems with its NIC. Earlier releases do not send this field.
    #[serde(default)]
    pub(crate) nic: Vec<Problem>,
    /// The alarm that states differ. Earlier releases send none of the fields from here on.
    pub(crate) divergence: Option<Divergence>,
    /// The limits in force.
    pub(crate) limits: Option<Values>,
    /// The last entry of its log.
    pub(crate) log_end: Option<LogEnd>,
    /// Followers that lack entries which they acknowledged to this leader.
    #[serde(default)]
    pub(crate) rolled_back: Vec<u8>,
    /// A member that recently sent from an address that this node does not know for it.
    pub(crate) wrong_address: Option<(u8, SocketAddr)>,
    /// The lowest and the highest version of a state machine that the program supports.
    pub(crate) service_versions: Option<(u16, u16)>,
    /// The version and settings of a state machine, unless its thread is busy.
    pub(crate) machine: Option<MachineReport>,
    /// Its repairs of a diverged state, if its service has an output hash.
    pub(crate) repairs: Option<Repairs>,
    /// The state of its server, if it runs the service `server`.
    pub(crate) server: Option<ServerReport>,
    /// The memory in use, if it runs the service `redis`.
    pub(crate) memory: Option<MemoryReport>,
    /// More about the service `redis`. Release 0.2.0 does not send it.
    pub(crate) redis: Option<RedisReport>,
}

/// The metrics of the service `redis` that `health` uses, in bytes.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct MemoryReport {
    /// 0 is no limit.
    pub(crate) limit: u64,
    pub(crate) used: u64,
    pub(crate) evictable: u64,
}

/// The real memory of a node's Redis server, and the state of an import.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct RedisReport {
    pub(crate) resident_bytes: u64,
    pub(crate) has_import_failed: bool,
    /// 0 without an import.
    pub(crate) import_idle_seconds: u64,
}

/// The metrics of the service `server` that `health` uses.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct ServerReport {
    pub(crate) is_listening: bool,
    pub(crate) starts: u64,
    /// Exits that no restart asked for.
    pub(crate) crashes: u64,
}

/// What a node has done about its own divergence since it started (HC26).
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Repairs {
    pub(crate) completed: u64,
    /// The index of the snapshot that the last repair installed.
    pub(crate) index: u64,
    /// The file with the last diverged state.
    pub(crate) image: Option<String>,
}

/// The last entry of a log. The greater value belongs to the more advanced log.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct LogEnd {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Bootstrap {
    /// 16 hex digits.
    pub(crate) cluster_id: String,
    /// The cluster was bootstrapped without a snapshot.
    pub(crate) empty: bool,
    pub(crate) seconds_ago: u64,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Compared {
    pub(crate) seconds_ago: u64,
    #[serde(flatten)]
    pub(crate) comparison: Comparison,
}

/// The response to `GET /hash?index=I` and `GET /output-hash?index=I`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct StateHash {
    pub(crate) node: u8,
    /// The cluster ID, as 16 hex digits.
    pub(crate) cluster_id: String,
    pub(crate) index: u64,
    /// `r2p2::service::snapshot_hash` of the service, 16 hex digits.
    pub(crate) state_hash: String,
    /// A checksum that does not depend on the order of the bytes.
    pub(crate) letters: String,
    /// The size of the service's snapshot.
    pub(crate) bytes: u64,
    /// The time spent hashing.
    pub(crate) took_ms: u64,
    /// The index of its last repair, or 0. Absent unless the node repairs itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) repaired_at: Option<u64>,
    /// Whether it has an alarm that states differ.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) has_alarm: bool,
}
