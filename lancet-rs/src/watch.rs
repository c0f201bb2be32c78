//! Shows the progress of a run once per second, and waits for the results of its threads.

use core::time::Duration;

use dataplane::backend::Instant;
use dataplane::clock::Clock;
use serde::{Deserialize, Serialize};
use stdio::eprintln;

use crate::batches::Recording;
use crate::job::Job;
use crate::live::{Gauge, Snapshot};
use crate::phases::Phase;
use crate::progress::{Progress, Tick};
use crate::results::Results;
use crate::run::print_json;
use crate::stop::Stop;

/// Sends load: this machine's threads, or agents.
pub(crate) trait Generator {
    /// Writes the workload's initial records.
    fn preload(&mut self, job: &Job) -> anyhow::Result<()>;

    /// Runs a job that differs from the first one only in its load, phases and seed.
    fn measure(&mut self, job: &Job) -> anyhow::Result<Recording>;

    /// Adds what the generator knows about all runs.
    fn complete(&mut self, results: &mut Results);
}

/// The progress event for the start of the load.
#[derive(Debug, Serialize)]
struct Begin<'a> {
    event: &'static str,
    /// The start of the schedule on `CLOCK_MONOTONIC`.
    monotonic_us: u64,
    seed: u64,
    phases: Vec<BeginPhase<'a>>,
}

#[derive(Debug, Serialize)]
struct BeginPhase<'a> {
    name: &'a str,
    start_seconds: f64,
    end_seconds: f64,
}

impl<'a> From<&'a Phase> for BeginPhase<'a> {
    fn from(phase: &'a Phase) -> Self {
        Self {
            name: &phase.name,
            start_seconds: phase.start.as_secs_f64(),
            end_seconds: phase.end.as_secs_f64(),
        }
    }
}

/// One second of the timeline. Latencies are `None` in a second without replies.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Second {
    /// The end of the second, measured from the start of the first run.
    pub(crate) seconds: f64,
    pub(crate) sent_rps: f64,
    pub(crate) answered_rps: f64,
    pub(crate) p50_us: Option<f64>,
    pub(crate) p99_us: Option<f64>,
}

/// Samples the threads' counters.
pub(crate) struct Watch<'a> {
    gauges: &'a [Gauge],
    pub(crate) clock: Clock,
    /// The clock's epoch on the system's monotonic clock.
    epoch_ns: u64,
    progress: Progress,
    stop: &'a Stop,
    /// How far the gauges are behind the clock.
    lag: Duration,
    first_start: Option<Instant>,
    /// The counters at the last sample, and its time.
    seen: (Snapshot, Instant),
    pub(crate) timeline: Vec<Second>,
}

impl<'a> Watch<'a> {
    pub(crate) fn new(
        gauges: &'a [Gauge],
        (clock, epoch_ns): (Clock, u64),
        progress: Progress,
        stop: &'a Stop,
    ) -> Self {
        let seen = (Snapshot::of(gauges), Instant::ZERO);
        Self {
            gauges,
            clock,
            epoch_ns,
            progress,
            stop,
            lag: Duration::ZERO,
            first_start: None,
            seen,
            timeline: Vec::new(),
        }
    }

    pub(crate) fn with_lag(self, lag: Duration) -> Self {
        Self { lag, ..self }
    }

    /// Shows a line per second until there is a recording for each gauge, and merges them. `receive` waits up to the
    /// given time for a recording.
    pub(crate) fn until_finished(
        &mut self,
        job: &Job,
        start: Instant,
        mut receive: impl FnMut(Duration) -> anyhow::Result<Option<Recording>>,
    ) -> anyhow::Result<Recording> {
        self.begin(job, start);
        let (mut sum, mut left) = (None::<Recording>, self.gauges.len());
        while left > 0 {
            let next = start + Duration::from_secs(self.seen.1.saturating_sub(start).as_secs() + 1);
            match receive(next.saturating_sub(self.now()))? {
                Some(recording) => {
                    match &mut sum {
                        Some(sum) => sum.merge(&recording),
                        None => sum = Some(recording),
                    }
                    left -= 1;
                }
                None if self.now() >= next => self.show(job, start, self.now()),
                None => {}
            }
        }
        // The gauges are final, so they no longer lag.
        if self.clock.now() > self.seen.1 + Duration::from_millis(500) {
            self.show(job, start, self.clock.now());
        }
        // The next run does not inherit the rest of this one.
        self.seen.0 = Snapshot::of(self.gauges);
        Ok(sum.unwrap_or_else(|| Recording::new(job)))
    }

    /// The time that the gauges have reached.
    fn now(&self) -> Instant {
        self.clock.now().saturating_sub(self.lag)
    }

    fn begin(&mut self, job: &Job, start: Instant) {
        self.seen.1 = start;
        self.first_start.get_or_insert(start);
        if self.progress != Progress::Json {
            return;
        }
        let start = u64::try_from(start.as_nanos()).unwrap_or(u64::MAX);
        print_json(&Begin {
            event: "begin",
            monotonic_us: (self.epoch_ns + start) / 1_000,
            seed: job.seed,
            phases: job.phases.list().iter().map(BeginPhase::from).collect(),
        });
    }

    /// Shows the difference since the last sample, and adds it to the timeline.
    fn show(&mut self, job: &Job, start: Instant, now_at: Instant) {
        let now = Snapshot::of(self.gauges);
        let (at, length) = (now_at.saturating_sub(start), now_at.saturating_sub(self.seen.1));
        let phase = self.phase_at(job, at.saturating_sub(length / 2));
        let tick = Tick::new(at, length, phase, &self.seen.0, &now);
        if self.progress != Progress::None {
            eprintln!("{}", tick.text_with_errors(now.errors_since(&self.seen.0)));
        }
        if self.progress == Progress::Json {
            print_json(&tick);
        }
        let [p50_us, p99_us] = [tick.p50_us, tick.p99_us].map(|us| (!us.is_nan()).then_some(us));
        let since_first = now_at.saturating_sub(self.first_start.unwrap_or(start));
        let seconds = (since_first.as_secs_f64() * 1e3).round() / 1e3;
        let Tick { sent_rps, answered_rps, .. } = tick;
        self.timeline.push(Second { seconds, sent_rps, answered_rps, p50_us, p99_us });
        self.seen = (now, now_at);
    }

    fn phase_at<'p>(&self, job: &'p Job, at: Duration) -> &'p str {
        if self.stop.asked().is_some() {
            return "(interrupted: waiting for the last replies)";
        }
        if at > job.phases.duration() {
            return "(waiting for the last replies)";
        }
        let at = u64::try_from(at.as_nanos()).unwrap_or(u64::MAX);
        &job.phases.list()[job.phases.place_of(at)].name
    }
}
