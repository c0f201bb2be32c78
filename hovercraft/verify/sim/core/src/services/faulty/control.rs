//! The nodes' control planes. This file only performs actions and carries data. `hovercraft-integrity` and the replica
//! make the decisions.

use core::time::Duration;

use hovercraft::command::Command;
use hovercraft::replica::Role;
use hovercraft::ring;
use hovercraft_integrity::alarms::Alarms;
use hovercraft_integrity::checksum::Checksums;
use hovercraft_integrity::comparison::{Comparison, StateHash};
use hovercraft_integrity::provenance::Provenance;
use hovercraft_integrity::repair::{Action, Facts, Repairer};
use hovercraft_integrity::schedule::{OutputSchedule, Schedule};
use hovercraft_integrity::snapshot_faults::caught;
use r2p2::service::{Service as _, Snapshot, SnapshotBytes};
use raft_core::ids::{LogIndex, NodeId};

use super::bank::Deviation;
use super::checks::{STATES, Truth, check_comparison};
use super::rounds::{Comparing, Question};
use super::{Bank, Callback, Case, Defect, Process, Rule};
use crate::checks::Found;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::services::Services;
use crate::steps::ms;

/// The control planes' clock runs so many times faster than the cluster's, so that a run has many comparisons.
pub(super) const SPEED: u32 = 500;

/// The control planes of all nodes.
pub(crate) struct Control {
    pub(super) case: Case,
    pub(super) planes: Vec<Plane>,
    /// A script can suspend comparisons and repairs.
    pub(super) compares: bool,
    pub(super) repairs: bool,
    pub(super) comparing: Option<Comparing>,
    /// What the members are working on.
    pub(super) question: Option<Question>,
}

/// The control plane of one process.
pub(super) struct Plane {
    pub(super) process: Process,
    pub(super) alarms: Alarms<Duration>,
    /// `None` unless the node is the leader.
    pub(super) schedule: Option<Schedule>,
    pub(super) output_schedule: OutputSchedule,
    repairer: Repairer,
    provenance: Provenance,
    /// Its last state at or before the index of the comparison.
    sample: Option<Sample>,
    pub(super) truth: Truth,
}

struct Sample {
    snapshot: Box<dyn Snapshot>,
    deviation: Deviation,
}

pub(super) fn place(node: NodeId) -> usize {
    usize::from(node.number() - 1)
}

fn installs(node: &Node<Services>) -> u64 {
    node.replica.counters().snapshots_installed + node.replica.repair_status().completed
}

impl Plane {
    fn new(node: u8, case: Case, provenance: Provenance) -> Self {
        Self {
            process: Process::new(node, case),
            alarms: Alarms::default(),
            schedule: None,
            output_schedule: OutputSchedule::default(),
            repairer: Repairer::default(),
            provenance,
            sample: None,
            truth: Truth::default(),
        }
    }
}

impl Control {
    pub(super) fn new(case: Case, nodes: u8) -> Self {
        let planes = (1..=nodes).map(|id| Plane::new(id, case, Provenance::default())).collect();
        let (compares, repairs) = (case.has(Rule::Comparisons), case.has_output_hash);
        Self { case, planes, compares, repairs, comparing: None, question: None }
    }

    pub(crate) fn process(&self, node: NodeId) -> &Process {
        &self.planes[place(node)].process
    }

    /// Starts another process, unless the node cannot load its data directory.
    pub(crate) fn restart(&mut self, node: &Node<Services>) -> bool {
        let Some(stored) = self.loadable(node) else { return false };
        let plane = &mut self.planes[place(node.id)];
        let is_marked =
            node.disk.is_some() && plane.provenance.is_copy() && self.case.has(Rule::DurableMark);
        *plane = Plane::new(
            node.id.number(),
            self.case,
            Provenance::new(stored.start().to_wire(), is_marked),
        );
        true
    }

    /// Runs before the node's application half gets a snapshot, and before its disk does.
    pub(crate) fn receive(&mut self, node: &Node<Services>, index: LogIndex) {
        let (plane, is_repair) =
            (&mut self.planes[place(node.id)], node.replica.repair_status().is_active);
        let is_certain = plane.alarms.all().next().is_some();
        let rule = if is_certain { Rule::KeepDisputed } else { Rule::KeepReordered };
        let is_kept = plane.alarms.keeps_replaced_state() && self.case.has(rule);
        plane.truth.receive(node, is_kept);
        if !is_repair || self.case.has(Rule::RepairsAreCopies) {
            plane.provenance.receive(index.to_wire(), installs(node));
        }
    }

    /// Runs after each command.
    pub(crate) fn follow(&mut self, node: &mut Node<Services>) {
        node.application.service().calls.take();
        let (plane, output) = (&mut self.planes[place(node.id)], node.application.output_hash());
        if plane.truth.follow(node) {
            plane.sample = None;
        }
        if let Some(question) = self.question.filter(|it| node.application.started() <= it.index) {
            let snapshot = match output.filter(|_| question.of_output) {
                Some(hash) => Box::new(SnapshotBytes::new(hash.to_be_bytes().to_vec())),
                None => node.application.service().snapshot(),
            };
            plane.sample = Some(Sample { snapshot, deviation: Bank::of(node).deviation() });
        }
    }

