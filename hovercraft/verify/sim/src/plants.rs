//! Bugs planted one by one: the checks, which do not know which, have to find each.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use planted::Plant;
use serde::{Deserialize, Serialize};

use crate::batch::{Extent, run_all, run_those};
use crate::checks::{Found, Violation};
use crate::coverage::APPLIED_TWICE;
use crate::scenarios;

/// A row keeps so many characters of a violation, which may contain the whole state of a node.
const TEXT_MAX: usize = 300;

/// The seeds by which an earlier run, whose table is in this file, found each bug. What a seed means changes with every new knob: it is
/// a place to look first, and no more.
///
/// # Errors
///
/// When the file is no such table.
pub fn known_seeds(path: &Path) -> anyhow::Result<BTreeMap<String, u64>> {
    #[derive(Deserialize)]
    struct Row {
        bug: String,
        seed: Option<u64>,
    }
    let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
    let rows: Vec<Row> = serde_json::from_str(&text).with_context(|| path.display().to_string())?;
    Ok(rows.into_iter().filter_map(|row| Some((row.bug, row.seed?))).collect())
}

/// What became of a planted bug.
#[derive(Clone, Debug, Serialize)]
pub struct Planted {
    /// Its name.
    pub bug: &'static str,
    /// The sentences that it breaks.
    pub sentence: &'static str,
    /// What the code does wrong.
    pub what: &'static str,
    /// Whether a check found it.
    pub found: bool,
    /// For what only saves work: how often the rule behind it decided.
    pub covered: Option<u64>,
    /// The first seed by which it was found. `None` for a scripted scenario.
    pub seed: Option<u64>,
    /// Seeds run until then.
    pub seeds: u64,
    /// The rule that the check named.
    pub by: Option<&'static str>,
    /// What it said.
    pub text: Option<String>,
    /// Wall time.
    #[serde(skip)]
    pub took: Duration,
}

/// Seeds that have to pass with a plant that does no harm.
const HARMLESS_SEEDS: u64 = 150;

impl Planted {
    fn new(plant: Plant, violation: Option<&Violation>, duplicates: u64, began: Instant) -> Self {
        Self {
            bug: plant.name(),
            sentence: plant.rules(),
            what: plant.what(),
            found: violation.is_some(),
            covered: plant.is_harmless().then_some(duplicates),
            seed: None,
            seeds: 0,
            by: violation.map(|violation| violation.rule),
            text: violation.map(|violation| summary(&violation.text)),
            took: began.elapsed(),
        }
    }

    /// Found; or, where nothing may be found, nothing was, and the rule behind it had something to decide.
    #[must_use]
    pub fn is_right(&self) -> bool {
        self.covered.map_or(self.found, |times| !self.found && times > 0)
    }
}

/// The start of a violation's first line. It omits the source position of a panic, which any edit would outdate.
fn summary(text: &str) -> String {
    let panic = text.strip_prefix("panicked at ").and_then(|rest| rest.split_once(": "));
    let message = panic.map_or(text, |(_position, message)| message);
    message.chars().take_while(|&it| it != '\n').take(TEXT_MAX).collect()
}

/// Plants one bug and looks for it: by the seed `known` to have shown it, then from `from` on, for at most `seeds_max` seeds.
///
/// One at a time in a process: the bug is everywhere.
#[must_use]
pub fn look_for(
    plant: Plant,
    known: Option<u64>,
    from: u64,
    seeds_max: u64,
    threads: usize,
) -> Planted {
    set(Some(plant));
    let began = Instant::now();
    let seeds = if plant.is_harmless() { seeds_max.min(HARMLESS_SEEDS) } else { seeds_max };
    let extent = Extent { from, seeds, threads, failures_max: 1, time_max: None };
    let known = known.map(|from| run_all(&Extent { from, seeds: 1, ..extent }, |_| {}));
    let totals = match known.filter(|totals| !totals.failures.is_empty()) {
        Some(totals) => totals,
        None if plant.rules().starts_with("HC17") => {
            run_those(&extent, crate::kernel::is_in, |_| {})
        }
        None => run_all(&extent, |_| {}),
    };
    set(None);
    let first = totals.failures.first();
    let violation = first.and_then(|(_, outcome)| outcome.found.as_ref().err());
    let planted = Planted::new(plant, violation, totals.coverage.of(APPLIED_TWICE), began);
    Planted { seed: first.map(|(seed, _)| *seed), seeds: totals.seeds, ..planted }
}

/// Runs this bug's scripted scenario, if it has one. Returns the results with the bug and without it. The bug counts as
/// found only by the rule that the scenario names. `seed` varies the timing.
///
/// The bug affects the whole process.
#[must_use]
pub fn run_scenario(plant: Plant, seed: u64) -> Option<(Planted, Found)> {
    let (scenario, rule) = scenarios::of(plant)?;
    let began = Instant::now();
    let without_bug = scenario.run(seed).found;
    set(Some(plant));
    let outcome = scenario.run(seed);
    set(None);
    let duplicates = outcome.coverage.of(APPLIED_TWICE);
    let mut planted = Planted::new(plant, outcome.found.as_ref().err(), duplicates, began);
    planted.found &= plant.is_harmless() || planted.by == Some(rule);
    Some((planted, without_bug))
}

#[cfg(feature = "planted")]
fn set(plant: Option<Plant>) {
    planted::plant(plant);
}

/// Without the feature nothing can be planted, and nothing is found.
#[cfg(not(feature = "planted"))]
fn set(_: Option<Plant>) {}

#[cfg(test)]
mod tests {
    use super::summary;

    #[test]
    fn a_summary_has_one_line_and_no_source_position() {
        assert_eq!(summary("panicked at src/log.rs:85:9: HC1a: no body"), "HC1a: no body");
        assert_eq!(summary("HC1c: n1 says more:\nits state"), "HC1c: n1 says more:");
    }
}
