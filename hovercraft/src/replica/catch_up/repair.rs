//! Replaces a diverged state with another member's snapshot, and keeps the log and the vote (design HC26b).
//!
//! Invariants:
//! - Q1. A follower dispatches nothing during a repair, so the snapshot is never older than its state. It still
//!   appends, acknowledges and votes.
//! - Q2. The snapshot comes from one of the given sources.
//! - Q3. A leader must dispatch, so it starts no repair, and an election ends one.

use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeSet};

use crate::command::Install;
use crate::replica::{Replica, Stage};
use crate::snapshot::{Built, NetworkPart, Unwanted};

/// The progress of [`Replica::repair_from`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct RepairStatus {
    /// Whether a repair is in progress.
    pub is_active: bool,
    /// The number of repairs that have installed a snapshot.
    pub completed: u64,
    /// The index of the last of those snapshots.
    pub index: LogIndex,
}

/// The state of repairs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Repair {
    /// The members that may supply the snapshot. `None` unless a repair is in progress.
    pub(super) sources: Option<NodeSet>,
    completed: u64,
    index: LogIndex,
}

impl Replica {
    /// Starts to replace the service's state with a snapshot from one of `sources`, and returns whether it started.
    ///
    /// It does not start on a leader, after a panic of the service, or while another snapshot is being fetched. It ends
    /// without success if the snapshot cannot be loaded, or if this node becomes the leader.
    pub fn repair_from(&mut self, now: Instant, sources: NodeSet) -> bool {
        let sources = sources.without(NodeSet::only(self.settings.me));
        let needs = self.dispatch.dispatched();
        let is_able = self.membership.stage() == Stage::Member
            && !(self.leads() || self.dispatch.is_stopped() || self.catch_up.is_fetching());
        if !is_able || sources.is_empty() || needs == LogIndex::ZERO {
            return false;
        }
        self.catch_up.repair.sources = Some(sources);
        self.catch_up.fetch.want(now, needs);
        true
    }

    /// Ends the repair that is in progress, if any, and continues from the present state.
    pub fn cancel_repair(&mut self) {
        if self.catch_up.repair.sources.take().is_some() {
            self.catch_up.fetch.cancel();
            let built = self.catch_up.built.take();
            self.catch_up.unwanted.extend(built.map(|(_, built)| Unwanted::from(built)));
            self.dispatch_committed();
        }
    }

    /// The progress of repairs.
    #[must_use]
    pub fn repair_status(&self) -> RepairStatus {
        let Repair { sources, completed, index } = self.catch_up.repair;
        RepairStatus { is_active: sources.is_some(), completed, index }
    }

    /// Q1 and Q3.
    #[inline(always)]
    pub(in crate::replica) fn awaits_repair(&self) -> bool {
        self.catch_up.repair.sources.is_some() && !self.leads()
    }

    /// Installs the snapshot of a repair, unless it is older than the state. The core has already been offered it.
    pub(super) fn finish_repair(&mut self, now: Instant, built: Built, replaces_log: bool) {
        let point = &built.network.head.point;
        let (index, term) = (point.index, point.term);
        let is_in_log = (self.dispatch.dispatched()..=self.core.commit()).contains(&index)
            && self.core.term_at(index) == Some(term);
        if replaces_log {
            self.take_over(now, built);
        } else if is_in_log && !self.leads() {
            self.skip_to(built);
        } else {
            self.catch_up.unwanted.push(built.into());
            self.drain_core(now, now);
            return self.cancel_repair();
        }
        self.catch_up.repair.completed += 1;
        self.catch_up.repair.index = index;
        self.drain_core(now, now);
        self.cancel_repair();
    }

    /// Takes the snapshot's state in place of executing the entries that it covers. The log keeps them.
    fn skip_to(&mut self, built: Built) {
        let Built { network: NetworkPart { head, table }, application } = built;
        let index = head.point.index;
        let mut at = self.dispatch.dispatched();
        while at < index {
            at = at.next();
            self.meta.take_retry(at);
            let meta = self.meta.get(at).expect("an unapplied entry has its meta");
            self.unapplied.subtract(meta.adds);
        }
        let replaced = self.dispatch.replace_table(table);
        self.catch_up.unwanted.push(Unwanted { _table: Some(replaced), _state: None });
        self.follow_access();
        self.adopt_limits(head.point.configuration.data.limits);
        self.dispatch_install(Install { index, stamp_us: head.stamp_us, state: application });
    }
}
