//! Hints that the leader is dead (design HC19), given by a script or falsely beside a fault. `watches.rs` finds the true ones.

use core::time::Duration;

use raft_core::ids::Term;

use crate::cluster::Cluster;
use crate::random::Random;
use crate::workload::Workload;

/// How often a node repeats a hint. The pauses double from a millisecond.
const REPEATS: u32 = 7;

/// The times of a hint and its repetitions.
pub fn times(first: Duration) -> impl Iterator<Item = Duration> {
    (0..REPEATS).map(move |repeat| first + Duration::from_millis((1 << repeat) - 1))
}

/// The hints that have yet to arrive.
#[derive(Clone, Debug)]
pub(crate) struct Hints {
    /// Separate from the run's, so that hints do not change which faults a seed has.
    random: Random,
    /// Whether the followers watch their leader in this run, and faults come with false hints.
    pub(crate) is_on: bool,
    due: Vec<(Duration, u8, Term)>,
}

impl Hints {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x4819);
        Self { is_on: random.chance(30), random, due: Vec::new() }
    }

    pub(crate) fn next_event(&self) -> Option<Duration> {
        self.due.iter().map(|&(at, ..)| at).min()
    }
}

impl<W: Workload> Cluster<W> {
    /// After `delay`, a node is told that the leader of its present term is dead, whether that is true or not.
    pub fn hint(&mut self, node: u8, delay: Duration) {
        let term = self.status(node).term;
        self.hints.due.extend(times(self.now + delay).map(|at| (at, node, term)));
    }

    /// Follows a fault, before which `leader` led.
    pub(crate) fn draw_hints(&mut self, leader: Option<u8>) {
        let Some(leader) = leader.filter(|_| self.hints.is_on) else { return };
        if !self.node(leader).alive || !self.hints.random.chance(25) {
            return;
        }
        self.checks.coverage.note("false_hints");
        for node in 1..=self.knobs.nodes {
            if self.hints.random.chance(50) {
                let delay = self.hints.random.time_below(Duration::from_millis(2));
                self.hint(node, delay);
            }
        }
    }

    pub(crate) fn step_hints(&mut self) {
        let now = self.now;
        for (_, node, term) in self.hints.due.extract_if(.., |&mut (at, ..)| at <= now) {
            let node = &mut self.nodes[usize::from(node - 1)];
            if node.alive && node.paused_until <= now {
                let own = node.clock.own(now);
                node.replica.suspect_leader(own, term);
                node.touched = true;
            }
        }
    }
}
