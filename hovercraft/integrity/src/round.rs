//! One comparison of the members: the choice of its index, its retries, and who gets the result (design HC18d).
//!
//! All members are asked for their state hash at an index slightly in the future. If a member has already passed that
//! index, or the log does not reach it, all are asked again for another one.
//!
//! ```text
//!   Sample ─► Ask ─► Finish
//!     ▲        │
//!     └────────┘
//! ```
//!
//! The index is never further ahead than the log has just grown. Extrapolating a short sample would turn one write to a
//! nearly idle cluster into an index that the log does not reach.

#[cfg(test)]
mod tests;

use core::time::Duration;

use crate::comparison::{Comparison, Missing, StateHash, Verdict};

/// The maximum number of attempts.
const TRIES: u32 = 6;

/// A log that does not grow for this long counts as idle.
const IDLE: Duration = Duration::from_millis(20);

/// How far the index is in the future. That doubles each time that a member has already passed it.
const LEAD: Duration = Duration::from_millis(200);

/// Half of the time for which a member waits for the index.
const LEAD_MAX: Duration = Duration::from_millis(1_500);

/// What the driver does next.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Step {
    /// Waits, queries the leader's commit index, and calls [`Round::on_commit`].
    Sample {
        after: Duration,
    },
    /// Asks all members for their hashes, and calls [`Round::on_answers`].
    Ask {
        index: u64,
    },
    Finish(Outcome),
}

/// Why a member gave no hash.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Obstacle {
    /// It is unreachable.
    Down,
    Passed,
    NotReached,
    Other,
}

/// One member's response.
#[derive(Clone, Debug)]
pub struct Answer {
    node: u8,
    hash: Result<StateHash, Obstacle>,
    /// The driver's description of the obstacle.
    why: String,
}

impl Answer {
    pub fn hash(node: u8, hash: StateHash) -> Self {
        Self { node, hash: Ok(StateHash { node, ..hash }), why: String::new() }
    }

    pub fn missing(node: u8, obstacle: Obstacle, why: String) -> Self {
        Self { node, hash: Err(obstacle), why }
    }

    fn is(&self, obstacle: Obstacle) -> bool {
        self.hash == Err(obstacle)
    }
}

#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Outcome {
    pub comparison: Comparison,
    /// The members that get the result, as positions in the list of answers. The others wait for the next comparison.
    pub recipients: Vec<usize>,
}

impl Outcome {
    fn of_states(index: u64, answers: &[Answer], voters: &[u8]) -> Self {
        let hashes = Vec::from_iter(answers.iter().filter_map(|it| it.hash.clone().ok()));
        let missing = answers.iter().filter(|it| it.hash.is_err()).map(|it| Missing {
            node: it.node,
            why: it.why.clone(),
            is_down: it.is(Obstacle::Down),
        });
        Self {
            comparison: Comparison::judge(index, &hashes, missing.collect(), voters),
            recipients: (0..answers.len()).filter(|&at| !answers[at].is(Obstacle::Down)).collect(),
        }
    }

    /// Members remember their recent output hashes, so this comparison names a committed index and needs no [`Round`].
    /// They get the result only if it raises or may clear an alarm.
    pub fn of_outputs(index: u64, answers: &[Answer], voters: &[u8]) -> Self {
        let mut outcome = Self::of_states(index, answers, voters);
        outcome.comparison.of_output = true;
        // A repaired node waits for its confirmation too (HC18f).
        let mut hashes = answers.iter().filter_map(|it| it.hash.as_ref().ok());
        let is_awaited = hashes.any(|it| it.has_alarm || (it.is_copy && it.repaired_at > Some(0)));
        if !is_awaited && outcome.comparison.verdict != Verdict::Different {
            outcome.recipients.clear();
        }
        outcome
    }
}

/// The leader's commit index at one time.
#[derive(Clone, Copy, Debug)]
struct Sample {
    commit: u64,
    time: Duration,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Beginning,
    TestingIdleness(Sample),
    MeasuringGrowth(Sample),
    Asking { index: u64 },
    Finished,
}

/// A comparison of states. The driver begins with [`Self::FIRST_STEP`].
#[derive(Clone, Debug)]
pub struct Round {
    voters: Vec<u8>,
    phase: Phase,
    tries: u32,
    /// How often a member had already passed the index.
    times_late: u32,
}

impl Round {
    pub const FIRST_STEP: Step = Step::Sample { after: Duration::ZERO };

    pub fn new(voters: Vec<u8>) -> Self {
        Self { voters, phase: Phase::Beginning, tries: 0, times_late: 0 }
    }

    pub fn on_commit(&mut self, now: Duration, commit: u64) -> Step {
        let sample = Sample { commit, time: now };
        match self.phase {
            Phase::Beginning if self.times_late == 0 => {
                self.phase = Phase::TestingIdleness(sample);
                Step::Sample { after: IDLE }
            }
            Phase::Beginning => self.measure_from(sample),
            Phase::TestingIdleness(first) if first.commit == commit => self.ask(commit),
            Phase::TestingIdleness(first) => self.measure_from(first),
            Phase::MeasuringGrowth(first) => {
                let growth = commit.saturating_sub(first.commit);
                // A pause of this process lengthens the measurement.
                let measured = now.saturating_sub(first.time).max(LEAD_MAX);
                let ahead = u128::from(growth) * LEAD_MAX.as_micros() / measured.as_micros();
                self.ask(commit.saturating_add(u64::try_from(ahead).unwrap_or(growth)))
            }
            Phase::Asking { .. } | Phase::Finished => panic!("no sample was requested"),
        }
    }

    fn measure_from(&mut self, first: Sample) -> Step {
        self.phase = Phase::MeasuringGrowth(first);
        Step::Sample { after: (LEAD * (1 << self.times_late)).min(LEAD_MAX) }
    }

    fn ask(&mut self, index: u64) -> Step {
        self.phase = Phase::Asking { index };
        self.tries += 1;
        Step::Ask { index }
    }

    /// `commit` queries the leader's commit index. It is called only if no member gave a hash.
    pub fn on_answers(&mut self, answers: &[Answer], commit: impl FnOnce() -> Option<u64>) -> Step {
        let Phase::Asking { index } = self.phase else { panic!("no hashes were requested") };
        let any = |obstacle| answers.iter().any(|answer| answer.is(obstacle));
        let is_beyond_log = answers.iter().all(|answer| answer.hash.is_err())
            && (any(Obstacle::NotReached) || commit().is_some_and(|commit| commit < index));
        if self.tries == TRIES || !(is_beyond_log || any(Obstacle::Passed)) {
            self.phase = Phase::Finished;
            return Step::Finish(Outcome::of_states(index, answers, &self.voters));
        }
        self.times_late += u32::from(any(Obstacle::Passed));
        self.phase = Phase::Beginning;
        Self::FIRST_STEP
    }
}
