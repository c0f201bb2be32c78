//! Leases: which members may use a short step without a verdict, and which of them have promised not to (design HC29d).
//!
//! A lease is measured in the timestamps of committed entries. All nodes therefore agree on the entries that it covers,
//! whatever their clocks do.
//!
//! Invariants:
//! - L1. A node uses a lease only for entries after the tick that grants it, and only when that tick is on its disk.
//! - L2. A node promises to hold a step only if no earlier process of its incarnation can have used that step.
//! - L3. A promise outlives a restart. It is given only for an entry on disk, and a new process has no lease for those.
//! - L4. A leader that has not seen all ticks whose leases may cover an entry confirms none of its steps.
//!
//! L2 and L3 assume that the disk keeps what it has synced.

use core::time::Duration;

use hovercraft_types::steps::{HOLD_AFTER, LEASES_FROM};
use r2p2::Instant;
use raft_core::entry::Payload;
use raft_core::ids::{LogIndex, Member, NodeId, NodeSet};

use crate::log_time::micros;
use crate::replica::Replica;
use crate::verdict::{Confirmation, Lease, Position, Verdict};
use crate::wire::Notice;

/// A lease covers this much log time. A member that has failed prevents aborts for no longer.
pub(super) const LEASE: Duration = Duration::from_secs(3);

/// The longest time between two ticks, so that a lease is renewed before it ends.
pub(super) const RENEW_AFTER: Duration = Duration::from_secs(1);

/// A lessee's service may lag behind the leader's by this time. A node without a lease lags, because it waits for ticks.
const LAG_MAX: Duration = Duration::from_secs(1);

const NODES: usize = NodeId::MAX_NODES as usize;

#[derive(Clone, Debug, Default)]
pub(super) struct Leases {
    /// For each ID, the last incarnation with a lease, and the end of that lease.
    granted: [Option<(Member, u64)>; NODES],
    /// Leases that `granted` lacks may cover the entries up to this timestamp (L4).
    unknown_until_us: u64,
    /// An earlier process may have had a lease up to this timestamp (L2).
    inherited_until_us: u64,
    own: Grants,
    /// For each ID, the last step that it has promised to hold.
    promised: [Option<(Member, Position)>; NODES],
    /// When this node may repeat its promise.
    promise_at: Instant,
    /// What the leader had applied at two ticks that are at least [`LAG_MAX`] apart, oldest first.
    marks: [Mark; 2],
}

#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    stamp_us: u64,
    applied: LogIndex,
}

impl Mark {
    fn is_old(self, now_us: u64) -> bool {
        now_us.saturating_sub(self.stamp_us) >= micros(LAG_MAX)
    }
}

/// This node's lease after three of the ticks that have granted it, and their indexes, oldest first.
///
/// The first tick is on disk. The second stays until it is on disk too, so a disk that always lags still yields a lease.
#[derive(Clone, Debug, Default)]
struct Grants([Option<(Lease, LogIndex)>; 3]);

impl Grants {
    fn add(&mut self, (index, stamp_us): (LogIndex, u64), durable: LogIndex) {
        let [_, awaited, newest] = self.0;
        let running = newest.filter(|(lease, _)| lease.until_us >= stamp_us);
        let after = running.map_or(index, |(lease, _)| lease.after);
        if awaited.is_none_or(|(_, tick)| tick <= durable) {
            self.0.rotate_left(1);
        }
        self.0[2] = Some((Lease { after, until_us: end_us(stamp_us) }, index));
    }

    /// L1.
    fn usable(&self, durable: LogIndex) -> Option<Lease> {
        self.0.iter().flatten().rfind(|(_, tick)| *tick <= durable).map(|&(lease, _)| lease)
    }
}

fn end_us(stamp_us: u64) -> u64 {
    stamp_us.saturating_add(micros(LEASE))
}

impl Replica {
    /// Whether the version in force has leases.
    pub(super) fn has_leases(&self) -> bool {
        self.has_steps() && self.machine.status.version >= LEASES_FROM
    }

    /// The entries whose short steps this node may use without a verdict. An earlier result stays valid.
    #[must_use]
    pub fn lease(&self) -> Option<Lease> {
        if self.is_alone() {
            return Some(Lease::UNLIMITED);
        }
        let lease = self.machine.leases.own.usable(self.core.durable())?;
        Some(Lease { after: lease.after.max(self.storage.resumed_to()), ..lease }) // L3
    }

    /// The voters that this leader's next tick gives a lease. One whose service hangs would never promise.
    pub(super) fn next_lessees(&self, now: Instant) -> NodeSet {
        if !self.has_leases() {
            return NodeSet::EMPTY;
        }
        let [older, newer] = self.machine.leases.marks;
        let mark = if newer.is_old(self.log_time_us(now)) { newer } else { older };
        self.peers_that(|peer| peer.is_voter && peer.keeps_up(mark.applied))
    }

