//! The alarm for diverged replica states (HC18d, HC26).
//!
//! The program that compares states sends the result to every member. Each member stores the alarm, so it survives a
//! leader change. The alarm clears when a comparison that includes the suspects finds equal states.
//!
//! States and output hashes each have an alarm, because members with equal output can still differ in their states.
//! A third alarm is for snapshots that differ only in the order of their bytes. It is only reported.

use core::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use raft_core::ids::{NodeId, NodeSet};
use tracing::{error, info};

use super::handle::{AskError, Handle};
use super::provenance::Provenance;
use crate::admin_client::compare::{Comparison, Verdict, voters};
use crate::admin_client::responses::{Divergence, Repairs};
use crate::data_path::questions::NetworkQuestion;
use crate::http::metrics::describe;

#[derive(Debug, Default)]
struct Alarm {
    /// The index of the newest recorded comparison.
    index: u64,
    open: Option<(Instant, Divergence)>,
}

#[derive(Debug, Default)]
struct Alarms {
    states: Alarm,
    outputs: Alarm,
    order: Alarm,
    /// The last comparison of at least two states.
    last: Option<(Instant, Comparison)>,
}

/// What a comparison has done to the alarms.
#[derive(Debug, Eq, PartialEq)]
enum Change {
    None,
    /// These sides differ, and no alarm has named them before.
    Raised(String),
    /// The last alarm has ended.
    Cleared,
}

/// One node's record of divergence.
#[derive(Debug, Default)]
pub(crate) struct Divergences {
    alarms: Mutex<Alarms>,
    muted: Arc<AtomicBool>,
    /// `None` unless the service has an output hash.
    repairs: Option<Mutex<Repairs>>,
    output_comparisons: AtomicU64,
    provenance: Mutex<Provenance>,
}

fn node_set<'a>(ids: impl IntoIterator<Item = &'a u8>) -> NodeSet {
    let ids = ids.into_iter().filter_map(|&id| NodeId::new(id));
    ids.fold(NodeSet::EMPTY, |set, id| set.or(NodeSet::only(id)))
}

impl Alarm {
    fn record(&mut self, comparison: &Comparison, voters: &[u8]) {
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
                    let states = comparison.states.iter();
                    if states
                        .filter(|it| it.nodes.iter().any(|id| open.majority.contains(id)))
                        .count()
                        < 2
                    {
                        new.majority = open.majority;
                    }
                }
                self.open = Some((Instant::now(), new));
            }
            Verdict::Equal | Verdict::Reordered => {
                _ = self.open.take_if(|(_, open)| !lacks_suspect(open))
            }
            Verdict::Unknown => {}
        }
    }

    /// Like [`Self::record`], for the alarm about order.
    fn record_order(&mut self, comparison: &Comparison, voters: &[u8]) {
        if !comparison.is_finding() {
            self.record(comparison, voters);
        } else if comparison.verdict == Verdict::Reordered && comparison.index >= self.index {
            self.index = comparison.index;
            self.open = Some((Instant::now(), Divergence::new(comparison, voters)));
        }
    }
}

impl Alarms {
    /// The alarms about certain differences.
    fn all(&self) -> impl Iterator<Item = &(Instant, Divergence)> {
        self.states.open.iter().chain(&self.outputs.open)
    }

    fn reported(&self) -> impl Iterator<Item = &(Instant, Divergence)> {
        self.all().chain(&self.order.open)
    }

    fn outvoted(&self) -> NodeSet {
        node_set(self.all().flat_map(|(_, open)| &open.outvoted))
    }

