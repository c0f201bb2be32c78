//! Clients ask who the members are (wire.md 6): told at once, outside log and sessions, by whoever stands in a cluster.
//!
//! Invariants:
//! - T1. Only a committed configuration is told: one that is removed from the log again could have a higher epoch than the next.
//! - T2. To the group the leader alone answers, and no answer is longer than its question (HC13).
//! - T3. Nothing without a leader: one that was cut off while the others were replaced would tell its old list for ever.

use r2p2::Instant;
use r2p2::members::{self, Contact, MEMBERS_MAX, MemberList};
use r2p2::packet::Packet;
use raft_core::ids::NodeId;

use super::packets::Arrival;
use crate::members::VOTERS_MAX;
use crate::replica::{Mode, Replica};

const _: () = assert!(VOTERS_MAX as usize <= MEMBERS_MAX);

impl Replica {
    #[cold]
    pub(super) fn on_members_asked(
        &mut self,
        now: Instant,
        arrival: &Arrival<'_>,
        packet: &Packet<'_>,
    ) {
        let Some(nonce) = members::question(packet) else {
            self.counters.bad_packets += 1;
            return;
        };
        if arrival.group && !self.leads() {
            return; // T2
        }
        let Some(list) = self.member_list() else {
            self.counters.not_standing += 1;
            return;
        };
        if !arrival.group && self.settings.mode == Mode::Hovercraft {
            self.multicast_watch.asked(now);
        }
        self.counters.members_told += 1;
        self.outbox.to_client(arrival.from, &[&list.emit(nonce)]);
    }

    /// The voters, once the log has a committed configuration (T1, T3): before, nobody knows more than the file says.
    fn member_list(&self) -> Option<MemberList> {
        let core = &self.core;
        let configuration = core.committed_configuration();
        let epoch = configuration.epoch.to_wire();
        let votes = |id: NodeId| configuration.voters.iter().any(|voter| voter.id == id);
        let voters = configuration.data.addresses.iter().filter(|address| votes(address.id));
        let contacts = voters.map(|one| Contact { id: one.id.number(), data: one.data });
        let leader = core.leader()?.number();
        if epoch == 0 {
            return None;
        }
        MemberList::new(self.membership.cluster_id(), epoch, leader, contacts)
    }
}
