//! Compares what the nodes report and keep with the truth, which only the simulator knows.

use core::ops::RangeInclusive;
use core::time::Duration;

use hovercraft_integrity::comparison::{Comparison, Verdict};
use raft_core::ids::LogIndex;

use super::bank::Deviation;
use super::control::{Control, Plane, place};
use super::{Bank, Defect};
use crate::checks::{Found, Violation, holds};
use crate::cluster::Cluster;
use crate::node::Node;
use crate::services::Services;
use crate::steps::ms;

/// The rule that the cluster reports a fault that has taken effect, and no other.
pub const UNREPORTED: &str = "faults are reported";
/// The rule that the cluster does not destroy the last correct state.
pub const DESTROYED: &str = "the last correct state is kept";

/// The time that a cluster without other faults may take for a report.
const PATIENCE: Duration = Duration::from_secs(3);

pub(super) const STATES: &[&str] = &[
    "comparisons_retried",
    "defects_reported",
    "disputed_states_saved",
    "disputes_undecided",
    "replaced_without_alarm",
    "states_repaired",
    "states_saved_after_panic",
    "wrong_without_witness",
];

/// What has really happened to one process.
#[derive(Default)]
pub(super) struct Truth {
    /// Whether the last comparison that it got has found different states.
    knows_dispute: bool,
    /// Whether the last one of states has found their bytes in another order.
    knows_other_order: bool,
    installs: u64,
    arriving: Option<Replacement>,
    installed: Option<Replacement>,
}

/// A snapshot replaces a node's state.
struct Replacement {
    /// Whether the old state was correct, although the defect had begun.
    was_correct: bool,
    is_repair: bool,
    knows_dispute: bool,
    is_kept: bool,
}

pub(super) fn has_correct_state(node: &Node<Services>) -> bool {
    node.alive && Bank::of(node).is_past_onset() && Bank::of(node).is_correct()
}

impl Truth {
    pub(super) fn receive(&mut self, node: &Node<Services>, is_kept: bool) {
        self.installs = node.application.counters.snapshots_applied;
        self.arriving = Some(Replacement {
            was_correct: has_correct_state(node),
            is_repair: node.replica.repair_status().is_active,
            knows_dispute: self.knows_dispute || self.knows_other_order,
            is_kept,
        });
    }

    /// Returns whether the last command has installed a snapshot.
    pub(super) fn follow(&mut self, node: &Node<Services>) -> bool {
        let has_installed = node.application.counters.snapshots_applied > self.installs;
        let Some(replacement) = self.arriving.take_if(|_| has_installed) else { return false };
        self.installed =
            Some(replacement).filter(|it| it.is_repair || !Bank::of(node).is_correct());
        true
    }
}

fn differ(deviations: &[Deviation]) -> bool {
    deviations.windows(2).any(|pair| pair[0] != pair[1])
}

/// A node has got this comparison of states with these deviations.
pub(super) fn check_comparison(
    plane: &mut Plane,
    comparison: &Comparison,
    deviations: &[Deviation],
) -> Found {
    if comparison.verdict != Verdict::Unknown {
        plane.truth.knows_dispute = comparison.verdict == Verdict::Different;
    }
    if comparison.has_compared_states() {
        plane.truth.knows_other_order =
            comparison.verdict == Verdict::Reordered && !comparison.is_unordered;
    }
    let has_alarm = plane.alarms.reported().next().is_some();
    holds(UNREPORTED, has_alarm || comparison.of_output || !differ(deviations), || {
        format!("the states differ, and a node has no alarm after {comparison:?}")
    })
}

/// Whether the node's metrics count a panic.
fn counts_panic(node: &Node<Services>) -> bool {
    let mut is_counted = node.application.counters.panics > 0;
    node.application
        .service()
        .service
        .export_metrics(&mut |it| is_counted |= it.name == "callback_panics" && it.value > 0.0);
    is_counted
}

impl Control {
    /// The indexes of a node's stored snapshot and last entry. `None` if the service cannot load that snapshot.
    pub(super) fn loadable(&self, node: &Node<Services>) -> Option<RangeInclusive<LogIndex>> {
        let Some(disk) = &node.disk else { return Some(LogIndex::ZERO..=LogIndex::ZERO) };
        let opened = disk.open_copy();
        opened.found(|| self.process(node.id).instance(), 0).ok()?;
        Some(opened.survey.snapshot.unwrap_or_default().0.index..=opened.survey.last().index)
    }

