//! Clusters of mixed releases: the protocol level of each member, and the switch to newer rules (design HC14).
//!
//! Invariants:
//! - Y1. A member gets no message that it does not support. A member that has sent nothing yet is assumed to support
//!   everything except newer rules and the faster MAC.
//! - Y2. Rules that affect how entries are applied change with a log entry, and only after every member, learners
//!   included, has advertised support. That entry is a configuration for level 2, and an upgrade entry from level 5 on.
//!   The first configuration has the rules that all nodes heard so far support.
//! - Y3. An incarnation that does not support the rules in force cannot join, because it could not apply this log.

use r2p2::Instant;
use raft_core::entry::Payload;
use raft_core::ids::{Incarnation, LogIndex, Member, NodeId, NodeSet, Term};
use thiserror::Error;

use crate::limits::Limits;
use crate::replica::intake::LISTS;
use crate::replica::keys::ONLY_PREFERS;
use crate::replica::machine::HAS_LISTENERS;
use crate::replica::{Core, Replica, Stage, is_leader};
use crate::wire::{
    DESCRIPTIONS, FAST_HASHES, HKDF_KEYS, Head, NEWEST_RULES, ORDERED_SESSIONS, PROTOCOL,
    WrappedHashKey, configuration,
};

const NODES: usize = NodeId::MAX_NODES as usize;

/// The protocol level that introduced the faster MAC.
const FAST: u16 = 3;

/// The protocol level that each node has advertised.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Protocols {
    said: [Option<(Incarnation, u16)>; NODES],
    /// The whole field in which the same incarnations advertised it. It also describes their service (HC23a, HC24e).
    fields: [u64; NODES],
    /// The nodes whose last message advertised the faster MAC.
    fast: NodeSet,
}

/// Whether a cluster that this node bootstraps gets an upgrade entry without an operator.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum FirstUpgrade {
    Off,
    Enabled,
    /// This node appended the first configuration in this term.
    Due(Term),
}

/// Why the cluster keeps its current rules.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum NotNewer {
    /// Only the leader can change the rules.
    #[error("this node is not the leader")]
    NotLeader,
    /// Only one configuration change can be in progress.
    #[error("a membership change is in progress: wait until it has finished")]
    Busy,
    /// This member does not support the newer rules.
    #[error("{0} runs an earlier release")]
    Earlier(NodeId),
    /// This member has sent no message, so it may not support the newer rules.
    #[error("{0} has sent no message since this node started, so it may run an earlier release")]
    Unheard(NodeId),
}

/// The rules that a cluster follows, as the protocol levels that introduced them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Rules {
    /// The rules in force.
    pub in_force: u16,
    /// The rules that this node's release and configuration file ask for.
    pub wanted: u16,
}

impl Protocols {
    /// Notes the protocol level in a message. Do not pass a report, which uses the field for another value.
    #[inline]
    pub(super) fn hear(&mut self, head: &Head) {
        // The first release sends 0.
        let [.., high, low] = head.state_hash.to_be_bytes();
        let at = head.sender.id.place();
        let is_same_life = self.said[at].is_some_and(|it| it.0 == head.sender.incarnation);
        if is_same_life && self.fields[at] == head.state_hash {
            return;
        }
        core::hint::cold_path();
        let said = u16::from_be_bytes([high, low]).max(1);
        (self.fields[at], self.said[at]) = (head.state_hash, Some((head.sender.incarnation, said)));
        if said >= FAST {
            self.fast.insert(head.sender.id);
        } else {
            self.fast.remove(head.sender.id);
        }
    }

    /// Whether all of `nodes` have advertised the faster MAC.
    #[inline]
    pub(super) fn are_fast(&self, nodes: NodeSet) -> bool {
        self.fast.and(nodes) == nodes
    }

    fn of(&self, member: Member) -> Option<u16> {
        let heard = self.said[member.id.place()]
            .filter(|(incarnation, _)| *incarnation == member.incarnation);
        heard.map(|(_, protocol)| protocol)
    }

    /// The highest version of the service that this incarnation has advertised, if it has sent a message.
    pub(super) fn service_version(&self, member: Member) -> Option<u16> {
        let [.., high, low, _, _] = self.fields[member.id.place()].to_be_bytes();
        self.of(member).map(|_| u16::from_be_bytes([high, low]))
    }

    /// Whether the last message of any node said that it has listeners.
    pub(super) fn have_listeners(&self) -> bool {
        self.fields.iter().any(|field| field & HAS_LISTENERS != 0)
    }

    /// The lowest level among the latest incarnations of all nodes heard.
    fn least(&self) -> u16 {
        self.said.iter().flatten().map(|(_, protocol)| *protocol).min().unwrap_or(PROTOCOL)
    }

    /// The subset of `nodes` that is not known to be below this `protocol` level (Y1).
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
    /// The rules of this node's cluster, or `None` if the node is in no cluster.
    #[must_use]
    pub fn rules(&self) -> Option<Rules> {
        let core = (self.membership.stage == Stage::Member).then_some(&self.core)?;
        let of_limits = configuration::protocol_of(&core.committed_configuration().data.limits);
        // A level counts as in force only if the file asks for nothing below it that is still missing.
        let is_behind = of_limits < configuration::protocol_of(&self.settings.group.limits);
        let level = if is_behind { 0 } else { self.dispatch.table().level() };
        Some(Rules { in_force: of_limits.max(level), wanted: NEWEST_RULES })
    }

    /// Makes a cluster that this node bootstraps start with the newest rules that all its members support. Any newer
    /// rules wait for [`Self::take_newer_rules`]. Call it before the first input.
    pub fn bootstrap_with_newest_rules(&mut self) {
        self.membership.first_upgrade = FirstUpgrade::Enabled;
    }

