//! Event counters. They are not protocol state, and no decision depends on them.

/// Event counts. Messages are counted per destination, to match Table 1 of the `HovercRaft` paper.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Counters {
    /// Appends with entries sent.
    pub appends_sent: u64,
    /// Entries in them.
    pub entries_sent: u64,
    /// Commit notifications sent: empty appends that need no reply.
    pub commit_only_sent: u64,
    /// Appends without entries that open a round.
    pub heartbeats_sent: u64,
    /// Acknowledgements received as leader.
    pub acks_received: u64,
    /// Refusals received as leader.
    pub rejects_received: u64,
    /// First replies of a follower to a round.
    pub rounds_answered: u64,
    /// Acknowledgements sent.
    pub acks_sent: u64,
    /// Refusals sent.
    pub rejects_sent: u64,
    /// Pre-votes started.
    pub pre_votes_started: u64,
    /// Elections started.
    pub elections_started: u64,
    /// Terms led.
    pub terms_led: u64,
    /// Times that this node stepped down because no majority replied (check-quorum).
    pub quorums_lost: u64,
    /// Votes and pre-votes refused because a leader is alive.
    pub votes_refused_for_leader: u64,
    /// Elections skipped because the term is at its limit (HC13).
    pub term_at_limit: u64,
    /// Elections skipped because the log has no slot for a no-op.
    pub log_full: u64,
    /// Entries refused because the log is full.
    pub entries_refused: u64,
    /// Snapshots that replaced this node's log.
    pub snapshots_installed: u64,
    /// Log truncations.
    pub truncations: u64,
    /// Quorum acknowledgements accepted.
    pub quorum_acks: u64,
    /// Quorum acknowledgements that were not for this term, epoch or log (HC9a).
    pub quorum_acks_refused: u64,
    /// Messages from an older term, or from a node that is not in the configuration.
    pub stale: u64,
    /// Messages that no correct member sends.
    pub impossible: u64,
}
