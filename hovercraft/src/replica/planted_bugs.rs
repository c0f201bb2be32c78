//! Planted bugs that need code of their own. Other planted bugs call [`planted::is`] in the line that they break. Only
//! a test build contains any of them.

use planted::Plant;
use raft_core::entry::Configuration;
use raft_core::ids::Member;

use super::Replica;
use crate::entry::{EntryKind, Request};
use crate::store::BodyRef;
use crate::table::Decision;
use crate::wire::GroupConfig;

impl Replica {
    /// A corrupt version of the request, which is decided instead of the entry.
    #[inline]
    pub(super) fn planted_misreading(
        &self,
        request: &Request,
        body: Option<BodyRef>,
    ) -> Option<Request> {
        if let Some(body) = body.filter(|_| planted::is(Plant::Hc6aFloor)) {
            let above_floor = self.store.origin(body).above_floor;
            return Some(Request { above_floor, ..*request });
        }
        let stamp_us = request.stamp_us.max(self.heard.us());
        planted::is(Plant::Hc7aOwn).then_some(Request { stamp_us, ..*request })
    }

    /// A node drops its unordered requests when it becomes leader or follower.
    #[inline]
    pub(super) fn planted_at_new_role(&mut self) {
        while planted::is(Plant::H6)
            && let Some(at) = self.store.next_waiting(None)
        {
            self.store.drop_waiting(at, &mut self.pool);
        }
    }

    /// A node that has lost its state continues under its old incarnation.
    #[inline]
    pub(super) fn planted_at_adoption(&mut self, configuration: &Configuration<GroupConfig>) {
        if planted::is(Plant::R2)
            && let Some(old) = configuration.incarnation_of(self.settings.me)
        {
            self.settings.incarnation = old.incarnation;
        }
    }
}

/// A node that has the body of a duplicate executes it again.
#[inline]
pub(super) fn decision(decision: Decision, request: &Request, body: Option<BodyRef>) -> Decision {
    match decision {
        Decision::Repetition(kept)
            if planted::is(Plant::R32) && body.is_some() && request.kind == EntryKind::Write =>
        {
            Decision::Execute { slot: kept.slot }
        }
        decision => decision,
    }
}

/// The voters in order, or rotated by one.
#[inline]
pub(super) fn in_order(voters: &[Member]) -> impl Iterator<Item = &Member> {
    let (first, rest) = voters.split_at(usize::from(planted::is(Plant::H25)) % voters.len().max(1));
    rest.iter().chain(first)
}

/// Whether [`Replica::planted_misreading`] changes entries.
#[inline]
pub(super) fn misreads() -> bool {
    planted::is(Plant::Hc6aFloor) || planted::is(Plant::Hc7aOwn)
}
