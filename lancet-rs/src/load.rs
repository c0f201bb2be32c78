//! One sending thread: sends due requests (pace.rs), receives replies, and counts both.
//!
//! ```text
//! loop: send all that is due ── take a turn on the connections (waiting, if nothing is due soon)
//! ```
//!
//! Invariants:
//! - S1. A schedule never waits for a reply. If all session windows are full, a due request is sent as soon as one has
//!   capacity. Its latency still counts from its scheduled time. After the timeout it ends as `Unsent`.
//! - S2. The generator's own lateness ([`PhaseMeasures::pacing`](crate::measure::PhaseMeasures)) excludes waits for a
//!   full window. It is measured only for requests that became due while a window had capacity.
//! - S3. Every request ends exactly once (M1). The thread returns when no more requests will be due and none is in
//!   flight. After a stop request it sends no more, and a request that waited for a full window ends as `Unsent`.
//! - S4. A generator that is behind does not run on indefinitely after the schedule ends. Requests still due after
//!   `OVERDUE` end as `Unsent`, even if a window has capacity.

use core::net::SocketAddr;
use core::num::NonZeroU64;
use core::time::Duration;

use dataplane::backend::Instant;
use evidence::history::{Operation, OperationKind, OperationOutcome};
use hovercraft_client::{CallError, Completion};
use rustix::thread::set_current_timer_slack;

use crate::batches::{Batches, Recording};
use crate::cli::{Idle, Plan};
use crate::connections::Connections;
use crate::history::Recorder;
use crate::live::{Count, Gauge};
use crate::measure::{Ending, Measures};
use crate::pace::{Pace, Turns};
use crate::pending::{Pending, PendingSet};
use crate::stop::Stop;
use crate::workload::{Check, Kind, Requests};

/// Maximum number of requests sent between two polls.
const BURST: usize = 64;

/// The clock is read once per burst, and again after a body longer than this.
const QUICK_MAX: usize = 256;

/// How long after the end of the schedule due requests are still sent (S4).
const OVERDUE: Duration = Duration::from_millis(100);

/// The resolution of the scheduled times of requests that are left out (S4).
const GROUP_NS: u64 = 10_000;

/// A wait shorter than this is not worth a system call that may last longer.
const WAIT_MIN: Duration = Duration::from_micros(100);

/// A wait ends this much early, to allow for the wake-up latency.
const WAIT_MARGIN: Duration = Duration::from_micros(40);

/// The timer slack in nanoseconds.
const TIMER_SLACK: NonZeroU64 = NonZeroU64::MIN.saturating_add(999);

/// Maximum length of a single wait.
const WAIT_MAX: Duration = Duration::from_millis(1);

/// The inputs of a sending thread.
pub struct Load<'a> {
    /// The plan of the run.
    pub plan: &'a Plan,
    /// The thread's index.
    pub thread: u32,
    /// The thread's connections.
    pub connections: Connections,
    /// Whether to end early.
    pub stop: &'a Stop,
    /// The live counters for the progress thread.
    pub gauge: &'a Gauge,
    /// The history recorder, if a history is written.
    pub recorder: Option<Recorder>,
    /// The clock's epoch on the system's monotonic clock, in nanoseconds.
    pub epoch_ns: u64,
}

/// The state of a running sending thread.
struct Sender<'a> {
    load: Load<'a>,
    /// The start of the schedule, on the connections' clock.
    start: Instant,
    turns: Turns,
    requests: Requests,
    /// A due request that waits for a full window. Its bytes are in `body`.
    drawn: Option<Drawn>,
    body: Vec<u8>,
    pending: PendingSet,
    recording: Recording,
    /// When all windows were last full, in nanoseconds since the start (S2).
    full_at: Option<u64>,
    /// The addresses of the connections.
    addresses: Vec<SocketAddr>,
}

/// A request that has become due.
#[derive(Clone, Copy, Debug)]
struct Drawn {
    /// When it was due, in nanoseconds since the start.
    scheduled: u64,
    /// Index of its phase.
    phase: usize,
    kind: Kind,
    check: Check,
}

impl<'a> Load<'a> {
    /// Sends the thread's share of the load, starting at `start`. Returns when all its requests have ended.
    #[must_use]
    pub fn run(self, start: Instant) -> Measures {
        let (load, recording) = self.record(start);
        close(load.connections, load.recorder);
        recording.measures
    }

