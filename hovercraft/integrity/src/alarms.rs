//! The alarm for diverged replica states (HC18d, HC26).
//!
//! The program that compares states sends the result to every member. Each member stores the alarm, so it survives a
//! leader change. The alarm clears when a comparison that includes the suspects finds equal states.
//!
//! States and output hashes each have an alarm, because members with equal output can still differ in their states.
//! A third alarm is for snapshots that differ only in the order of their bytes. It mutes and repairs no node.

use raft_core::ids::{NodeId, NodeSet};
use serde::{Deserialize, Serialize};

use crate::comparison::{Comparison, Verdict};

/// States that differ.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Divergence {
    pub comparison: Comparison,
    /// The members that differ from a majority of the voters. Empty if no majority decides.
    pub outvoted: Vec<u8>,
    /// The members that formed that majority. Empty once two of them have differed.
    #[serde(skip)]
    pub majority: Vec<u8>,
    /// The index at which they were outvoted. A later comparison that lacks members keeps that vote.
    #[serde(skip)]
    outvoted_at: u64,
}

impl Divergence {
    pub fn new(comparison: &Comparison, voters: &[u8]) -> Self {
        let most = comparison.majority(voters).filter(|_| comparison.undecided.is_none());
        // Another order of the same bytes outvotes no member.
        let others = comparison
            .states
            .iter()
            .filter(|it| most.is_some_and(|most| most.letters != it.letters));
        let outvoted = others.flat_map(|state| state.nodes.clone());
        let majority = most.map(|state| state.nodes.clone()).unwrap_or_default();
        Self {
            comparison: comparison.clone(),
            outvoted: outvoted.collect(),
            majority,
            outvoted_at: comparison.index,
        }
    }

    /// Whether the state that this member has had since its last repair was outvoted.
    fn outvotes(&self, node: u8, repaired_at: u64) -> bool {
        self.outvoted.contains(&node) && self.outvoted_at > repaired_at
    }

    /// Whether this member may have a wrong state.
    pub fn suspects(&self, node: u8) -> bool {
        let compared = || self.comparison.states.iter().any(|state| state.nodes.contains(&node));
        if self.outvoted.is_empty() { compared() } else { self.outvoted.contains(&node) }
    }
}

#[derive(Debug)]
struct Alarm<T> {
    /// The index of the newest recorded comparison.
    index: u64,
    open: Option<(T, Divergence)>,
}

/// One node's alarms. `T` is the caller's type for a time.
#[derive(Debug)]
pub struct Alarms<T> {
    states: Alarm<T>,
    outputs: Alarm<T>,
    order: Alarm<T>,
    /// The last comparison of at least two states.
    pub last: Option<(T, Comparison)>,
}

/// What a comparison has done to the alarms.
#[derive(Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Change {
    None,
    /// These sides differ, and no alarm has named them before.
    Raised(String),
    /// The last alarm has ended.
    Cleared,
}

fn node_set<'a>(ids: impl IntoIterator<Item = &'a u8>) -> NodeSet {
    let ids = ids.into_iter().filter_map(|&id| NodeId::new(id));
    ids.fold(NodeSet::EMPTY, |set, id| set.or(NodeSet::only(id)))
}

impl<T: Copy> Alarm<T> {
    const NONE: Self = Self { index: 0, open: None };

    fn record(&mut self, now: T, comparison: &Comparison, voters: &[u8]) {
        // A failed comparison can name an index that the log has not reached.
        if comparison.index < self.index || comparison.verdict == Verdict::Unknown {
            return;
        }
        self.index = comparison.index;
        let lacks_suspect =
            |open: &Divergence| comparison.missing.iter().any(|one| open.suspects(one.node));
        match comparison.verdict {
            Verdict::Different => {
                let mut new = Divergence::new(comparison, voters);
                // A member that missed this comparison has not withdrawn its vote.
                if new.outvoted.is_empty()
                    && !comparison.missing.is_empty()
                    && let Some((_, open)) = self.open.take()
                {
                    new.outvoted = open.outvoted;
                    new.outvoted_at = open.outvoted_at;
                    let states = comparison.states.iter();
                    if states
                        .filter(|it| it.nodes.iter().any(|id| open.majority.contains(id)))
                        .count()
                        < 2
                    {
                        new.majority = open.majority;
                    }
                }
                self.open = Some((now, new));
            }
            Verdict::Equal | Verdict::Reordered => {
                _ = self.open.take_if(|(_, open)| !lacks_suspect(open))
            }
            Verdict::Unknown => {}
        }
    }

