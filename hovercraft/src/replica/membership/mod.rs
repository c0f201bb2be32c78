//! Membership: which cluster this node belongs to, who its members are, where they are, and what they support.
//!
//! | file | job |
//! |---|---|
//! | `bootstrap.rs` | cluster discovery, bootstrap and joining (HC11) |
//! | `changes.rs` | new incarnations, learners and joint configurations (HC11a, HC11b) |
//! | `leave.rs` | graceful shutdown (HC11e) |
//! | `leadership.rs` | leadership transfer, and hints that the leader has failed (HC19) |
//! | `reconfigure.rs` | changes of limits and admin addresses through the log (HC7a) |
//! | `addresses.rs` | the current address of each member |
//! | `families.rs` | members with an IPv4 and an IPv6 address |
//! | `moved.rs` | members that restart from disk at another address (HC11d, HC18c) |
//! | `releases.rs` | clusters of mixed releases (HC14) |
//! | `rollbacks.rs` | detection and repair of a follower whose disk was rolled back (HC18b) |
//! | `suspects.rs` | members that diverged, were rolled back or were copied (HC18) |

use core::net::SocketAddr;

use r2p2::Instant;
use raft_core::ids::{Member, NodeId, NodeSet};
use raft_core::message::Append;

use super::{Mode, Replica, Settings};
use crate::birth::Birth;
use crate::members::Roster;
use crate::wire::{Head, NOTICES};

mod addresses;
mod bootstrap;
mod changes;
mod families;
mod leadership;
mod leave;
mod moved;
mod reconfigure;
mod releases;
mod rollbacks;
mod suspects;
#[cfg(test)]
pub(super) mod test_hooks;

pub use addresses::AddressesVersion;
use addresses::Senders;
pub(super) use addresses::{newest_configuration, slots};
pub(super) use bootstrap::no_member;
use leave::Leavers;
pub use leave::Leaving;
pub use reconfigure::ReconfigureError;
use releases::FirstUpgrade;
pub use releases::{NotNewer, Rules};
use suspects::Suspects;
pub use suspects::{Conflict, Suspicions};

/// Whether this incarnation belongs to a cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Stage {
    /// It is in no cluster yet. It runs cluster discovery and accepts no requests (HC11).
    Joining,
    /// Its cluster knows it, and it has a replicated log.
    Member,
    /// It serves alone and without a log, in mode `unreplicated`.
    Unreplicated,
}

/// The state of membership.
#[derive(Clone, Debug)]
pub(super) struct Membership {
    stage: Stage,
    cluster_id: u64,
    bootstrap: Birth,
    is_founder: bool,
    first_upgrade: FirstUpgrade,
    /// Which members are alive, and the change that the operator has requested.
    roster: Roster,
    leavers: Leavers,
    senders: Senders,
    /// The members' addresses in the other family, from the configuration file.
    secondaries: Vec<(NodeId, SocketAddr)>,
    suspects: Suspects,
    /// A reusable buffer for an encoded configuration.
    configuration_bytes: Vec<u8>,
    /// The last node that reported another mode.
    other_mode: Option<NodeId>,
    /// The last node that reported another durability (memory or disk).
    other_durability: Option<NodeId>,
}

/// A read-only view of [`Membership`] for status reports.
pub(super) struct View {
    /// The protocol state of graceful shutdowns.
    pub(super) leaves: (u8, Option<Member>),
    pub(super) has_conflict: bool,
    pub(super) rollbacks: u64,
    pub(super) wrong_address_packets: u64,
}

impl Membership {
    pub(super) fn new(settings: &Settings, now: Instant) -> Self {
        let is_alone = settings.mode == Mode::Unreplicated;
        Self {
            stage: if is_alone { Stage::Unreplicated } else { Stage::Joining },
            cluster_id: 0,
            bootstrap: bootstrap::undiscovered(settings, now),
            is_founder: false,
            first_upgrade: FirstUpgrade::Off,
            roster: Roster::new(settings.seed),
            leavers: Leavers::default(),
            senders: Senders::default(),
            secondaries: Vec::new(),
            suspects: Suspects::default(),
            configuration_bytes: Vec::new(),
            other_mode: None,
            other_durability: None,
        }
    }

    /// Whether this incarnation belongs to a cluster.
    #[inline]
    pub(super) fn stage(&self) -> Stage {
        self.stage
    }

    /// The ID of the cluster, or 0 until it is known.
    #[inline]
    pub(super) fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// Whether this leader has bootstrapped the cluster, and has yet to put the newest rules in force (HC14).
    #[inline]
    pub(super) fn wants_first_upgrade(&self) -> bool {
        matches!(self.first_upgrade, FirstUpgrade::Due(_))
    }