    fn record(&mut self, comparison: &Comparison, voters: &[u8]) {
        if comparison.has_compared_states() && comparison.index >= self.states.index {
            self.last = Some((Instant::now(), comparison.clone()));
        }
        if !comparison.of_output {
            self.order.record_order(comparison, voters);
            return self.states.record(comparison, voters);
        }
        self.outputs.record(comparison, voters);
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

    fn record_and_report(&mut self, comparison: &Comparison, voters: &[u8]) -> Change {
        let sides = |it: &Self| {
            Vec::from_iter(
                it.reported().map(|(_, open)| (open.comparison.verdict, open.comparison.sides())),
            )
        };
        let before = sides(self);
        self.record(comparison, voters);
        match sides(self) {
            after if after.is_empty() && !before.is_empty() => Change::Cleared,
            after => after
                .into_iter()
                .find(|it| !before.contains(it))
                .map_or(Change::None, |(_, sides)| Change::Raised(sides)),
        }
    }

    /// The members from which `node` may restore its state. `None` unless they have outvoted it since `repaired_at`.
    fn repair_sources(&self, node: u8, repaired_at: u64) -> Option<NodeSet> {
        let is_new = |open: &&Divergence| {
            open.outvoted.contains(&node) && open.comparison.index > repaired_at
        };
        let open = self.all().map(|(_, open)| open).find(is_new)?;
        let is_disputed = self.all().any(|(_, open)| open.majority.is_empty());
        Some(node_set(&open.majority).without(self.outvoted()))
            .filter(|it| !it.is_empty() && !is_disputed)
    }
}

impl Divergences {
    /// `repairs_itself` means that the service has an output hash.
    pub(crate) fn new(repairs_itself: bool, provenance: Provenance) -> Self {
        Self {
            repairs: repairs_itself.then(Mutex::default),
            provenance: Mutex::new(provenance),
            ..Self::default()
        }
    }

    fn alarms(&self) -> MutexGuard<'_, Alarms> {
        self.alarms.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The alarm about states, or else that about output, and when it was last confirmed.
    pub(crate) fn open(&self) -> Option<(Instant, Divergence)> {
        self.alarms().all().next().cloned()
    }

    /// Like [`Self::open`], or else the alarm about order.
    pub(crate) fn reported(&self) -> Option<(Instant, Divergence)> {
        self.alarms().reported().next().cloned()
    }

    /// The last comparison of at least two states, and its time.
    pub(crate) fn last_comparison(&self) -> Option<(Instant, Comparison)> {
        self.alarms().last.clone()
    }

    pub(crate) fn provenance(&self) -> MutexGuard<'_, Provenance> {
        self.provenance.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The alarm about output.
    pub(crate) fn of_output(&self) -> Option<Divergence> {
        self.alarms().outputs.open.as_ref().map(|(_, open)| open.clone())
    }

    pub(crate) fn repairs_itself(&self) -> bool {
        self.repairs.is_some()
    }

    /// See [`Alarms::repair_sources`].
    pub(crate) fn repair_sources(&self, node: u8, repaired_at: u64) -> Option<NodeSet> {
        self.alarms().repair_sources(node, repaired_at)
    }

