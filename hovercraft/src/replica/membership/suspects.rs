//! Members whose state cannot be trusted: diverged, rolled back, or copied (design HC18).
//!
//! Invariants:
//! - S1. A node on disk stops when a leader's log contradicts its committed entries. It stops before it stores that
//!   leader's term.
//! - S2. A member that has diverged, or has lost entries that it acknowledged, is not a replier while another member
//!   can be.
//! - S3. A node on disk ignores a member that sends from an address which neither its log nor its file gives that
//!   member.

use core::net::SocketAddr;
use core::time::Duration;

use r2p2::Instant;
use raft_core::entry::{Entry, Payload};
use raft_core::ids::{LogIndex, Member, NodeId, NodeSet, Term};
use raft_core::message::Append;

use super::addresses::newest_configuration;
use super::rollbacks::Rollbacks;
use crate::entry::Request;
use crate::replica::Replica;
use crate::wire::{Head, MemberAddress, Way};

/// How long a packet from a wrong address is reported.
const REPORTED_FOR: Duration = Duration::from_secs(3);

/// A leader's log contradicts the entries that this node has committed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Conflict {
    /// The leader.
    pub leader: NodeId,
    /// An index at which the logs differ. They may differ earlier.
    pub index: LogIndex,
}

/// The inconsistencies that a replica has detected in its own log and in other members.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Suspicions {
    /// Why this node has stopped.
    pub conflict: Option<Conflict>,
    /// Followers that lack entries which they acknowledged to this leader. A follower that has been told so lists
    /// itself, and does not vote.
    pub rolled_back: NodeSet,
    /// How many rollbacks of each node this node has detected as leader, by [`NodeId::place`].
    pub rollbacks: [u32; NodeId::MAX_NODES as usize],
    /// The member that last sent from a wrong address, and that address.
    pub wrong_address: Option<(NodeId, SocketAddr)>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Suspects {
    pub(super) conflict: Option<Conflict>,
    diverged: NodeSet,
    wrong_address: Option<(NodeId, SocketAddr, Instant)>,
    pub(super) rollbacks: Rollbacks,
    pub(super) wrong_address_packets: u64,
}

impl Suspects {
    /// S2.
    pub(super) fn trusts(&self, id: NodeId) -> bool {
        !self.diverged.or(self.rollbacks.in_repair).contains(id)
    }
}

impl Replica {
    /// The inconsistencies that this node has detected.
    #[must_use]
    pub fn suspicions(&self, now: Instant) -> Suspicions {
        let Suspects { conflict, rollbacks, wrong_address, .. } = self.membership.suspects;
        let wrong_address = wrong_address.filter(|&(.., at)| now < at + REPORTED_FOR);
        let own =
            if self.core.abstains() { NodeSet::only(self.settings.me) } else { NodeSet::EMPTY };
        Suspicions {
            conflict,
            rolled_back: if self.leads() { rollbacks.in_repair } else { own },
            rollbacks: rollbacks.counts,
            wrong_address: wrong_address.map(|(id, from, _)| (id, from)),
        }
    }

    /// Marks the members whose state differs from the majority's. They still vote and apply entries, but they do not
    /// reply to clients, avoid leadership, and send no snapshots.
    pub fn set_diverged(&mut self, members: NodeSet) {
        self.membership.suspects.diverged = members;
        self.forget_eligible();
    }

    #[inline]
    pub(in crate::replica) fn has_diverged(&self) -> bool {
        self.membership.suspects.diverged.contains(self.settings.me)
    }

    /// S1: whether this append contradicts what is committed, or an earlier one has stopped the node.
    pub(in crate::replica) fn stops_at_conflict(
        &mut self,
        leader: Member,
        append: &Append,
        entries: &[Entry<Request>],
    ) -> bool {
        if self.membership.suspects.conflict.is_none() && append.term >= self.core.term() {
            let index = self.conflict_with(append, entries);
            // Without a cluster key, a packet from an unknown node must not stop this node.
            let is_member = || newest_configuration(&self.core).names(leader);
            if index.is_some() && !self.is_authenticated() && !is_member() {
                self.counters.unexpected_packets += 1;
                return true;
            }
            self.membership.suspects.conflict =
                index.map(|index| Conflict { leader: leader.id, index });
        }
        self.membership.suspects.conflict.is_some()
    }

    fn conflict_with(&self, append: &Append, entries: &[Entry<Request>]) -> Option<LogIndex> {
        let (core, commit) = (&self.core, self.core.commit());
        let contradicts = |index: LogIndex, term: Term| {
            let is_known = index > LogIndex::ZERO && term > Term::ZERO;
            is_known && index <= commit && core.term_at(index).is_some_and(|own| own != term)
        };
        // From its first entry on, the leader's log has only its own term.
        let first = append.first_of_term;
        if first > LogIndex::ZERO && first <= commit && contradicts(commit, append.term) {
            return Some(commit);
        }
        if contradicts(append.previous_index, append.previous_term) {
            return Some(append.previous_index);
        }
        let indexes = (1..).map(|offset| append.previous_index.plus(offset));
        let mut held = indexes.zip(entries).take_while(|(index, _)| *index <= core.last_index());
        let differs = |(index, theirs): &(LogIndex, &Entry<Request>)| {
            // A rolled-back disk can give one term a second leader.
            let is_other = |own: &Entry<Request>| own.term == theirs.term && !is_same(own, theirs);
            contradicts(*index, theirs.term) || core.entry(*index).is_some_and(is_other)
        };
        held.find(differs).map(|(index, _)| index)
    }

    /// S3: whether the message is to be ignored.
    #[inline]
    pub(in crate::replica) fn is_from_wrong_address(&self, head: &Head, from: SocketAddr) -> bool {
        self.storage.is_on_disk() && head.way == Way::Direct && self.is_elsewhere(head.sender, from)
    }

    #[inline(never)]
    fn is_elsewhere(&self, sender: Member, from: SocketAddr) -> bool {
        let configuration = newest_configuration(&self.core);
        let mut known = configuration.data.addresses.iter().chain(&self.settings.group.addresses);
        let is_there = |one: &MemberAddress| {
            one.id == sender.id && (one.data == from || self.in_family(one, from.is_ipv4()) == from)
        };
        !known.any(is_there) && configuration.names(sender)
    }

    pub(in crate::replica) fn note_wrong_address(
        &mut self,
        now: Instant,
        id: NodeId,
        from: SocketAddr,
    ) {
        self.membership.suspects.wrong_address = Some((id, from, now));
        self.membership.suspects.wrong_address_packets += 1;
    }
}

fn is_same(one: &Entry<Request>, other: &Entry<Request>) -> bool {
    match (&one.payload, &other.payload) {
        (Payload::Command(a), Payload::Command(b)) => (a.stamp_us, a.hash) == (b.stamp_us, b.hash),
        (a, b) => a == b,
    }
}
