//! Membership changes by joint consensus (Raft, section 6, and design HC11).
//!
//! Invariants:
//! - M1. At most one configuration is uncommitted. The leader proposes one only after an entry of its own term is
//!   committed (faults.md R15). A cluster's first configuration, which changes no voter, may come earlier (HC7a).
//! - M2. Voters change only from the old set to the joint set, and from the joint set to the new set.
//! - M3. A leader that the committed configuration removes makes no further changes. It steps down once all members
//!   were notified of the commit (R17).

use core::fmt::Debug;

use planted::Plant;

use crate::Instant;
use crate::election::Role;
use crate::entry::{Command, Configuration, Entry, Payload};
use crate::ids::{LogIndex, Member, Seq};
use crate::message::Message;
use crate::progress::Progress;
use crate::raft::{ProposeError, Raft};

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// Appends `configuration` and fills in its epoch. It takes effect immediately and is sent by [`Raft::end_burst`].
    ///
    /// # Errors
    ///
    /// [`ProposeError::NotLeader`], [`ProposeError::Transferring`]; [`ProposeError::Pending`] and
    /// [`ProposeError::TooEarly`] (M1); [`ProposeError::NotAStep`] (M2); [`ProposeError::Full`].
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained.
    pub fn propose_configuration(
        &mut self,
        _now: Instant,
        mut configuration: Configuration<C>,
    ) -> Result<LogIndex, ProposeError> {
        self.assert_drained();
        if self.election.role != Role::Leader {
            return Err(ProposeError::NotLeader);
        }
        if self.leading.transfer.is_some() {
            return Err(ProposeError::Transferring);
        }
        let newest = self.configurations.newest();
        let first = newest.epoch == LogIndex::ZERO && keeps_voters(newest, &configuration);
        let checked = !planted::is(Plant::R15);
        if newest.epoch > self.commit.index() && checked {
            return Err(ProposeError::Pending);
        }
        if checked
            && !first
            && self.commit.first_of_term().is_none_or(|no_op| self.commit.index() < no_op)
        {
            return Err(ProposeError::TooEarly);
        }
        if self.is_left_out() {
            return Err(ProposeError::NotLeader); // M3: the next change would keep it in office
        }
        if !configuration.is_sound() || !is_step(newest, &configuration) {
            return Err(ProposeError::NotAStep);
        }
        if self.log.room() == 0 {
            return Err(ProposeError::Full);
        }
        let entry = Entry { term: self.election.term, payload: Payload::Configuration };
        let epoch = self.log.push(entry);
        self.packing.note_other(epoch);
        configuration.epoch = epoch;
        self.configurations.push(configuration);
        self.configurations.prune(self.log.base());
        self.reconsider_standing();
        self.follow_configuration();
        self.leading.due = true;
        Ok(epoch)
    }

    /// Brings what the leader knows of its followers in line with the configuration in force.
    pub(crate) fn follow_configuration(&mut self) {
        let newest = self.configurations.newest();
        let (me, next, inflight) = (self.me, self.log.last(), self.config.inflight_max);
        self.leading.settle();
        let followers = &mut self.leading.followers;
        followers.retain(|progress| newest.names(progress.member));
        let everybody = newest.voters.iter().chain(&newest.outgoing).chain(&newest.learners);
        for &member in everybody.filter(|&&member| member != me) {
            if followers.iter().all(|progress| progress.member != member) {
                followers.push(Progress::new(member, next, inflight));
            }
        }
        for progress in followers.iter_mut() {
            progress.votes = newest.voters.contains(&progress.member);
            progress.outgoing = newest.outgoing.contains(&progress.member);
        }
        // Of two incarnations of one ID, the incoming one is the one that runs. It is a learner, or a voter that did
        // not vote before. The higher number is no criterion, because a wall clock may have gone back between them.
        let comes = |one: &Progress| !one.outgoing && (newest.is_joint() || !one.votes);
        for at in 0..followers.len() {
            let member = followers[at].member;
            let twin = |other: &Progress| other.member.id == member.id && other.member != member;
            let replaced = followers.iter().any(|other| twin(other) && comes(other));
            followers[at].reachable = member.id != me.id && (!replaced || comes(&followers[at]));
        }
        self.leading.alone = !followers.iter().any(|one| one.votes || one.outgoing);
        self.leading.votes = newest.voters.contains(&me);
        self.leading.outgoing = newest.outgoing.contains(&me);
    }

    /// M3: steps down after all members were notified of the commit, and asks the most advanced one to campaign.
    #[cold]
    pub(crate) fn leave(&mut self, now: Instant) {
        let voters = self.leading.followers.iter().filter(|one| one.votes && one.reachable);
        let successor = voters.max_by_key(|one| one.matched).map(|one| one.member.id);
        let term = self.election.term;
        if let Some(to) = successor {
            self.send(to, Message::TimeoutNow { term }, Seq::ZERO);
        }
        self.become_follower(now, term, None);
    }

    /// Whether the configuration in force is committed and gives this leader no vote.
    #[inline]
    pub(crate) fn is_left_out(&self) -> bool {
        let votes = self.leading.votes || self.leading.outgoing;
        !votes && self.configurations.newest_epoch() <= self.commit.index()
    }
}

fn keeps_voters<C>(old: &Configuration<C>, new: &Configuration<C>) -> bool {
    same(&old.voters, &new.voters) && same(&old.outgoing, &new.outgoing)
}

/// M2.
fn is_step<C>(old: &Configuration<C>, new: &Configuration<C>) -> bool {
    let joins = !old.is_joint() && same(&old.voters, &new.outgoing);
    let leaves = old.is_joint() && !new.is_joint() && same(&old.voters, &new.voters);
    keeps_voters(old, new) || joins || leaves
}

/// Whether these are the same members, in whatever order.
fn same(some: &[Member], others: &[Member]) -> bool {
    some.len() == others.len() && some.iter().all(|member| others.contains(member))
}
