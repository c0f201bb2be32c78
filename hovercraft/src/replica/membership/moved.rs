//! Lives that come back with their disks at other addresses, all at once perhaps, as pods do (design HC11d).
//!
//! Such a one hears no leader, and stands for election. It is believed to have moved only when its words come from where the hearer's own file,
//! or a name in it, puts it: nothing that was recorded leads anywhere else (HC13). A leader then has the log say so.
//!
//! A node whose file puts every member elsewhere may run on a copy of its directory. It sends nothing to the addresses in its log (HC18c).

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

    /// Whether this node came back from its directory, and its file has no member at the address in the log.
    #[must_use]
    pub fn have_all_moved(&self) -> bool {
        let has_moved =
            |one: &MemberAddress| self.in_file(one.id).is_none_or(|now| now.data != one.data);
        self.storage.resumed_to() > LogIndex::ZERO
            && newest_configuration(&self.core).data.addresses.iter().all(has_moved)
    }

    /// Where the file has a member that is not looked for there.
    pub(in crate::replica) fn elsewhere(&self, id: NodeId) -> Option<SocketAddr> {
        self.in_file(id).map(|one| one.data).filter(|&at| Some(at) != self.address_of(id))
    }

    /// The message at hand is of an election.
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

    /// The configuration that says where they are, this leader too; none when the one in force does.
    pub(super) fn with_moved(&self) -> Option<Configuration<GroupConfig>> {
        let in_force = Some(self.core.configuration()).filter(|_| self.storage.is_on_disk())?;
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
