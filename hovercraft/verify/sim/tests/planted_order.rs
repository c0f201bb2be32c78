//! The simulator finds each bug that breaks the order of an ordered session (design HC22).
#![cfg(feature = "planted")]

use hovercraft_sim::ordered;
use hovercraft_sim::run::run;
use planted::Bug;

#[test]
fn each_bug_in_the_order_is_found() {
    let bugs =
        [Bug::OutOfOrder, Bug::WritePassesRead, Bug::ReadPassesRead, Bug::OrderNotInSnapshot];
    for bug in bugs {
        let mut seeds = (100..3_100).filter(|&seed| ordered::is_in(seed));
        let found = bug.during(|| seeds.find_map(|seed| Some((seed, run(seed).found.err()?))));
        let (seed, violation) = found.unwrap_or_else(|| panic!("{bug:?} is not found"));
        eprintln!("{bug:?}: seed {seed}, {violation}");
        // A node that was restored without the order may first decide differently from the others.
        let diverges = bug == Bug::OrderNotInSnapshot && violation.rule == "HC7a";
        assert!(violation.rule == "HC22" || diverges, "{bug:?}, seed {seed}: {violation}");
        assert_eq!(run(seed).found, Ok(()), "seed {seed} without {bug:?}");
    }
}