    /// Notes the leases of a committed tick.
    pub(super) fn note_leases(&mut self, (index, stamp_us): (LogIndex, u64), number: u64) {
        let Some(Verdict { lessees, position, .. }) = Verdict::from_number(number) else { return };
        let (leases, until_us) = (&mut self.machine.leases, end_us(stamp_us));
        if position.is_end() && leases.marks[1].is_old(stamp_us) {
            leases.marks = [leases.marks[1], Mark { stamp_us, applied: position.index() }];
        }
        for id in lessees.iter() {
            let Some(member) = self.core.configuration_at(index).incarnation_of(id) else {
                continue;
            };
            if let Some((old, old_us)) = leases.granted[id.place()].replace((member, until_us))
                && old != member
            {
                leases.unknown_until_us = leases.unknown_until_us.max(old_us);
            }
            if member == self.core.me() {
                leases.own.add((index, stamp_us), self.core.durable());
            }
        }
    }

    /// Notes that a snapshot replaces the ticks up to this timestamp (L4).
    pub(in crate::replica) fn miss_leases(&mut self, stamp_us: u64) {
        let unknown_us = &mut self.machine.leases.unknown_until_us;
        *unknown_us = end_us(stamp_us).max(*unknown_us);
    }

    /// Notes that the log so far comes from an earlier process (L2).
    pub(in crate::replica) fn inherit_leases(&mut self) {
        if self.core.last_index() > LogIndex::ZERO {
            self.machine.leases.inherited_until_us = end_us(self.meta.last_stamp().stamp_us);
        }
    }

    /// Notes that the disk has lost entries (HC18b). An earlier process may have used any that the leader has (L2).
    pub(in crate::replica) fn inherit_lost_leases(&mut self, now: Instant) {
        let until_us = end_us(self.log_time_us(now));
        let inherited_us = &mut self.machine.leases.inherited_until_us;
        *inherited_us = until_us.max(*inherited_us);
    }

    /// Whether an earlier process may have used the steps of an entry with this timestamp (L2).
    pub(super) fn is_inherited(&self, stamp_us: u64) -> bool {
        stamp_us <= self.machine.leases.inherited_until_us
    }

    pub(super) fn stamp_of(&self, step: Position) -> Option<u64> {
        let Payload::Command(request) = self.core.entry(step.index())?.payload else { return None };
        Some(request.stamp_us)
    }

    /// Tells the leader that the service waits for the verdict on this step.
    pub(super) fn promise(&mut self, now: Instant, step: Position) {
        let is_first = self.stamp_of(step).is_some_and(|stamp_us| !self.is_inherited(stamp_us));
        if !self.has_leases() || !is_first || step.index() > self.core.durable() {
            return; // L3
        }
        self.note_promise(self.core.me(), step);
        if let Some(leader) = self.core.leader().filter(|_| !self.leads())
            && now >= self.machine.leases.promise_at
        {
            self.machine.leases.promise_at = now + HOLD_AFTER / 2;
            self.send_notice(now, leader, Notice::Holds(step));
        }
    }

    /// A promise stays true, so its term and its age do not matter.
    pub(in crate::replica) fn note_promise(&mut self, member: Member, step: Position) {
        let promised = &mut self.machine.leases.promised[member.id.place()];
        if promised.is_none_or(|(old, old_step)| old != member || old_step < step) {
            *promised = Some((member, step));
        }
    }

    /// Has the log confirm that no node uses this step without a verdict. An error names the lessees that have not
    /// promised that. It is empty if they are unknown (L4).
    pub(super) fn confirm(&mut self, now: Instant, step: Position) -> Result<(), NodeSet> {
        let later = self.entries_after(step, self.core.last_index());
        if later.filter_map(Confirmation::in_entry).any(|it| it.0 == step) {
            return Ok(());
        }
        let leases = &self.machine.leases;
        let stamp_us = self.stamp_of(step).filter(|&it| it > leases.unknown_until_us);
        let stamp_us = stamp_us.ok_or(NodeSet::EMPTY)?;
        let mut missing = NodeSet::EMPTY;
        for &(member, until_us) in leases.granted.iter().flatten() {
            if until_us >= stamp_us && leases.promised[member.id.place()] != Some((member, step)) {
                missing.insert(member.id);
            }
        }
        if !missing.is_empty() {
            return Err(missing);
        }
        // A step that ends needs the rest of the reserve for its verdict.
        let (room, reserve) = self.core.room();
        if room > reserve / 2 {
            self.append_for_held_step(now, Confirmation(step).to_number());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK_US: u64 = 100_000;

    #[test]
    fn l1_a_disk_that_always_lags_yields_a_lease_but_only_from_durable_ticks() {
        for lag in [0, 1, 2, 9] {
            let mut grants = Grants::default();
            for tick in 1..100_u64 {
                let (index, stamp_us) = (LogIndex::from_wire(tick), tick * TICK_US);
                let durable = LogIndex::from_wire(tick.saturating_sub(lag));
                grants.add((index, stamp_us), durable);
                let lease = grants.usable(durable);
                assert_eq!(lease.is_some_and(|it| it.covers(index.next(), stamp_us)), tick > lag);
                assert!(lease.is_none_or(|it| it.until_us <= end_us(durable.to_wire() * TICK_US)));
            }
        }
    }

    #[test]
    fn l1_no_lease_covers_the_gap_between_two_grants() {
        let (mut grants, late_us) = (Grants::default(), 2 * micros(LEASE));
        let [first, between, second] = [1, 2, 3].map(LogIndex::from_wire);
        grants.add((first, 0), first);
        grants.add((second, late_us), first);
        for durable in [first, second] {
            assert!(!grants.usable(durable).unwrap().covers(between, late_us - 1));
        }
    }
}
