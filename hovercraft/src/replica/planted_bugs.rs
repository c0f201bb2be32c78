//! Bugs that a test build can be told to have, where they need code of their own; elsewhere [`planted::is`] stands in the line that it
//! spoils. In every other build nothing of this is left.

use planted::Plant;
use raft_core::entry::Configuration;
use raft_core::ids::Member;

use super::Replica;
use crate::entry::{EntryKind, Request};
use crate::store::BodyRef;
use crate::table::Decision;
use crate::wire::GroupConfig;

impl Replica {
    /// What is decided in place of what the entry says.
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

    /// Who begins to lead or to follow forgets what waits.
    #[inline]
    pub(super) fn planted_at_new_role(&mut self) {
        while planted::is(Plant::H6)
            && let Some(at) = self.store.next_waiting(None)
        {
            self.store.drop_waiting(at, &mut self.pool);
        }
    }

    /// A node that lost its memory goes on under the name of its old life.
    #[inline]
    pub(super) fn planted_at_adoption(&mut self, configuration: &Configuration<GroupConfig>) {
        if planted::is(Plant::R2)
            && let Some(old) = configuration.incarnation_of(self.settings.me)
        {
            self.settings.incarnation = old.incarnation;
        }
    }
}

/// A repetition is executed by whoever has its body.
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

/// Voters, or the same beginning with the second one.
#[inline]
pub(super) fn in_order(voters: &[Member]) -> impl Iterator<Item = &Member> {
    let (first, rest) = voters.split_at(usize::from(planted::is(Plant::H25)) % voters.len().max(1));
    rest.iter().chain(first)
}

/// Whether a bug is planted in what only the long way to the application half looks at.
#[inline]
pub(super) fn is_on_general_path() -> bool {
    [Plant::Hc6aFloor, Plant::Hc7aOwn, Plant::H12].into_iter().any(planted::is)
}
