//! The liveness check and the check of the verdict find the planted bugs of design HC27.
#![cfg(feature = "planted")]

use hovercraft_sim::store::simulation;
use planted::Bug;

#[test]
fn hc27_planted_bugs_are_found() {
    let simulation = simulation();
    // Each search begins at the seed that found the bug last.
    for (bug, from, rule, text) in [
        (Bug::SameReplier, 366, "liveness", "is not served"),
        (Bug::NoRelay, 74, "liveness", "is not served"),
        (Bug::NoHalves, 40, "liveness", "is not served"),
        (Bug::StuckLeaderStays, 555, "liveness", "is not served"),
        (Bug::StallUnnoticed, 19, "verdict", "has lagged"),
        (Bug::EveryVoterCounts, 303, "verdict", "a stop that drain approved"),
        (Bug::IdleIsStall, 0, "verdict", "in a sound cluster"),
    ] {
        let is_found = |&seed: &u64| {
            let found = bug.during(|| simulation.run(seed).found);
            found.is_err_and(|it| it.rule == rule && it.text.contains(text))
        };
        let seed = (from..5_000).find(is_found).unwrap_or_else(|| panic!("{bug:?} is not found"));
        assert_eq!(simulation.run(seed).found, Ok(()), "seed {seed} without {bug:?}");
        println!("{bug:?}: seed {seed}");
    }
}
