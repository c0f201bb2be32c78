//! The bodies that a follower has looked up for the entries of the current append. They save a second lookup when the
//! entries are bound (design HC1a).
//!
//! Invariant:
//! - F1. The list is empty except between the lookup and the end of the core's input for that append. The store drops
//!   no body in that time, unless the log is truncated, which empties the list.

use raft_core::ids::LogIndex;

use crate::store::BodyRef;
use crate::wire::ENTRIES_MAX;

/// The bodies of consecutive entries.
#[derive(Clone, Debug)]
pub(super) struct Found {
    /// The index before the first of those entries.
    previous: LogIndex,
    /// One for each entry that is a request, in log order.
    bodies: Vec<BodyRef>,
}

impl Found {
    pub(super) fn new() -> Self {
        Self { previous: LogIndex::ZERO, bodies: Vec::with_capacity(ENTRIES_MAX) }
    }

    /// Begins the list for the entries after `previous`. The caller adds their bodies.
    #[inline(always)]
    pub(super) fn begin(&mut self, previous: LogIndex) -> &mut Vec<BodyRef> {
        self.previous = previous;
        self.bodies.clear();
        &mut self.bodies
    }

    /// The bodies of the requests after `previous`. Empty if they were not looked up.
    #[inline(always)]
    pub(super) fn after(&self, previous: LogIndex) -> &[BodyRef] {
        if previous == self.previous { &self.bodies } else { &[] }
    }

    /// F1.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        self.bodies.clear();
    }
}
