//! Repair of a follower whose stable storage has lost entries that it acknowledged (design HC18b).
//!
//! Invariants:
//! - A1. A node that *abstains* grants no vote or pre-vote, and does not campaign. It still acknowledges appends.
//! - A2. It abstains until its log ends with an entry of its current term, at or after the required index. In a later
//!   term any index will do, because that leader's first entry follows all committed ones.
//! - A3. The required index is stored in place of the term's vote: as a vote for the node's own ID, with the index added
//!   to its incarnation. No candidate has that identity. The node therefore casts no other vote in a term in which it
//!   may have forgotten one, and earlier releases can read the record.

use core::fmt::Debug;

use crate::election::Role;
use crate::entry::Command;
use crate::ids::{Incarnation, LogIndex, Member};
use crate::raft::Raft;

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// Makes this follower abstain from elections until it has its leader's log up to `index`, or an entry of a later
    /// leader. The abstention is submitted to storage as a vote, so it survives a restart.
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained.
    pub fn abstain_until(&mut self, index: LogIndex) {
        self.assert_drained();
        if self.election.role == Role::Follower && index > self.required_index() {
            self.election.vote = Some(self.abstention(index));
            self.election.unsaved = true;
            self.save_vote();
        }
    }

    /// Whether this node still lacks the entries that [`Self::abstain_until`] requires.
    #[must_use]
    pub fn abstains(&self) -> bool {
        let required = self.required_index();
        required > LogIndex::ZERO && self.log_end() < (self.election.term, required) // A2
    }

    /// Makes this leader forget what `member` has acknowledged, and probe its log after `hint`. That is always safe,
    /// because the commit index does not fall.
    pub fn forget_acknowledgements(&mut self, member: Member, hint: LogIndex) {
        let Some(progress) = self.leading.follower(member) else { return };
        let next = hint.min(progress.matched).next();
        progress.matched = LogIndex::ZERO;
        progress.resume(next);
        self.leading.due = true;
    }

    /// The vote with which this node enters a later term (A2).
    pub(crate) fn vote_in_new_term(&self) -> Option<Member> {
        self.abstains().then(|| self.abstention(LogIndex::ZERO.next()))
    }

    /// A3.
    fn abstention(&self, required: LogIndex) -> Member {
        let sum = self.me.incarnation.to_wire().wrapping_add(required.to_wire());
        Member { id: self.me.id, incarnation: Incarnation::from_wire(sum) }
    }

    /// A3. Zero if the vote is an ordinary one.
    fn required_index(&self) -> LogIndex {
        let own = self.election.vote.filter(|vote| vote.id == self.me.id).unwrap_or(self.me);
        LogIndex::from_wire(own.incarnation.to_wire().wrapping_sub(self.me.incarnation.to_wire()))
    }
}
