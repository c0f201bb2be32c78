//! A node's record of its decisions, for checking client histories exactly (design, section 8).

use raft_core::ids::LogIndex;

use crate::entry::Request;

/// What became of an entry when it was applied.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Decided {
    /// It was executed. A read was executed only by its replier.
    Executed,
    /// It duplicates a request that was executed before.
    Repetition,
    /// It was refused and will never be executed.
    Refused,
    /// Its client had abandoned it.
    Dropped,
}

/// One entry.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct AuditEntry {
    /// Its log index.
    pub index: LogIndex,
    /// Log time by then, in microseconds.
    pub log_time_us: u64,
    /// As the leader ordered it; none for no-ops and configurations.
    pub request: Option<Request>,
    /// What was decided.
    pub decided: Decided,
}
