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
//! node when the node reports.

use planted::Plant;
use raft_core::ids::{Incarnation, LogIndex, Member, NodeId, NodeSet};

use crate::entry::EntryKind;

mod links;
mod tally;

use links::Links;
use tally::Tally;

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

/// [`Work`] with the replier of a write. A write without one counts as a reply that every node owes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Assigned(pub(crate) Work, pub(crate) Option<NodeId>);

/// The requests that the leader answers itself, regardless of the other queues (HC4b).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Favoured {
    Nothing,
    /// Up to the first read.
    Writes,
    /// The only request that there is.
    Anything,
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
    /// Total writes with a known replier, and what that total was, or would have been, when each node's queue had no
    /// write that another node answers.
    assigned: u64,
    none_of_others_at: [u64; NODES],
    /// Whether a read was appended since [`Self::take_has_read`].
    has_read: bool,
    applied: [Option<LogIndex>; NODES],
    /// The highest of these.
    furthest: LogIndex,
    /// The incarnations that reported. A new incarnation of an ID starts from scratch.
    lives: [Incarnation; NODES],
    /// The last entries of which a report told. The next node's report is often of the same.
    tally: Tally,
    rotation: u8,
    /// Queues that differ by no more count as equal.
    slack: u64,
    /// For reads the leader's queue counts as one longer than it is (HC4c).
    spares_leader: bool,
    /// It does in the choice at hand, and in `shortest`.
    is_spared: bool,
    random: u64,
    generation: u64,
    /// Of these candidates, those with the shortest queue, within the slack: a write is one more for each.
    shortest: Option<(NodeSet, NodeSet)>,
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
            assigned: 0,
            none_of_others_at: [0; NODES],
            has_read: false,
            emptied_at: [0; NODES],
            applied: [None; NODES],
            furthest: LogIndex::ZERO,
            lives: [Incarnation::ZERO; NODES],
            tally: Tally::default(),
            rotation: 0,
            slack: 0,
            spares_leader: false,
            is_spared: false,
            random: seed | 1,
            generation: 0,
            shortest: None,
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
        self.shortest = None;
        self.applied = [None; NODES];
        self.furthest = LogIndex::ZERO;
        self.tally = Tally::default();
        if planted::is(Plant::H11) {
            self.applied = [Some(LogIndex::ZERO); NODES];
            self.emptied_at = [self.writes; NODES];
            self.none_of_others_at = [self.assigned; NODES];
        }
    }

    /// Sets by how many entries one node's report may lag another's. A node must not look busier only because its
    /// report is older.
    pub fn set_slack(&mut self, entries: u64) {
        if self.slack != entries {
            self.slack = entries;
            self.shortest = None;
        }
    }

    /// Sets the number of repliers. The window holds their replies twice, because a report is a round trip old.
    pub(crate) fn set_repliers(&mut self, count: u32) {
        self.window = 2 * self.bound * u64::from(count.max(1));
        self.shortest = None;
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
            self.shortest = None;
        }
    }

    /// The leader appended an entry.
    pub fn appended(&mut self, work: Work) {
        self.assign(Assigned(work, None));
    }

    /// [`Self::appended`], with the replier of a write.
    #[inline(always)]
    pub(crate) fn assign(&mut self, Assigned(work, replier): Assigned) {
        match work {
            Work::Nothing => {}
            Work::Write => {
                self.writes = self.writes.wrapping_add(1);
                if let Some(node) = replier {
                    self.assigned = self.assigned.wrapping_add(1);
                    let at = &mut self.none_of_others_at[node.place()];
                    *at = at.wrapping_add(1);
                }
            }
            Work::Read(node) => {
                (self.favoured, self.has_read) = (Favoured::Nothing, true);
                let at = &mut self.emptied_at[node.place()];
                *at = at.wrapping_sub(1);
                match &mut self.shortest {
                    Some((_, shortest)) if self.slack == 0 => shortest.remove(node),
                    shortest => *shortest = None,
                }
            }
        }
    }

    /// Of a node that has reported in this term; without a meaning for another.
    fn queue(&self, node: NodeId) -> u64 {
        self.writes.wrapping_sub(self.emptied_at[node.place()])
    }

    /// The writes in a node's queue that other nodes answer.
    fn of_others(&self, node: NodeId) -> u64 {
        self.assigned.wrapping_sub(self.none_of_others_at[node.place()])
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
            (before.to_wire()..last.to_wire())
                .map(|it| Assigned(work(LogIndex::from_wire(it + 1)), None))
        });
    }

    /// [`Self::report`], with the repliers of writes. `work` lists the entries after one index, up to another.
    #[inline]
    pub(crate) fn report_assigned<W: Iterator<Item = Assigned>>(
        &mut self,
        Member { id: node, incarnation }: Member,
        applied: LogIndex,
        held: (LogIndex, LogIndex),
        work: impl FnOnce(LogIndex, LogIndex) -> W,
    ) {
        let (base, last) = held;
        let applied = applied.min(last);
        let at = node.place();
        if self.lives[at] != incarnation {
            (self.lives[at], self.applied[at]) = (incarnation, None);
            self.furthest = self.applied.iter().flatten().max().copied().unwrap_or(LogIndex::ZERO);
        }
        let before = self.applied[at];
        self.generation += u64::from(before.is_none());
        if before.is_some_and(|before| applied <= before) {
            return;
        }
        self.applied[at] = Some(applied);
        self.furthest = self.furthest.max(applied);
        self.shortest = None;
        let (queue, of_others) = match before {
            _ if applied < base => (last.since(applied), 0),
            Some(before) if before >= base => {
                let (done, of_others) = self.tally.of(node, (before, applied), work);
                let given = self.queue(node);
                assert!(done <= given, "R1: a node applied more than it was given");
                (given - done, self.of_others(node).saturating_sub(of_others))
            }
            _ => self.tally.of(node, (applied, last), work),
        };
        // A queue can be longer than the total, with reads or with entries of earlier terms.
        self.emptied_at[at] = self.writes.wrapping_sub(queue);
        self.none_of_others_at[at] = self.assigned.wrapping_sub(of_others);
    }

    /// Chooses the replier for the next entry among the `eligible` nodes. `None` if all their queues are full (R2).
    #[inline(always)]
    pub fn choose(&mut self, eligible: NodeSet, leader: NodeId) -> Option<NodeId> {
        let shortest = self.shortest.filter(|(of, _)| *of == eligible);
        if let Some((_, shortest)) = shortest
            && let Some(chosen) = self.next_of(shortest)
        {
            let queue = self.queue(chosen);
            // If the queues are empty the leader is chosen, and if they are full no node is.
            if 0 < queue && (queue < self.bound || self.has_room(chosen)) {
                self.rotation = (chosen.number() + 1) % NodeId::MAX_NODES;
                return Some(chosen);
            }
        }
        self.choose_and_note(eligible, leader)
    }

    /// For the requests of this burst.
    pub(crate) fn favour(&mut self, favoured: Favoured) {
        self.favoured = favoured;
    }

    /// [`Self::choose`], unless such a request is the leader's.
    #[inline(always)]
    pub(crate) fn choose_for(
        &mut self,
        kind: EntryKind,
        eligible: NodeSet,
        leader: NodeId,
    ) -> Option<NodeId> {
        let is_favoured = match self.favoured {
            Favoured::Nothing => false,
            Favoured::Writes => kind != EntryKind::Read,
            Favoured::Anything => true,
        };
        if is_favoured && eligible.contains(leader) && self.has_room(leader) {
            return Some(leader);
        }
        if self.links.matter() && kind == EntryKind::Write {
            return self.choose_by_link(eligible, leader);
        }
        if self.spares_leader {
            self.set_spared(kind == EntryKind::Read);
        }
        self.choose(eligible, leader)
    }

    /// Those of `nodes` that can be chosen now (R1).
    pub(crate) fn with_room(&self, nodes: NodeSet) -> NodeSet {
        among(nodes, |node| self.has_room(node))
    }

    /// Chooses the replier of a detour among `nodes`, regardless of the policy (HC27c). `None` if none has capacity.
    #[cold]
    pub(crate) fn choose_detour(&mut self, nodes: NodeSet) -> Option<NodeId> {
        let open = self.with_room(nodes);
        let least = open.iter().map(|node| self.queue(node)).min()?;
        let chosen = self.next_of(among(open, |node| self.queue(node) == least))?;
        self.rotation = (chosen.number() + 1) % NodeId::MAX_NODES;
        Some(chosen)
    }

    #[inline(never)]
    fn choose_and_note(&mut self, eligible: NodeSet, leader: NodeId) -> Option<NodeId> {
        let candidates = self.candidates(eligible, leader);
        let queue = |node| self.queue(node) + u64::from(self.is_spared && node == leader);
        // The nodes with capacity, the shortest of their queues and its node, and whether all reported queues are
        // empty.
        let (mut open, mut least, mut are_empty) = (NodeSet::EMPTY, u64::MAX, true);
        let mut shortest = NodeSet::EMPTY;
        for node in candidates.iter() {
            are_empty &= self.depth(node).unwrap_or(0) == 0;
            if self.has_room(node) {
                open.insert(node);
                let queue = queue(node);
                if queue < least {
                    (least, shortest) = (queue, NodeSet::only(node));
                } else if queue == least {
                    shortest.insert(node);
                }
            }
        }
        let chosen = if self.policy == ReplierPolicy::Random {
            open.iter().nth(self.draw(open.iter().count())?)?
        } else if self.policy == ReplierPolicy::Jbsq && are_empty && open.contains(leader) {
            return Some(leader);
        } else if open.is_empty() {
            return None;
        } else {
            if self.slack > 0 {
                shortest = among(open, |node| queue(node) - least <= self.slack);
            }
            self.shortest = Some((eligible, shortest));
            self.next_of(shortest)?
        };
        self.rotation = (chosen.number() + 1) % NodeId::MAX_NODES;
        Some(chosen)
    }

    /// Whose turn it is.
    #[inline]
    fn next_of(&self, nodes: NodeSet) -> Option<NodeId> {
        let bits = nodes.to_wire();
        let later = bits >> self.rotation << self.rotation;
        let next = if later == 0 { bits } else { later };
        NodeId::new(u8::try_from(next.trailing_zeros()).ok()?)
    }

    fn candidates(&self, eligible: NodeSet, leader: NodeId) -> NodeSet {
        match self.policy {
            ReplierPolicy::Leader => eligible.and(NodeSet::only(leader)),
            ReplierPolicy::Jbsq | ReplierPolicy::JbsqRotating | ReplierPolicy::Random => eligible,
        }
    }

    /// R1.
    fn has_room(&self, node: NodeId) -> bool {
        let reported = self.applied[node.place()].is_some();
        let queue = self.queue(node);
        let owed = queue.saturating_sub(self.of_others(node));
        let has_room = (owed < self.bound && queue < self.window) || planted::is(Plant::Hc4Bound);
        (reported && has_room) || planted::is(Plant::H10)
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
        (queues, self.applied.to_vec(), self.rotation, self.slack)
    }

    /// A number below `count`; `None` when there is none (xorshift).
    fn draw(&mut self, count: usize) -> Option<usize> {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        let drawn = self.random.checked_rem(u64::try_from(count).ok()?)?;
        usize::try_from(drawn).ok()
    }
}

#[inline]
fn among(nodes: NodeSet, is_taken: impl Fn(NodeId) -> bool) -> NodeSet {
    let mut taken = NodeSet::EMPTY;
    nodes.iter().filter(|&node| is_taken(node)).for_each(|node| taken.insert(node));
    taken
}

#[cfg(test)]
mod tests;
