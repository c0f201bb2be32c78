//! `POST /service/abort`, and the reports of a slow step (design HC29).

use core::fmt;
use core::time::Duration;
use std::thread;
use std::time::Instant;

use hovercraft::replica::{Role, StepFate};
use hovercraft_types::steps::{ABORT_MIN, HOLD_AFTER};
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use super::routes::Routes;
use crate::admin_client::responses::SlowEntry;
use crate::control_plane::handle::{Handle, unavailable};
use crate::http::metrics::describe;
use crate::http::{Answer, Request, Status};
use crate::service::steps::{AbortRequest, unconfirmed};

/// How long a command waits for the verdict. The caller then retries.
const WAIT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(10);

impl Routes {
    /// Aborts the slow step of the entry at `index`, and responds when this node has the verdict. With `force`, the
    /// members need not confirm that they have not used the step.
    pub(super) fn abort(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        self.authorize(request)?;
        let index = request.field("index").and_then(|it| it.parse().ok()).filter(|&it| it > 0);
        let index: u64 =
            index.ok_or_else(|| Answer::text(Status::BadRequest, "index must be a log index"))?;
        let refuse = |why: &str| Err(Answer::text(Status::Conflict, why));
        let (steps, end) = (&self.handle.plan().execution.steps, Instant::now() + WAIT);
        if steps.first_version.get().is_none() {
            return refuse("this service cannot abort an entry");
        }
        let wanted = AbortRequest { index, expires_at: end, is_forced: request.has("force") };
        loop {
            // The status comes first, because the entry is applied after its abort.
            let status = self.handle.view().map_err(unavailable)?.status;
            let state = steps.state();
            let slow = state.slow.filter(|it| it.id.0 == index);
            let obstacle = slow.and_then(|it| it.obstacle);
            let pending = match (slow, state.fate) {
                _ if state.aborted == index => return Ok(Answer::text(Status::Ok, "aborted")),
                _ if status.applied.to_wire() >= index => return refuse("it has ended"),
                _ if obstacle.is_some() => return refuse(obstacle.unwrap_or_default()),
                (Some(step), Some(StepFate::Kept | StepFate::EndedElsewhere))
                    if !step.has_ended =>
                {
                    return refuse("another node has ended it, so clients may have its output");
                }
                _ if !matches!(status.role, Role::Leader | Role::Alone) => {
                    "this node is not the leader".to_owned()
                }
                (Some(step), _) if step.cpu_time < ABORT_MIN => {
                    format!("it has used less than {ABORT_MIN:?} of CPU time")
                }
                (_, Some(StepFate::Unconfirmed(missing)))
                    if !wanted.is_forced && Instant::now() >= end =>
                {
                    return refuse(&unconfirmed(missing));
                }
                _ => "the decision is not committed yet".to_owned(),
            };
            if Instant::now() >= end {
                return Err(Answer::text(Status::ServiceUnavailable, &pending));
            }
            steps.request_abort(wanted);
            thread::sleep(PAUSE);
        }
    }
}

pub(super) fn slow_entry(handle: &Handle) -> Option<SlowEntry> {
    let step = handle.plan().execution.steps.state().slow.filter(|it| it.elapsed >= HOLD_AFTER)?;
    let milliseconds = |time: Duration| time.as_millis().try_into().unwrap_or(u64::MAX);
    let mut slow = SlowEntry::default();
    slow.index = step.id.0;
    slow.elapsed_ms = milliseconds(step.elapsed);
    slow.cpu_ms = milliseconds(step.cpu_time);
    slow.limit_ms = step.limit.map(milliseconds);
    slow.has_ended = step.has_ended;
    slow.obstacle = step.obstacle.map(str::to_owned);
    Some(slow)
}

/// The service cannot export this metric itself, because its thread is busy.
pub(super) fn encode(handle: &Handle, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let steps = &handle.plan().execution.steps;
    if steps.first_version.get().is_none() {
        return Ok(());
    }
    let help = "How long the server has been executing a slow entry, or 0";
    let elapsed = Duration::from_millis(slow_entry(handle).unwrap_or_default().elapsed_ms);
    describe(encoder, "service_server_slow_entry_seconds", help, MetricType::Gauge)?
        .encode_gauge(&elapsed.as_secs_f64())
}
