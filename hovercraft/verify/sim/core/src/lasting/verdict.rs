//! Checks what `health`, `/readyz` and `drain` say (design HC27a, HC27b). They run the rules of `hovercraft-health`.
//!
//! - V1. No node looks well during a lasting stall.
//! - V2. A sound cluster has no finding, and its voters are ready.
//! - V3. A stop that `drain` approves does not end the service.
//! - V4. `drain` approves a stop if a sound majority with the leader remains.
//! - V5. No remedy destroys state that the cluster cannot restore.

mod drain;
mod facts;
mod remedies;

use core::time::Duration;

use hovercraft::replica::{Progress, Stall};
use hovercraft_health::cause::Cause;
use hovercraft_health::facts::Facts;
use hovercraft_health::of_replica;
use hovercraft_health::probe::Measurement;
use hovercraft_health::readiness::Concern;
use raft_core::ids::LogIndex;

use self::facts::health_of;
use super::TIMEOUT;
use crate::checks::{Found, Violation, holds};
use crate::cluster::Cluster;
use crate::node::LOOKS_EVERY;
use crate::steps::ms;
use crate::workload::Workload;

/// The rule that a wrong report breaks.
pub const VERDICT: &str = "verdict";

/// V1: a stall must be reported when it has lasted this long.
const LASTING: Duration = TIMEOUT.saturating_mul(3);

const COMPARE_EVERY: Duration = ms(50);

/// What the simulator knows about stalls, from the nodes' logs alone.
#[derive(Clone, Debug)]
pub(super) struct Truth {
    compare_at: Duration,
    /// The leader and its term. Everything else is about them.
    leader: (u8, u64),
    /// For each node: since when its commit index, and its durable index, have been below an index.
    lags: Vec<[Lag; 2]>,
    /// The same for the leader's commit index.
    stuck: Lag,
}

#[derive(Clone, Copy, Debug, Default)]
struct Lag(Option<(Duration, LogIndex)>);

impl Lag {
    /// Whether `index` has been below an earlier `goal` for [`LASTING`].
    fn lasts(&mut self, now: Duration, index: LogIndex, goal: LogIndex) -> bool {
        self.0 = self.0.filter(|it| index < it.1).or((index < goal).then_some((now, goal)));
        self.0.is_some_and(|(since, _)| now >= since + LASTING)
    }
}

impl Truth {
    pub(super) fn new(nodes: usize) -> Self {
        let lags = vec![Default::default(); nodes];
        Self { compare_at: Duration::ZERO, leader: (0, 0), lags, stuck: Lag::default() }
    }
}

impl<W: Workload> Cluster<W> {
    pub(super) fn progress_of(&self, node: u8) -> Progress {
        self.node(node).replica.progress(self.own_time(node), LogIndex::ZERO)
    }

    /// Whether a node sends its listeners away, because its state may be out of date.
    pub(super) fn admits_staleness(&self, node: u8) -> bool {
        self.vitals(node).fault_for(Concern::LateEvents).is_some()
    }

    fn is_running(&self, node: u8) -> bool {
        self.node(node).alive && self.node(node).paused_until <= self.now
    }

    fn running_nodes(&self) -> Vec<u8> {
        (1..=self.knobs.nodes).filter(|&node| self.is_running(node)).collect()
    }

    /// Whether a heartbeat that the earlier faults delayed may have reached this node within the last timeout. The node
    /// cannot tell it from a new one (HC27b).
    fn may_have_late_heartbeat(&self, node: u8) -> bool {
        let due = self.lasting.as_ref().and_then(|it| it.late_until[usize::from(node - 1)]);
        due.is_some_and(|due| self.now < due + LOOKS_EVERY + TIMEOUT)
    }

    /// Lets time pass, and checks V1 meanwhile.
    pub(super) fn run_watched(&mut self, time: Duration) -> Found {
        let end = self.now + time;
        while self.now < end {
            self.run_until(end.min(self.now + COMPARE_EVERY))?;
            let compare_at = self.lasting().truth.compare_at;
            if self.now >= compare_at {
                self.compare_now()?;
            }
        }
        Ok(())
    }

    /// Checks V1, and counts a new leader.
    pub(super) fn compare_now(&mut self) -> Found {
        let mut truth = self.lasting().truth.clone();
        self.compare_with(&mut truth)?;
        if truth.leader != self.lasting().truth.leader && truth.leader.0 > 0 {
            self.lasting().leaders += 1;
            self.tell_lasting(format!("term {} has a leader", truth.leader.1));
        }
        self.lasting().truth = Truth { compare_at: self.now + COMPARE_EVERY, ..truth };
        Ok(())
    }