    pub(crate) fn repairs(&self) -> Option<Repairs> {
        Some(self.repairs.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }

    pub(crate) fn update_repairs(&self, update: impl FnOnce(&mut Repairs)) {
        if let Some(repairs) = &self.repairs {
            update(&mut repairs.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }

    pub(crate) fn count_output_comparison(&self) {
        self.output_comparisons.fetch_add(1, Ordering::Relaxed);
    }

    /// Set while this node is outvoted.
    pub(crate) fn muted(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.muted)
    }

    pub(crate) fn is_muted(&self) -> bool {
        self.muted.load(Ordering::Relaxed)
    }

    pub(crate) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "1 after a comparison found different member states, until a comparison finds them equal";
        describe(encoder, "states_differ", help, MetricType::Gauge)?
            .encode_gauge(&u64::from(self.alarms().reported().next().is_some()))?;
        let help = "Comparisons of the members' output hashes that this node made as leader";
        let comparisons = self.output_comparisons.load(Ordering::Relaxed);
        describe(encoder, "output_comparisons", help, MetricType::Counter)?
            .encode_counter::<[(&str, &str); 0], _, u64>(&comparisons, None)?;
        let help = "Times that this node replaced its diverged state with the majority's";
        let repairs = self.repairs().map_or(0, |repairs| repairs.completed);
        describe(encoder, "repairs", help, MetricType::Counter)?
            .encode_counter::<[(&str, &str); 0], _, u64>(&repairs, None)?;
        let help = "1 while this node's state differs from the majority's and it does not reply to clients";
        describe(encoder, "diverged", help, MetricType::Gauge)?
            .encode_gauge(&u64::from(self.is_muted()))
    }
}

impl Handle {
    /// Raises or clears the alarm.
    pub(crate) fn record_comparison(&self, comparison: &Comparison) -> Result<(), AskError> {
        let voters = voters(&self.members()?.members);
        // An earlier release does not pass the declaration on.
        let is_unordered = comparison.is_unordered || self.plan().profile.has_unordered_snapshot;
        let comparison = &Comparison { is_unordered, ..comparison.clone() };
        let divergences = &self.boards().divergence;
        if comparison.confirms(self.plan().member.id.number(), &voters) {
            divergences.provenance().confirm(comparison.index);
        }
        let mut alarms = divergences.alarms();
        match alarms.record_and_report(comparison, &voters) {
            Change::None => {}
            Change::Raised(sides) => error!(
                index = comparison.index,
                "THE MEMBERS' STATES DIFFER at this index: {sides}. {}",
                comparison.remedy(self.boards().disk.is_some())
            ),
            Change::Cleared => {
                info!(index = comparison.index, "the members' states are equal again")
            }
        }
        let outvoted = alarms.outvoted();
        divergences.muted.store(outvoted.contains(self.plan().member.id), Ordering::Relaxed);
        self.ask_network(|done| NetworkQuestion::Diverged(outvoted, done))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_client::compare::fixtures::{compared, outputs, reordered};

    #[test]
    fn another_order_keeps_an_alarm_but_mutes_and_repairs_no_node() {
        let (mut alarms, voters) = (Alarms::default(), [1, 2, 3]);
        alarms.record(&compared(9, &[&[1, 3], &[2]], &[]), &voters);
        alarms.record(&reordered(10, &[&[1, 3], &[2]]), &voters);
        assert_eq!((alarms.outvoted(), alarms.repair_sources(2, 0)), (NodeSet::EMPTY, None));
        alarms.record(&outputs(11, &[&voters], &[]), &voters);
        alarms.record(&compared(11, &[&[1, 3]], &[2]), &voters);
        assert_eq!(alarms.reported().count(), 1);
        alarms.record(&outputs(12, &[&[1, 3], &[2]], &[]), &voters);
        assert_eq!(
            alarms.repair_sources(2, 0),
            Some(node_set(&[1, 3])),
            "wrong output is still repaired"
        );
        alarms.record(&outputs(13, &[&voters], &[]), &voters);
        assert_eq!(
            alarms.record_and_report(&compared(13, &[&voters], &[]), &voters),
            Change::Cleared
        );
    }

    #[test]
    fn a_failed_comparison_of_a_future_index_hides_no_difference() {
        let (mut alarms, voters) = (Alarms::default(), [1, 2, 3]);
        alarms.record(
            &Comparison { verdict: Verdict::Unknown, ..compared(371, &[], &voters) },
            &voters,
        );
        assert!(alarms.last.is_none());
        alarms.record(&compared(300, &[&[1, 3], &[2]], &[]), &voters);
        assert_eq!(alarms.outvoted(), node_set(&[2]));
    }

    #[test]
    fn an_alarm_about_states_hides_none_about_output() {
        let divergences = Divergences::new(true, Provenance::default());
        let record = |comparison| divergences.alarms().record_and_report(&comparison, &[1, 2, 3]);
        assert!(matches!(record(compared(9, &[&[1], &[2], &[3]], &[])), Change::Raised(_)));
        let raised = Change::Raised("nodes 1, 3 differ from node 2".to_owned());
        assert_eq!(record(outputs(10, &[&[1, 3], &[2]], &[])), raised);
        assert_eq!(record(outputs(11, &[&[1, 3], &[2]], &[])), Change::None);
        assert!(divergences.open().unwrap().1.outvoted.is_empty());
        assert_eq!(divergences.of_output().unwrap().outvoted, [2]);
        assert_eq!(record(compared(12, &[&[1, 2, 3]], &[])), Change::None);
        assert_eq!(record(outputs(13, &[&[1, 2, 3]], &[])), Change::Cleared);
    }

    #[test]
    fn hc26_equal_output_clears_an_alarm_about_states_only_after_a_repair() {
        let mut alarms = Alarms::default();
        alarms.record(&compared(10, &[&[1, 3], &[2]], &[]), &[1, 2, 3]);
        for (repaired_at, outvoted) in [(0, &[2][..]), (9, &[2]), (10, &[])] {
            let equal = Comparison {
                repaired_at: vec![(2, repaired_at)],
                ..outputs(12, &[&[1, 2, 3]], &[])
            };
            alarms.record(&equal, &[1, 2, 3]);
            assert_eq!(alarms.outvoted(), node_set(outvoted));
        }
    }

    #[test]
    fn hc26_a_node_is_repaired_only_from_a_majority_that_still_agrees() {
        let mut alarms = Alarms::default();
        let mut sources_after = |comparison: Comparison, repaired_at| {
            alarms.record(&comparison, &[1, 2, 3]);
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
        let mut alarm = Alarm::default();
        let mut after = |comparison: Comparison, voters: &[u8]| {
            alarm.record(&comparison, voters);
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