    /// Like [`Self::record`], for the alarm about order.
    fn record_order(&mut self, now: T, comparison: &Comparison, voters: &[u8]) {
        if !comparison.is_finding() {
            self.record(now, comparison, voters);
        } else if comparison.verdict == Verdict::Reordered && comparison.index >= self.index {
            self.index = comparison.index;
            self.open = Some((now, Divergence::new(comparison, voters)));
        }
    }
}

impl<T: Copy> Default for Alarms<T> {
    fn default() -> Self {
        Self { states: Alarm::NONE, outputs: Alarm::NONE, order: Alarm::NONE, last: None }
    }
}

impl<T: Copy> Alarms<T> {
    /// Reopens the alarms that were [reported](Self::reported) before a restart.
    ///
    /// The replay may have changed any state, so only a new comparison can start a repair.
    pub fn resume(now: T, stored: &[Divergence]) -> Self {
        let mut alarms = Self::default();
        for open in stored {
            let alarm = match open.comparison {
                Comparison { of_output: true, .. } => &mut alarms.outputs,
                Comparison { verdict: Verdict::Reordered, .. } => &mut alarms.order,
                _ => &mut alarms.states,
            };
            alarm.index = open.comparison.index;
            alarm.open = Some((
                now,
                Divergence { majority: Vec::new(), outvoted_at: alarm.index, ..open.clone() },
            ));
        }
        alarms
    }

    /// The alarm about output.
    pub fn of_output(&self) -> Option<&Divergence> {
        self.outputs.open.as_ref().map(|(_, open)| open)
    }

    /// The alarms about certain differences.
    pub fn all(&self) -> impl Iterator<Item = &(T, Divergence)> {
        self.states.open.iter().chain(&self.outputs.open)
    }

    pub fn reported(&self) -> impl Iterator<Item = &(T, Divergence)> {
        self.all().chain(&self.order.open)
    }

    /// Whether the node saves its state before it catches up from a snapshot, which may be the wrong side's (HC18f).
    pub fn keeps_replaced_state(&self) -> bool {
        self.reported().next().is_some()
    }

    pub fn outvoted(&self) -> NodeSet {
        node_set(self.all().flat_map(|(_, open)| &open.outvoted))
    }

    fn record(&mut self, now: T, comparison: &Comparison, voters: &[u8]) {
        if comparison.has_compared_states() && comparison.index >= self.states.index {
            self.last = Some((now, comparison.clone()));
        }
        if !comparison.of_output {
            self.order.record_order(now, comparison, voters);
            return self.states.record(now, comparison, voters);
        }
        self.outputs.record(now, comparison, voters);
        // A repaired node has the majority's state, and the next comparison of states may be minutes away.
        let is_repaired = |open: &Divergence| {
            let index = open.comparison.index;
            let since = |id: &u8| {
                comparison.repaired_at.iter().any(|(node, at)| node == id && *at >= index)
            };
            !open.outvoted.is_empty() && open.outvoted.iter().all(since)
        };
        self.states
            .open
            .take_if(|(_, open)| comparison.verdict == Verdict::Equal && is_repaired(open));
    }

    pub fn record_and_report(&mut self, now: T, comparison: &Comparison, voters: &[u8]) -> Change {
        let sides = |it: &Self| {
            Vec::from_iter(
                it.reported().map(|(_, open)| (open.comparison.verdict, open.comparison.sides())),
            )
        };
        let before = sides(self);
        self.record(now, comparison, voters);
        match sides(self) {
            after if after.is_empty() && !before.is_empty() => Change::Cleared,
            after => after
                .into_iter()
                .find(|it| !before.contains(it))
                .map_or(Change::None, |(_, sides)| Change::Raised(sides)),
        }
    }

    /// Whether `node` was outvoted since `repaired_at`. An earlier vote is about a state that it no longer has.
    pub fn is_wrong(&self, node: u8, repaired_at: u64) -> bool {
        self.all().any(|(_, open)| open.outvotes(node, repaired_at))
    }

