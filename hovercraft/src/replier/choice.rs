//! Chooses the replier of an entry from the queues (R1, R2).

use core::num::NonZeroU16;

use planted::Plant;
use raft_core::ids::{NodeId, NodeSet};

use super::{Favoured, ReplierPolicy, Repliers, Shortest};
use crate::entry::EntryKind;

impl Repliers {
    /// Chooses the replier for the next entry among the `eligible` nodes. `None` if all their queues are full (R2).
    #[inline(always)]
    pub fn choose(&mut self, eligible: NodeSet, leader: NodeId) -> Option<NodeId> {
        if self.shortest.eligible == eligible
            && let Some(chosen) = self.next_of(self.shortest.nodes)
        {
            let queue = self.queue(chosen);
            // If the queues are empty the leader is chosen, and if they are full no node is.
            if 0 < queue && (queue < self.bound || self.has_room(chosen)) {
                self.pass_turn(chosen);
                return Some(chosen);
            }
        }
        self.choose_and_note(eligible, leader)
    }

    /// For the requests of this burst.
    pub(crate) fn favour(&mut self, favoured: Favoured) {
        self.favoured = favoured;
    }

    /// Whether [`Self::choose_for`] may choose otherwise than [`Self::choose`]. An entry never makes this true.
    #[inline(always)]
    pub(crate) fn has_preferences(&self) -> bool {
        self.favoured != Favoured::Nothing || self.links.matter() || self.spares_leader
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

    /// Those of `nodes` whose queues are shorter than the window (R1).
    pub(crate) fn within_window(&self, nodes: NodeSet) -> NodeSet {
        among(nodes, |node| self.depth(node).is_some_and(|depth| depth < self.window))
    }

    /// Chooses the replier of a detour among `nodes`, regardless of the policy (HC27c). `None` if none has capacity.
    #[cold]
    pub(crate) fn choose_detour(&mut self, nodes: NodeSet) -> Option<NodeId> {
        let open = self.with_room(nodes);
        let least = open.iter().map(|node| self.queue(node)).min()?;
        let chosen = self.next_of(among(open, |node| self.queue(node) == least))?;
        self.pass_turn(chosen);
        Some(chosen)
    }

    #[inline(never)]
    fn choose_and_note(&mut self, eligible: NodeSet, leader: NodeId) -> Option<NodeId> {
        let candidates = self.candidates(eligible, leader);
        if self.policy == ReplierPolicy::Random {
            return self.choose_at_random(candidates);
        }
        if self.policy == ReplierPolicy::Jbsq
            && self.depth(leader).unwrap_or(0) == 0
            && self.is_idle_with(candidates, leader)
        {
            return Some(leader);
        }
        let (mut least, mut shortest) = (u64::MAX, NodeSet::EMPTY);
        for node in candidates.iter() {
            if !self.has_room(node) {
                continue;
            }
            let queue = self.weighted_queue(node, leader);
            if queue < least {
                (least, shortest) = (queue, NodeSet::EMPTY);
            }
            if queue == least {
                shortest.insert(node);
            }
        }
        if self.slack > 0 {
            shortest = self.within_slack(candidates, leader, least);
        }
        let chosen = self.next_of(shortest)?;
        self.shortest = Shortest { eligible, nodes: shortest };
        self.pass_turn(chosen);
        Some(chosen)
    }

    /// Whether the leader can be chosen, and all reported queues are empty.
    #[inline(always)]
    fn is_idle_with(&self, candidates: NodeSet, leader: NodeId) -> bool {
        candidates.iter().all(|node| self.depth(node).unwrap_or(0) == 0)
            && candidates.contains(leader)
            && self.has_room(leader)
    }

    /// A node's queue as it counts in this choice (HC4c).
    #[inline(always)]
    fn weighted_queue(&self, node: NodeId, leader: NodeId) -> u64 {
        if self.is_spared && node == leader {
            core::hint::cold_path();
            return self.queue(node) + 1;
        }
        self.queue(node)
    }

    /// The candidates with capacity whose queues count as equal to the shortest one.
    #[inline(always)]
    fn within_slack(&self, candidates: NodeSet, leader: NodeId, least: u64) -> NodeSet {
        let is_short = |node| self.weighted_queue(node, leader) - least <= self.slack;
        among(candidates, |node| self.has_room(node) && is_short(node))
    }

    #[inline(never)]
    fn choose_at_random(&mut self, candidates: NodeSet) -> Option<NodeId> {
        let open = self.with_room(candidates);
        let chosen = open.iter().nth(self.draw(open.iter().count())?)?;
        self.pass_turn(chosen);
        Some(chosen)
    }

    /// Whose turn it is.
    #[inline(always)]
    fn next_of(&self, nodes: NodeSet) -> Option<NodeId> {
        let bits = nodes.to_wire();
        let later = bits & self.later;
        let next = NonZeroU16::new(if later == 0 { bits } else { later })?;
        NodeId::new(u8::try_from(next.trailing_zeros()).ok()?)
    }

    /// Makes the node after `chosen` the next in turn.
    #[inline(always)]
    fn pass_turn(&mut self, chosen: NodeId) {
        self.later = (u16::MAX - 1) << chosen.place();
    }

    pub(super) fn candidates(&self, eligible: NodeSet, leader: NodeId) -> NodeSet {
        match self.policy {
            ReplierPolicy::Leader => eligible.and(NodeSet::only(leader)),
            ReplierPolicy::Jbsq | ReplierPolicy::JbsqRotating | ReplierPolicy::Random => eligible,
        }
    }

    /// R1.
    #[inline(always)]
    pub(super) fn has_room(&self, node: NodeId) -> bool {
        let reported = self.applied[node.place()].is_some();
        let queue = self.queue(node);
        // The window is at least the bound.
        let has_room = || {
            queue < self.bound
                || (queue < self.window && self.owed(node) < self.bound)
                || planted::is(Plant::Hc4Bound)
        };
        (reported && has_room()) || planted::is(Plant::H10)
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
pub(super) fn among(nodes: NodeSet, is_taken: impl Fn(NodeId) -> bool) -> NodeSet {
    let mut taken = NodeSet::EMPTY;
    nodes.iter().filter(|&node| is_taken(node)).for_each(|node| taken.insert(node));
    taken
}
