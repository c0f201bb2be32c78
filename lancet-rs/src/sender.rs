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
//! - S5. A read-modify-write is one request. Its update is sent after the reply to its read, and ends the request.
//!   The update waits in `Pending::body`, which is free because such a workload has no history. An error reply to the
//!   read ends the request.
//! - S6. A transaction is one request too, and its commit is sent like an update. The history has the read and the
//!   commit as two operations. The read is recorded before the commit replaces it in `Pending::body`.

mod endings;

use core::net::SocketAddr;
use core::num::NonZeroU64;
use core::time::Duration;
use std::collections::VecDeque;

use dataplane::backend::Instant;
use rustix::thread::set_current_timer_slack;

use self::endings::{
    count_error, count_failure, count_for_server, count_reply, count_transaction, describe, judge,
};
use crate::batches::Recording;
use crate::cli::Idle;
use crate::details::Timestamps;
use crate::history::Recorder;
use crate::job::Job;
use crate::live::{Count, Gauge};
use crate::measure::Ending;
use crate::pace::{Pace, Turns};
use crate::pending::{Pending, PendingSet};
use crate::stop::Stop;
use crate::transport::Transport;
use crate::workload::kv::Expected;
use crate::workload::mix::Source;
use crate::workload::retwis::Step;
use crate::workload::{Check, Kind};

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

/// What a sending thread keeps between runs.
pub(crate) struct Thread<'a, T> {
    /// The thread's index on this machine.
    pub(crate) index: u32,
    pub(crate) transport: T,
    pub(crate) stop: &'a Stop,
    pub(crate) gauge: &'a Gauge,
    pub(crate) recorder: Option<Recorder>,
    /// The clock's epoch on the system's monotonic clock, in nanoseconds.
    pub(crate) epoch_ns: u64,
    /// The number of records that the thread has inserted.
    pub(crate) inserted: u64,
}

/// The state of a running sending thread.
struct Sender<'a, 'j, T> {
    thread: Thread<'a, T>,
    job: &'j Job,
    /// The start of the schedule, on the connections' clock.
    start: Instant,
    turns: Turns,
    source: Source,
    /// A due request that waits for a full window. Its bytes are in `body`, and those of its update in `update` (S5).
    drawn: Option<Drawn>,
    body: Vec<u8>,
    update: Vec<u8>,
    /// The tags of the requests whose update is due.
    updates: VecDeque<u64>,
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

impl<T: Transport> Thread<'_, T> {
    /// Sends the thread's share of the job from `start` on. Returns when all its requests have ended.
    pub(crate) fn record(mut self, job: &Job, start: Instant) -> (Self, Recording) {
        let earlier_packets = self.transport.packet_counts();
        let _earlier = (self.transport.take_details(), self.transport.new_packets());
        let open_max = 1_024 * usize::try_from(job.sessions_per_thread).unwrap_or(1);
        let mut sender = Sender {
            job,
            start,
            turns: job.pace.of_thread(self.index),
            source: Source::new(job, self.index, self.inserted),
            drawn: None,
            body: Vec::new(),
            update: Vec::new(),
            updates: VecDeque::new(),
            pending: PendingSet::with_capacity(open_max.min(1 << 16)),
            recording: Recording::new(job),
            full_at: None,
            addresses: self.transport.addresses(),
            thread: self,
        };
        // The default timer slack delays wake-ups by up to 50 us. If this call fails, the run is only less accurate.
        let _ = set_current_timer_slack(Some(TIMER_SLACK));
        sender.thread.transport.rest_until(start);
        sender.run();
        let Sender { mut thread, mut recording, source, .. } = sender;
        thread.inserted = source.inserted();
        recording.measures.packets = thread.transport.packet_counts().since(earlier_packets);
        let total = recording.measures.total().counts;
        assert!(total.scheduled == total.ended(), "M1: {total:?}");
        recording.details.merge(&thread.transport.take_details());
        if recording.details.timestamps == Timestamps::default() {
            recording.details.timestamps.user = total.answered;
        }
        if let Pace::Open(schedule) = job.pace {
            let mean_gap_ns = 1e9 * f64::from(schedule.threads) / schedule.rate;
            recording.phases.iter_mut().for_each(|phase| phase.finish(mean_gap_ns));
        }
        (thread, recording)
    }

