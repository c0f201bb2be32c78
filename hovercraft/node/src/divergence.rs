//! The alarm for diverged replica states (HC18d).
//!
//! The program that compares states sends the result to every member. Each member stores the alarm, so it survives a
//! leader change. The alarm clears when a comparison that includes the suspects finds equal states.

use core::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use raft_core::ids::{NodeId, NodeSet};
use serde::{Deserialize, Serialize};
use tracing::{error, info};

use crate::admin::metrics::describe;
use crate::admin_client::compare::{Comparison, Verdict};
use crate::handle::{AskError, Handle};
use crate::questions::NetworkQuestion;

/// States that differ.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Divergence {
    pub(crate) comparison: Comparison,
    /// The members that differ from a majority of the voters. Empty if no majority agrees.
    pub(crate) outvoted: Vec<u8>,
}

#[derive(Debug, Default)]
struct Alarm {
    /// The index of the newest recorded comparison.
    index: u64,
    open: Option<(Instant, Divergence)>,
}

/// One node's record of divergence.
#[derive(Debug, Default)]
pub(crate) struct Divergences {
    alarm: Mutex<Alarm>,
    muted: Arc<AtomicBool>,
}

impl Divergence {
    fn new(comparison: &Comparison, voters: &[u8]) -> Self {
        let is_majority =
            |nodes: &[u8]| 2 * nodes.iter().filter(|id| voters.contains(id)).count() > voters.len();
        let (most, others): (Vec<_>, Vec<_>) =
            comparison.states.iter().partition(|state| is_majority(&state.nodes));
        let outvoted =
            others.iter().filter(|_| !most.is_empty()).flat_map(|state| state.nodes.clone());
        Self { comparison: comparison.clone(), outvoted: outvoted.collect() }
    }

    /// Whether this member may have a wrong state.
    pub(crate) fn suspects(&self, node: u8) -> bool {
        let compared = || self.comparison.states.iter().any(|state| state.nodes.contains(&node));
        if self.outvoted.is_empty() { compared() } else { self.outvoted.contains(&node) }
    }
}

impl Alarm {
    fn record(&mut self, comparison: &Comparison, voters: &[u8]) {
        if comparison.index < self.index {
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
                }
                self.open = Some((Instant::now(), new));
            }
            Verdict::Equal | Verdict::Reordered => {
                _ = self.open.take_if(|(_, open)| !lacks_suspect(open))
            }
            Verdict::Unknown => {}
        }
    }
}

impl Divergences {
    fn alarm(&self) -> MutexGuard<'_, Alarm> {
        self.alarm.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The alarm, and when it was last confirmed.
    pub(crate) fn open(&self) -> Option<(Instant, Divergence)> {
        self.alarm().open.clone()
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
            .encode_gauge(&u64::from(self.alarm().open.is_some()))?;
        let help = "1 while this node's state differs from the majority's and it does not reply to clients";
        describe(encoder, "diverged", help, MetricType::Gauge)?
            .encode_gauge(&u64::from(self.is_muted()))
    }
}

impl Handle {
    /// Raises or clears the alarm.
    pub(crate) fn record_comparison(&self, comparison: &Comparison) -> Result<(), AskError> {
        let members = self.members()?.members;
        let mut voters: Vec<u8> =
            members.iter().filter(|one| one.votes()).map(|one| one.id).collect();
        voters.sort_unstable();
        voters.dedup();
        let divergences = &self.boards().divergence;
        let mut alarm = divergences.alarm();
        let sides = |alarm: &Alarm| alarm.open.as_ref().map(|(_, open)| open.comparison.sides());
        let before = sides(&alarm);
        alarm.record(comparison, &voters);
        match sides(&alarm) {
            after if after == before => {}
            Some(sides) => error!(
                index = comparison.index,
                "THE MEMBERS' STATES DIFFER at this index: {sides}. {}",
                comparison.remedy(self.boards().disk.is_some())
            ),
            None => info!(index = comparison.index, "the members' states are equal again"),
        }
        let outvoted = alarm
            .open
            .iter()
            .flat_map(|(_, open)| &open.outvoted)
            .filter_map(|&id| NodeId::new(id));
        let outvoted = outvoted.fold(NodeSet::EMPTY, |set, id| set.or(NodeSet::only(id)));
        divergences.muted.store(outvoted.contains(self.plan().member.id), Ordering::Relaxed);
        self.ask_network(|done| NetworkQuestion::Diverged(outvoted, done))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_client::compare::{Missing, SharedState};

    fn compared(index: u64, groups: &[&[u8]], missing: &[u8]) -> Comparison {
        let state = |nodes: &&[u8]| SharedState {
            state_hash: String::new(),
            letters: String::new(),
            bytes: 0,
            nodes: nodes.to_vec(),
        };
        Comparison {
            verdict: if groups.len() > 1 { Verdict::Different } else { Verdict::Equal },
            index,
            states: groups.iter().map(state).collect(),
            missing: missing.iter().map(|&node| Missing { node, why: String::new() }).collect(),
        }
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
