//! Replier selection ("load balancing replies" in the HovercRaft paper, design HC4).
//!
//! queue(n) is the number of entries in (applied index of n, last appended] that node n must execute: every write, and
//! the reads whose replier is n. Nodes report only their applied *index*. The leader counts the rest from its own log,
//! so terms, restarts and snapshots cannot skew it.
//!
//! The node *owes* a reply for those of them whose replier it is.
//!
//! Invariants:
//! - R1. A node is not chosen if it owes `bound` replies, if its queue is at the window, or if it has not reported in
//!   this term. A write that one node answers thus takes no capacity from the others.
//! - R2. If no node can be chosen, the request stays unordered. It is not dropped here.
//!
//! The cost is one addition per appended entry, one check per candidate for each choice, and one visit per entry and
//! node when the node reports. Among writes, that visit compares one byte (`recent.rs`).

use planted::Plant;
use raft_core::ids::{Incarnation, LogIndex, Member, NodeId, NodeSet};

mod choice;
mod links;
mod recent;

use links::Links;
use recent::RecentWrites;

/// How a replier is chosen among the nodes whose queue is not full.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum ReplierPolicy {
    /// Join-bounded-shortest-queue, with ties broken round-robin. Under light load the leader is chosen, because it
    /// replies one hop sooner.
    Jbsq,
    /// The same, but round-robin under light load too.
    JbsqRotating,
    /// A random node.
    Random,
    /// The leader.
    Leader,
}

/// What an entry costs its nodes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Work {
    /// No node executes it.
    Nothing,
    /// Every node does.
    Write,
    /// This node alone does.
    Read(NodeId),
}

/// What some entries add to one node's queue.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    /// The entries that the node executes.
    executed: u64,
    /// The writes among them that another node answers.
    of_others: u64,
}

/// [`Work`] with the replier of a write. A write without one counts as a reply that every node owes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Assigned {
    pub(crate) work: Work,
    pub(crate) replier: Option<NodeId>,
}

impl Load {
    /// Adds an entry for `node`. The log is far too short for an overflow.
    #[inline(always)]
    pub(crate) fn add(&mut self, node: NodeId, Assigned { work, replier }: Assigned) {
        let executes = work == Work::Write || work == Work::Read(node);
        let is_of_other = replier.is_some_and(|replier| replier != node);
        self.executed = self.executed.wrapping_add(executes.into());
        self.of_others = self.of_others.wrapping_add(is_of_other.into());
    }
}

/// The requests that the leader answers itself, regardless of the other queues (HC4b).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Favoured {
    Nothing,
    /// Up to the first read.
    Writes,
    /// The only request that there is.
    Anything,
}

/// The result of the last full choice. It holds until a report or a read, because a write is one more for each queue.
#[derive(Clone, Copy, Debug)]
struct Shortest {
    eligible: NodeSet,
    /// Those of them with the shortest queue, within the slack.
    nodes: NodeSet,
}

impl Shortest {
    const UNKNOWN: Self = Self { eligible: NodeSet::EMPTY, nodes: NodeSet::EMPTY };
}

const NODES: usize = NodeId::MAX_NODES as usize;

/// The leader's view of every node's queue.
#[derive(Clone, Debug)]
pub struct Repliers {
    policy: ReplierPolicy,
    bound: u64,
    /// The longest queue of a replier.
    window: u64,
    /// Total writes appended. Each adds one to every node's queue.
    writes: u64,
    /// What `writes` was, or would have been, with each node's queue empty.
    emptied_at: [u64; NODES],
    /// The writes with a known replier, and what their count was, or would have been, when each node's queue had no
    /// write that another node answers.
    assigned: RecentWrites,
    none_of_others_at: [u64; NODES],
    /// Whether a read was appended since [`Self::take_has_read`].
    has_read: bool,
    applied: [Option<LogIndex>; NODES],
    /// The highest of these.
    furthest: LogIndex,
    /// The incarnations that reported. A new incarnation of an ID starts from scratch.
    lives: [Incarnation; NODES],
    /// A bit for each node after the one that was chosen last.
    later: u16,
    /// Queues that differ by no more count as equal.
    slack: u64,
    /// For reads the leader's queue counts as one longer than it is (HC4c).
    spares_leader: bool,
    /// It does in the choice at hand, and in `shortest`.
    is_spared: bool,
    random: u64,
    generation: u64,
    shortest: Shortest,
    favoured: Favoured,
    links: Links,
}