    /// As [`Self::run`], but leaves the connections open for another run.
    pub(crate) fn record(self, start: Instant) -> (Self, Recording) {
        let (plan, thread) = (self.plan, self.thread);
        let earlier_packets = self.connections.packet_counts();
        let open_max = 1_024 * usize::try_from(plan.sessions_per_thread).unwrap_or(1);
        let mut sender = Sender {
            start,
            turns: plan.pace.of_thread(thread),
            requests: plan.workload.requests(plan.seed, thread),
            drawn: None,
            body: Vec::new(),
            pending: PendingSet::with_capacity(open_max.min(1 << 16)),
            recording: Recording {
                measures: Measures::new(&plan.phases, 2 * plan.timeout),
                phases: plan.phases.list().iter().map(Batches::new).collect(),
            },
            full_at: None,
            addresses: self.connections.addresses(),
            load: self,
        };
        // The default timer slack delays wake-ups by up to 50 us. If this call fails, the run is only less accurate.
        let _ = set_current_timer_slack(Some(TIMER_SLACK));
        sender.load.connections.rest_until(start);
        sender.run();
        let Sender { load, mut recording, .. } = sender;
        recording.measures.packets = load.connections.packet_counts().since(earlier_packets);
        let total = recording.measures.total().counts;
        assert!(total.scheduled == total.ended(), "M1: {total:?}");
        if let Pace::Open(schedule) = plan.pace {
            let mean_gap_ns = 1e9 * f64::from(schedule.threads) / schedule.rate;
            recording.phases.iter_mut().for_each(|phase| phase.finish(mean_gap_ns));
        }
        (load, recording)
    }
}

/// Ends a thread's history and its sessions.
pub(crate) fn close(connections: Connections, recorder: Option<Recorder>) {
    if let Some(recorder) = recorder {
        recorder.finish();
    }
    connections.close(CLOSE_TIMEOUT);
}

impl Sender<'_> {
    fn run(&mut self) {
        while !self.is_done() {
            self.send_due();
            self.load.connections.flush();
            self.take_turn();
        }
    }

    /// S3.
    fn is_done(&mut self) -> bool {
        let now = self.elapsed();
        if self.recording.measures.stopped_at.is_none() && self.load.stop.asked().is_some() {
            self.recording.measures.stopped_at = Some(now);
            self.turns.stop();
        }
        let end = self.load.plan.phases.duration() + OVERDUE;
        if self.drawn.is_none() && now > nanoseconds(end) {
            self.leave_out_the_rest(now);
        }
        let over = self.turns.is_over(now);
        if over && let Some(drawn) = self.drawn.take() {
            self.end_unsent(drawn.scheduled, drawn.phase, 1);
        }
        over && self.pending.is_empty()
    }

    /// S4. There may be millions of such requests, so those within [`GROUP_NS`] are counted together.
    fn leave_out_the_rest(&mut self, now: u64) {
        while let Turns::Open(arrivals) = &mut self.turns
            && let Some(scheduled) = arrivals.next()
        {
            let phases = &self.load.plan.phases;
            let phase = phases.place_of(scheduled);
            let end = (scheduled + GROUP_NS).min(nanoseconds(phases.list()[phase].end));
            let mut count = 1;
            while arrivals.next_if(|&at| at < end).is_some() {
                count += 1;
            }
            let measures = &mut self.recording.measures.phases[phase];
            measures.counts.scheduled += count;
            if self.full_at.is_none_or(|full_at| scheduled > full_at) {
                measures.pacing.record_many(now - scheduled, count);
            }
            self.end_unsent(scheduled, phase, count);
        }
    }

    fn end_unsent(&mut self, scheduled: u64, phase: usize, count: u64) {
        self.recording.measures.phases[phase].counts.unsent += count;
        self.recording.phases[phase].unanswered(scheduled, count);
        self.load.gauge.add(Count::Unsent, count);
        self.load.gauge.record_many(nanoseconds(self.load.plan.timeout), count);
    }

    fn elapsed(&self) -> u64 {
        nanoseconds(self.load.connections.client(0).now().saturating_sub(self.start))
    }

    /// Sends due requests, at most one burst (S1).
    fn send_due(&mut self) {
        let (mut moment, mut now) = (Instant::ZERO, 0);
        for place in 0..BURST {
            if place == 0 || self.body.len() > QUICK_MAX {
                moment = self.load.connections.client(0).now();
                now = nanoseconds(moment.saturating_sub(self.start));
            }
            let Some(due) = self.turns.due(now, self.pending.len()) else { return };
            let drawn = match self.drawn {
                Some(drawn) => drawn,
                None => self.reach(due, now),
            };
            let Drawn { scheduled, phase, kind, check } = drawn;
            let tag = self.pending.next_tag();
            if self.load.connections.submit_at(moment, kind, &self.body, tag).is_some() {
                let pending =
                    Pending { scheduled, sent: now, phase, kind, check, body: Vec::new() };
                let kept = if self.load.recorder.is_some() { self.body.as_slice() } else { &[] };
                self.pending.insert(pending, kept);
                self.load.gauge.add(Count::Sent, 1);
            } else {
                self.full_at = Some(now);
                if now.saturating_sub(scheduled) < nanoseconds(self.load.plan.timeout) {
                    return;
                }
                self.end_unsent(scheduled, phase, 1);
            }
            self.drawn = None;
            self.turns.taken();
        }
    }

    /// Generates a due request and records its lateness (S2).
    fn reach(&mut self, scheduled: u64, now: u64) -> Drawn {
        let phase = self.load.plan.phases.place_of(scheduled);
        let measures = &mut self.recording.measures.phases[phase];
        measures.counts.scheduled += 1;
        let has_schedule = matches!(self.turns, Turns::Open(_));
        if has_schedule && self.full_at.is_none_or(|full_at| scheduled > full_at) {
            measures.pacing.record(now - scheduled);
            self.recording.phases[phase].sent(scheduled, now);
        }
        let (kind, check) = self.requests.draw(&mut self.body);
        let drawn = Drawn { scheduled, phase, kind, check };
        self.drawn = Some(drawn);
        drawn
    }

    fn take_turn(&mut self) {
        let wait = self.wait();
        let ticked = self.take_completions(wait);
        self.load.gauge.set_open(self.pending.len());
        if ticked {
            let packets = self.load.connections.new_packets();
            let phase = self.load.plan.phases.place_of(self.elapsed());
            let counts = &mut self.recording.measures.phases[phase].counts;
            counts.nacks += packets.nacks;
            counts.retries += packets.retries;
            self.load.gauge.add(Count::Nacks, packets.nacks);
            self.load.gauge.add(Count::Retries, packets.retries);
        }
    }

    /// Polls the connections. Returns whether a tick has passed.
    fn take_completions(&mut self, wait: Duration) -> bool {
        let Load { plan, thread, connections, gauge, recorder, epoch_ns, .. } = &mut self.load;
        let (start, end) = (nanoseconds(self.start), nanoseconds(plan.phases.duration()));
        let (Recording { measures, phases }, pending) = (&mut self.recording, &mut self.pending);
        connections.turn(wait, |place, completion| {
            let Some(request) = pending.end(completion.tag) else { return };
            let at = nanoseconds(completion.at).saturating_sub(start);
            let ending = count_end(measures, gauge, request, &completion, at);
            if ending == Ending::Answered {
                phases[request.phase]
                    .answered(request.scheduled, at.saturating_sub(request.scheduled));
                measures.answered_late += u64::from(at > end);
                measures.answered_until = measures.answered_until.max(at);
            } else {
                phases[request.phase].unanswered(request.scheduled, 1);
                gauge.record(nanoseconds(plan.timeout));
            }
            // A request that was never sent or was cancelled cannot have been executed, so the history omits it.
            if ending != Ending::Unsent
                && let Some(recorder) = recorder
            {
                recorder.record(|operation| {
                    operation.client =
                        u64::from(*thread) * u64::from(plan.sessions_per_thread) + place as u64;
                    operation.address = (completion.session == 0).then_some(self.addresses[place]);
                    describe(operation, request, &completion, *epoch_ns + start, at);
                });
            }
        })
    }

    /// How long nothing needs to be sent.
    fn wait(&mut self) -> Duration {
        let now = self.elapsed();
        let next = match self.turns.coming() {
            // Only an arriving packet frees window capacity.
            _ if self.drawn.is_some() => WAIT_MAX,
            Some(at) => Duration::from_nanos(at.saturating_sub(now)),
            None => WAIT_MAX,
        };
        match self.load.plan.idle {
            Idle::Spin => Duration::ZERO,
            Idle::Wait if next < WAIT_MIN => Duration::ZERO,
            Idle::Wait => next.saturating_sub(WAIT_MARGIN).min(WAIT_MAX),
            Idle::Sleep => next.min(WAIT_MAX),
        }
    }
}

