//! The interface between a node and a machine that can undo a slow step (design HC29). It is internal to this
//! workspace.
//!
//! A *step* is a part of an entry's execution. A machine uses the result of a step that has outlasted [`HOLD_AFTER`]
//! only after the log has kept it. From [`LEASES_FROM`] on, a shorter step needs that too, unless the node has a
//! lease.

use core::fmt::Debug;
use core::ops::RangeInclusive;
use core::time::Duration;

/// A step that takes longer needs a verdict.
pub const HOLD_AFTER: Duration = Duration::from_millis(100);

/// The least CPU time of a step that is aborted. An abort that the members have not confirmed relies on it: a member
/// would have to be 20 times faster to have ended the step within [`HOLD_AFTER`].
pub const ABORT_MIN: Duration = HOLD_AFTER.saturating_mul(20);

/// The first version of the service in which the members confirm an abort.
pub const LEASES_FROM: u16 = 4;

/// A log index, and the number of earlier steps in that entry.
pub type StepId = (u64, u16);

/// A step that this node holds until its verdict.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct SlowStep {
    /// Which step it is.
    pub id: StepId,
    /// The time since its start.
    pub elapsed: Duration,
    /// It has used at least this much CPU time.
    pub cpu_time: Duration,
    /// The CPU time after which it is aborted without an operator.
    pub limit: Option<Duration>,
    /// Whether it has ended, and waits only for its verdict.
    pub has_ended: bool,
    /// Why the machine cannot undo it. It then needs no verdict.
    pub obstacle: Option<&'static str>,
    /// Whether it runs under a version from [`LEASES_FROM`] on.
    pub has_leases: bool,
}

/// What a machine must do about a step.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Ruling {
    /// Ask again.
    Wait,
    /// Use its result.
    Keep,
    /// Undo it.
    Abort,
    /// The node is shutting down, so no verdict will come. Unwind without using the result.
    Stop,
    /// A snapshot replaces this state, so no verdict will come. Unwind with [`Superseded`], without using the result.
    Discard,
}

/// The payload with which a machine unwinds after [`Ruling::Discard`].
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Superseded;

/// A node, as such a machine sees it.
pub trait Arbiter: Debug + Send + Sync {
    /// The ruling before the step begins. It is known in a replay and on an observer.
    fn foresee(&self, id: StepId) -> Ruling;

    /// Whether this node may use a short step without [`Self::consult`], under a version from [`LEASES_FROM`] on.
    fn may_use(&self, _id: StepId, _log_time_us: u64) -> bool {
        false
    }

    /// Reports a held step, and returns the ruling so far. It can block for a second. The caller promises to use the
    /// step only after [`Ruling::Keep`].
    fn consult(&self, step: &SlowStep) -> Ruling;

    /// Reports the end of any step, with the time that a replay of it would take.
    fn end(&self, work: Duration);

    /// Reports what a snapshot shows: all steps in this range were kept, except for the listed ones. A node ignores
    /// this, because it discards the steps that a snapshot covers.
    fn learn(&self, _range: RangeInclusive<StepId>, _aborted: &[StepId]) {}

    /// Whether the node knows that its cluster has no access list. No replicated state may depend on the answer.
    fn admits_everyone(&self) -> bool;
}
