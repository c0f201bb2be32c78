//! Execution timing, using the clock readings that the driver takes between commands anyway.
//!
//! Reading the clock costs as much as a request to a fast service. So once a service has been fast for a while, several
//! executions are timed together.

use arrayvec::ArrayVec;
use r2p2::Instant;
use r2p2::service::Service;

use super::Application;
use crate::command::Execute;
use crate::ring::Command;
use crate::spans::{Moment, Span, Spans};

/// Executions between two readings of the clock, at most.
const RUN_MAX: u32 = 32;

/// Runs begin after so many readings in a row at which an execution took no longer than this in the mean. Above that
/// time, a reading costs less than 3 % of an execution.
const QUICK_FOR: u32 = 64;
const QUICK_NS: u64 = 2_000;

/// The work since the last reading of the clock.
#[derive(Clone, Debug, Default)]
pub(super) struct Run {
    executions: u32,
    /// For each one that was answered, since when it was in this node's log.
    logged: ArrayVec<Moment, { RUN_MAX as usize }>,
    /// Whether a snapshot was taken or installed. Every later request has waited for it.
    has_snapshot: bool,
    /// The number of quick readings in a row.
    quick: u32,
}

impl Run {
    #[inline(always)]
    pub(super) fn add_execution(&mut self) {
        self.executions = self.executions.wrapping_add(1);
    }

    /// The execution is answered. Its request has been in this node's log since `logged`.
    #[inline(always)]
    pub(super) fn add_answer(&mut self, logged: Instant) {
        // It is full only if the driver measures nothing.
        let _ = self.logged.try_push(Moment::of(logged));
    }

    pub(super) fn add_snapshot(&mut self) {
        self.has_snapshot = true;
    }
}

impl<S: Service + 'static> Application<S> {
    /// Enables timing of executions, which is off by default.
    pub fn set_spans(&mut self, spans: Spans) {
        self.spans = spans;
    }

    /// After [`Self::handle_command`], returns whether to handle `next` with the same timestamp, without calling
    /// [`Self::handled`] in between. It is never true for a command that replies to a standard R2P2 client (HC3c).
    #[inline]
    pub fn runs_on_to(&mut self, next: &Command) -> bool {
        matches!(next, Command::Execute(next) if self.runs_on_execute(next))
    }

    /// [`Self::runs_on_to`] for an execution.
    #[inline]
    pub fn runs_on_execute(&mut self, next: &Execute) -> bool {
        self.run.quick == QUICK_FOR
            && (1..RUN_MAX).contains(&self.run.executions)
            && !next.answer.as_ref().is_some_and(|to| to.plain)
            && !self.stopped
            && self.long.is_empty()
    }

    /// Passes the time after [`Self::handle_command`], and records the spans that ended with the command.
    pub fn handled(&mut self, now: Instant) {
        let run = &mut self.run;
        if core::mem::take(&mut run.has_snapshot) {
            let stall = now.as_nanos().saturating_sub(self.trace.now_ns().into());
            let us = u64::try_from(stall / 1_000).unwrap_or(u64::MAX);
            let longest = &mut self.counters.snapshot_stall_max_us;
            *longest = us.max(*longest);
        }
        let Some(others) = core::mem::take(&mut run.executions).checked_sub(1) else { return };
        let (begin, now) = (Moment::of_ns(self.trace.now_ns()), Moment::of(now));
        let is_quick = now.ns_since(begin) <= QUICK_NS * (u64::from(others) + 1);
        run.quick = if is_quick { QUICK_FOR.min(run.quick + 1) } else { 0 };
        if others == 0 {
            self.spans.record(Span::Applied, begin, now);
        } else {
            self.spans.record_run(Span::Applied, (begin, now), others, is_quick);
        }
        self.spans.record_each(Span::Answered, &run.logged, now);
        run.logged.clear();
    }
}
