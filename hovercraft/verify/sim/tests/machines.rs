//! Timers, session events and service versions under faults (design HC23).
//!
//! A planted bug affects the whole process, so this is a program of its own with a single test.

use hovercraft_sim::machines::run;

#[test]
fn machines_keep_their_rules_and_planted_bugs_are_found() {
    let is_long = std::env::var("HOVERCRAFT_TESTS").is_ok_and(|size| size == "long");
    let seeds = 0..if is_long { 2_000 } else { 60 };
    let runs =
        seeds.clone().map(|seed| run(seed).unwrap_or_else(|found| panic!("seed {seed}: {found}")));
    let totals = runs.fold([0; 5], |sum, it| {
        let counts = [
            it.timers as u64,
            it.closed as u64,
            it.expired as u64,
            it.snapshots,
            it.upgrades_refused,
        ];
        core::array::from_fn(|at| sum[at] + counts[at])
    });
    println!("timers, closed and expired sessions, snapshots, refused upgrades: {totals:?}");
    assert!(totals.iter().all(|&total| total >= seeds.end / 2), "{totals:?}");

    #[cfg(feature = "planted")]
    for (bug, rules) in [
        (planted::Bug::ReadFiresTimers, &["state machine safety"][..]),
        (planted::Bug::SnapshotWithoutTimers, &["state machine safety", "HC23c"]),
        (planted::Bug::CancelledTimerFires, &["HC23c"]),
        (planted::Bug::VersionRaisedEarly, &["HC23a"]),
    ] {
        bug.plant();
        let found = seeds.clone().find_map(|seed| run(seed).err());
        assert!(
            found.as_ref().is_some_and(|found| rules.contains(&found.rule)),
            "{bug:?}: {found:?}"
        );
    }
}
