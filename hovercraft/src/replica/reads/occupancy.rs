//! Tells whether a read occupies this node's service (design HC5a).
//!
//! The answer is derived on demand from the log and from the commands in the ring.

use core::ops::Range;
use core::time::Duration;
use std::collections::VecDeque;

use r2p2::Instant;
use raft_core::entry::Payload;
use raft_core::ids::LogIndex;

use crate::replica::Replica;
use crate::wire::{Occupancy, ReadName};

/// A search covers this many unapplied entries. A node that is further behind will not reach the read soon.
const SEARCHED_MAX: u64 = 2_048;

/// A read in the ring that has no log entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct InRing {
    pub(super) name: ReadName,
    /// It follows the entry with this index.
    pub(super) after: LogIndex,
    /// It is done when the application half has consumed so many commands.
    pub(super) done_at: u64,
}

/// What the network half knows about the work of its service.
#[derive(Clone, Debug)]
pub(super) struct ServiceWork {
    pub(super) in_ring: VecDeque<InRing>,
    /// See [`Replica::set_executing`].
    executing: Range<u64>,
    /// The count of consumed commands when the service was last seen busy, and when that count was first seen.
    consumed: Option<u64>,
    consumed_since: Instant,
}

impl ServiceWork {
    pub(super) fn new() -> Self {
        let in_ring = VecDeque::with_capacity(super::IN_RING_MAX as usize);
        Self { in_ring, executing: 0..1, consumed: None, consumed_since: Instant::ZERO }
    }

    #[inline]
    pub(super) fn forget_done(&mut self, consumed: u64) {
        if self.in_ring.back().is_some_and(|last| last.done_at <= consumed) {
            self.in_ring.clear();
        }
        while self.in_ring.pop_front_if(|read| read.done_at <= consumed).is_some() {}
    }
}

impl Replica {
    /// Sets which requests the service may be executing, counted from the first that is not reported as completed. The
    /// default is `0..1`. A driver that reports several executions at once calls this every few milliseconds (HC5a).
    pub fn set_executing(&mut self, requests: Range<u64>) {
        self.reads.work.executing = requests;
    }

    /// How long a node may be silent, or its service blocked, before its reads go elsewhere. A node with one thread is
    /// silent for up to two thirds of this time when a slow execution begins.
    pub(super) fn read_patience(&self) -> Duration {
        self.settings.raft.election_timeout_min() / 2
    }

    pub(super) fn occupancy(&mut self, now: Instant, name: ReadName) -> Occupancy {
        if self.dispatch.is_stopped() {
            return Occupancy::Blocked;
        }
        self.reads.work.forget_done(self.dispatch.consumed());
        let (blocked_for, patience) = (self.blocked_for(now), self.read_patience());
        let (in_ring, executing) = (&self.reads.work.in_ring, &self.reads.work.executing);
        let entries_up_to = |index| self.dispatch.pending().take_while(|&it| it <= index).count();
        let is_due = |place: usize| blocked_for < patience || executing.contains(&(place as u64));
        let without_entry = (in_ring.iter().enumerate())
            .filter(|(_, read)| read.name == name)
            .map(|(place, read)| is_due(place + entries_up_to(read.after)));
        let with_entry = self.entries_to_execute(name).map(|index| {
            if index > self.dispatch.dispatched() {
                return self.meta.get(index).is_some_and(|meta| now < meta.arrived + patience);
            }
            let reads = in_ring.iter().take_while(|read| read.after < index).count();
            is_due(reads + entries_up_to(index.prev()))
        });
        match without_entry.chain(with_entry).max() {
            Some(true) => Occupancy::Occupied,
            Some(false) => Occupancy::Delayed,
            // A slow write blocks all nodes. The others must say so before the read's node does.
            None if blocked_for >= patience / 2 => Occupancy::Blocked,
            None => Occupancy::Free,
        }
    }

    /// How long the service has completed nothing, counted from the first call that found it busy.
    fn blocked_for(&mut self, now: Instant) -> Duration {
        let consumed = (self.dispatch.outstanding() > 0).then(|| self.dispatch.consumed());
        let work = &mut self.reads.work;
        if consumed.is_none() || consumed != work.consumed {
            (work.consumed, work.consumed_since) = (consumed, now);
        }
        now.saturating_sub(work.consumed_since)
    }

    /// The unapplied entries at which this node executes the read.
    fn entries_to_execute(&self, name: ReadName) -> impl Iterator<Item = LogIndex> {
        let applied = self.dispatch.applied();
        let count = self.core.last_index().max(applied).since(applied).min(SEARCHED_MAX);
        (1..=count).map(move |offset| applied.plus(offset)).filter(move |&index| {
            let Some(Payload::Command(request)) = self.core.entry(index).map(|it| &it.payload)
            else {
                return false;
            };
            if request.is_write() || ReadName::of(&request.id, request.hash) != name {
                return false;
            }
            if index <= self.dispatch.dispatched() {
                return self.dispatch.pending().any(|it| it == index);
            }
            request.replier == self.settings.me
                || self.meta.get(index).is_some_and(|meta| meta.asked_again.is_some())
        })
    }
}
