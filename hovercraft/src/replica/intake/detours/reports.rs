//! Reports of the members that a client does not hear, from the client or from a follower (design HC27c).
//!
//! The leader ignores reports while links are full, because an answer may only have been late.

use r2p2::Instant;
use r2p2::request_id::ClientAddress;
use raft_core::entry::Payload;
use raft_core::ids::{LogIndex, NodeId, NodeSet};

use super::host_of;
use crate::log_time::micros;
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

    /// Tells the leader if this follower repeats a reply that the leader sent an election timeout ago (D7). A client of
    /// an earlier release reports nothing, and would need such a late retry for each request.
    #[cold]
    pub(in crate::replica::intake) fn report_late_retry(
        &mut self,
        now: Instant,
        client: ClientAddress,
        index: LogIndex,
    ) {
        let Some(Payload::Command(request)) = self.core.entry(index).map(|it| it.payload) else {
            return;
        };
        let age_us = self.log_time_us(now).saturating_sub(request.stamp_us);
        let is_late = age_us >= micros(self.settings.election_timeout_max);
        if is_late && !self.leads() && self.core.leader() == Some(request.replier) {
            self.send_notice(
                now,
                request.replier,
                Notice::Relay(self.core.term(), host_of(client)),
            );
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
