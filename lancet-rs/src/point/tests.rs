//! Tests the evaluation against simulated queues, whose quantiles are known.
#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "simulated times are small and positive"
)]

use rand::RngExt as _;

use super::*;
use crate::arrivals::Schedule;
use crate::measure::{Ending, Measures};
use crate::phases::Phases;
use crate::random::{Purpose, stream};
use crate::report::{Origin, Report};

/// The mean service time of the simulated server.
pub(crate) const SERVICE_US: f64 = 100.0;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Evaluates a Poisson schedule. `serve` maps a scheduled time to the send time and the latency, in nanoseconds.
pub(crate) fn simulate(
    (rate, duration): (f64, Duration),
    seed: u64,
    slo: Option<Slo>,
    mut serve: impl FnMut(u64) -> (u64, Option<u64>),
) -> Point {
    let phases = Phases::single("run", duration);
    let mut measures = Measures::new(&phases, Duration::ZERO);
    let (phase, mut batches) = (&mut measures.phases[0], Batches::new(&phases.list()[0]));
    let gaps = Gaps::Exponential;
    for scheduled in (Schedule { gaps, rate, duration, seed, threads: 1 }).of_thread(0) {
        let (sent, latency) = serve(scheduled);
        phase.counts.scheduled += 1;
        phase.pacing.record(sent - scheduled);
        batches.sent(scheduled, sent);
        if let Some(latency) = latency {
            phase.end(Ending::Answered);
            phase.from_schedule.record(latency);
            batches.answered(scheduled, latency);
        } else {
            phase.end(Ending::Unknown);
            batches.unanswered(scheduled, 1);
        }
    }
    batches.finish(1e9 / rate);
    let origin =
        Origin { has_writes: false, open: None, plain_rps_max: None, seed, command: String::new() };
    let line = Report::with_timeout(&phases, &measures, origin, TIMEOUT).total;
    let conditions = Conditions { schedule: Some((rate, gaps)), timeout: TIMEOUT, slo };
    Point::new(Kind::Step, &line, &measures.phases[0], &[batches], &conditions)
}

/// An M/M/1 queue. At utilization u, its latency is exponential with mean `SERVICE_US` / (1 - u).
pub(crate) fn queue(seed: u64) -> impl FnMut(u64) -> (u64, Option<u64>) {
    let (mut random, mut free_at) = (stream(seed, 0, Purpose::Requests), 0);
    move |arrival| {
        let service = -(1.0 - random.random::<f64>()).ln() * SERVICE_US * 1e3;
        free_at = arrival.max(free_at) + service as u64;
        let latency = free_at - arrival;
        (arrival, (Duration::from_nanos(latency) < TIMEOUT).then_some(latency))
    }
}

fn passed(point: &Point, name: &str) -> Option<bool> {
    point.checks.iter().find(|check| check.name == name).unwrap().passed
}

const SECOND: Duration = Duration::from_secs(1);

/// With runs this short, 91 % of the intervals contain the true p99. The limit allows for the error of 30 runs. Intervals
/// that assume independent samples reach about 50 %.
#[test]
fn intervals_cover_the_true_percentiles_of_a_queue() {
    let (runs, utilization) = (30, 0.5);
    let load = (utilization * 1e6 / SERVICE_US, 4 * SECOND);
    let points: Vec<Point> =
        (0..runs).map(|seed| simulate(load, seed, None, queue(seed))).collect();
    for percentile in [50.0, 99.0] {
        let truth = -f64::ln(1.0 - percentile / 100.0) * SERVICE_US / (1.0 - utilization);
        let estimates = || points.iter().map(|point| point.estimate(percentile).unwrap());
        let covers = |it: &&Estimate| (it.low.unwrap().us..=it.high.unwrap().us).contains(&truth);
        let covered = estimates().filter(covers).count();
        assert!(covered >= 24, "p{percentile}: {covered} of {runs}");
        let narrow = estimates().filter(|it| it.relative_error().unwrap() < 0.25).count();
        assert!(narrow >= 27, "p{percentile}: {narrow} of {runs} intervals are narrow");
    }
    let is_alarm = |point: &&Point| point.checks.iter().any(|check| check.passed != Some(true));
    let alarms: Vec<_> = points.iter().filter(is_alarm).map(|point| &point.checks).collect();
    assert!(alarms.len() <= 1, "{alarms:?}");
}

