//! Lets the followers' services catch up when a detour needs them (design HC27c).
//!
//! The fastest service sets a cluster's throughput (HC20a), so an overload can leave all others far behind. A client that
//! does not hear the fastest node then has no replier. While that is so, the leader orders at the pace of a majority.
//! Every client that hears a majority hears one of those nodes.
//!
//! Invariants:
//! - C1. A slow minority never slows the cluster down, whatever a client reports.
//! - C2. While the majority catches up, the leader still orders one entry for every [`CATCH_UP`] that it applies.
//! - C3. A majority that has applied nothing for an election timeout sets no pace, because its services may hang.

use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeId, NodeSet};

use crate::replica::Replica;

/// C2.
const CATCH_UP: u64 = 4;

/// The majority's progress, while it sets the pace.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    /// The majority's applied index, and since when it has had that value while it lagged.
    applied: LogIndex,
    since: Instant,
    /// The entries that it has applied while it lagged, and that have not paid for a new one yet (C2).
    credit: u64,
}

impl Replica {
    /// Lets the majority set the pace, from when a detour `has_only_laggards` until no detour is left.
    pub(in crate::replica) fn update_pace(&mut self, now: Instant, has_only_laggards: bool) {
        if !self.leads() || self.intake.rerouted_hosts() == 0 {
            self.ordering.pace = None;
        } else if has_only_laggards && self.ordering.pace.is_none() {
            let applied = self.applied_by_majority();
            self.ordering.pace = Some(Pace { applied, since: now, credit: 0 });
        }
    }

    /// Whether the pace allows one more entry now.
    #[cold]
    pub(super) fn is_within_pace(&mut self, now: Instant) -> bool {
        let Some(before) = self.ordering.pace else { return true };
        if !self.keeping_up().contains(self.settings.me) {
            // The leader's own report is capped, and may only seem to lag.
            self.report_applied(self.me(), self.dispatch.applied());
        }
        let applied = self.applied_by_majority();
        if self.core.configuration().is_quorum(self.keeping_up()) {
            self.ordering.pace = Some(Pace { applied, since: now, credit: 0 });
            return true;
        }
        let done = applied.max(before.applied).since(before.applied);
        let (since, credit) = (if done > 0 { now } else { before.since }, before.credit + done);
        let left = credit.checked_sub(CATCH_UP);
        self.ordering.pace = Some(Pace { applied, since, credit: left.unwrap_or(credit) });
        left.is_some() || now >= since + self.settings.election_timeout_max // C3
    }

    /// The members whose queues are short enough for a replier, in entries (HC4) and in time (HC27b).
    pub(in crate::replica) fn keeping_up(&self) -> NodeSet {
        self.ordering.repliers.within_window(self.executing())
    }

    /// Whether a majority that may reply keeps up without any of `nodes`. No pace then lets them catch up (C1).
    pub(super) fn is_lagging_minority(&mut self, nodes: NodeSet) -> bool {
        let prompt = self.keeping_up().and(self.detour_repliers());
        nodes.and(prompt).is_empty() && self.core.configuration().is_quorum(prompt)
    }

    /// The highest index that a majority has applied (C1).
    fn applied_by_majority(&self) -> LogIndex {
        let (repliers, configuration) = (&self.ordering.repliers, self.core.configuration());
        let is_of_majority = |&index: &LogIndex| {
            let nodes = NodeId::all().filter(|&node| repliers.applied(node) >= Some(index));
            configuration.is_quorum(nodes.map(NodeSet::only).fold(NodeSet::EMPTY, NodeSet::or))
        };
        let indexes = NodeId::all().filter_map(|node| repliers.applied(node));
        indexes.filter(is_of_majority).max().unwrap_or(LogIndex::ZERO)
    }
}
