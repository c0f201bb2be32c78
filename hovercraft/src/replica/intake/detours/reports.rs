//! A client's report of the members that it does not hear (design HC27c).
//!
//! The leader ignores reports while links are full, because an answer may only have been late.

use r2p2::Instant;
use r2p2::request_id::ClientAddress;
use raft_core::ids::{NodeId, NodeSet};

use super::host_of;
use crate::replica::Replica;
use crate::replier::ReplierPolicy;
use crate::wire::Notice;

/// A follower forwards a host's retries for so many maximum election timeouts after its report of a silent leader.
const REPORT_LASTS: u32 = 4;

impl Replica {
    /// Handles a report. It replaces the earlier one of the client's host.
    #[cold]
    pub(in crate::replica::intake) fn on_silent_members(
        &mut self,
        now: Instant,
        client: ClientAddress,
        silent: NodeSet,
    ) {
        let host = host_of(client);
        let Some(leader) = self.core.leader() else { return };
        if !self.leads() {
            // The report itself may not reach that leader.
            if silent.contains(leader) && !silent.contains(self.settings.me) {
                self.send_notice(now, leader, Notice::Relay(self.core.term(), host));
                let until = now + self.settings.election_timeout_max * REPORT_LASTS;
                self.intake.detours.place_for(host).misses_leader_until = until;
            }
            return;
        }
        // A node that is down, or that never replies, needs no detour.
        let matters =
            self.settings.replier_policy() != ReplierPolicy::Leader || silent.contains(leader);
        let silent = if matters { silent.and(self.detour_repliers()) } else { NodeSet::EMPTY };
        if !silent.is_empty() && !self.scheduler.are_links_full(now) {
            let until = self.detour_end(now);
            self.intake.detours.change_host(host, until, |host| host.silent = silent);
        }
    }

    /// Handles the leader's request to relay the requests of a host, or a follower's notice that the host hears it and
    /// not this leader.
    pub(in crate::replica) fn on_relay(&mut self, now: Instant, from: NodeId, host: u64) {
        let (term, until, me) = (self.core.term(), self.detour_end(now), self.settings.me);
        if !self.leads() {
            return self.intake.detours.start_relay(host, term, until);
        }
        if self.scheduler.are_links_full(now) {
            return;
        }
        let repliers = self.detour_repliers();
        self.intake.detours.change_host(host, until, |host| {
            // Without the client's own report, only the followers that send a notice are known to be heard.
            if !host.silent.contains(me) {
                host.silent = repliers;
            }
            host.silent.remove(from);
        });
    }
}
