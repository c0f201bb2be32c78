//! Identifies the client's own cluster when several clusters share a multicast group. All of them receive and answer
//! the client's packets.
//!
//! Invariants:
//! - E1. Only the known cluster can open a session. The reply to an opening request reveals the cluster ID, because the
//!   session ID is the cluster ID XOR the log index of the opening (HC7b). While no cluster is known, the sender must
//!   be a member, as far as the client can determine.
//! - E2. Refusals and retransmission requests are accepted only from members: the configured servers, the servers that
//!   the cluster reported, and any address that has replied in this session. A reply is accepted from any address,
//!   because only a node that executed the request knows its session.
//! - E3. A cluster becomes known through a member list that comes from or names a configured server. If none of those
//!   servers responds, they may all have been replaced. A cluster that replies on the group is then accepted after
//!   [`LAST_RESORT`], if it is the only one and its membership has changed often enough.
//! - E4. A client that uses no group reaches no other cluster, so it accepts every packet as its own cluster's.

use core::net::SocketAddr;
use core::time::Duration;

use alloc::vec::Vec;

use crate::Instant;
use crate::members::{MEMBERS_MAX, MemberList};

use super::Client;

/// How long all configured servers must be silent before another cluster may be accepted. Longer than an election.
const LAST_RESORT: Duration = Duration::from_secs(1);

/// A cluster's first configuration is one of its first entries. Replacing a member takes three changes: add, promote
/// and remove.
const FIRST_EPOCH: u64 = 2;
const CHANGES: u64 = 3;

/// The log of a new key-value store begins after a multiple of `RENUMBERED_STEP` that is above `RENUMBERED_MIN`.
const RENUMBERED_MIN: u64 = 100_000_000_000;
const RENUMBERED_STEP: u64 = 100;

/// State about other clusters that reply.
#[derive(Clone, Debug)]
pub(super) struct OtherClusters {
    /// Since when no cluster is known.
    since: Instant,
    /// The only other cluster that reported its members, while no cluster is known.
    only: Option<u64>,
    /// There are several.
    several: bool,
    /// Addresses that replied in this session, whether or not they are listed as members.
    proven: Vec<SocketAddr>,
}

impl OtherClusters {
    pub(super) fn new(now: Instant) -> Self {
        Self { since: now, only: None, several: false, proven: Vec::with_capacity(MEMBERS_MAX) }
    }

    /// Whether only unknown clusters reply.
    pub(super) fn are_alone(&self) -> bool {
        self.only.is_some()
    }

    /// A cluster is known.
    pub(super) fn forget(&mut self) {
        (self.only, self.several) = (None, false);
    }
}

impl Client {
    /// E2 and E4. A client that knows only a group address trusts the first sender.
    pub(super) fn is_member(&self, from: SocketAddr) -> bool {
        let Some(group) = self.config.group else { return true };
        let named = self.config.servers.iter().chain(&self.config.middleboxes);
        let mut named = named.chain(&self.contacts.given).chain(&self.strangers.proven).peekable();
        named.peek().is_none() || group == from || named.any(|&one| one == from)
    }

    /// E1. Another cluster than the known one is its successor, if it answers where that one's members are.
    pub(super) fn may_open(&self, from: SocketAddr, cluster: u64) -> bool {
        let servers = &self.config.servers;
        match self.contacts.known {
            Some((known, _)) if known == cluster => true,
            Some(_) if self.config.group.is_some() && !servers.is_empty() => {
                servers.contains(&from)
            }
            _ => self.is_member(from),
        }
    }

    /// Records an address that replied in this session.
    pub(super) fn prove(&mut self, from: SocketAddr) {
        let proven = &mut self.strangers.proven;
        if self.config.group.is_some() && !proven.contains(&from) {
            if proven.len() == MEMBERS_MAX {
                proven.remove(0);
            }
            proven.push(from);
        }
    }

    /// E3: whether a list is of our cluster, as far as addresses tell.
    pub(super) fn is_our_list(&self, from: SocketAddr, list: &MemberList) -> bool {
        let (servers, given) = (&self.config.servers, &self.contacts.given);
        let mut members = list.members().iter().map(|member| member.data);
        self.is_member(from) || members.any(|at| servers.contains(&at) || given.contains(&at))
    }

    /// E3: whether to accept a list although it names no configured server.
    pub(super) fn is_last_resort(&mut self, list: &MemberList, all_silent: bool) -> bool {
        let OtherClusters { since, only, several, .. } = &mut self.strangers;
        *several |= only.is_some_and(|only| only != list.cluster);
        *only = Some(list.cluster);
        let changes = CHANGES * self.contacts.given.len() as u64;
        // Only a lower bound of a renumbered log's length is known. Another cluster would refuse a client's key.
        let needs_bound = list.epoch > RENUMBERED_MIN && self.key.is_none();
        let entries = if needs_bound { list.epoch % RENUMBERED_STEP } else { list.epoch };
        let replaced = entries > FIRST_EPOCH + changes;
        all_silent && replaced && !*several && self.now >= *since + LAST_RESORT
    }
}
