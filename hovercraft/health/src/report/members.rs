//! The JSON types that describe the cluster's membership.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The response to `GET /members`: this node's view of the cluster. The leader with the highest term is authoritative.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Members {
    /// The ID of the reporting node.
    pub node: u8,
    /// The reporting node's incarnation, as 16 hex digits.
    pub incarnation: String,
    /// Its role, as in [`super::NodeStatus::role`].
    pub role: String,
    /// Its term.
    pub term: u64,
    /// The leader that it knows, which may be itself.
    pub leader: Option<u8>,
    /// Whether the node knows that this configuration is committed.
    pub committed: bool,
    /// The members, ordered by ID. Two incarnations of one ID are adjacent. Empty before the node has joined a cluster.
    pub members: Vec<MemberReport>,
    /// A requested change that is not in any configuration yet. Only the leader reports it.
    pub wish: Option<ChangeReport>,
}

/// A member.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct MemberReport {
    /// The member ID.
    pub id: u8,
    /// The member's incarnation, as 16 hex digits.
    pub incarnation: String,
    /// `voter`, `learner`, `fresh`, `entering` or `leaving`.
    ///
    /// A `fresh` member is a learner that replaces a voter with the same ID whose state was lost. During joint
    /// consensus, an `entering` member votes only in the new configuration, and a `leaving` member only in the old one.
    pub standing: String,
    /// The data address.
    pub data: SocketAddr,
    /// The admin address.
    pub admin: SocketAddr,
    /// The number of entries in the leader's log that the member is not known to have. Only the leader reports it, and
    /// only for members that have responded.
    pub lag: Option<u64>,
}

/// A pending membership change.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ChangeReport {
    /// `add`, `promote`, `replace` or `remove`.
    pub what: String,
    /// The ID of the affected member.
    pub id: u8,
    /// The member's data address, for `add` and `replace`.
    pub data: Option<SocketAddr>,
    /// The member's admin address, for `add` and `replace`.
    pub admin: Option<SocketAddr>,
}

impl Members {
    /// Whether the reporting node is the leader.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.role == "leader"
    }

    /// Whether the cluster is in joint consensus, because its voters are changing.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        self.members.iter().any(|one| matches!(one.standing.as_str(), "leaving" | "entering"))
    }

    /// Whether no change is in progress.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.committed && !self.is_joint() && self.wish.is_none()
    }

    /// The incarnations with this ID. There are at most two.
    pub fn lives(&self, id: u8) -> impl Iterator<Item = &MemberReport> {
        self.members.iter().filter(move |member| member.id == id)
    }
}

impl MemberReport {
    /// Whether the member is a voter after the current change completes.
    #[must_use]
    pub fn votes(&self) -> bool {
        matches!(self.standing.as_str(), "voter" | "entering")
    }
}
