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

/// What the command that was done last had behind it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Begun {
    /// Nothing that is counted.
    #[default]
    Nothing,
    /// An execution.
    Execution,
    /// One that is answered; since when it was in this node's log.
    Answer(Moment),
    /// A snapshot that was taken, or taken over: what every request behind it waited for.
    Snapshot,
}

/// Executions between two readings of the clock, at most.
const RUN_MAX: usize = 8;

/// Runs begin after so many readings in a row at which an execution took no longer than this in the mean. Above that
/// time, a reading costs less than 3 % of an execution.
const QUICK_FOR: u32 = 64;
const QUICK_NS: u64 = 2_000;

/// Executions since the last reading, but for the last one.
#[derive(Clone, Debug, Default)]
pub(super) struct Run {
    untimed: u32,
    /// Of those that were answered, as [`Begun::Answer`].
    logged: ArrayVec<Moment, RUN_MAX>,
    quick: u32,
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
        let run = &mut self.run;
        if next.answer.as_ref().is_some_and(|to| to.plain)
            || run.quick < QUICK_FOR
            || run.untimed as usize + 1 == RUN_MAX
            || self.stopped
            || !self.long.is_empty()
        {
            return false;
        }
        if let Begun::Answer(logged) = self.begun {
            run.logged.push(logged);
        } else if !matches!(self.begun, Begun::Execution) {
            return false;
        }
        run.untimed = run.untimed.wrapping_add(1);
        true
    }

    /// Passes the time after [`Self::handle_command`], and records the spans that ended with the command.
    pub fn handled(&mut self, now: Instant) {
        let begun = core::mem::take(&mut self.begun);
        if matches!(begun, Begun::Nothing) {
            return;
        }
        if matches!(begun, Begun::Snapshot) {
            let stall = now.as_nanos().saturating_sub(self.trace.now_ns().into());
            let us = u64::try_from(stall / 1_000).unwrap_or(u64::MAX);
            let longest = &mut self.counters.snapshot_stall_max_us;
            *longest = us.max(*longest);
            return;
        }
        let (begin, now) = (Moment::of_ns(self.trace.now_ns()), Moment::of(now));
        let (took_ns, untimed) = (now.ns_since(begin), core::mem::take(&mut self.run.untimed));
        let is_quick = took_ns <= QUICK_NS * u64::from(untimed + 1);
        self.run.quick = if is_quick { QUICK_FOR.min(self.run.quick + 1) } else { 0 };
        if untimed == 0 {
            self.spans.record(Span::Applied, begin, now);
        } else {
            self.spans.record_run(Span::Applied, (begin, now), untimed, is_quick);
            self.spans.record_each(Span::Answered, &self.run.logged, now);
            self.run.logged.clear();
        }
        if let Begun::Answer(logged) = begun {
            self.spans.record(Span::Answered, logged, now);
        }
    }
}
