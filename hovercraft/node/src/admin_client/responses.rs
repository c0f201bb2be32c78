//! Responses of the admin endpoint that are not public API. The public ones are in [`crate::report`].

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::compare::Comparison;
use crate::disk::DiskReport;
use crate::divergence::Divergence;
use crate::limits::Values;
use crate::nic::Problem;
use crate::report::Namesake;

/// The answer to `GET /noticed`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Noticed {
    /// The birth of its cluster, if this life of the node was there.
    pub(crate) born: Option<Born>,
    /// The comparison in which states differed, or else the last one while this node leads.
    pub(crate) states: Option<Compared>,
    /// Two nodes with one number, while this node leads and hears both.
    pub(crate) namesake: Option<Namesake>,
    /// How its disk is; none in memory mode.
    pub(crate) disk: Option<DiskReport>,
    /// What is wrong with its NIC. Earlier releases do not send it.
    #[serde(default)]
    pub(crate) nic: Vec<Problem>,
    /// The alarm that states differ. Earlier releases send none of the fields from here on.
    pub(crate) divergence: Option<Divergence>,
    /// The limits in force.
    pub(crate) limits: Option<Values>,
    /// Where its log ends.
    pub(crate) log_end: Option<LogEnd>,
    /// Followers that lack entries which they acknowledged to this leader.
    #[serde(default)]
    pub(crate) rolled_back: Vec<u8>,
    /// A member that has just spoken from an address at which this node does not know it.
    pub(crate) wrong_address: Option<(u8, SocketAddr)>,
}

/// The last entry of a log. The greater one of two is the more advanced.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct LogEnd {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Born {
    /// 16 hex digits.
    pub(crate) cluster_id: String,
    /// Without a snapshot.
    pub(crate) empty: bool,
    pub(crate) seconds_ago: u64,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Compared {
    pub(crate) seconds_ago: u64,
    #[serde(flatten)]
    pub(crate) comparison: Comparison,
}

/// The answer to `GET /hash?index=I`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct StateHash {
    pub(crate) node: u8,
    /// The cluster, 16 hex digits.
    pub(crate) cluster_id: String,
    pub(crate) index: u64,
    /// `r2p2::service::snapshot_hash` of the service, 16 hex digits.
    pub(crate) state_hash: String,
    /// The same whatever the order of the bytes.
    pub(crate) letters: String,
    /// Of the service's snapshot.
    pub(crate) bytes: u64,
    /// How long it took to hash them.
    pub(crate) took_ms: u64,
}