    /// Ends the thread's history and its connections.
    pub(crate) fn close(self) {
        if let Some(recorder) = self.recorder {
            recorder.finish();
        }
        self.transport.close();
    }
}

impl<T: Transport> Sender<'_, '_, T> {
    fn run(&mut self) {
        while !self.is_done() {
            if !self.updates.is_empty() {
                self.send_updates();
            }
            self.send_due();
            self.thread.transport.flush();
            self.take_turn();
        }
        self.count_packets();
    }

    /// S3.
    fn is_done(&mut self) -> bool {
        let now = self.elapsed();
        if self.recording.measures.stopped_at.is_none() && self.thread.stop.asked().is_some() {
            self.recording.measures.stopped_at = Some(now);
            self.turns.stop();
        }
        let end = self.job.phases.duration() + OVERDUE;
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
    #[cold]
    fn leave_out_the_rest(&mut self, now: u64) {
        while let Turns::Open(arrivals) = &mut self.turns
            && let Some(scheduled) = arrivals.next()
        {
            let phases = &self.job.phases;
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
        self.thread.gauge.add(Count::Unsent, count);
        self.thread.gauge.record_many(nanoseconds(self.job.timeout), count);
    }

    fn elapsed(&self) -> u64 {
        nanoseconds(self.thread.transport.now().saturating_sub(self.start))
    }

    /// Sends due requests, at most one burst (S1).
    fn send_due(&mut self) {
        let (mut moment, mut now) = (Instant::ZERO, 0);
        for place in 0..BURST {
            if place == 0 || self.body.len() > QUICK_MAX {
                moment = self.thread.transport.now();
                now = nanoseconds(moment.saturating_sub(self.start));
            }
            let Some(due) = self.turns.due(now, self.pending.len()) else { return };
            let drawn = match self.drawn {
                Some(drawn) => drawn,
                None => self.reach(due, now),
            };
            let Drawn { scheduled, phase, kind, check } = drawn;
            let tag = self.pending.next_tag();
            if self.thread.transport.submit(moment, kind, &self.body, tag) {
                let pending =
                    Pending { scheduled, sent: now, phase, kind, check, body: Vec::new() };
                let kept = if self.thread.recorder.is_some() { &self.body } else { &self.update };
                self.pending.insert(pending, kept);
                if let Source::Retwis(client) = &mut self.source {
                    client.begin(tag);
                }
                self.thread.gauge.add(Count::Sent, 1);
            } else {
                self.full_at = Some(now);
                if now.saturating_sub(scheduled) < nanoseconds(self.job.timeout) {
                    return;
                }
                self.end_unsent(scheduled, phase, 1);
            }
            self.drawn = None;
            self.turns.taken();
        }
    }

    /// S5. An update that finds no capacity within the timeout ends its request as unsent.
    fn send_updates(&mut self) {
        let (moment, now) = (self.thread.transport.now(), self.elapsed());
        while let Some(&tag) = self.updates.front()
            && let Some(request) = self.pending.get_mut(tag)
        {
            let Pending { scheduled, phase, .. } = *request;
            if self.thread.transport.submit(moment, Kind::Write, &request.body, tag) {
                (request.kind, request.check) = (Kind::Write, Check::Kv(Expected::Put));
                if self.thread.recorder.is_none() {
                    request.body.clear();
                }
            } else if now.saturating_sub(scheduled) < nanoseconds(self.job.timeout) {
                return;
            } else {
                self.pending.end(tag);
                self.end_unsent(scheduled, phase, 1);
            }
            self.updates.pop_front();
        }
    }

    /// Generates a due request and records its lateness (S2).
    fn reach(&mut self, scheduled: u64, now: u64) -> Drawn {
        let phase = self.job.phases.place_of(scheduled);
        let measures = &mut self.recording.measures.phases[phase];
        measures.counts.scheduled += 1;
        let has_schedule = matches!(self.turns, Turns::Open(_));
        if has_schedule && self.full_at.is_none_or(|full_at| scheduled > full_at) {
            measures.pacing.record(now - scheduled);
            self.recording.phases[phase].sent(scheduled, now);
        }
        let (kind, check) = self.source.draw(&mut self.body, &mut self.update);
        let drawn = Drawn { scheduled, phase, kind, check };
        self.drawn = Some(drawn);
        drawn
    }

    fn take_turn(&mut self) {
        let wait = self.wait();
        let ticked = self.take_completions(wait);
        self.thread.gauge.set_open(self.pending.len());
        if ticked {
            self.count_packets();
        }
    }

    /// Adds the refusals and retries since the last call to the present phase.
    fn count_packets(&mut self) {
        let packets = self.thread.transport.new_packets();
        let phase = self.job.phases.place_of(self.elapsed());
        let counts = &mut self.recording.measures.phases[phase].counts;
        counts.nacks += packets.nacks;
        counts.retries += packets.retries;
        self.thread.gauge.add(Count::Nacks, packets.nacks);
        self.thread.gauge.add(Count::Retries, packets.retries);
    }

    /// Polls the connections. Returns whether a tick has passed.
    fn take_completions(&mut self, wait: Duration) -> bool {
        let Self { job, source, recording, pending, updates, addresses, .. } = self;
        let Thread { index, transport, gauge, recorder, epoch_ns, .. } = &mut self.thread;
        let (start, end) = (nanoseconds(self.start), nanoseconds(job.phases.duration()));
        transport.turn(
            wait,
            #[inline(always)]
            |ended| {
                let Some(request) = pending.get_mut(ended.tag) else { return };
                let at = nanoseconds(ended.at).saturating_sub(start);
                // A request that was never sent or was cancelled cannot have been executed, so the history omits it.
                if let (Some(recorder), Some((place, completion))) = (&mut *recorder, ended.origin)
                    && !matches!(ended.result, Err(Ending::Unsent))
                {
                    let sent = source.commit_due_at(ended.tag).unwrap_or(request.sent);
                    recorder.record(|operation| {
                        operation.client =
                            u64::from(*index) * u64::from(job.sessions_per_thread) + place as u64;
                        operation.address = (completion.session == 0).then_some(addresses[place]);
                        describe(operation, request, completion, *epoch_ns + start, (sent, at));
                        if job.read_index && request.kind == Kind::Read {
                            operation.session = 0; // See `Operation::is_read_index`.
                        }
                    });
                }
                let result = match ended.result {
                    Ok(reply) => {
                        judge(recording, source, request, reply);
                        // Standard R2P2 does not carry the outcome.
                        let may_be_plain = ended.origin.is_some_and(|it| it.1.session == 0);
                        let is_failed = reply.is_failed
                            || (may_be_plain && source.is_kv_failure(request.check, reply.body));
                        if let Source::Retwis(client) = source {
                            match client.step(ended.tag, at, reply.body, &mut request.body) {
                                Step::Read => return updates.push_back(ended.tag), // S6
                                step => count_transaction(recording, request.phase, step),
                            }
                        } else if !request.body.is_empty() && recorder.is_none() && !is_failed {
                            return updates.push_back(ended.tag);
                        }
                        if is_failed {
                            count_error(recording, gauge, request, at, job.timeout);
                        } else {
                            count_reply(recording, gauge, request, at);
                        }
                        recording.measures.answered_late += u64::from(at > end);
                        Ok((!is_failed).then_some(at))
                    }
                    Err(ending) => {
                        count_failure(recording, gauge, request, ending, job.timeout);
                        Err(ending)
                    }
                };
                count_for_server(recording, request, ended.server, result);
                pending.end(ended.tag);
            },
        )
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
        match self.job.idle {
            Idle::Spin => Duration::ZERO,
            Idle::Wait if next < WAIT_MIN => Duration::ZERO,
            Idle::Wait => next.saturating_sub(WAIT_MARGIN).min(WAIT_MAX),
            Idle::Sleep => next.min(WAIT_MAX),
        }
    }
}

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
