use core::convert::Infallible;

use super::*;
use crate::point::tests::{SERVICE_US, queue, simulate};

const SECOND: Duration = Duration::from_secs(1);

fn goal(slo: &str) -> Goal {
    let (duration, duration_max) = (SECOND, 8 * SECOND);
    Goal { slo: slo.parse().ok(), precision: None, discards_late: true, duration, duration_max }
}

/// Steps against an M/M/1 queue. `lateness` gives the generator's delay in nanoseconds, by step number and rate.
fn steps(
    goal: Goal,
    lateness: impl Fn(u64, f64) -> u64,
) -> Steps<impl FnMut(Option<f64>, Duration) -> Result<Option<Point>, Infallible>> {
    let mut seed = 0;
    Steps::new(goal, move |rate: Option<f64>, duration| {
        seed += 1;
        let (rate, mut queue) = (rate.unwrap(), queue(seed));
        let late = lateness(seed, rate);
        let serve = |at| (at + late, queue(at + late).1.map(|latency| latency + late));
        Ok(Some(simulate((rate, duration), seed, goal.slo, serve)))
    })
}

fn kinds(points: &[Point]) -> Vec<Kind> {
    points.iter().map(|point| point.kind).collect()
}

#[test]
fn a_search_finds_the_rate_that_theory_predicts() {
    let mut steps = steps(goal("p99:1ms"), |_, _| 0);
    steps.search(0.05).unwrap();
    let truth = (1.0 - f64::ln(100.0) * SERVICE_US / 1_000.0) * 1e6 / SERVICE_US;
    let bracket = Bracket::of(&steps.points);
    let (low, high) = (bracket.highest_met_rps.unwrap(), bracket.lowest_violated_rps.unwrap());
    assert!(low < high && high <= low * 1.05, "{bracket:?}");
    assert!(low <= truth * 1.04 && high >= truth * 0.96, "{bracket:?}, theory {truth}");
    assert!(kinds(&steps.points).contains(&Kind::Superseded), "steps near the limit run longer");
}

#[test]
fn a_search_gives_up_on_an_impossible_slo() {
    let mut steps = steps(goal("p50:1us"), |_, _| 0);
    steps.search(0.05).unwrap();
    let expected = Bracket { lowest_violated_rps: Some(63.0), ..Bracket::default() };
    assert_eq!(Bracket::of(&steps.points), expected);
}

#[test]
fn a_late_generator_is_not_blamed_on_the_service() {
    let mut steps = steps(goal("p99:1ms"), |_, rate| if rate > 2_000.0 { 2_000_000 } else { 0 });
    steps.search(0.1).unwrap();
    let bracket = Bracket::of(&steps.points);
    assert_eq!((bracket.highest_met_rps, bracket.lowest_violated_rps), (Some(2_000.0), None));
    assert!(bracket.generator_limit_rps.unwrap() <= 2_200.0, "{bracket:?}");
}

#[test]
fn a_step_that_was_late_once_is_repeated() {
    let mut steps = steps(goal("p99:10ms"), |step, _| if step == 2 { 50_000_000 } else { 0 });
    steps.sweep(&"1k:3k:1k".parse().unwrap()).unwrap();
    assert_eq!(kinds(&steps.points), [Kind::Step, Kind::Late, Kind::Step, Kind::Step]);
    let expected = Bracket { highest_met_rps: Some(3_000.0), ..Bracket::default() };
    assert_eq!(Bracket::of(&steps.points), expected);
}

#[test]
fn a_step_that_meets_the_slo_despite_lateness_counts() {
    let mut steps = steps(goal("p99:10ms"), |_, _| 5_000_000);
    assert!(steps.settle(Some(2_000.0)).unwrap());
    assert!(steps.points[0].is_generator_late());
    assert_eq!(kinds(&steps.points), [Kind::Step]);
}

#[test]
fn a_violation_at_a_low_rate_does_not_hide_a_higher_rate_that_passes() {
    let point =
        |rate, latency| simulate((rate, SECOND), 1, goal("p99:1ms").slo, |at| (at, Some(latency)));
    let points = [point(500.0, 2_000_000), point(1_000.0, 500_000), point(1_500.0, 2_000_000)];
    let bracket = Bracket::of(&points);
    assert_eq!((bracket.highest_met_rps, bracket.lowest_violated_rps), (Some(1e3), Some(1.5e3)));
}

#[test]
fn precision_doubles_the_duration_up_to_the_limit() {
    let durations = |precision, rate| {
        let goal = Goal { precision: Some(precision), duration: SECOND / 2, ..goal("") };
        let mut steps = steps(goal, |_, _| 0);
        assert!(steps.settle(Some(rate)).unwrap());
        let durations: Vec<f64> = steps.points.iter().map(|point| point.seconds).collect();
        (durations, goal.is_precise(steps.points.last().unwrap()))
    };
    let (needed, is_precise) = durations(0.1, 3_000.0);
    assert!(is_precise && (2..=5).contains(&needed.len()), "{needed:?}");
    assert_eq!(durations(0.001, 1_000.0), (vec![0.5, 1.0, 2.0, 4.0, 8.0], false));
    assert_eq!(durations(0.1, 100_000.0), (vec![0.5], false), "overload");
}

#[test]
fn an_interruption_ends_a_search() {
    let mut calls = 0;
    let mut steps = Steps::new(goal("p99:1ms"), |_, _| {
        calls += 1;
        Ok::<_, Infallible>(None)
    });
    steps.search(0.05).unwrap();
    assert_eq!((steps.points.len(), calls), (0, 1));
}

#[test]
fn sweeps_include_their_end_and_name_mistakes() {
    assert_eq!("10k:30k:10k".parse(), Ok(Sweep(vec![1e4, 2e4, 3e4])));
    assert_eq!("0.1:0.3:0.1".parse::<Sweep>().unwrap().0.len(), 3);
    assert_eq!("1M:1.7M:500k".parse(), Ok(Sweep(vec![1e6, 1.5e6])));
    for (text, advice) in [
        ("1:2", "FROM:TO:STEP"),
        ("2:1:1", "not be above"),
        ("0:10:1", "above 0"),
        ("1:10:NaN", "above 0"),
        ("1:1M:1", "raise STEP"),
        ("1:x:1", "100k"),
    ] {
        let error = text.parse::<Sweep>().unwrap_err();
        assert!(error.contains(advice), "{text}: {error}");
    }
}