impl Repliers {
    /// Creates the state before any node has reported.
    #[must_use]
    pub fn new(policy: ReplierPolicy, bound: u32, seed: u64) -> Self {
        Self {
            policy,
            bound: bound.into(),
            window: bound.into(),
            writes: 0,
            assigned: RecentWrites::new(),
            none_of_others_at: [0; NODES],
            has_read: false,
            emptied_at: [0; NODES],
            applied: [None; NODES],
            furthest: LogIndex::ZERO,
            lives: [Incarnation::ZERO; NODES],
            later: u16::MAX,
            slack: 0,
            spares_leader: false,
            is_spared: false,
            random: seed | 1,
            generation: 0,
            shortest: Shortest::UNKNOWN,
            favoured: Favoured::Nothing,
            links: Links::default(),
        }
    }

    /// A number that changes whenever the result of [`Self::is_of_another_life`] may have changed.
    #[inline]
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// A new term: reports of earlier ones do not count (R1).
    pub fn reset(&mut self) {
        self.generation += 1;
        self.shortest = Shortest::UNKNOWN;
        self.applied = [None; NODES];
        self.furthest = LogIndex::ZERO;
        self.assigned = RecentWrites::new();
        if planted::is(Plant::H11) {
            self.applied = [Some(LogIndex::ZERO); NODES];
            self.emptied_at = [self.writes; NODES];
            self.none_of_others_at = [0; NODES];
        }
    }

    /// Sets by how many entries one node's report may lag another's. A node must not look busier only because its
    /// report is older.
    pub fn set_slack(&mut self, entries: u64) {
        if self.slack != entries {
            self.slack = entries;
            self.shortest = Shortest::UNKNOWN;
        }
    }

    /// Sets the number of repliers. The window holds their replies twice, because a report is a round trip old.
    pub(crate) fn set_repliers(&mut self, count: u32) {
        self.window = 2 * self.bound * u64::from(count.max(1));
        self.shortest = Shortest::UNKNOWN;
    }

    /// Whether a read was appended since the last call.
    pub(crate) fn take_has_read(&mut self) -> bool {
        core::mem::take(&mut self.has_read)
    }

    /// HC4c.
    pub(crate) fn spare_leader(&mut self, spares: bool) {
        self.spares_leader = spares;
        self.set_spared(spares && self.is_spared);
    }

    #[inline]
    fn set_spared(&mut self, is_spared: bool) {
        if core::mem::replace(&mut self.is_spared, is_spared) != is_spared {
            self.shortest = Shortest::UNKNOWN;
        }
    }

    /// The leader appended an entry.
    pub fn appended(&mut self, work: Work) {
        self.assign(Assigned { work, replier: None });
    }

    /// [`Self::appended`], with the replier of a write.
    #[inline(always)]
    pub(crate) fn assign(&mut self, Assigned { work, replier }: Assigned) {
        match work {
            Work::Nothing => {}
            Work::Write => {
                self.writes = self.writes.wrapping_add(1);
                if let Some(node) = replier {
                    self.assigned.push(node);
                    let at = &mut self.none_of_others_at[node.place()];
                    *at = at.wrapping_add(1);
                }
            }
            Work::Read(node) => {
                (self.favoured, self.has_read) = (Favoured::Nothing, true);
                let at = &mut self.emptied_at[node.place()];
                *at = at.wrapping_sub(1);
                if self.slack == 0 {
                    self.shortest.nodes.remove(node);
                } else {
                    self.shortest = Shortest::UNKNOWN;
                }
            }
        }
    }

    /// Of a node that has reported in this term; without a meaning for another.
    fn queue(&self, node: NodeId) -> u64 {
        self.writes.wrapping_sub(self.emptied_at[node.place()])
    }

    /// The replies that a node owes.
    #[inline(always)]
    fn owed(&self, node: NodeId) -> u64 {
        self.queue(node).saturating_sub(self.of_others(node))
    }

    /// The writes in a node's queue that other nodes answer.
    fn of_others(&self, node: NodeId) -> u64 {
        self.assigned.count().wrapping_sub(self.none_of_others_at[node.place()])
    }

    /// Records that `member` has applied all entries up to `applied`. `work` gives the cost of an index in the leader's
    /// log. `held` is the index before the first retained entry, and the index of the last.
    ///
    /// Entries that the log no longer holds count as writes, so a lagging node never looks less busy than it is.
    pub fn report(
        &mut self,
        member: Member,
        applied: LogIndex,
        held: (LogIndex, LogIndex),
        work: impl Fn(LogIndex) -> Work,
    ) {
        self.report_assigned(member, applied, held, |before, last| {
            let mut load = Load::default();
            for index in (before.to_wire() + 1..=last.to_wire()).map(LogIndex::from_wire) {
                load.add(member.id, Assigned { work: work(index), replier: None });
            }
            load
        });
    }