    /// A member's response to a comparison.
    pub(super) fn answer(
        &mut self,
        node: &Node<Services>,
        question: Question,
    ) -> Option<(StateHash, Deviation)> {
        let (case, plane, repair) =
            (self.case, &mut self.planes[place(node.id)], node.replica.repair_status());
        let is_able = node.alive && !node.application.is_stopped() && !repair.is_active;
        let sample = plane
            .sample
            .take()
            .filter(|_| is_able && node.replica.status().applied >= question.index)?;
        let Checksums { hash, letters, .. } = caught(|| Checksums::of(sample.snapshot)).ok()?;
        let mut answer = StateHash::default();
        answer.has_alarm = plane.alarms.all().next().is_some();
        answer.state_hash = hash.to_string();
        answer.letters = if question.of_output { hash } else { letters }.to_string();
        answer.repaired_at = case.has_output_hash.then_some(repair.index.to_wire());
        answer.is_unordered = !case.has(Rule::OrderMatters);
        answer.is_copy = plane.provenance.is_copy() && case.has(Rule::CopiesAbstain);
        answer.restored_at =
            case.has(Rule::RestoredAbstain).then(|| plane.provenance.restored_at(installs(node)));
        answer.is_wrong = plane.alarms.is_wrong(node.id.number(), repair.index.to_wire());
        Some((answer, sample.deviation))
    }

    fn step(&mut self, cluster: &mut Cluster<Services>) -> Found {
        self.check_installs(cluster)?;
        if self.case.defect == Defect::Panics(Callback::BeginBatch) {
            cluster.nodes.iter_mut().for_each(announce_batch);
        }
        if cluster.workload.next_at > cluster.now {
            return Ok(());
        }
        cluster.workload.next_at = cluster.now + cluster.random.time_below(ms(20));
        let Some(client) = cluster.clients.first_mut() else {
            cluster.checks.coverage.declare(STATES);
            return Ok(());
        };
        let needs_sessions = matches!(
            self.case.defect,
            Defect::Panics(Callback::OnSessionOpen | Callback::OnSessionClose)
        );
        // Only an idle client closes its session.
        client.stopping |= needs_sessions && cluster.random.chance(20);
        if client.stopping && client.is_idle() {
            client.stopping = false;
            client.close(cluster.now, &mut cluster.network);
        }
        self.check_panics(cluster)?;
        self.step_comparison(cluster)?;
        let now = cluster.now;
        for (node, plane) in cluster.nodes.iter_mut().zip(&mut self.planes).filter(|it| it.0.alive)
        {
            if self.repairs {
                repair(node, plane, now, cluster.is_calm || cluster.random.chance(90));
            }
            probe(node, plane, cluster.random.chance(3));
        }
        Ok(())
    }

    /// A member gets the result of a comparison of states with these deviations.
    pub(super) fn record(
        &mut self,
        node: &mut Node<Services>,
        now: Duration,
        comparison: &Comparison,
        deviations: &[Deviation],
    ) -> Found {
        let voters = self.voters();
        let plane = &mut self.planes[place(node.id)];
        let mut confirmation = comparison.clone();
        confirmation.is_unordered |= !self.case.has(Rule::ExactConfirmation);
        plane.provenance.record(&confirmation, node.id.number(), &voters);
        plane.alarms.record_and_report(now, comparison, &voters);
        node.replica.set_diverged(plane.alarms.outvoted());
        node.touched = true;
        check_comparison(plane, comparison, deviations)
    }

    pub(super) fn voters(&self) -> Vec<u8> {
        (1..).take(self.planes.len()).collect()
    }
}

fn announce_batch(node: &mut Node<Services>) {
    if let Some(Command::Execute(next)) = node.commands.front() {
        node.application.announce_batch([ring::Command::Execute(next.clone())].iter(), None);
    }
}

fn repair(node: &mut Node<Services>, plane: &mut Plane, now: Duration, can_save: bool) {
    let Plane { alarms, repairer, .. } = plane;
    if !repairer.on_verdict(alarms.outvoted().contains(node.id)) {
        return;
    }
    let status = node.replica.repair_status();
    let mut facts = Facts::default();
    facts.sources = alarms.repair_sources(node.id.number(), status.index.to_wire());
    facts.is_active = status.is_active;
    facts.completed = status.completed;
    let Some(action) = repairer.poll(now * SPEED, facts) else { return };
    node.touched = true;
    match action {
        Action::Save if can_save => repairer.on_saved(),
        Action::Save => _ = repairer.on_save_failed(now * SPEED),
        Action::Start(sources) => {
            if node.replica.repair_from(node.clock.own(now), sources) {
                repairer.on_started(facts);
            }
        }
        Action::Cancel => node.replica.cancel_repair(),
        Action::Complete | Action::ReportFailure { .. } => {}
        other => unreachable!("{other:?} is not simulated"),
    }
}

/// A follower without a disk has no checkpoints, and tries a snapshot now and then.
fn probe(node: &mut Node<Services>, plane: &Plane, is_due: bool) {
    if node.application.is_stopped() || node.disk.is_some() {
        return;
    }
    if let Some((_, bytes)) = node.courier.for_operator.take().filter(|it| !it.1.is_empty()) {
        plane.process.accepts(&mut SnapshotBytes::new(bytes));
    } else if is_due && node.replica.status().role == Role::Follower {
        node.touched |= node.replica.save_snapshot().is_ok();
    }
}

impl Cluster<Services> {
    pub(crate) fn step_faulty(&mut self) -> Found {
        let mut control = self.workload.faulty.take().expect("the service is faulty");
        let found = control.step(self);
        self.workload.faulty = Some(control);
        found
    }
}
