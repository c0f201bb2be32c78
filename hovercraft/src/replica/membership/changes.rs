//! Membership changes on the leader: new incarnations, operator requests and joint configurations (design HC11,
//! [`crate::members`]).

use core::net::SocketAddr;

use planted::Plant;
use r2p2::Instant;
use raft_core::ids::{Member, NodeId, NodeSet, Seq};

use crate::members::{ChangeError, MemberChange, MemberState, Standing, states};
use crate::replica::peers::answered_recently;
use crate::replica::{Core, Replica, Stage, is_leader};
use crate::wire::{self, PACKET_MAX};

/// A learner counts as caught up within this many entries. A voter that close does not delay commits.
const NEARLY: u64 = 256;

impl Replica {
    /// The members of the configuration in force, and the pending change. The list is empty until this node is in a
    /// cluster.
    #[must_use]
    pub fn members(&self) -> (Vec<MemberState>, Option<MemberChange>) {
        (states(self.core.configuration()), self.membership.roster.wish())
    }

    /// Whether the configuration in force is known to be committed.
    #[must_use]
    pub fn is_configuration_committed(&self) -> bool {
        let epoch = self.core.configuration().epoch;
        self.membership.stage == Stage::Member && epoch <= self.core.commit()
    }

    /// Requests a membership change. The leader completes it in the background, and [`Self::members`] shows its
    /// progress.
    ///
    /// # Errors
    ///
    /// [`ChangeError`].
    pub fn wish(&mut self, now: Instant, wish: MemberChange) -> Result<(), ChangeError> {
        let mut roster =
            core::mem::replace(&mut self.membership.roster, crate::members::Roster::new(0));
        let core = &self.core;
        let taken = if !is_leader(core) {
            Err(ChangeError::NotLeader)
        } else if core.configuration().epoch > core.commit() {
            Err(ChangeError::Busy)
        } else {
            roster.take(wish, &self.members_standing(now, core))
        };
        self.membership.roster = roster;
        // A corrected addition changes the address of the awaited node.
        self.membership.senders.moves += u64::from(taken.is_ok());
        self.check_members(now);
        taken
    }

    /// Two nodes with the same ID: that ID, the member's address, and the address from which the other node asks to
    /// join.
    #[must_use]
    pub fn namesake(&self, now: Instant) -> Option<(NodeId, SocketAddr, SocketAddr)> {
        let (id, at) = self.membership.roster.namesake(now).filter(|_| self.leads())?;
        Some((id, self.address_of(id)?, at))
    }

    /// Notes a new incarnation that asks to join, and challenges it with a query.
    pub(super) fn on_applicant(&mut self, now: Instant, applicant: Member, at: SocketAddr) {
        let core = &self.core;
        if !is_leader(core) {
            return;
        }
        let configuration = core.configuration();
        let awaited = self.membership.roster.awaited().is_some_and(|one| one.id == applicant.id);
        let is_one = configuration.everybody().contains(applicant.id) || awaited;
        if !is_one || configuration.names(applicant) || !self.understands_rules(applicant) {
            return;
        }
        // A forwarded query has the source address of a member.
        let is_elsewhere = configuration.data.addresses.iter().all(|one| !self.is_at(one, at));
        if is_elsewhere {
            self.membership.roster.asks_elsewhere(now, applicant, at);
        }
        if let Some(nonce) = self.membership.roster.asks(now, applicant) {
            let head = self.head(now);
            let mut packet = [0; PACKET_MAX];
            let len = self.encoder.question(&mut packet, &head, nonce);
            self.outbox.to_nodes(NodeSet::only(applicant.id), &packet[..len], Seq::ZERO);
        }
    }

    /// Proposes the next step of the membership change in progress.
    pub(in crate::replica) fn check_members(&mut self, now: Instant) {
        let core = &self.core;
        if !is_leader(core) {
            return;
        }
        let newest = core.configuration();
        let opened = core.first_of_term().is_some_and(|first| core.commit() >= first);
        let settled = (newest.epoch <= core.commit() && opened) || planted::is(Plant::R15);
        if !settled || core.is_transferring() {
            return;
        }
        let mut roster = self.membership.roster.clone();
        let next = roster.next(&self.members_standing(now, core));
        // The rules or the service's version may have risen since the leader confirmed a new incarnation (Y3).
        let is_too_old = |one: &&Member| !newest.names(**one) && !self.understands_rules(**one);
        if let Some(old) = next.iter().flat_map(|it| &it.learners).find(is_too_old) {
            return self.membership.roster.forget(old.id);
        }
        self.membership.roster = roster;
        let Some(next) = next.or_else(|| self.with_moved()) else { return };
        // A configuration that no message can carry must not enter the log. An unsupported address format is an
        // example.
        self.membership.configuration_bytes.clear();
        if wire::configuration::encode(&next, &mut self.membership.configuration_bytes).is_err() {
            return self.counters.configurations_refused += 1;
        }
        let core = &mut self.core;
        match core.propose_configuration(now, next) {
            Ok(_) => self.counters.configurations_proposed += 1,
            Err(_) => self.counters.configurations_refused += 1,
        }
        core.end_burst(now);
        self.drain_core(now, now);
    }

    fn members_standing<'a>(
        &'a self,
        now: Instant,
        core: &'a Core,
    ) -> Standing<'a, impl Fn(Member) -> bool + 'a, impl Fn(NodeId) -> bool + 'a> {
        let caught_up = move |member: Member| {
            let mut followers = core.followers().iter();
            let progress = followers.find(|progress| progress.member == member);
            // In a short log, a learner that is stuck on a released body is still near the end. Bodies are kept for it
            // only from the configuration that added it.
            let matched = progress.is_some_and(|one| {
                one.matched >= core.configuration().epoch
                    && one.matched.plus(NEARLY) >= core.last_index()
            });
            let applied = self.ordering.repliers().applied_by(member);
            // An additional voter can raise the majority, so it must be alive. One that replaces a voter cannot.
            let is_safe = core.configuration().electorate().contains(member.id)
                || progress.is_some_and(|one| answered_recently(core, one));
            matched
                && is_safe
                && applied.is_some_and(|applied| applied.plus(NEARLY) >= core.commit())
        };
        // A member is removed only if a majority of the remaining voters answers. A voter that has permission to
        // shut down does not count (HC11e).
        let may_leave = move |id: NodeId| {
            let rest = core.configuration().voters.iter().filter(|voter| voter.id != id);
            let (mut count, mut there) = (0, 0);
            for voter in rest {
                let mut followers = core.followers().iter();
                let follows =
                    followers.any(|one| one.member == *voter && answered_recently(core, one));
                let stays = self.membership.let_go() != Some(*voter);
                count += 1;
                there += usize::from((follows && stays) || *voter == core.me());
            }
            2 * there > count
        };
        Standing {
            now,
            configuration: core.configuration(),
            me: core.me(),
            since: self.ordering.elected_at(),
            timeout: self.settings.election_timeout_max,
            caught_up,
            may_leave,
        }
    }
}
