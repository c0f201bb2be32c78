//! The faults of a run without a scenario, and the phases of its report.
//!
//! The run kills the leader and restarts it. On disk, it then kills all nodes at once and restarts them.

use std::time::Duration;

use hovercraft_config::Mode;

use super::Plan;
use crate::action::{Action, Target};
use crate::disks::Disks;
use crate::scenario::Step;

/// A phase of the load.
struct Stage {
    name: &'static str,
    /// Its length in fifths of the load's duration.
    fifths: u32,
    /// What happens at its start.
    actions: Vec<Action>,
}

impl Plan {
    /// Whether the run kills all nodes at once, which only a cluster on disk survives.
    pub(super) fn kills_all(&self) -> bool {
        self.scenario.is_none() && self.cluster.disks != Disks::None && self.restart
    }

    /// Whether the run kills the leader, which only a cluster with a majority without it survives.
    pub(super) fn kills_leader(&self) -> bool {
        let is_replicated = self.cluster.mode != Mode::Unreplicated;
        self.scenario.is_none() && is_replicated && self.cluster.node_count() >= 3
    }

    fn stages(&self) -> Vec<Stage> {
        let stage = |name, fifths, actions| Stage { name, fifths, actions };
        let kill = Action::Kill { node: Target::Leader };
        let restart = Action::Restart { node: Target::Dead };
        let kill_all = vec![Action::PowerCut { node: Target::All }, restart.clone()];
        match (self.kills_leader(), self.kills_all()) {
            (false, false) => vec![stage("load", 5, vec![])],
            (true, false) => vec![
                stage("before", 2, vec![]),
                stage("leader killed", 1, vec![kill]),
                stage("after", 2, Vec::from_iter(self.restart.then_some(restart))),
            ],
            (false, true) => vec![
                stage("before", 2, vec![]),
                stage("all killed", 1, kill_all),
                stage("after", 2, vec![]),
            ],
            (true, true) => vec![
                stage("before", 1, vec![]),
                stage("leader killed", 1, vec![kill]),
                stage("restarted", 1, vec![restart]),
                stage("all killed", 1, kill_all),
                stage("after", 1, vec![]),
            ],
        }
    }

    /// The timed steps.
    pub(super) fn steps(&self) -> Vec<Step> {
        if let Some(scenario) = &self.scenario {
            return scenario.steps.clone();
        }
        let mut steps = Vec::new();
        let mut at = Duration::ZERO;
        for stage in self.stages() {
            steps.extend(stage.actions.into_iter().map(|action| Step { at, action }));
            at += self.length / 5 * stage.fifths;
        }
        steps
    }

    /// The name and length of each phase of the report.
    pub(super) fn phases(&self) -> Vec<(String, Duration)> {
        if let Some(scenario) = &self.scenario {
            return scenario.phases(self.length);
        }
        let phase = |stage: Stage| (stage.name.to_owned(), self.length / 5 * stage.fifths);
        self.stages().into_iter().map(phase).collect()
    }
}
