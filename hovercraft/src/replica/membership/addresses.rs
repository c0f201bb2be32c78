//! Where the other nodes are: members come and move while a node serves, and its file and its log may be older than that.

use core::net::SocketAddr;

use r2p2::request_id::ClientAddress;
use raft_core::entry::Configuration;
use raft_core::ids::{LogIndex, NodeId, NodeSet, Round, Term};
use raft_core::message::Append;

use super::releases::Protocols;
use crate::replica::{Core, Replica};
use crate::wire::{GroupConfig, Head, MemberAddress, SLOTS_MAX, Slot, Way};

/// Where messages come from. Numbers may have moved since this node's log was written: an answer to where the leader was would keep this
/// node from ever getting the entry that says so.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Senders {
    /// Who leads, and where its newest round came from.
    leader: Option<(NodeId, SocketAddr)>,
    newest: (Term, Round),
    moves: u64,
    /// Who sent the message at hand, or the last one; for votes, and not noted by `usual_messages.rs`.
    pub(super) current: Option<(NodeId, SocketAddr)>,
    pub(super) protocols: Protocols,
    /// Which member's fresh life asked last, and from where.
    pub(super) applicant: Option<(NodeId, SocketAddr)>,
    /// Who is where this node's file says, whatever the configuration of this epoch does.
    as_filed: (LogIndex, NodeSet),
}

/// Of all that [`Replica::address_of`] goes by.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct AddressesVersion {
    /// Epochs of the configuration in force, and of the one that this node was told when it joined.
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

    /// An append came. What was recorded changes nothing (HC13).
    #[inline]
    pub(super) fn hear_leader(&mut self, head: &Head, from: SocketAddr, append: &Append) {
        let (leader, round) = (head.sender.id, (append.term, append.round));
        if round <= self.newest || head.way != Way::Direct {
            return;
        }
        self.newest = round;
        if self.leader != Some((leader, from)) {
            self.leader = Some((leader, from));
            self.moves += 1;
        }
    }
}

impl Replica {
    /// Changes with every change of an address: who sends asks [`Self::address_of`] again.
    #[must_use]
    pub fn addresses_version(&self) -> AddressesVersion {
        let (awaits, moves) =
            (self.membership.roster.awaited().is_some(), self.membership.senders.moves);
        let told = self.core.adopted().map_or(LogIndex::ZERO, |told| told.epoch);
        let epochs = [self.core.configuration().epoch, told];
        AddressesVersion { epochs, awaits, leader: self.leader(), moves }
    }

    /// A member of this node's file is elsewhere now. Where a log has its address, that counts: a leader is asked by [`Self::wish`] to change it.
    pub fn moved(&mut self, to: MemberAddress) {
        let listed = self.settings.group.addresses.iter_mut().find(|one| one.id == to.id);
        if let Some(listed) = listed.filter(|listed| **listed != to) {
            *listed = to;
            self.membership.senders.moves += 1;
        }
    }

    /// Which member's fresh life asked last who is there, and from where: it may have moved.
    #[must_use]
    pub fn applicant(&self) -> Option<(NodeId, SocketAddr)> {
        self.membership.senders.applicant
    }

    /// Whom this node may ask for what it lacks: the members, and who leads; with the epoch of the configuration that names them. None of
    /// those that its own log names may live.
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

    /// Where a node is reached: who leads now where its appends come from; else as the newest configuration says; else the one that is waited
    /// for; else the file.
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

/// That in force by the log, or the one that this node was told of when it joined.
pub(in crate::replica) fn newest_configuration(core: &Core) -> &Configuration<GroupConfig> {
    let in_force = core.configuration();
    core.adopted().filter(|told| told.epoch > in_force.epoch).unwrap_or(in_force)
}

/// The voters as a switch is told of them: the first ones, where there are more than it has places for.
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
            at.hear_leader(&head, places[from], &append(term, round));
            assert_eq!(at.leader, Some((leader, places[is])), "term {term}, round {round}");
        }
        assert_eq!(at.moves, 2);
    }
}
