//! The verdict on the members' hashes at one log index (design HC18d).

pub mod fixtures;
#[cfg(test)]
mod tests;
mod text;
mod witnesses;

use serde::{Deserialize, Serialize};

pub use self::text::names;
pub use self::witnesses::Doubt;

/// Periodic comparisons may stall the service for one part in this many of the time.
pub const STALL_SHARE: u32 = 10_000;

/// Periodic comparisons may hash for one part in this many of the time.
pub const HASHING_SHARE: u32 = 200;

/// The outcome of a comparison.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Verdict {
    /// All members that responded have the same state.
    Equal,
    /// The snapshots have the same bytes in a different order. The states themselves may or may not differ, so this is
    /// a finding that outvotes no member.
    Reordered,
    /// The states differ.
    Different,
    /// Fewer than two members responded.
    Unknown,
}

/// States at one index.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Comparison {
    pub verdict: Verdict,
    pub index: u64,
    /// The distinct states, the most common one first.
    pub states: Vec<SharedState>,
    /// The members that gave no hash.
    pub missing: Vec<Missing>,
    /// Whether only the output hashes were compared.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub of_output: bool,
    /// The compared members that repair themselves, each with the index of its last repair or 0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repaired_at: Vec<(u8, u64)>,
    /// Whether the service declares that its snapshots have no fixed order.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_unordered: bool,
    /// The members whose state is an unconfirmed copy of another member's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<u8>,
    /// Why the majority does not outvote the other members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undecided: Option<Doubt>,
    /// The pause before the next periodic comparison that the cost of this one calls for.
    #[serde(default)]
    pub pause_ms: u64,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct SharedState {
    /// 16 hex digits.
    pub state_hash: String,
    /// A checksum that does not depend on the order of the bytes.
    pub letters: String,
    pub bytes: u64,
    pub nodes: Vec<u8>,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Missing {
    pub node: u8,
    pub why: String,
    /// Whether it was unreachable before the comparison began.
    #[serde(skip)]
    pub is_down: bool,
}

impl Missing {
    pub fn new(node: u8, why: String) -> Self {
        Self { node, why, is_down: false }
    }
}

/// The response to `GET /hash?index=I` and `GET /output-hash?index=I`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct StateHash {
    pub node: u8,
    /// The cluster ID, as 16 hex digits.
    pub cluster_id: String,
    pub index: u64,
    /// `r2p2::service::snapshot_hash` of the service, 16 hex digits.
    pub state_hash: String,
    /// A checksum that does not depend on the order of the bytes.
    pub letters: String,
    /// The size of the service's snapshot.
    pub bytes: u64,
    /// The time spent hashing.
    pub took_ms: u64,
    /// The index of its last repair, or 0. Absent unless the node repairs itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repaired_at: Option<u64>,
    /// Whether it has an alarm that states differ.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub has_alarm: bool,
    /// How long the service stalled to take the snapshot.
    #[serde(default)]
    pub stall_us: u64,
    /// Whether the service declares that its snapshots have no fixed order.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_unordered: bool,
    /// Whether its state is a copy of another member's that no comparison has confirmed.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_copy: bool,
    /// The index of the last snapshot that it has loaded, or 0. Absent if the service's snapshots are complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_at: Option<u64>,
    /// Whether its present state is already outvoted, or its service knows that its state is wrong.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_wrong: bool,
}

impl Comparison {
    pub fn judge(index: u64, hashes: &[StateHash], missing: Vec<Missing>, voters: &[u8]) -> Self {
        let verdict = match hashes {
            [] | [_] => Verdict::Unknown,
            [first, rest @ ..] if rest.iter().all(|it| it.state_hash == first.state_hash) => {
                Verdict::Equal
            }
            [first, rest @ ..] if rest.iter().all(|it| it.letters == first.letters) => {
                Verdict::Reordered
            }
            _ => Verdict::Different,
        };
        // During a rolling upgrade, only some members run the program that declares it.
        let is_unordered = hashes.iter().any(|it| it.is_unordered);
        let mut comparison = Self {
            verdict,
            index,
            states: group(hashes, is_unordered && verdict == Verdict::Different),
            missing,
            of_output: false,
            repaired_at: hashes.iter().filter_map(|it| Some((it.node, it.repaired_at?))).collect(),
            is_unordered,
            copies: hashes.iter().filter(|it| it.is_copy).map(|it| it.node).collect(),
            undecided: None,
            pause_ms: pause_ms(hashes),
        };
        comparison.undecided = comparison.doubt(hashes, voters);
        comparison
    }

    /// Whether the members' bytes differ in a way that the service has not declared.
    pub fn is_finding(&self) -> bool {
        self.verdict == Verdict::Different
            || (self.verdict == Verdict::Reordered && !self.is_unordered)
    }

    /// Whether it has compared the states of at least two members.
    pub fn has_compared_states(&self) -> bool {
        !self.of_output && self.verdict != Verdict::Unknown
    }
}

/// The distinct states, the most common one first.
fn group(hashes: &[StateHash], ignores_order: bool) -> Vec<SharedState> {
    let mut states: Vec<SharedState> = Vec::new();
    for StateHash { node, state_hash, letters, bytes, .. } in hashes.iter().cloned() {
        let is_same = |it: &&mut SharedState| {
            it.state_hash == state_hash || (ignores_order && it.letters == letters)
        };
        match states.iter_mut().find(is_same) {
            Some(state) => state.nodes.push(node),
            None => states.push(SharedState { state_hash, letters, bytes, nodes: vec![node] }),
        }
    }
    states.sort_by_key(|state| core::cmp::Reverse(state.nodes.len()));
    states
}

/// The median of the members' pauses, so that one preempted member does not suspend the comparisons.
fn pause_ms(hashes: &[StateHash]) -> u64 {
    let mut pauses = Vec::from_iter(hashes.iter().map(|it| {
        let for_stall = it.stall_us.saturating_mul(STALL_SHARE.into()) / 1_000;
        for_stall.max(it.took_ms.saturating_mul(HASHING_SHARE.into()))
    }));
    pauses.sort_unstable();
    pauses.get(pauses.len() / 2).copied().unwrap_or(0)
}