    fn compare_with(&self, truth: &mut Truth) -> Found {
        let leader = self.leader().filter(|&leader| self.is_running(leader));
        let current = leader.map_or((0, 0), |it| (it, self.status(it).term.to_wire()));
        if truth.leader != current {
            *truth = Truth { leader: current, ..Truth::new(self.nodes.len()) };
        }
        let Some(leader) = leader else { return Ok(()) };
        let (status, report, now) = (self.status(leader), self.progress_of(leader), self.now);
        let is_stuck = truth.stuck.lasts(now, status.commit, status.last.min(status.commit.next()));
        holds(VERDICT, !is_stuck || report.stall.is_some_and(|it| it.0 == Stall::Commit), || {
            format!("n{leader} has committed nothing for {LASTING:?}, and reports {report:?}")
        })?;
        for (node, [commit, durable]) in self.nodes.iter().zip(&mut truth.lags) {
            let (id, Some(core)) = (node.id.number(), node.replica.core()) else { continue };
            let is_behind = commit.lasts(now, core.commit(), status.commit) && self.is_running(id);
            let is_behind = is_behind && !self.may_have_late_heartbeat(id);
            holds(VERDICT, !is_behind || self.admits_staleness(id), || {
                let (own, heard) = (self.progress_of(id), core.leader_commit());
                format!(
                    "n{id} has lagged for {LASTING:?}, and reports {own:?}\n    {:?}\n    it has heard {heard:?} of {status:?}",
                    self.status(id)
                )
            })?;
            let is_counted = report.counted.is_some_and(|voters| voters.contains(node.id));
            let lacks_entries = durable.lasts(now, core.durable(), status.commit);
            holds(VERDICT, !(is_counted && lacks_entries), || {
                format!("n{leader} counts n{id}, which has lacked entries for {LASTING:?}")
            })?;
        }
        Ok(())
    }

    /// V2, after all faults have ended and the members agree. Earlier complaints get some time to end.
    pub(crate) fn check_sound_verdict(&mut self) -> Found {
        let (quiet_from, mut since) = (self.now + 3 * TIMEOUT, self.now);
        while self.now < since + 2 * TIMEOUT {
            self.run_for(COMPARE_EVERY)?;
            match self.complaint(&self.facts_of_idle_cluster()) {
                Some(text) if self.now > quiet_from => {
                    return Err(Violation::new(VERDICT, format!("in a sound cluster, {text}")));
                }
                Some(_) => since = self.now,
                None => {}
            }
        }
        self.check_sound_drains(&self.facts_of_idle_cluster())
    }

    /// The leader reports on its last entry instead of a probe, so that the members' logs stay equal.
    fn facts_of_idle_cluster(&self) -> Facts {
        let mut facts = self.facts();
        facts.probe = self.leader().map(|id| {
            let report =
                of_replica::progress(&self.node(id).replica, self.own_time(id), LogIndex::ZERO);
            Measurement::new(Ok(report), Duration::ZERO)
        });
        facts
    }

    /// What `health` or `/readyz` wrongly reports about the cluster or its living voters.
    fn complaint(&self, facts: &Facts) -> Option<String> {
        let Some(leader) = self.leader() else { return Some("there is no leader".to_owned()) };
        let configuration = self.node(leader).replica.core()?.configuration();
        let voters = self.nodes.iter().filter(|it| it.alive && configuration.is_voter(it.life()));
        let voters = Vec::from_iter(voters.map(|node| node.id.number()));
        let health = health_of(facts);
        let members = health.members.iter().filter(|member| voters.contains(&member.id));
        let mut findings = health.cluster.iter().chain(members.flat_map(|it| &it.findings));
        if let Some(finding) = findings.find(|finding| !self.is_justified(&finding.cause, leader)) {
            return Some(format!("health reports {}: {}", finding.cause.name(), finding.cause));
        }
        for member in facts.members.iter().filter(|member| voters.contains(&member.id)) {
            let narrow_paths = self.progress_of(member.id).narrow_paths;
            let is_narrow = narrow_paths.iter().any(|to| voters.contains(&to.number()));
            if is_narrow || !member.faults.is_empty() {
                return Some(format!(
                    "n{} reports {:?}, and narrow paths to {narrow_paths:?}",
                    member.id, member.faults
                ));
            }
        }
        let counted = health.members.iter().filter(|member| member.counts == Some(true));
        let counted = Vec::from_iter(counted.map(|member| member.id));
        let spare = voters.len().checked_sub(configuration.voters.len() / 2 + 1);
        let tolerated = health.tolerated_failures.map(usize::from);
        (counted != voters || tolerated != spare).then(|| {
            format!("health counts {counted:?} of {voters:?}, and tolerates {tolerated:?} failures")
        })
    }

    /// Whether a finding can be true of an idle cluster whose faults have ended.
    fn is_justified(&self, cause: &Cause, leader: u8) -> bool {
        match cause {
            Cause::SessionsFull { .. } => {
                self.status(leader).sessions >= self.knobs.limits.sessions_max as usize
            }
            // The random operator also asks for changes that cannot complete.
            Cause::ChangePending(_) => true,
            // A node remembers these faults until new traffic or its next attempt shows that they have ended.
            Cause::NarrowPath { .. } | Cause::NoMulticast { .. } | Cause::Switch(_) => true,
            _ => false,
        }
    }
}