    pub(super) fn check_installs(&mut self, cluster: &mut Cluster<Services>) -> Found {
        for (node, plane) in cluster.nodes.iter().zip(&mut self.planes) {
            let Some(it) = plane.truth.installed.take() else { continue };
            let coverage = &mut cluster.checks.coverage;
            coverage.add("states_repaired", it.is_repair.into());
            if it.was_correct && !cluster.nodes.iter().any(has_correct_state) {
                holds(DESTROYED, !it.is_repair, || {
                    format!("a repair has replaced it on {}", node.id)
                })?;
                holds(DESTROYED, it.is_kept || !it.knows_dispute, || {
                    format!("{} has dropped it during a dispute, to catch up", node.id)
                })?;
                coverage.note(if it.is_kept {
                    "disputed_states_saved"
                } else {
                    "replaced_without_alarm"
                });
            }
        }
        Ok(())
    }

    /// A node counts each panic at once, and reports nothing about a sound service.
    pub(super) fn check_panics(&self, cluster: &mut Cluster<Services>) -> Found {
        for (node, plane) in cluster.nodes.iter().zip(&self.planes).filter(|it| it.0.alive) {
            let is_counted = counts_panic(node);
            let has_panicked =
                Bank::of(node).has_panicked.get() && !self.case.defect.breaks_snapshots();
            holds(UNREPORTED, is_counted || !has_panicked, || {
                format!("{} has not counted a panic", node.id)
            })?;
            if is_counted
                || plane.alarms.reported().next().is_some()
                || plane.process.faults.inability().is_some()
            {
                holds(UNREPORTED, self.case.defect != Defect::Sound, || {
                    format!("{} reports a sound service", node.id)
                })?;
                cluster.checks.coverage.note("defects_reported");
            }
        }
        Ok(())
    }
}

impl Cluster<Services> {
    pub(super) fn control(&self) -> &Control {
        self.workload.faulty.as_ref().expect("the service is faulty")
    }

    fn running(&self) -> impl Iterator<Item = &Node<Services>> {
        self.nodes.iter().filter(|it| it.alive)
    }

    fn deviations(&self) -> Vec<Deviation> {
        self.running().map(|it| Bank::of(it).deviation()).collect()
    }

    /// An effect of the defect that no running node reports.
    fn unreported(&self) -> Option<&'static str> {
        let Control { case, planes, .. } = self.control();
        let mut planes = self.running().map(|it| &planes[place(it.id)]);
        if case.defect.breaks_snapshots() {
            let is_broken = self.running().any(|it| Bank::of(it).is_past_onset());
            return (is_broken && planes.all(|it| it.process.faults.inability().is_none()))
                .then_some("snapshots fail");
        }
        if case.defect == Defect::Lossy && self.running().all(has_correct_state) {
            let is_reported = planes.any(|it| it.process.faults.inability().is_some());
            return (!is_reported).then_some("a restore loses data");
        }
        (differ(&self.deviations()) && planes.all(|it| it.alarms.reported().next().is_none()))
            .then_some("the states differ")
    }

    /// The end of a run, without other faults. A faulty service need not make progress.
    pub(super) fn finish_faulty(&mut self) -> Found {
        self.calm();
        self.mend_disks();
        self.run_for(ms(200))?;
        self.check_disks()?;
        self.run_while(PATIENCE, |it| it.unreported().is_some())?;
        if let Some(effect) = self.unreported() {
            return Err(Violation::new(
                UNREPORTED,
                format!("{effect}, and no node has reported that for {PATIENCE:?}"),
            ));
        }
        let deviations = self.deviations();
        let is_unanimous = !differ(&deviations) && !deviations.contains(&Deviation::default());
        self.checks.coverage.add("wrong_without_witness", is_unanimous.into());
        self.check_stopped()
    }

    /// Some data directory must lead to the state of every snapshot that has replaced a log.
    fn check_disks(&self) -> Found {
        let disks = self.nodes.iter().filter_map(|it| it.disk.as_ref());
        let compacted = disks.filter_map(|it| Some(it.open_copy().survey.snapshot?.0.index)).max();
        let restorable =
            self.nodes.iter().filter_map(|it| Some(*self.control().loadable(it)?.end())).max();
        holds(DESTROYED, restorable >= compacted, || {
            format!(
                "logs are compacted up to {compacted:?}, and the directories that load end at {restorable:?}"
            )
        })
    }

    /// An operator must be able to save the state that a panic has left.
    fn check_stopped(&mut self) -> Found {
        let stopped =
            self.running().find(|it| it.application.is_stopped() && Bank::of(it).writes > 0);
        let Some(id) = stopped.map(|it| it.id.number()) else { return Ok(()) };
        self.run_for(ms(50))?;
        let node = self.node_mut(id);
        (node.touched, node.courier.for_operator) = (true, None);
        let asked = node.replica.save_snapshot();
        self.run_for(ms(50))?;
        self.checks.coverage.note("states_saved_after_panic");
        let is_saved =
            self.node(id).courier.for_operator.as_ref().is_some_and(|it| !it.1.is_empty());
        holds(DESTROYED, is_saved, || format!("n{id} gives no snapshot after its panic: {asked:?}"))
    }
}