    /// The state of cluster discovery.
    #[inline]
    pub(super) fn bootstrap(&self) -> &Birth {
        &self.bootstrap
    }

    /// Sets the hash of the state from which this node would bootstrap a cluster.
    #[inline]
    pub(super) fn set_origin(&mut self, hash: u64) {
        self.bootstrap.begin_with(hash);
    }

    /// Skips cluster discovery, because the data directory names the cluster.
    #[inline]
    pub(super) fn remember_cluster(&mut self, cluster_id: u64, origin: u64) {
        self.bootstrap.remember(cluster_id, origin);
    }

    /// Whether this node may shut down (HC11e), or has found that its log conflicts with its leader's (HC18a).
    #[inline]
    pub(super) fn has_withdrawn(&self) -> bool {
        self.leavers.is_granted() || self.suspects.conflict.is_some()
    }

    /// The incarnation that this leader last allowed to shut down.
    #[inline]
    pub(super) fn let_go(&self) -> Option<Member> {
        self.leavers.let_go()
    }

    /// Whether a member has neither diverged nor been rolled back.
    pub(super) fn trusts(&self, id: NodeId) -> bool {
        self.suspects.trusts(id)
    }

    /// The followers that this leader repairs after a rollback (HC18b).
    #[inline]
    pub(super) fn rolled_back(&self) -> NodeSet {
        self.suspects.rollbacks.in_repair
    }

    /// Whether all of `nodes` have advertised the faster MAC.
    #[inline]
    pub(super) fn understand_fast_mac(&self, nodes: NodeSet) -> bool {
        self.senders.protocols.are_fast(nodes)
    }

    /// Whether a node is not known to run a release without notices.
    pub(super) fn understands_notices(&self, node: NodeId) -> bool {
        !self.that_understand(NOTICES, NodeSet::only(node)).is_empty()
    }

    /// Those of `nodes` that are not known to be below this protocol level.
    pub(super) fn that_understand(&self, protocol: u16, nodes: NodeSet) -> NodeSet {
        self.senders.protocols.that_understand(protocol, nodes)
    }

    /// The highest version of the service that this incarnation supports, if it has sent a message.
    pub(super) fn service_version(&self, member: Member) -> Option<u16> {
        self.senders.protocols.service_version(member)
    }

    /// Whether another node has said that it serves event streams to listeners (HC24e).
    pub(super) fn others_have_listeners(&self) -> bool {
        self.senders.protocols.have_listeners()
    }

    /// Notes the protocol level that a message advertises.
    #[inline]
    pub(super) fn hear_protocol(&mut self, head: &Head) {
        self.senders.protocols.hear(head);
    }

    /// Notes the source address of an append.
    #[inline]
    pub(super) fn hear_leader(&mut self, head: &Head, from: &SocketAddr, append: &Append) {
        self.senders.hear_leader(head, from, append);
    }

    /// Notes that a member has answered a new round, and is therefore alive.
    #[inline]
    pub(super) fn hear_round_answer(&mut self, now: Instant, member: Member) {
        self.roster.heard(now, member);
    }

    /// The sender of the current message of an election, and its source address.
    #[inline]
    pub(super) fn sender(&self) -> Option<(NodeId, SocketAddr)> {
        self.senders.current
    }

    /// Notes the sender of the current message.
    #[inline]
    pub(super) fn set_sender(&mut self, id: NodeId, from: SocketAddr) {
        self.senders.current = Some((id, from));
    }

    /// Forgets what this node learned as leader of an earlier term.
    #[inline]
    pub(super) fn reset_for_new_leader(&mut self) {
        self.roster.reset();
        self.leavers.reset();
        self.suspects.rollbacks.reset();
    }

    /// The state that status reports read.
    #[inline]
    pub(super) fn view(&self) -> View {
        View {
            leaves: self.leavers.protocol_state(),
            has_conflict: self.suspects.conflict.is_some(),
            rollbacks: self.suspects.rollbacks.counts.into_iter().map(u64::from).sum(),
            wrong_address_packets: self.suspects.wrong_address_packets,
        }
    }
}

impl Replica {
    /// Passes each deadline of membership to `or`.
    #[inline(always)]
    pub(super) fn membership_deadlines(&self, or: &mut impl FnMut(Option<Instant>)) {
        or(self.bootstrap_deadline());
        or(self.leave_deadline());
    }
}
