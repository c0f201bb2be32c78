//! The settings of a replica.

use core::net::SocketAddr;
use core::time::Duration;

use r2p2::reassembly;
use raft_core::ids::{Incarnation, NodeId};

use crate::replier::ReplierPolicy;
use crate::store::StoreSettings;
use crate::wire::{ClusterKeys, GroupConfig};

/// How requests are replicated (design section 2).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Mode {
    /// One server without a log.
    Unreplicated,
    /// The leader's appends carry the request bodies, and the leader replies.
    Raft,
    /// Clients multicast their requests, appends carry only metadata, and each entry names its replier.
    Hovercraft,
}

/// The validated settings of a replica.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The ID of this node.
    pub me: NodeId,
    /// This incarnation of the node: the wall-clock milliseconds at its start, followed by random bits (HC11).
    pub incarnation: Incarnation,
    /// The replication mode.
    pub mode: Mode,
    /// The initial members with their addresses, and the limits of the first configuration.
    pub group: GroupConfig,
    /// The keys that authenticate messages between nodes. The key of body hashes is derived from the first one at
    /// bootstrap. `None` is for a trusted network (HC13).
    pub keys: Option<ClusterKeys>,
    /// The aggregators for HovercRaft++, in order of preference. Without any, appends go to each node.
    pub aggregators: Vec<SocketAddr>,
    /// How repliers are chosen.
    pub replier: ReplierPolicy,
    /// The maximum number of outstanding replies per node (HC4).
    pub bound: u32,
    /// The settings of the Raft core: heartbeats, elections, log and appends.
    pub raft: raft_core::config::Config,
    /// The maximum election timeout. A bootstrap waits three times as long (HC11c).
    pub election_timeout_max: Duration,
    /// The capacity of the log, in entries.
    pub log_entries: u32,
    /// The limits of the body store.
    pub store: StoreSettings,
    /// The maximum total bytes of bodies, in all states.
    pub body_bytes: usize,
    /// The number of unordered and unapplied requests at which the leader refuses new ones (HC10).
    pub in_system_max: u32,
    /// The maximum number of appends that wait for a body.
    pub parked_max: u32,
    /// The maximum number of bodies in recovery.
    pub wants_max: u32,
    /// The maximum number of messages in reassembly.
    pub reassembly_max: u32,
    /// The part of [`Self::body_bytes`] that messages in reassembly may use.
    pub reassembly_bytes: usize,
    /// The reassembly timeout for standard R2P2 messages (HC6d).
    pub reassembly_ttl: Duration,
    /// The maximum number of commands in flight to the application half.
    pub commands_max: u32,
    /// The number of recent decisions to keep for a history check. 0 disables the audit.
    pub audit_max: u32,
    /// The seed of all random choices.
    pub seed: u64,
}

impl Settings {
    /// In mode `raft` the leader always replies, as in the paper's baseline.
    pub(super) fn replier_policy(&self) -> ReplierPolicy {
        if self.mode == Mode::Raft { ReplierPolicy::Leader } else { self.replier }
    }

    pub(super) fn reassembly(&self) -> reassembly::Settings {
        reassembly::Settings {
            messages_max: self.reassembly_max as usize,
            bytes_max: self.reassembly_bytes,
            body_max: self.group.limits.request_max as usize,
            plain_ttl: self.reassembly_ttl,
            extended_ttl: self.group.limits.unordered_expiry,
            ..reassembly::Settings::default()
        }
    }
}
