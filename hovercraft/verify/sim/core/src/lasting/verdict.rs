//! Checks the reports on which `health`, `/readyz` and `drain` rest (design HC27a, HC27b).
//!
//! - V1. No node looks well during a lasting stall.
//! - V2. No node complains about a sound cluster.
//! - V3. A stop that the leader approves does not end the service.

use core::time::Duration;

use hovercraft::replica::{Progress, Stall};
use raft_core::ids::{LogIndex, NodeSet};

use super::TIMEOUT;
use crate::checks::{Found, Violation, holds};
use crate::cluster::Cluster;
use crate::node::{LOOKS_EVERY, Node};
use crate::run::LIVENESS;
use crate::steps::ms;
use crate::stops::has_quorum;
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

    /// Whether a node reports that its state may be out of date.
    pub(super) fn admits_staleness(&self, node: u8) -> bool {
        let gauges = self.node(node).replica.gauges();
        let is_stale = self.progress_of(node).stall.is_some_and(|(stall, _)| stall.is_stale());
        is_stale || gauges.leader == 0 || gauges.caught_up == 0
    }

    fn is_running(&self, node: u8) -> bool {
        self.node(node).alive && self.node(node).paused_until <= self.now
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
                let mut truth = self.lasting().truth.clone();
                self.compare_with(&mut truth)?;
                if truth.leader != self.lasting().truth.leader && truth.leader.0 > 0 {
                    self.lasting().leaders += 1;
                    self.tell_lasting(format!("term {} has a leader", truth.leader.1));
                }
                self.lasting().truth = Truth { compare_at: self.now + COMPARE_EVERY, ..truth };
            }
        }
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

    /// V3: does what `hovercraft-ctl drain` does, for some node, and then stops that node if it may.
    pub(super) fn try_drain(&mut self) -> Found {
        let running: Vec<_> = (1..=self.knobs.nodes).filter(|&it| self.is_running(it)).collect();
        let lasting = self.lasting();
        let (victim, client) =
            (lasting.random.one_of(&running), Vec::from_iter(lasting.clients.last().copied()));
        if !lasting.has_minimum_mtu {
            return Ok(());
        }
        let mut approver = self.approver_of_stop(victim, &client)?;
        if approver == Some(victim) {
            let own = self.own_time(victim);
            self.node_mut(victim).replica.hand_leadership_over(own, None);
            self.node_mut(victim).touched = true;
            self.run_watched(TIMEOUT)?;
            approver = self.approver_of_stop(victim, &client)?.filter(|&it| it != victim);
        }
        let Some(leader) = approver else {
            self.checks.coverage.note("drains_refused");
            return Ok(());
        };
        self.checks.coverage.note("drains_approved");
        self.tell_lasting(format!("n{leader} approves the stop of n{victim}, which stops"));
        self.crash(victim);
        self.wait_for_service(&client, "a stop that drain approved").map(drop).map_err(|found| {
            if found.rule == LIVENESS { Violation { rule: VERDICT, ..found } } else { found }
        })
    }

    /// Sends a probe through the log. Returns the leader if it can then do without the victim.
    fn approver_of_stop(&mut self, victim: u8, client: &[usize]) -> Result<Option<u8>, Violation> {
        self.wait_for_service(client, "lasting faults")?;
        let Some(leader) = self.leader().filter(|&it| self.is_running(it)) else { return Ok(None) };
        let (through, own) = (self.status(leader).last.next(), self.own_time(leader));
        self.node_mut(leader).replica.probe_log(own, through);
        self.node_mut(leader).touched = true;
        self.step_nodes()?;
        self.run_watched(TIMEOUT / 4)?;
        Ok(self.leader().filter(|&leader| {
            let progress = self.node(leader).replica.progress(self.own_time(leader), through);
            self.is_running(leader)
                && progress.dispensable.contains(self.node(victim).id)
                && !self.is_needed_for_space(victim, progress.counted.unwrap_or(NodeSet::EMPTY))
        }))
    }

    /// Whether the voters that count and have free disk space are a majority only with the victim.
    fn is_needed_for_space(&self, victim: u8, counted: NodeSet) -> bool {
        let has_space = |node: &Node<W>| {
            counted.contains(node.id) && node.disk.as_ref().is_none_or(|disk| !disk.is_full())
        };
        has_quorum(self, has_space)
            && !has_quorum(self, |node| has_space(node) && node.id.number() != victim)
    }

    /// V2, after all faults have ended and the members agree. Earlier complaints get some time to end.
    pub(crate) fn check_sound_verdict(&mut self) -> Found {
        let (quiet_from, mut since) = (self.now + 3 * TIMEOUT, self.now);
        while self.now < since + 2 * TIMEOUT {
            self.run_for(COMPARE_EVERY)?;
            match self.complaint() {
                Some(text) if self.now > quiet_from => return Err(Violation::new(VERDICT, text)),
                Some(_) => since = self.now,
                None => {}
            }
        }
        Ok(())
    }

    /// What a living voter reports about itself or about another one.
    fn complaint(&self) -> Option<String> {
        let Some(leader) = self.leader() else { return Some("there is no leader".to_owned()) };
        let configuration = self.node(leader).replica.core()?.configuration();
        let voters = self.nodes.iter().filter(|it| it.alive && configuration.is_voter(it.life()));
        let living = voters.clone().fold(NodeSet::EMPTY, |set, it| set.or(NodeSet::only(it.id)));
        let spare = (living.len() as usize).checked_sub(configuration.voters.len() / 2 + 1);
        voters.map(|node| node.id.number()).find_map(|node| {
            let report = self.progress_of(node);
            let is_right = report.counted == Some(living)
                && report.tolerated_failures.map(usize::from) == spare;
            let is_sound = report.stall.is_none()
                && report.narrow_paths.and(living).is_empty()
                && (is_right || node != leader);
            (!is_sound)
                .then(|| format!("in a sound cluster of {living:?}, n{node} reports {report:?}"))
        })
    }
}
