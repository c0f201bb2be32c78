//! The current address of each node. Members join and move at run time, so both the configuration file and the log can
//! be out of date.

use core::net::SocketAddr;

use r2p2::request_id::ClientAddress;
use raft_core::entry::Configuration;
use raft_core::ids::{LogIndex, NodeId, NodeSet, Round, Term};
use raft_core::message::Append;

use super::releases::Protocols;
use crate::replica::{Core, Replica};
use crate::wire::{GroupConfig, Head, MemberAddress, SLOTS_MAX, Slot, Way};

/// The source addresses of messages. The leader may have moved since this node's log was written. If this node answered
/// at the old address, it would never get the entry with the new one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Senders {
    /// The leader, and the source address of its newest round.
    leader: Option<(NodeId, SocketAddr)>,
    newest: (Term, Round),
    pub(super) moves: u64,
    /// The sender of the current or last message, for routing votes. Appends, acknowledgements and
    /// aggregates do not update it.
    pub(super) current: Option<(NodeId, SocketAddr)>,
    pub(super) protocols: Protocols,
    /// The last member that asked to join with a new incarnation, and its source address.
    pub(super) applicant: Option<(NodeId, SocketAddr)>,
    /// The members whose address comes from the configuration file rather than from the configuration of this epoch.
    as_filed: (LogIndex, NodeSet),
}

/// A version of all the data that [`Replica::address_of`] depends on.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct AddressesVersion {
    /// The epochs of the configuration in force, and of the one that this node adopted when it joined.
    epochs: [LogIndex; 2],
    awaits: bool,
    leader: Option<NodeId>,
    moves: u64,
}

impl Senders {
    pub(super) fn is_as_filed(&self, epoch: LogIndex, id: NodeId) -> bool {
        self.as_filed.0 == epoch && self.as_filed.1.contains(id)
    }

    pub(super) fn set_as_filed(&mut self, epoch: LogIndex, id: NodeId, is: bool) {
        let others = if self.as_filed.0 == epoch { self.as_filed.1 } else { NodeSet::EMPTY };
        let one = NodeSet::only(id);
        self.as_filed = (epoch, if is { others.or(one) } else { others.without(one) });
        self.moves += 1;
    }

    /// Notes the source address of an append. A replayed append changes nothing (HC13).
    #[inline]
    pub(super) fn hear_leader(&mut self, head: &Head, from: &SocketAddr, append: &Append) {
        let (leader, round) = (head.sender.id, (append.term, append.round));
        if round <= self.newest || head.way != Way::Direct {
            return;
        }
        core::hint::cold_path();
        self.newest = round;
        if self.leader != Some((leader, *from)) {
            self.leader = Some((leader, *from));
            self.moves += 1;
        }
    }
}

impl Replica {
    /// Changes whenever an address changes. The driver must then call [`Self::address_of`] again.
    #[must_use]
    #[inline]
    pub fn addresses_version(&self) -> AddressesVersion {
        let (awaits, moves) =
            (self.membership.roster.awaited().is_some(), self.membership.senders.moves);
        let told = self.core.adopted().map_or(LogIndex::ZERO, |told| told.epoch);
        let epochs = [self.core.configuration().epoch, told];
        AddressesVersion { epochs, awaits, leader: self.leader(), moves }
    }

    /// Updates the address of a member from the configuration file. An address in the log takes precedence. To change
    /// that one, call [`Self::wish`] on the leader.
    pub fn moved(&mut self, to: MemberAddress) {
        let listed = self.settings.group.addresses.iter_mut().find(|one| one.id == to.id);
        if let Some(listed) = listed.filter(|listed| **listed != to) {
            *listed = to;
            self.membership.senders.moves += 1;
        }
    }

    /// The last member that ran cluster discovery with a new incarnation, and its source address. The member may have
    /// moved.
    #[must_use]
    pub fn applicant(&self) -> Option<(NodeId, SocketAddr)> {
        self.membership.senders.applicant
    }

    /// The nodes to ask for missing data, and the epoch of the configuration that names them. The set includes the
    /// leader, because all members in this node's log may be gone.
    pub(in crate::replica) fn others(&self) -> (LogIndex, NodeSet) {
        let core = &self.core;
        let configuration = newest_configuration(core);
        let mut others = configuration.everybody();
        if let Some(leader) = core.leader() {
            others.insert(leader);
        }
        others.remove(self.settings.me);
        (configuration.epoch, others)
    }

    fn leader(&self) -> Option<NodeId> {
        self.core.leader()
    }

    /// The address of a node. The first of these sources that has one applies: the source address of the leader's
    /// appends, the newest configuration, a requested membership change, the configuration file.
    #[must_use]
    pub fn address_of(&self, id: NodeId) -> Option<SocketAddr> {
        let leads = |&(leader, _): &(NodeId, SocketAddr)| leader == id && self.leader() == Some(id);
        if let Some((_, at)) = self.membership.senders.leader.filter(leads) {
            return Some(at);
        }
        let listed = |addresses: &[MemberAddress]| {
            addresses.iter().find(|address| address.id == id).map(|address| address.data)
        };
        if self.membership.senders.is_as_filed(self.core.configuration().epoch, id)
            || self.have_all_moved()
        {
            return listed(&self.settings.group.addresses);
        }
        let of_log = || listed(&newest_configuration(&self.core).data.addresses);
        let awaited =
            || self.membership.roster.awaited().filter(|one| one.id == id).map(|one| one.data);
        of_log().or_else(awaited).or_else(|| listed(&self.settings.group.addresses))
    }
}

/// The newer of the log's last configuration and the one that this node adopted when it joined.
pub(in crate::replica) fn newest_configuration(core: &Core) -> &Configuration<GroupConfig> {
    let in_force = core.configuration();
    core.adopted().filter(|told| told.epoch > in_force.epoch).unwrap_or(in_force)
}

/// The voters as a switch needs them, limited to the number of its slots.
pub(in crate::replica) fn slots(
    configuration: &Configuration<GroupConfig>,
) -> impl Iterator<Item = Slot> + '_ {
    let addresses = &configuration.data.addresses;
    configuration.voters.iter().take(SLOTS_MAX).map(|&member| {
        let address = addresses.iter().find(|address| address.id == member.id);
        let address = address.map(|one| ClientAddress::from(one.data)).unwrap_or_default();
        Slot { member, address }
    })
}

#[cfg(test)]
mod tests {
    use raft_core::ids::Member;

    use super::*;

    #[test]
    fn hc13_a_leader_is_where_its_newest_round_came_from() {
        let leader = NodeId::new(2).unwrap();
        let places: [SocketAddr; 2] = ["10.0.0.2:1", "10.0.9.2:1"].map(|at| at.parse().unwrap());
        let append = |term, round| Append {
            epoch: LogIndex::ZERO,
            term: Term::from_wire(term),
            previous_index: LogIndex::ZERO,
            previous_term: Term::ZERO,
            first_of_term: LogIndex::ZERO,
            commit: LogIndex::ZERO,
            round: Round::from_wire(round),
            count: 0,
            answer: true,
        };
        let sender = Member { id: leader, ..Member::default() };
        let head = Head { sender, ..Head::default() };
        let mut at = Senders::default();
        for (term, round, from, is) in [(3, 7, 0, 0), (3, 7, 1, 0), (2, 9, 1, 0), (3, 8, 1, 1)] {
            at.hear_leader(&head, &places[from], &append(term, round));
            assert_eq!(at.leader, Some((leader, places[is])), "term {term}, round {round}");
        }
        assert_eq!(at.moves, 2);
    }
}
