//! A node's report of its progress (design HC27a, HC27b).

use hovercraft::replica::Stall;
use serde::{Deserialize, Serialize};

/// The kinds of stalls, with their names in metrics and JSON.
pub const STALLS: [(Stall, &str); 3] =
    [(Stall::Commit, "commit"), (Stall::Behind, "behind"), (Stall::Uncounted, "uncounted")];

/// The response to `GET /progress`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct ProgressReport {
    pub node: u8,
    pub term: u64,
    pub leader: Option<u8>,
    pub commit: u64,
    /// The entry that a voter must have acknowledged to count.
    pub through: u64,
    /// No probe was appended, because a voter's disk is full. `through` is then an older entry.
    pub is_disk_full: bool,
    /// `commit`, `behind` or `uncounted`.
    pub stall: Option<String>,
    pub stall_ms: u64,
    pub voters: Vec<u8>,
    /// The voters that count. A follower ignores `through`, and knows them only while some do not count.
    pub counted: Option<Vec<u8>>,
    /// The voters that would count without `through`.
    pub responsive: Option<Vec<u8>>,
    /// `None` if the voters that count are unknown, or are no majority.
    pub tolerated_failures: Option<u8>,
    /// The voters without which those that count are still a majority.
    pub dispensable: Vec<u8>,
    pub narrow_paths: Vec<u8>,
    pub rerouted_hosts: u32,
}

impl ProgressReport {
    /// Whether the entry at `through` is committed.
    pub fn is_committed(&self) -> bool {
        self.commit >= self.through
    }

    pub fn counts(&self, id: u8) -> bool {
        self.counted.as_ref().is_some_and(|voters| voters.contains(&id))
    }
}