    /// [`Self::report`], with the repliers of writes. `load` counts the entries after one index, up to another.
    #[inline(always)]
    pub(crate) fn report_assigned(
        &mut self,
        Member { id: node, incarnation }: Member,
        applied: LogIndex,
        held: (LogIndex, LogIndex),
        load: impl Fn(LogIndex, LogIndex) -> Load,
    ) {
        let (base, last) = held;
        let applied = applied.min(last);
        let at = node.place();
        if self.lives[at] != incarnation {
            self.begin_life(node, incarnation);
        }
        let before = self.applied[at];
        if before.is_some_and(|before| applied <= before) {
            return;
        }
        if let Some(before) = before.filter(|&before| before >= base) {
            return self.advance(node, applied, load(before, applied));
        }
        self.generation += u64::from(before.is_none());
        let unknown = Load { executed: last.since(applied), of_others: 0 };
        let left = if applied < base { unknown } else { load(applied, last) };
        // A queue can be longer than the total, with reads or with entries of earlier terms.
        self.emptied_at[at] = self.writes.wrapping_sub(left.executed);
        self.none_of_others_at[at] = self.assigned.count().wrapping_sub(left.of_others);
        self.set_applied(node, applied);
    }

    /// [`Self::report_assigned`] without the log. Returns false, and records nothing, if the log is needed.
    #[inline(always)]
    pub(crate) fn report_writes(
        &mut self,
        member: Member,
        applied: LogIndex,
        (base, last): (LogIndex, LogIndex),
    ) -> bool {
        let Some(before) = self.applied_by(member) else { return false };
        if applied <= before {
            return true;
        }
        if applied > last || before < base {
            return false;
        }
        let Some(done) = self.assigned.load(member.id, (before, applied), last) else {
            return false;
        };
        self.advance(member.id, applied, done);
        true
    }

    /// Takes the entries that a node has applied since its last report out of its queue.
    #[inline(always)]
    fn advance(&mut self, node: NodeId, applied: LogIndex, done: Load) {
        assert!(done.executed <= self.queue(node), "R1: a node applied more than it was given");
        let (at, of_others) = (node.place(), done.of_others.min(self.of_others(node)));
        self.emptied_at[at] = self.emptied_at[at].wrapping_add(done.executed);
        self.none_of_others_at[at] = self.none_of_others_at[at].wrapping_add(of_others);
        self.set_applied(node, applied);
    }

    #[inline(always)]
    fn set_applied(&mut self, node: NodeId, applied: LogIndex) {
        self.applied[node.place()] = Some(applied);
        self.furthest = self.furthest.max(applied);
        self.shortest = Shortest::UNKNOWN;
    }

    /// Forgets the report of a node's earlier incarnation.
    #[cold]
    fn begin_life(&mut self, node: NodeId, incarnation: Incarnation) {
        (self.lives[node.place()], self.applied[node.place()]) = (incarnation, None);
        self.furthest = self.applied.iter().flatten().max().copied().unwrap_or(LogIndex::ZERO);
    }

    /// Depth of a node's queue; `None` before it reported in this term.
    #[must_use]
    pub fn depth(&self, node: NodeId) -> Option<u64> {
        self.applied[node.place()].map(|_| self.queue(node))
    }

    /// The applied index that a node reported in this term.
    #[must_use]
    pub fn applied(&self, node: NodeId) -> Option<LogIndex> {
        self.applied[node.place()]
    }

    /// The highest applied index that any node reported in this term.
    #[must_use]
    pub fn furthest(&self) -> LogIndex {
        self.furthest
    }

    /// The applied index that this incarnation reported in this term.
    #[must_use]
    #[inline]
    pub fn applied_by(&self, member: Member) -> Option<LogIndex> {
        let at = member.id.place();
        self.applied[at].filter(|_| self.lives[at] == member.incarnation)
    }

    /// Whether the recorded state for this ID belongs to another incarnation.
    #[must_use]
    pub fn is_of_another_life(&self, member: Member) -> bool {
        let at = member.id.place();
        self.applied[at].is_some() && self.lives[at] != member.incarnation
    }

    /// What decides of the next choice, chance apart: queues, applied indexes, whose turn it is.
    pub(crate) fn protocol_state(&self) -> (Vec<u64>, Vec<Option<LogIndex>>, u8, u64) {
        let queues = NodeId::all().map(|node| self.depth(node).unwrap_or(0)).collect();
        let [next, ..] = self.later.trailing_zeros().to_le_bytes();
        (queues, self.applied.to_vec(), next % NodeId::MAX_NODES, self.slack)
    }
}

#[cfg(test)]
mod tests;
