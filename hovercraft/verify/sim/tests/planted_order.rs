//! The simulator finds each bug that breaks the order of an ordered session (design HC22).
//!
//! A planted bug affects the whole process, so this is a program of its own with a single test.
#![cfg(feature = "planted")]

use hovercraft_sim::batch::{Extent, run_those};
use hovercraft_sim::ordered;
use planted::Bug;

#[test]
fn each_bug_in_the_order_is_found() {
    let bugs =
        [Bug::OutOfOrder, Bug::WritePassesRead, Bug::ReadPassesRead, Bug::OrderNotInSnapshot];
    for bug in bugs {
        bug.plant();
        let extent =
            Extent { from: 100, seeds: 3_000, threads: 1, failures_max: 1, time_max: None };
        let totals = run_those(&extent, ordered::is_in, |_| {});
        let (seed, outcome) = totals.failures.first().unwrap_or_else(|| panic!("{bug:?}"));
        let violation = outcome.found.as_ref().expect_err("a failure");
        eprintln!("{bug:?}: seed {seed}, {violation}");
        // A node that was restored without the order may first decide differently from the others.
        let diverges = bug == Bug::OrderNotInSnapshot && violation.rule == "HC7a";
        assert!(violation.rule == "HC22" || diverges, "{bug:?}, seed {seed}: {violation}");
        planted::plant(None);
        assert_eq!(hovercraft_sim::run::run(*seed).found, Ok(()), "seed {seed} without {bug:?}");
    }
}
