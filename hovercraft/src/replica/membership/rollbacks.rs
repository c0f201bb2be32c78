//! Detects and repairs a follower whose disk was rolled back (design HC18b).
//!
//! Invariants:
//! - R1. The leader notifies a follower at the first rejection below its acknowledged index, and in each round until
//!   the repair ends.
//! - R2. The follower checks the notice against its own log. A wrong, late or replayed notice therefore has no effect.
//! - R3. An acknowledgement can overtake a rejection. The leader therefore reports and repairs a follower only after it
//!   has also rejected a round that began after the first rejection had arrived.

use r2p2::Instant;
use raft_core::ids::{LogIndex, Member, NodeId, NodeSet, Round, Term};
use raft_core::message::Message;

use crate::replica::Replica;
use crate::wire::{Notice, Rollback};

const NODES: usize = NodeId::MAX_NODES as usize;

/// The rollbacks that this node has detected as leader.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rollbacks {
    cases: [Option<Case>; NODES],
    /// The followers whose rollback is certain.
    pub(super) in_repair: NodeSet,
    /// The number of rollbacks of each node.
    pub(super) counts: [u32; NODES],
}

/// A follower that is suspected, or is being repaired.
#[derive(Clone, Copy, Debug)]
struct Case {
    notice: Rollback,
    /// The newest round at the time of a rejection that is not confirmed yet (R3).
    suspected_in: Option<Round>,
}

impl Rollbacks {
    /// A new leader has seen no acknowledgement yet.
    pub(super) fn reset(&mut self) {
        *self = Self { counts: self.counts, ..Self::default() };
    }
}

impl Replica {
    /// Checks a follower's answer to a new round for lost entries.
    pub(in crate::replica) fn watch_for_rollback(
        &mut self,
        now: Instant,
        follower: Member,
        answer: &Message,
    ) {
        let Some(progress) = self.core.followers().iter().find(|one| one.member == follower) else {
            return;
        };
        let (matched, place) = (progress.matched, follower.id.place());
        let rollbacks = &self.membership.suspects.rollbacks;
        let was_in_repair = rollbacks.in_repair.contains(follower.id);
        let mut case = rollbacks.cases[place].filter(|case| case.notice.follower == follower);
        let mut is_in_repair = was_in_repair && case.is_some();
        if let Message::Reject { previous_index, hint, round, .. } = *answer
            && hint < matched
            && previous_index >= matched
        {
            // A follower that has the entry of an earlier suspicion has refuted it.
            case = case.filter(|case| hint < case.notice.acknowledged);
            let notice = self.rollback_notice(follower, matched);
            let case = case.get_or_insert(Case { notice, suspected_in: None });
            if round > *case.suspected_in.get_or_insert(self.core.newest_round().0) {
                (case.suspected_in, is_in_repair) = (None, true);
                self.core.forget_acknowledgements(follower, hint);
            }
        } else {
            case = case.filter(|case| is_in_repair && matched < case.notice.required);
            case = case.map(|case| Case { suspected_in: None, ..case });
            is_in_repair = case.is_some();
        }
        let rollbacks = &mut self.membership.suspects.rollbacks;
        rollbacks.cases[place] = case;
        if is_in_repair != was_in_repair {
            if is_in_repair {
                rollbacks.in_repair.insert(follower.id);
                rollbacks.counts[place] += 1;
            } else {
                rollbacks.in_repair.remove(follower.id);
            }
            self.forget_eligible();
        }
        if let Some(case) = case {
            self.send_notice(now, follower.id, Notice::RolledBack(case.notice)); // R1
        }
    }

    fn rollback_notice(&self, follower: Member, acknowledged: LogIndex) -> Rollback {
        Rollback {
            term: self.core.term(),
            follower,
            acknowledged,
            acknowledged_term: self.core.term_at(acknowledged).unwrap_or(Term::ZERO),
            required: self.core.last_index(),
        }
    }

    /// R2. Returns whether the notice is from this node's leader, and is meant for this node.
    pub(in crate::replica) fn on_rolled_back(
        &mut self,
        now: Instant,
        from: Member,
        notice: Rollback,
    ) -> bool {
        let is_expected = self.storage.is_on_disk()
            && notice.follower == self.core.me()
            && notice.term == self.core.term()
            && self.core.leader_member() == Some(from);
        let (last_term, last_index) = self.log_end();
        if is_expected && (last_index < notice.acknowledged || last_term < notice.acknowledged_term)
        {
            self.inherit_lost_leases(now);
            self.core.abstain_until(notice.required);
            self.drain_core(now, now);
        }
        is_expected
    }
}
