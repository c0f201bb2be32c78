//! Counts and records the requests that have ended.

use core::time::Duration;

use evidence::history::{Operation, OperationKind, OperationOutcome};
use hovercraft_client::Completion;
use kv::CommandFailure;

use super::nanoseconds;
use crate::batches::Recording;
use crate::live::{Count, Gauge};
use crate::measure::Ending;
use crate::pending::Pending;
use crate::transport::Reply;
use crate::workload::Kind;
use crate::workload::mix::{Judgement, Source};
use crate::workload::retwis::Step;

/// Counts what is wrong with a reply.
#[inline(always)]
pub(super) fn judge(
    recording: &mut Recording,
    source: &Source,
    request: &Pending,
    reply: Reply<'_>,
) {
    let counts = &mut recording.measures.phases[request.phase].counts;
    match source.judge(request.check, reply.body, reply.is_failed) {
        Judgement::Good => {}
        Judgement::Miss => recording.details.misses += 1,
        Judgement::Bad => counts.bad_replies += 1,
    }
}

/// Counts a request that was answered `at` nanoseconds after the start.
#[inline(always)]
pub(super) fn count_reply(recording: &mut Recording, gauge: &Gauge, request: &Pending, at: u64) {
    let Recording { measures, phases, .. } = recording;
    let (phase, latency) =
        (&mut measures.phases[request.phase], at.saturating_sub(request.scheduled));
    phase.end(Ending::Answered);
    phase.from_schedule.record(latency);
    phase.from_send.record(at.saturating_sub(request.sent));
    phases[request.phase].answered(request.scheduled, latency);
    gauge.add(Count::Answered, 1);
    gauge.record(latency);
    if request.kind == Kind::Write {
        phase.counts.writes += 1;
        measures.writes.mark(at);
    }
    measures.answered_until = measures.answered_until.max(at);
}

/// Counts a request whose reply reports an error. It is answered, but has no latency and acknowledges no write.
#[cold]
pub(super) fn count_error(
    recording: &mut Recording,
    gauge: &Gauge,
    request: &Pending,
    at: u64,
    timeout: Duration,
) {
    let Recording { measures, phases, .. } = recording;
    let phase = &mut measures.phases[request.phase];
    phase.end(Ending::Answered);
    phase.counts.failed += 1;
    phase.counts.writes += u64::from(request.kind == Kind::Write);
    phases[request.phase].unanswered(request.scheduled, 1);
    gauge.add_error();
    gauge.record(nanoseconds(timeout));
    measures.answered_until = measures.answered_until.max(at);
}

/// Counts a request that ended without a reply.
#[cold]
pub(super) fn count_failure(
    recording: &mut Recording,
    gauge: &Gauge,
    request: &Pending,
    ending: Ending,
    timeout: Duration,
) {
    recording.measures.phases[request.phase].end(ending);
    recording.phases[request.phase].unanswered(request.scheduled, 1);
    let count = match ending {
        Ending::Refused => Count::Refused,
        Ending::Unsent => Count::Unsent,
        Ending::Answered | Ending::Unknown => Count::Unknown,
    };
    gauge.add(count, 1);
    gauge.record(nanoseconds(timeout));
}

/// Counts a request for its server, if the run has several. `result` has the time of a reply, or `None` for an error.
#[inline(always)]
pub(super) fn count_for_server(
    recording: &mut Recording,
    request: &Pending,
    server: usize,
    result: Result<Option<u64>, Ending>,
) {
    let Some(server) = recording.servers[request.phase].get_mut(server) else { return };
    server.end(result.err().unwrap_or(Ending::Answered));
    match result {
        Ok(Some(at)) => server.from_schedule.record(at.saturating_sub(request.scheduled)),
        Ok(None) => server.counts.failed += 1,
        Err(_) => {}
    }
}

/// Records an operation. `start` is the start of the schedule on the system's monotonic clock, in nanoseconds. Times
/// are rounded outwards, so that no operation appears shorter than it was.
#[inline(never)]
pub(super) fn describe(
    operation: &mut Operation,
    request: &Pending,
    completion: &Completion,
    start: u64,
    (sent, at): (u64, u64),
) {
    operation.session = completion.session;
    operation.number = completion.number;
    operation.kind = match request.kind {
        Kind::Write => OperationKind::Write,
        Kind::Read => OperationKind::Read,
    };
    operation.invoked_us = (start + sent) / 1_000;
    operation.request.extend_from_slice(&request.body);
    operation.index = 0;
    operation.completed_us = Some((start + at).div_ceil(1_000));
    operation.outcome = match &completion.result {
        Ok(answer) => {
            operation.index = answer.index;
            operation.reply.extend_from_slice(&answer.body);
            OperationOutcome::Answered
        }
        Err(error) if error.may_have_been_executed() => {
            operation.completed_us = None;
            OperationOutcome::Unknown
        }
        Err(_) => OperationOutcome::Refused,
    };
}

/// Counts the step that has ended a transaction of this phase.
pub(super) fn count_transaction(recording: &mut Recording, phase: usize, step: Step) {
    let Recording { measures, details, .. } = recording;
    let bad_replies = &mut measures.phases[phase].counts.bad_replies;
    match step {
        Step::Committed => details.transactions[phase].committed += 1,
        Step::Aborted => details.transactions[phase].aborted += 1,
        Step::Failed(CommandFailure::Unsupported) => {
            *bad_replies += 1;
            details.first_error.get_or_insert_with(|| {
                "transactions need version 1 of the service kv. Run `hovercraft-ctl upgrade`"
                    .to_owned()
            });
        }
        Step::Failed(failure) => {
            *bad_replies += u64::from(failure != CommandFailure::Full);
            details.first_error.get_or_insert_with(|| failure.to_string());
        }
        Step::Read | Step::Bad => *bad_replies += 1,
    }
}