/// Counts how a request ended, `at` nanoseconds after the start.
fn count_end(
    measures: &mut Measures,
    gauge: &Gauge,
    request: &Pending,
    completion: &Completion,
    at: u64,
) -> Ending {
    let ending = match &completion.result {
        Ok(_) => Ending::Answered,
        Err(CallError::Refused(_)) => Ending::Refused,
        Err(CallError::Unknown) => Ending::Unknown,
        Err(CallError::NotSent | CallError::Submit(_)) => Ending::Unsent,
    };
    let phase = &mut measures.phases[request.phase];
    phase.end(ending);
    let count = match ending {
        Ending::Answered => Count::Answered,
        Ending::Refused => Count::Refused,
        Ending::Unknown => Count::Unknown,
        Ending::Unsent => Count::Unsent,
    };
    gauge.add(count, 1);
    if let Ok(answer) = &completion.result {
        let latency = at.saturating_sub(request.scheduled);
        phase.from_schedule.record(latency);
        phase.from_send.record(at.saturating_sub(request.sent));
        gauge.record(latency);
        phase.counts.failed += u64::from(answer.is_failed());
        if !request.check.accepts(&answer.body) {
            phase.counts.bad_replies += 1;
        }
        if request.kind == Kind::Write {
            phase.counts.writes += 1;
            measures.writes.mark(at);
        }
    }
    ending
}

/// Records an operation. `start` is the start of the schedule on the system's monotonic clock, in nanoseconds. Times
/// are rounded outwards, so that no operation appears shorter than it was.
fn describe(
    operation: &mut Operation,
    request: &Pending,
    completion: &Completion,
    start: u64,
    at: u64,
) {
    operation.session = completion.session;
    operation.number = completion.number;
    operation.kind = match request.kind {
        Kind::Write => OperationKind::Write,
        Kind::Read => OperationKind::Read,
    };
    operation.invoked_us = (start + request.sent) / 1_000;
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

/// How long closing a session may take at the end of a run.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
