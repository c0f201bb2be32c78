//! Deliberately faulty services: the cluster reports them, and keeps the last correct state (design HC18, HC26).

use core::ops::Range;

use hovercraft_sim::coverage::Coverage;
use hovercraft_sim_core::services::faulty::{
    Callback, DESTROYED, Defect, Rule, UNREPORTED, run, run_scenario,
};

/// A long run has a hundred times as many. `HOVERCRAFT_SEEDS=FROM..TO` selects others.
fn seeds(count: u64) -> Range<u64> {
    if let Ok(range) = std::env::var("HOVERCRAFT_SEEDS") {
        let (from, to) = range.split_once("..").expect("HOVERCRAFT_SEEDS must be FROM..TO");
        return from.parse().unwrap()..to.parse().unwrap();
    }
    let is_long = std::env::var("HOVERCRAFT_TESTS").is_ok_and(|size| size == "long");
    0..if is_long { 100 * count } else { count }
}

fn passes(defect: Defect, seeds: Range<u64>) -> Coverage {
    let mut coverage = Coverage::default();
    for seed in seeds {
        let outcome = run(defect, seed);
        let story = outcome.story.join("\n");
        assert!(
            outcome.found.is_ok(),
            "replay with HOVERCRAFT_SEEDS={seed}..{}\n{story}",
            seed + 1
        );
        coverage.merge(&outcome.coverage);
    }
    coverage
}

fn are_reported(defects: impl IntoIterator<Item = Defect>, count: u64) {
    for defect in defects {
        let coverage = passes(defect, seeds(count));
        let [transfers, compactions] =
            ["snapshots_installed", "disk_snapshots"].map(|it| coverage.of(it));
        let states = Vec::from_iter(coverage.declared().filter(|it| it.1 > 0));
        println!("{defect:?}: {transfers} installs, {compactions} checkpoints, {states:?}");
        let is_reported = coverage.of("defects_reported") > 0;
        assert!(is_reported || seeds(count).start > 0, "{defect:?} never took effect");
    }
}

#[test]
fn a_sound_service_is_not_reported() {
    passes(Defect::Sound, seeds(2));
}

#[test]
fn different_states_are_reported_and_the_correct_one_is_kept() {
    are_reported([Defect::Skews, Defect::Swaps, Defect::Incomplete], 6);
}

#[test]
fn an_unreadable_snapshot_is_reported_and_replaces_no_log() {
    are_reported([Defect::Unreadable], 4);
}

#[test]
fn a_restore_that_loses_data_is_reported() {
    are_reported([Defect::Lossy], 2);
}

#[test]
fn a_panic_in_each_callback_is_reported_and_loses_no_state() {
    are_reported(Callback::ALL.iter().copied().map(Defect::Panics), 2);
}

#[test]
fn a_check_fails_without_each_rule() {
    let rules = [
        (Rule::Comparisons, UNREPORTED),
        (Rule::OrderMatters, UNREPORTED),
        (Rule::Trials, DESTROYED),
        (Rule::FailureSticks, DESTROYED),
        (Rule::RoundTrip, UNREPORTED),
        (Rule::CopiesAbstain, DESTROYED),
        (Rule::DurableMark, DESTROYED),
        (Rule::ExactConfirmation, DESTROYED),
        (Rule::RepairsAreCopies, DESTROYED),
        (Rule::RestoredAbstain, DESTROYED),
        (Rule::KeepDisputed, DESTROYED),
        (Rule::KeepReordered, DESTROYED),
    ];
    let unexpected = Vec::from_iter(rules.into_iter().filter_map(|(rule, check)| {
        let [with, without] = [true, false].map(|is_on| run_scenario(rule, is_on).found);
        let is_needed = with.is_ok() && without.as_ref().is_err_and(|it| it.rule == check);
        (!is_needed).then(|| format!("{rule:?}: {with:?} with it, and {without:?} without it"))
    }));
    assert!(unexpected.is_empty(), "{}", unexpected.join("\n"));
}
