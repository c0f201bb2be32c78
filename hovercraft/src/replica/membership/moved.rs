//! Members that restart from disk at new addresses, possibly all at once, as pods do (design HC11d).
//!
//! Such a node hears no leader, and starts an election. A receiver accepts the new address only if its own
//! configuration file, or a host name in it, gives the same address. A replayed packet therefore cannot redirect
//! traffic (HC13). The leader then writes the new address to the log.
//!
//! If a node's file has a new address for every member, the node may be running on a copy of its data directory. It
//! then sends nothing to the addresses in its log (HC18c).

use core::net::SocketAddr;

use raft_core::entry::Configuration;
use raft_core::ids::{LogIndex, Member, NodeId};

use super::addresses::newest_configuration;
use crate::replica::Replica;
use crate::wire::{GroupConfig, MemberAddress};

impl Replica {
    fn in_file(&self, id: NodeId) -> Option<MemberAddress> {
        self.settings.group.addresses.iter().copied().find(|one| one.id == id)
    }

    /// Whether this node restarted from its data directory, and its file has no member at the address in the log.
    #[must_use]
    pub fn have_all_moved(&self) -> bool {
        let has_moved =
            |one: &MemberAddress| self.in_file(one.id).is_none_or(|now| now.data != one.data);
        self.storage.resumed_to() > LogIndex::ZERO
            && newest_configuration(&self.core).data.addresses.iter().all(has_moved)
    }

    /// A member's address in the configuration file, if it differs from the address in use.
    pub(in crate::replica) fn elsewhere(&self, id: NodeId) -> Option<SocketAddr> {
        self.in_file(id).map(|one| one.data).filter(|&at| Some(at) != self.address_of(id))
    }

    /// Checks whether the sender of the current election message has moved.
    pub(in crate::replica) fn hear_moved(&mut self, sender: Member) {
        let Some((_, from)) = self.membership.senders.current.filter(|_| self.storage.is_on_disk())
        else {
            return;
        };
        let configuration = self.core.configuration();
        if configuration.incarnation_of(sender.id) == Some(sender)
            && self.address_of(sender.id) != Some(from)
        {
            let as_filed = self.elsewhere(sender.id) == Some(from);
            self.membership.senders.set_as_filed(configuration.epoch, sender.id, as_filed);
        }
    }

    /// A configuration with the new addresses of moved members, including this leader. `None` if no member has moved.
    pub(super) fn with_moved(&self) -> Option<Configuration<GroupConfig>> {
        let in_force = self.storage.is_on_disk().then_some(self.core.configuration())?;
        let all = self.have_all_moved();
        let moved = |one: &MemberAddress| {
            let is_back = one.id == self.settings.me && self.storage.resumed_to() > LogIndex::ZERO;
            let believed =
                all || is_back || self.membership.senders.is_as_filed(in_force.epoch, one.id);
            self.in_file(one.id).filter(|filed| believed && filed.data != one.data)
        };
        in_force.data.addresses.iter().find_map(moved)?;
        let mut next = in_force.clone();
        next.data.addresses.iter_mut().for_each(|one| *one = moved(one).unwrap_or(*one));
        Some(next)
    }
}