#[test]
fn unanswered_requests_rank_above_all_replies() {
    let mut count = 0;
    let point = simulate((5_000.0, SECOND), 1, "p99:1s".parse().ok(), |at| {
        count += 1;
        (at, (count % 20 != 0).then_some(1_000_000))
    });
    let [p50, p99] = [50.0, 99.0].map(|percentile| point.estimate(percentile).unwrap());
    assert_eq!([p50.value, p99.value].map(|it| it.to_string()), ["1.00 ms", "> 2.00 s"]);
    assert_eq!(p99.interval(), "> 2.00 s");
    assert_eq!(point.slo, Some(Verdict { met: false, significant: true }));
    assert!(point.answered_p99_us.unwrap() < 1_001.0);
}

#[test]
fn overload_and_a_change_of_latency_are_not_stationary() {
    let overload = simulate((12_000.0, SECOND), 1, None, queue(1));
    assert_eq!(passed(&overload, "stationarity"), Some(false));
    let mut queue = queue(2);
    let doubles = simulate((2_000.0, 2 * SECOND), 2, None, |at| {
        (at, queue(at).1.map(|latency| latency * (1 + at / 1_000_000_000)))
    });
    assert_eq!(passed(&doubles, "stationarity"), Some(false));
}

#[test]
fn a_generator_that_sends_in_bursts_fails_two_checks() {
    let every_5_ms = |at: u64| at.next_multiple_of(5_000_000);
    let serve = |at| (every_5_ms(at), Some(every_5_ms(at) - at + 100_000));
    let point = simulate((10_000.0, SECOND), 1, None, serve);
    assert_eq!((passed(&point, "arrivals"), point.is_generator_late()), (Some(false), true));
}

#[test]
fn lateness_is_judged_against_the_latency() {
    let is_late = |latency: u64, slo: Option<&str>| {
        let slo = slo.map(|slo| slo.parse().unwrap());
        simulate((1_000.0, SECOND), 1, slo, |at| (at + 50_000, Some(latency))).is_generator_late()
    };
    assert!(is_late(100_000, None));
    assert!(!is_late(1_000_000, None) && !is_late(100_000, Some("p99:500us")));
}

#[test]
fn unsent_requests_do_not_excuse_a_late_generator() {
    let mut measured = PhaseMeasures::default();
    measured.end(Ending::Answered);
    measured.from_schedule.record(1_000);
    measured.end(Ending::Unknown);
    assert_eq!(lateness_reference_us(&measured, 99.0, TIMEOUT), 2e6);
    measured.end(Ending::Unsent);
    assert_eq!(lateness_reference_us(&measured, 99.0, TIMEOUT), 1.0);
}

#[test]
fn a_small_sample_says_what_it_cannot_show() {
    let point = simulate((20.0, SECOND), 1, None, queue(1));
    assert!(point.estimate(99.9).unwrap().interval().starts_with("at least "));
    assert_eq!((passed(&point, "samples"), passed(&point, "arrivals")), (Some(false), None));
    assert!(point.distribution.last().unwrap().0 < 99.0);
    let empty = simulate((1e-3, SECOND), 1, "p99:1s".parse().ok(), queue(1));
    assert!(empty.estimates.is_empty() && !empty.slo.unwrap().met);
}

#[test]
fn the_unanswered_share_of_throughput_agents_counts_in_percentiles_and_intervals() {
    let phases = Phases::single("run", Duration::from_millis(1));
    let (mut measured, mut batches) = (PhaseMeasures::default(), Batches::new(&phases.list()[0]));
    for scheduled in (0..1_000_000).step_by(500) {
        measured.from_schedule.record(1_000 + scheduled % 7_000);
        batches.answered(scheduled, 1_000 + scheduled % 7_000);
    }
    (measured.counts.answered, measured.counts.unknown) = (95_000, 5_000);
    let (sample, batches): (_, Vec<_>) =
        (Sample::new(&measured, TIMEOUT), batches.list.iter().collect());
    assert!(!sample.percentile(94.0).unwrap().unanswered);
    let p99 = sample.estimate(99.0, &batches).unwrap();
    assert!(p99.value.unanswered && p99.low.unwrap().unanswered, "{p99:?}");
}
