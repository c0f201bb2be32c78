//! A node that was asked to end waits until the others can do without it (design HC11e; [`crate::members::leaves`]).
//!
//! ```text
//!   wants_leave ──► a voter asks its leader, again and again ──► granted: it says nothing more ──► the driver ends it
//!                   a leader looks for itself, and hands over when the others can do without it
//! ```
//!
//! Invariants:
//! - V1. Whoever believes a leave says nothing from then on. So it answers no later leader, which counts it as gone without knowing of
//!   the leave; and whoever has answered a later leader has its term, in which an earlier one's leave is refused.
//! - V2. A leave names the life that asked, and counts in its term only, from whom this node follows (HC13). Whoever follows nobody asks
//!   everybody: it may have been removed, which its own log need not say. Then the epoch says whose configuration is the newer one.
//! - V3. A leader goes after all others that want to, and not before it has led for an election timeout: two that both want to end
//!   would hand over to each other for ever.

use r2p2::Instant;
use raft_core::entry::Configuration;
use raft_core::ids::{LogIndex, Member, NodeId, NodeSet, Round, Seq, Term};

use crate::members::leaves::{Leaves, Presence};
use crate::replica::{Core, Replica, is_leader};
use crate::wire::{GroupConfig, Head, Leave, PACKET_MAX, Word};

/// What came with the protocol that has them.
const LEAVES: u16 = 2;

/// Pause between two questions.
const ASK_EVERY: Instant = Instant::from_millis(20);

/// Whether a node stays.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Leaving {
    /// Nobody asked it to end.
    #[default]
    Stays,
    /// The others cannot do without it yet: this member has to be back first, where one can be named.
    Waits(Option<NodeId>),
    /// It may end. It says nothing more.
    Granted,
}

/// Both sides of it.
#[derive(Clone, Debug, Default)]
pub(super) struct Leavers {
    /// Of this node.
    own: Leaving,
    /// When the operator said so.
    since: Instant,
    /// When it next asks.
    ask_at: Instant,
    /// Of the others, as their leader knows them.
    others: Leaves,
}

impl Leavers {
    /// Whether this node may end, and is silent (V1).
    #[inline]
    pub(super) fn is_granted(&self) -> bool {
        self.own == Leaving::Granted
    }

    /// A new leader begins.
    pub(super) fn reset(&mut self) {
        self.others.reset();
    }

    /// The life that was let go last, and has not come back: it answers no client any more.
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
    /// The operator wants this node to end; [`Self::leaving`] says when it may. There is no way back.
    pub fn wants_leave(&mut self, now: Instant) {
        if self.membership.leavers.own == Leaving::Stays {
            self.membership.leavers.own = Leaving::Waits(None);
            (self.membership.leavers.since, self.membership.leavers.ask_at) = (now, now);
            self.check_leave(now);
        }
    }

    /// Whether this node stays.
    #[must_use]
    pub fn leaving(&self) -> Leaving {
        self.membership.leavers.own
    }

    pub(super) fn leave_deadline(&self) -> Option<Instant> {
        matches!(self.membership.leavers.own, Leaving::Waits(_))
            .then_some(self.membership.leavers.ask_at)
    }

    /// Asks once more, when that is due.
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

    /// HC11d: what it promised outlives it, so nobody has to let it go. A leader hands over first, if anybody follows it within an election
    /// timeout.
    fn leave_with_disk(&mut self, now: Instant) {
        let waited = now >= self.membership.leavers.since + self.settings.election_timeout_max;
        if !is_leader(&self.core) || waited {
            self.membership.leavers.own = Leaving::Granted;
        } else if !self.core.is_transferring() {
            self.hand_leadership_over(now, None);
        }
    }

    /// V3. Its successor decides.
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

    /// A member wants to end: its leader says whether it may.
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
            // From now on it is nobody's replier.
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

    /// Opens a round soon: only its answers show who is there.
    fn open_round(&mut self, now: Instant) {
        if now >= self.core.newest_round().1 + ASK_EVERY {
            self.core.ask_anew(now);
        }
    }

    /// Of a leader.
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

/// The newest committed configuration, and what follows it in the log.
fn in_force(core: &Core) -> &[Configuration<GroupConfig>] {
    let (all, committed) = (core.configurations(), core.committed_configuration().epoch);
    &all[all.partition_point(|one| one.epoch < committed)..]
}

/// Whether the others of its cluster would miss this life: it votes, and not alone.
fn is_missed(core: &Core) -> bool {
    let me = core.me();
    let halves = in_force(core).iter().flat_map(|one| [&one.voters, &one.outgoing]);
    let mut with_me = halves.filter(|half| half.contains(&me));
    with_me.any(|half| half.len() > 1)
}
