//! Releases beside each other: what the others understand, and from when on newer rules decide (design HC14).
//!
//! Invariants:
//! - Y1. What a member does not understand is not sent to it; who was not heard yet is taken to understand everything but rules and MACs.
//! - Y2. Rules that decide at apply come with a configuration, and only once each of its members, learners too, said that it
//!   understands them. A first configuration has those that nobody who was heard lacks.
//! - Y3. No life that does not understand the rules in force is taken in: it could not go on from this log.

use r2p2::Instant;
use raft_core::ids::{Incarnation, LogIndex, Member, NodeId, NodeSet};
use thiserror::Error;

use crate::limits::Limits;
use crate::replica::intake::LISTS;
use crate::replica::{Core, Replica, Stage, is_leader};
use crate::wire::{Head, NOTICES, PROTOCOL, configuration};

const NODES: usize = NodeId::MAX_NODES as usize;

/// The protocol with which the faster MAC came.
const FAST: u16 = 3;

/// What each node understands, as its messages say.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Protocols {
    said: [Option<(Incarnation, u16)>; NODES],
    /// Who has said last that it understands the faster MAC.
    fast: NodeSet,
}

/// Why the cluster goes on by the rules that it has.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum NotNewer {
    /// Ask the leader.
    #[error("this node does not lead")]
    NotLeader,
    /// One configuration at a time.
    #[error("a change of the members is under way; wait until it is done")]
    Busy,
    /// A member would not understand them.
    #[error("{0} runs an earlier release")]
    Earlier(NodeId),
    /// A member may not understand them.
    #[error("{0} was not heard since this node runs: it may run an earlier release")]
    Unheard(NodeId),
}

/// By which rules a cluster goes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Rules {
    /// Those in force, by the protocol with which they came.
    pub in_force: u16,
    /// Those that this node's file asks for.
    pub wanted: u16,
}

impl Protocols {
    /// A message came that is no report: these have something else in its place.
    #[inline]
    pub(super) fn hear(&mut self, head: &Head) {
        // The first release says nothing.
        let [.., high, low] = head.state_hash.to_be_bytes();
        let said = u16::from_be_bytes([high, low]).max(1);
        self.said[head.sender.id.place()] = Some((head.sender.incarnation, said));
        if said >= FAST {
            self.fast.insert(head.sender.id);
        } else {
            self.fast.remove(head.sender.id);
        }
    }

    /// Whether all of these were heard to understand the faster MAC.
    #[inline]
    pub(super) fn are_fast(&self, nodes: NodeSet) -> bool {
        self.fast.and(nodes) == nodes
    }

    fn of(&self, member: Member) -> Option<u16> {
        let heard = self.said[member.id.place()]
            .filter(|(incarnation, _)| *incarnation == member.incarnation);
        heard.map(|(_, protocol)| protocol)
    }

    /// Of the lives heard last.
    fn least(&self) -> u16 {
        self.said.iter().flatten().map(|(_, protocol)| *protocol).min().unwrap_or(PROTOCOL)
    }

    /// Y1: who of `nodes` is not known to lack what came with `protocol`.
    pub(super) fn that_understand(&self, protocol: u16, mut nodes: NodeSet) -> NodeSet {
        for id in NodeId::all() {
            if self.said[id.place()].is_some_and(|(_, said)| said < protocol) {
                nodes.remove(id);
            }
        }
        nodes
    }
}

impl Replica {
    /// By which rules its cluster goes; none before it stands in one.
    #[must_use]
    pub fn rules(&self) -> Option<Rules> {
        let core = Some(&self.core).filter(|_| self.membership.stage == Stage::Member)?;
        let in_force = configuration::protocol_of(&core.committed_configuration().data.limits);
        let wanted = configuration::protocol_of(&self.settings.group.limits).max(in_force);
        Some(Rules { in_force, wanted })
    }

    /// The operator wants the newer rules of this node's file: no earlier release can take part from then on. Whether anything was to be done.
    ///
    /// # Errors
    ///
    /// [`NotNewer`].
    pub fn take_newer_rules(&mut self, now: Instant) -> Result<bool, NotNewer> {
        let core = &self.core;
        if !is_leader(core) {
            return Err(NotNewer::NotLeader);
        }
        let newest = core.configuration();
        let limits = newer(&newest.data.limits, &self.settings.group.limits);
        if limits == newest.data.limits {
            return Ok(false);
        }
        if newest.epoch > core.commit() || newest.is_joint() || core.is_transferring() {
            return Err(NotNewer::Busy);
        }
        self.all_understand(configuration::protocol_of(&limits))?;
        self.reconfigure(now, |data| data.limits = limits).map_err(|_| NotNewer::Busy)?;
        Ok(true)
    }

    /// Y2.
    pub(in crate::replica) fn all_understand(&self, needed: u16) -> Result<(), NotNewer> {
        let newest = self.core.configuration();
        for &member in newest.voters.iter().chain(&newest.outgoing).chain(&newest.learners) {
            match self.membership.senders.protocols.of(member) {
                _ if member == self.core.me() => {}
                Some(said) if said >= needed => {}
                Some(_) => return Err(NotNewer::Earlier(member.id)),
                None => return Err(NotNewer::Unheard(member.id)),
            }
        }
        Ok(())
    }

    /// Y2, for a cluster that is born.
    pub(super) fn first_limits(&self) -> Limits {
        let limits = self.settings.group.limits;
        let is_known =
            configuration::protocol_of(&limits) <= self.membership.senders.protocols.least();
        if is_known { limits } else { configuration::without_newer(&limits) }
    }

    /// Y3.
    pub(super) fn understands_rules(&self, member: Member) -> bool {
        let needed = configuration::protocol_of(&self.core.configuration().data.limits);
        let needed = if self.has_lists() { needed.max(LISTS) } else { needed };
        self.membership.senders.protocols.of(member).is_none_or(|said| said >= needed)
    }

    /// HC7a: whether what is ordered now will be decided by the limits that this leader goes by. While others are on their way it waits.
    #[inline]
    pub(in crate::replica) fn are_limits_in_force(&self, core: &Core) -> bool {
        let newest = core.configuration();
        newest.epoch > LogIndex::ZERO
            && newest.data.limits.copies_within == self.dispatch.limits().copies_within
    }

    pub(in crate::replica) fn understands_notices(&self, node: NodeId) -> bool {
        !self.membership.senders.protocols.that_understand(NOTICES, NodeSet::only(node)).is_empty()
    }
}

/// `of_log` with what came later, as `of_file` has it.
fn newer(of_log: &Limits, of_file: &Limits) -> Limits {
    match configuration::protocol_of(of_log) < configuration::protocol_of(of_file) {
        true => Limits { copies_within: of_file.copies_within.min(of_log.packet_life), ..*of_log },
        false => *of_log,
    }
}

#[cfg(test)]
mod tests;
