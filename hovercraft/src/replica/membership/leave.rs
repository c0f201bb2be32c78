//! Graceful shutdown: a node waits until the cluster can do without it (design HC11e, [`crate::members::leaves`]).
//!
//! ```text
//!   wants_leave ──► a voter asks its leader repeatedly ──► granted: it stops sending ──► the driver exits
//!                   a leader checks for itself, and transfers leadership when the others can do without it
//! ```
//!
//! A voter asks every 20 ms. If its leader does not know that message, there is no reply and the wait times out.
//!
//! Invariants:
//! - V1. A node that has accepted a grant sends nothing more. A later leader therefore counts it as gone without
//!   knowing of the grant. A node that has answered a later leader has that leader's term, and rejects a grant from an
//!   earlier one.
//! - V2. A grant names the incarnation that asked. It is valid only in its term and from this node's leader (HC13). A
//!   node without a leader asks all members, because it may have been removed without its log showing that. The epoch
//!   then shows whose configuration is newer.
//! - V3. A leader leaves after all other nodes that want to, and only after it has led for an election timeout.
//!   Otherwise two leaving nodes would transfer leadership to each other forever.

use r2p2::Instant;
use raft_core::entry::Configuration;
use raft_core::ids::{LogIndex, Member, NodeId, NodeSet, Round, Seq, Term};

use crate::members::leaves::{Leaves, Presence};
use crate::replica::{Core, Replica, is_leader};
use crate::wire::{GroupConfig, Head, Leave, PACKET_MAX, Word};

/// The protocol level that introduced graceful shutdown.
const LEAVES: u16 = 2;

/// The interval between two requests to leave.
const ASK_EVERY: Instant = Instant::from_millis(20);

/// The progress of a graceful shutdown.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Leaving {
    /// No shutdown was requested.
    #[default]
    Stays,
    /// The cluster cannot do without this node yet. The value is the member that must return first, if one is known.
    Waits(Option<NodeId>),
    /// The node may exit. It sends nothing more.
    Granted,
}

/// The shutdown state of this node and, on a leader, of the other members.
#[derive(Clone, Debug, Default)]
pub(super) struct Leavers {
    /// This node's state.
    own: Leaving,
    /// When the operator requested the shutdown.
    since: Instant,
    /// When this node next asks its leader.
    ask_at: Instant,
    /// The other members' state, on a leader.
    others: Leaves,
}

impl Leavers {
    /// Whether this node may exit, and has stopped sending (V1).
    #[inline]
    pub(super) fn is_granted(&self) -> bool {
        self.own == Leaving::Granted
    }

    /// Called when this node becomes leader.
    pub(super) fn reset(&mut self) {
        self.others.reset();
    }

    /// The incarnation that was last allowed to leave, unless its node has returned. It no longer replies to clients.
    pub(super) fn let_go(&self) -> Option<Member> {
        self.others.let_go()
    }

    pub(super) fn protocol_state(&self) -> (u8, Option<Member>) {
        let own = match self.own {
            Leaving::Stays => 0,
            Leaving::Waits(_) => 1,
            Leaving::Granted => 2,
        };
        (own, self.others.let_go())
    }
}

type Answered<'a> = &'a dyn Fn(Member) -> Option<(Round, LogIndex)>;

type Here<'a> = Presence<'a, Answered<'a>>;

impl Replica {
    /// Starts a graceful shutdown, which cannot be cancelled. [`Self::leaving`] shows when the node may exit.
    pub fn wants_leave(&mut self, now: Instant) {
        if self.membership.leavers.own == Leaving::Stays {
            self.membership.leavers.own = Leaving::Waits(None);
            (self.membership.leavers.since, self.membership.leavers.ask_at) = (now, now);
            self.check_leave(now);
        }
    }

    /// The progress of a graceful shutdown.
    #[must_use]
    pub fn leaving(&self) -> Leaving {
        self.membership.leavers.own
    }

    pub(super) fn leave_deadline(&self) -> Option<Instant> {
        matches!(self.membership.leavers.own, Leaving::Waits(_))
            .then_some(self.membership.leavers.ask_at)
    }

    /// Repeats the request to leave, if that is due.
    pub(in crate::replica) fn check_leave(&mut self, now: Instant) {
        if self.leave_deadline().is_none_or(|at| now < at) {
            return;
        }
        self.membership.leavers.ask_at = now + ASK_EVERY;
        let core = &self.core;
        if !is_missed(core) {
            self.membership.leavers.own = Leaving::Granted;
            return;
        }
        if self.storage.is_on_disk() {
            return self.leave_with_disk(now);
        }
        if is_leader(core) {
            return self.leave_as_leader(now);
        }
        let mut others = core.configuration().everybody();
        others.remove(self.settings.me);
        let (to, term) = (core.leader().map_or(others, NodeSet::only), core.term());
        let to = self.membership.senders.protocols.that_understand(LEAVES, to);
        let mut packet = [0; PACKET_MAX];
        let len = self.encoder.wants_leave(&mut packet, &self.head(now), term);
        self.outbox.to_nodes(to, &packet[..len], Seq::ZERO);
    }