    /// Switches the cluster to the rules of this release and of this node's configuration file. Earlier releases cannot
    /// be members afterwards. Returns false if the log already has these rules.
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
        let (has_limits, has_level) =
            (limits == newest.data.limits, self.level_in_log() >= NEWEST_RULES);
        if has_limits && has_level {
            return Ok(false);
        }
        if newest.epoch > core.commit() || newest.is_joint() || core.is_transferring() {
            return Err(NotNewer::Busy);
        }
        self.all_understand(NEWEST_RULES)?;
        if !has_level {
            self.append_own(now, &[], NEWEST_RULES)?;
            self.core.end_burst(now);
            self.drain_core(now, now);
        }
        if !has_limits {
            self.reconfigure(now, |data| data.limits = limits).map_err(|_| NotNewer::Busy)?;
        }
        Ok(true)
    }

    /// Appends the upgrade entry that follows a new cluster's first configuration, with the highest level that all
    /// nodes support. While the log cannot take it, the next burst tries again.
    #[cold]
    pub(in crate::replica) fn append_first_upgrade(&mut self, now: Instant) {
        let is_due = self.membership.first_upgrade == FirstUpgrade::Due(self.core.term());
        let level = self.first_level().max(self.has_derived_hash_key().then_some(HKDF_KEYS));
        if level.filter(|_| is_due).is_none_or(|level| self.append_own(now, &[], level).is_ok()) {
            self.membership.first_upgrade = FirstUpgrade::Enabled;
        }
    }

    /// The highest level of an upgrade entry that all nodes support. Level 7 has no such entry.
    fn first_level(&self) -> Option<u16> {
        let least = self.membership.senders.protocols.least();
        let levels = [DESCRIPTIONS, HKDF_KEYS, FAST_HASHES, ORDERED_SESSIONS];
        let level = levels.into_iter().find(|&level| level <= least);
        level.filter(|&level| self.all_understand(level).is_ok())
    }

    /// The hash key of a new cluster's first configuration. It is a derived one if the upgrade to level 8 will follow.
    pub(super) fn first_hash_key(&self) -> WrappedHashKey {
        let derives = self.membership.first_upgrade != FirstUpgrade::Off
            && self.first_level() >= Some(HKDF_KEYS);
        match self.first_key_check().filter(|_| derives) {
            Some(under) => WrappedHashKey::derived(under, 0),
            None => self.wrapped_hash_key(),
        }
    }

    /// Makes a new leader append the first upgrade entry, if its log has only the configuration that relies on it.
    pub(in crate::replica) fn resume_first_upgrade(&mut self) {
        if self.has_derived_hash_key() && self.level_in_log() < HKDF_KEYS {
            self.membership.first_upgrade = FirstUpgrade::Due(self.core.term());
        }
    }

    /// The level of the last upgrade entry in this node's log, decided or not. It is 0 without one.
    pub(in crate::replica) fn level_in_log(&self) -> u16 {
        let undecided = self.dispatch.dispatched().next();
        let indexes = core::iter::successors(Some(undecided), |index| Some(index.next()));
        let entries = indexes.map_while(|index| self.core.entry(index));
        let levels = entries.filter_map(|entry| match &entry.payload {
            Payload::Command(request) => request.upgrade_level(),
            Payload::NoOp | Payload::Configuration => None,
        });
        levels.fold(self.dispatch.table().level(), u16::max)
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

    /// A member that is known not to support this protocol level.
    pub(in crate::replica) fn member_below(&self, needed: u16) -> Option<NodeId> {
        let (newest, protocols) = (self.core.configuration(), &self.membership.senders.protocols);
        let mut members = newest.voters.iter().chain(&newest.outgoing).chain(&newest.learners);
        members.find(|&&it| protocols.of(it).is_some_and(|said| said < needed)).map(|it| it.id)
    }

    /// Whether this node and every other member have asked to stop requiring encryption (HC30c).
    pub(in crate::replica) fn all_only_prefer(&self) -> bool {
        let (newest, protocols) = (self.core.configuration(), &self.membership.senders.protocols);
        let mut members = newest.voters.iter().chain(&newest.outgoing).chain(&newest.learners);
        self.keys.advertised() == ONLY_PREFERS
            && members.all(|&member| {
                member == self.core.me()
                    || (protocols.of(member).is_some()
                        && protocols.fields[member.id.place()] & ONLY_PREFERS != 0)
            })
    }

    /// The limits of a new cluster's first configuration (Y2).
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
        let needed = if self.has_derived_hash_key() { needed.max(HKDF_KEYS) } else { needed };
        let needed = needed.max(self.level_in_log());
        let protocols = &self.membership.senders.protocols;
        protocols.of(member).is_none_or(|said| said >= needed)
            && self.is_version_sufficient(protocols.service_version(member))
    }

    /// Whether an entry that is ordered now will be decided under the limits that this leader uses (HC7a). The leader
    /// waits while other limits are in flight.
    #[inline]
    pub(in crate::replica) fn are_limits_in_force(&self, core: &Core) -> bool {
        let newest = core.configuration();
        newest.epoch > LogIndex::ZERO
            && newest.data.limits.copies_within == self.dispatch.limits().copies_within
    }
}

/// The limits `of_log`, with the fields of newer rules taken from `of_file`.
fn newer(of_log: &Limits, of_file: &Limits) -> Limits {
    match configuration::protocol_of(of_log) < configuration::protocol_of(of_file) {
        true => Limits { copies_within: of_file.copies_within.min(of_log.packet_life), ..*of_log },
        false => *of_log,
    }
}

#[cfg(test)]
mod tests;
