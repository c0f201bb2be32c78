//! Performs the leader's comparisons: real schedules start them, and a real [`Round`] chooses each step.
//!
//! One comparison runs at a time. The requests use TCP, so partitions do not affect them.

use core::time::Duration;

use hovercraft_integrity::round::{Answer, Obstacle, Outcome, Round, Step};
use hovercraft_integrity::schedule::Schedule;
use raft_core::ids::LogIndex;

use super::bank::Deviation;
use super::control::{Control, SPEED};
use crate::checks::Found;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::services::Services;
use crate::steps::ms;

/// How long a member waits for the index, in the cluster's time.
const TIMEOUT: Duration = ms(40);

/// A comparison in progress. Its times are on the control planes' clock.
pub(super) struct Comparing {
    leader: u8,
    /// The run of the leader's process.
    run: u64,
    began: Duration,
    /// `None` for a comparison of outputs.
    round: Option<Round>,
    step: Step,
    step_began: Duration,
    /// The members that had passed the index when the request came.
    late: Vec<u8>,
    /// Those of the last answers.
    deviations: Vec<Deviation>,
}

/// The request that the members have got.
#[derive(Clone, Copy)]
pub(super) struct Question {
    pub(super) index: LogIndex,
    pub(super) of_output: bool,
    ends_at: Duration,
}

/// Whether a request or a response gets through.
fn arrives(cluster: &mut Cluster<Services>) -> bool {
    cluster.is_calm || cluster.random.chance(95)
}

/// The highest commit index. A new leader learns it within a round trip, which is long on the control planes' clock.
fn commit(cluster: &Cluster<Services>) -> u64 {
    cluster.nodes.iter().map(|it| it.replica.status().commit.to_wire()).max().unwrap_or(0)
}

impl Control {
    pub(super) fn step_comparison(&mut self, cluster: &mut Cluster<Services>) -> Found {
        let Some(mut comparing) = self.comparing.take().or_else(|| self.begin(cluster)) else {
            return Ok(());
        };
        let leader = cluster.node(comparing.leader);
        if !leader.alive || leader.lives != comparing.run {
            self.question = None;
            return Ok(());
        }
        let now = cluster.now * SPEED;
        loop {
            let next = match (&comparing.step, &mut comparing.round) {
                (Step::Sample { after }, _) if now < comparing.step_began + *after => None,
                (Step::Sample { .. }, Some(round)) => Some(round.on_commit(now, commit(cluster))),
                (&Step::Ask { index }, _) => self.ask(cluster, &mut comparing, index),
                (Step::Finish(outcome), _) => {
                    let outcome = outcome.clone();
                    return self.finish(cluster, &comparing, &outcome);
                }
                (other, _) => unreachable!("{other:?} is not simulated"),
            };
            let Some(next) = next else { break };
            comparing.step = next;
            comparing.step_began = now;
        }
        self.comparing = Some(comparing);
        Ok(())
    }

    fn begin(&mut self, cluster: &Cluster<Services>) -> Option<Comparing> {
        let (now, leader) = (cluster.now * SPEED, cluster.leader());
        for (id, plane) in (1..).zip(&mut self.planes) {
            plane.schedule.take_if(|_| leader != Some(id));
        }
        let (leader, voters) = (leader.filter(|_| self.compares)?, self.voters());
        let plane = &mut self.planes[usize::from(leader - 1)];
        let last = plane.alarms.last.as_ref().map(|(at, last)| (now.saturating_sub(*at), last));
        let schedule = plane.schedule.get_or_insert_with(|| Schedule::new(now, last));
        let (round, step) = if schedule.is_due(now, plane.alarms.all().next().is_some()) {
            (Some(Round::new(voters)), Round::FIRST_STEP)
        } else if self.case.has_output_hash && plane.output_schedule.poll(now, true) {
            (None, Step::Ask { index: commit(cluster) })
        } else {
            return None;
        };
        Some(Comparing {
            leader,
            run: cluster.node(leader).lives,
            began: now,
            round,
            step,
            step_began: now,
            late: Vec::new(),
            deviations: Vec::new(),
        })
    }

    /// Sends the requests, and collects the answers. Returns the next step once all are there.
    fn ask(
        &mut self,
        cluster: &mut Cluster<Services>,
        comparing: &mut Comparing,
        index: u64,
    ) -> Option<Step> {
        let of_output = comparing.round.is_none();
        let Some(question) = self.question else {
            // Some requests for states are slow, so that members pass the index.
            if of_output || cluster.is_calm || cluster.random.chance(80) {
                let index = LogIndex::from_wire(index);
                self.question = Some(Question { index, of_output, ends_at: cluster.now + TIMEOUT });
                let late = cluster.nodes.iter().filter(|it| it.application.started() > index);
                comparing.late = late.map(|it| it.id.number()).collect();
                cluster.nodes.iter_mut().filter(|it| it.alive).for_each(|node| self.follow(node));
            }
            return None;
        };
        let lags = |node: &Node<Services>| node.replica.status().applied < question.index;
        if cluster.now < question.ends_at && cluster.nodes.iter().any(|it| it.alive && lags(it)) {
            return None;
        }
        self.question = None;
        comparing.deviations.clear();
        let mut answers = Vec::new();
        for id in self.voters() {
            let (has_arrived, node) = (arrives(cluster), cluster.node(id));
            let missing = |obstacle| Answer::missing(id, obstacle, format!("{obstacle:?}"));
            answers.push(match self.answer(node, question) {
                _ if !node.alive => missing(Obstacle::Down),
                _ if !has_arrived => missing(Obstacle::Other),
                _ if comparing.late.contains(&id) => missing(Obstacle::Passed),
                Some((hash, deviation)) => {
                    comparing.deviations.push(deviation);
                    Answer::hash(id, hash)
                }
                None if lags(node) => missing(Obstacle::NotReached),
                None => missing(Obstacle::Other),
            });
        }
        let next = match &mut comparing.round {
            Some(round) => round.on_answers(&answers, || Some(commit(cluster))),
            None => Step::Finish(Outcome::of_outputs(index, &answers, &self.voters())),
        };
        cluster.checks.coverage.add("comparisons_retried", (next == Round::FIRST_STEP).into());
        Some(next)
    }

    fn finish(
        &mut self,
        cluster: &mut Cluster<Services>,
        comparing: &Comparing,
        outcome: &Outcome,
    ) -> Found {
        let (now, comparison) = (cluster.now * SPEED, &outcome.comparison);
        let schedule = &mut self.planes[usize::from(comparing.leader - 1)].schedule;
        if let Some(schedule) = schedule.as_mut().filter(|_| !comparison.of_output) {
            schedule.on_result(comparing.began, now, Ok(comparison));
        }
        cluster.checks.coverage.add("disputes_undecided", comparison.undecided.is_some().into());
        for &place in &outcome.recipients {
            if arrives(cluster) {
                self.record(&mut cluster.nodes[place], now, comparison, &comparing.deviations)?;
            }
        }
        Ok(())
    }
}