    /// A node on disk needs no permission, because its votes and entries survive it (HC11d). A leader first tries to
    /// transfer leadership to a voter that counts, for up to an election timeout.
    fn leave_with_disk(&mut self, now: Instant) {
        let waited = now >= self.membership.leavers.since + self.settings.election_timeout_max;
        let successors = || self.counted(LogIndex::ZERO).without(NodeSet::only(self.settings.me));
        if !is_leader(&self.core) || waited {
            self.membership.leavers.own = Leaving::Granted;
        } else if !self.core.is_transferring() && !successors().is_empty() {
            self.hand_leadership_over(now, None);
        }
    }

    /// Transfers leadership when V3 allows it. The new leader then decides.
    fn leave_as_leader(&mut self, now: Instant) {
        let me = self.me();
        let look = |leaves: &mut Leaves, at: &Here<'_>| {
            (leaves.can_spare(at, me), !leaves.are_wanted_beside(at))
        };
        let (word, last) = self.with_leaves(now, look);
        self.membership.leavers.own = Leaving::Waits(match word {
            Word::NotYet(id) => id,
            Word::Granted => None,
        });
        let has_led = now >= self.ordering.elected_at() + self.settings.election_timeout_max;
        let is_transferring = self.core.is_transferring();
        if word == Word::Granted && last && has_led && !is_transferring {
            self.hand_leadership_over(now, None);
        } else {
            self.open_round(now);
        }
    }

    /// Answers a member's request to leave.
    pub(in crate::replica) fn on_wants_leave(&mut self, now: Instant, head: &Head, term: Term) {
        let core = &self.core;
        let (asker, committed) = (head.sender, core.committed_configuration());
        let (epoch, is_none) = (committed.epoch, !committed.names(asker));
        let before = self.membership.leavers.let_go();
        let word = if is_leader(core) && core.term() == term {
            Some(self.with_leaves(now, |leaves, at| leaves.ask(at, asker)))
        } else {
            is_none.then_some(Word::Granted)
        };
        let Some(word) = word else { return };
        if self.membership.leavers.let_go() != before {
            self.counters.leaves_granted += 1;
            // The member can no longer be a replier.
            self.forget_eligible();
        }
        if word != Word::Granted {
            self.open_round(now);
        }
        let leave = Leave { term, epoch, life: asker.incarnation, word };
        let mut packet = [0; PACKET_MAX];
        let len = self.encoder.leave(&mut packet, &self.head(now), &leave);
        self.outbox.to_nodes(NodeSet::only(asker.id), &packet[..len], Seq::ZERO);
    }

    /// V2.
    pub(in crate::replica) fn on_leave(&mut self, from: Member, leave: &Leave) {
        let asked = matches!(self.membership.leavers.own, Leaving::Waits(_));
        let core = &self.core;
        let is_newer = leave.epoch > core.configuration().epoch;
        let knows = core.leader_member().map_or(is_newer, |leader| leader == from);
        let counts = core.term() == leave.term && knows && !is_leader(core);
        if !asked || !counts || leave.life != self.settings.incarnation {
            return self.counters.unexpected_packets += 1;
        }
        self.membership.leavers.own = match leave.word {
            Word::Granted => Leaving::Granted,
            Word::NotYet(id) => Leaving::Waits(id),
        };
    }

    /// Starts a new round soon, because only the answers to a round show which members are alive.
    fn open_round(&mut self, now: Instant) {
        if now >= self.core.newest_round().1 + ASK_EVERY {
            self.core.ask_anew(now);
        }
    }

    /// Calls `look` with this leader's view of which members are alive.
    fn with_leaves<T>(
        &mut self,
        now: Instant,
        look: impl FnOnce(&mut Leaves, &Here<'_>) -> T,
    ) -> T {
        let core = &self.core;
        let answered = |member: Member| {
            let found = core.followers().iter().find(|progress| progress.member == member);
            found.map(|progress| (progress.answered, progress.matched))
        };
        let at = Presence {
            now,
            configurations: in_force(core),
            me: core.me(),
            timeout: self.settings.election_timeout_max,
            newest: core.newest_round().0,
            commit: core.commit(),
            answered: &answered as Answered<'_>,
        };
        look(&mut self.membership.leavers.others, &at)
    }
}

/// The last committed configuration, and all later ones in the log.
fn in_force(core: &Core) -> &[Configuration<GroupConfig>] {
    let (all, committed) = (core.configurations(), core.committed_configuration().epoch);
    &all[all.partition_point(|one| one.epoch < committed)..]
}

/// Whether the cluster depends on this incarnation: it is a voter, and not the only one.
fn is_missed(core: &Core) -> bool {
    let me = core.me();
    let halves = in_force(core).iter().flat_map(|one| [&one.voters, &one.outgoing]);
    let mut with_me = halves.filter(|half| half.contains(&me));
    with_me.any(|half| half.len() > 1)
}