    /// The members from which `node` may restore its state. `None` unless they have outvoted it since `repaired_at`.
    pub fn repair_sources(&self, node: u8, repaired_at: u64) -> Option<NodeSet> {
        let open = self.all().map(|(_, open)| open).find(|it| it.outvotes(node, repaired_at))?;
        let is_disputed = self.all().any(|(_, open)| open.majority.is_empty());
        Some(node_set(&open.majority).without(self.outvoted()))
            .filter(|it| !it.is_empty() && !is_disputed)
    }
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::*;
    use crate::comparison::fixtures::{compared, outputs, reordered};

    /// Node 3 diverges after it has helped to outvote node 2. Node 2 may then have the last correct state.
    #[test]
    fn hc18f_a_vote_does_not_count_against_the_state_after_a_repair() {
        let (mut alarms, voters) = (Alarms::default(), [1, 2, 3]);
        alarms.record((), &outputs(10, &[&[1, 3], &[2]], &[]), &voters);
        alarms.record((), &outputs(30, &[&[2], &[3]], &[1]), &voters);
        assert!(alarms.is_wrong(2, 0) && alarms.repair_sources(2, 0).is_some());
        assert!(!alarms.is_wrong(2, 20) && alarms.repair_sources(2, 20).is_none());
        assert_eq!(alarms.outvoted(), node_set(&[2]));
        alarms.record((), &outputs(40, &[&[1, 3], &[2]], &[]), &voters);
        assert!(alarms.is_wrong(2, 20) && alarms.repair_sources(2, 20).is_some());
    }

    #[test]
    fn another_order_keeps_an_alarm_but_mutes_and_repairs_no_node() {
        let (mut alarms, voters) = (Alarms::default(), [1, 2, 3]);
        alarms.record((), &compared(9, &[&[1, 3], &[2]], &[]), &voters);
        alarms.record((), &reordered(10, &[&[1, 3], &[2]]), &voters);
        assert_eq!((alarms.outvoted(), alarms.repair_sources(2, 0)), (NodeSet::EMPTY, None));
        alarms.record((), &outputs(11, &[&voters], &[]), &voters);
        alarms.record((), &compared(11, &[&[1, 3]], &[2]), &voters);
        assert_eq!(alarms.reported().count(), 1);
        alarms.record((), &outputs(12, &[&[1, 3], &[2]], &[]), &voters);
        assert_eq!(
            alarms.repair_sources(2, 0),
            Some(node_set(&[1, 3])),
            "wrong output is still repaired"
        );
        alarms.record((), &outputs(13, &[&voters], &[]), &voters);
        assert_eq!(
            alarms.record_and_report((), &compared(13, &[&voters], &[]), &voters),
            Change::Cleared
        );
    }

    #[test]
    fn a_resumed_alarm_outvotes_but_starts_no_repair() {
        let voters = [1, 2, 3];
        let stored = Divergence::new(&compared(9, &[&[1, 3], &[2]], &[]), &voters);
        let mut alarms = Alarms::resume((), &[stored]);
        alarms.record((), &outputs(10, &[&voters], &[]), &voters);
        assert_eq!((alarms.outvoted(), alarms.repair_sources(2, 0)), (node_set(&[2]), None));
        alarms.record((), &compared(10, &[&voters], &[]), &voters);
        assert_eq!(alarms.reported().count(), 0);
    }

    #[test]
    fn a_failed_comparison_of_a_future_index_hides_no_difference() {
        let (mut alarms, voters) = (Alarms::default(), [1, 2, 3]);
        alarms.record(
            (),
            &Comparison { verdict: Verdict::Unknown, ..compared(371, &[], &voters) },
            &voters,
        );
        assert!(alarms.last.is_none());
        alarms.record((), &compared(300, &[&[1, 3], &[2]], &[]), &voters);
        assert_eq!(alarms.outvoted(), node_set(&[2]));
    }

