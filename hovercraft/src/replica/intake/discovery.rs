//! Answers clients that ask for the member list (see wire.md). Any member replies at once, without an entry or a
//! session.
//!
//! The list contains only voters. A learner may not be running yet, and trying it would cost the client a timeout. The
//! list has no mode, which never changes and is in every file. It has no admin addresses, because tools call
//! `GET /members` on any member.
//!
//! Invariants:
//! - T1. Only a committed configuration is reported. An uncommitted one may be truncated, and could have a higher epoch
//!   than its successor.
//! - T2. Only the leader answers a multicast query. No reply is longer than its query (HC13).
//! - T3. A node without a leader does not reply. Otherwise a node that was partitioned while the others were replaced
//!   would report its old list forever.

use r2p2::Instant;
use r2p2::members::{self, Contact, MEMBERS_MAX, MemberList};
use r2p2::packet::Packet;
use r2p2::request_id::ClientAddress;
use raft_core::ids::{NodeId, NodeSet};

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
        let Some(list) = self.member_list(ClientAddress::from(arrival.from)) else {
            self.counters.not_standing += 1;
            return;
        };
        if let Some(silent) = members::reported_silent(packet) {
            self.on_silent_members(now, arrival.from.into(), NodeSet::from_wire(silent));
        } else if !arrival.group && self.settings.mode == Mode::Hovercraft {
            self.multicast_watch.asked(now);
        }
        if members::reports_bypass(packet) {
            self.on_bypass_reported(now);
        }
        let is_offered = self.leads() && self.inlining.is_on();
        let list = if is_offered { list.offering_short_requests(packet) } else { list };
        let list =
            if self.scheduler.are_links_full(now) { list.with_full_link(packet) } else { list };
        self.counters.members_told += 1;
        self.outbox.to_client(arrival.from, &[&list.emit(nonce)]);
    }

    /// The voters of the committed configuration (T1, T3). Before there is one, no node knows more than the client's
    /// file. The addresses are in the client's family, as far as this node knows them.
    fn member_list(&self, client: ClientAddress) -> Option<MemberList> {
        let is_ipv4 = client.without_key_near(self.own_ipv6()).socket().is_ipv4();
        let core = &self.core;
        let configuration = core.committed_configuration();
        let epoch = configuration.epoch.to_wire();
        let votes = |id: NodeId| configuration.voters.iter().any(|voter| voter.id == id);
        let voters = configuration.data.addresses.iter().filter(|address| votes(address.id));
        let contacts =
            voters.map(|one| Contact { id: one.id.number(), data: self.in_family(one, is_ipv4) });
        let leader = core.leader()?.number();
        if epoch == 0 {
            return None;
        }
        MemberList::new(self.membership.cluster_id(), epoch, leader, contacts)
    }
}