    #[test]
    fn an_alarm_about_states_hides_none_about_output() {
        let alarms = core::cell::RefCell::new(Alarms::default());
        let record =
            |comparison| alarms.borrow_mut().record_and_report((), &comparison, &[1, 2, 3]);
        assert_matches!(record(compared(9, &[&[1], &[2], &[3]], &[])), Change::Raised(_));
        let raised = Change::Raised("nodes 1, 3 differ from node 2".to_owned());
        assert_eq!(record(outputs(10, &[&[1, 3], &[2]], &[])), raised);
        assert_eq!(record(outputs(11, &[&[1, 3], &[2]], &[])), Change::None);
        assert!(alarms.borrow().all().next().unwrap().1.outvoted.is_empty());
        assert_eq!(alarms.borrow().of_output().unwrap().outvoted, [2]);
        assert_eq!(record(compared(12, &[&[1, 2, 3]], &[])), Change::None);
        assert_eq!(record(outputs(13, &[&[1, 2, 3]], &[])), Change::Cleared);
    }

    #[test]
    fn hc26_equal_output_clears_an_alarm_about_states_only_after_a_repair() {
        let mut alarms = Alarms::default();
        alarms.record((), &compared(10, &[&[1, 3], &[2]], &[]), &[1, 2, 3]);
        for (repaired_at, outvoted) in [(0, &[2][..]), (9, &[2]), (10, &[])] {
            let equal = Comparison {
                repaired_at: vec![(2, repaired_at)],
                ..outputs(12, &[&[1, 2, 3]], &[])
            };
            alarms.record((), &equal, &[1, 2, 3]);
            assert_eq!(alarms.outvoted(), node_set(outvoted));
        }
    }

    #[test]
    fn hc26_a_node_is_repaired_only_from_a_majority_that_still_agrees() {
        let mut alarms = Alarms::default();
        let mut sources_after = |comparison: Comparison, repaired_at| {
            alarms.record((), &comparison, &[1, 2, 3]);
            assert_eq!(alarms.repair_sources(1, 0), None);
            alarms.repair_sources(2, repaired_at)
        };
        let both = Some(node_set(&[1, 3]));
        assert_eq!(sources_after(outputs(9, &[&[1], &[2]], &[3]), 0), None, "no majority yet");
        assert_eq!(sources_after(outputs(10, &[&[1, 3], &[2]], &[]), 0), both);
        assert_eq!(sources_after(outputs(10, &[&[1, 3], &[2]], &[]), 10), None, "already repaired");
        assert_eq!(sources_after(outputs(11, &[&[1], &[2]], &[3]), 0), both, "a witness is away");
        assert_eq!(
            sources_after(outputs(12, &[&[1], &[3]], &[2]), 0),
            None,
            "the witnesses differ"
        );
        assert_eq!(sources_after(outputs(13, &[&[1, 3], &[2]], &[]), 0), both);
        let one = sources_after(compared(13, &[&[1, 2], &[3]], &[]), 0);
        assert_eq!(one, Some(node_set(&[1])), "node 3 has equal output and a wrong state");
        assert_eq!(
            sources_after(compared(14, &[&[1], &[2], &[3]], &[]), 0),
            None,
            "all states differ"
        );
    }

    #[test]
    fn the_alarm_ends_only_when_the_suspects_compare_equal() {
        let mut alarm = Alarm::NONE;
        let mut after = |comparison: Comparison, voters: &[u8]| {
            alarm.record((), &comparison, voters);
            alarm.open.as_ref().map(|(_, open)| open.outvoted.clone())
        };
        let (three, five) = ([1, 2, 3], [1, 2, 3, 4, 5]);
        assert_eq!(after(compared(10, &[&[1, 3], &[2]], &[]), &three), Some(vec![2]));
        assert_eq!(
            after(compared(9, &[&[1, 2, 3]], &[]), &three),
            Some(vec![2]),
            "an older result"
        );
        assert_eq!(
            after(compared(11, &[&[1, 3]], &[2]), &three),
            Some(vec![2]),
            "the suspect is away"
        );
        assert_eq!(
            after(compared(11, &[&[1], &[2]], &[3]), &three),
            Some(vec![2]),
            "a witness is away"
        );
        assert_eq!(after(compared(12, &[&[1, 2]], &[3]), &three), None);
        assert_eq!(
            after(compared(13, &[&[1, 3], &[2]], &[4, 5]), &five),
            Some(vec![]),
            "two of five"
        );
        assert_eq!(after(compared(14, &[&[1, 2, 4, 5]], &[3]), &five), Some(vec![]));
        assert_eq!(after(compared(15, &[&five], &[]), &five), None);
    }
}
