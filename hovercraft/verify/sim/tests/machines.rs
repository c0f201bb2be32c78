//! Timers, streams, session events and service versions under faults (design HC23, HC24).

use hovercraft_sim::machines::run;

#[test]
fn machines_keep_their_rules_and_planted_bugs_are_found() {
    let is_long = std::env::var("HOVERCRAFT_TESTS").is_ok_and(|size| size == "long");
    let seeds = 0..if is_long { 2_000 } else { 40 };
    let runs =
        seeds.clone().map(|seed| run(seed).unwrap_or_else(|found| panic!("seed {seed}: {found}")));
    let totals = runs.fold([0; 10], |sum, it| {
        let counts = [
            it.timers as u64,
            it.closed as u64,
            it.expired as u64,
            it.snapshots,
            it.upgrades_refused,
            it.events,
            it.gaps,
            it.moves,
            it.streams_closed,
            it.cursors_refused,
        ];
        core::array::from_fn(|at| sum[at] + counts[at])
    });
    let (machines, streams) = totals.split_at(5);
    println!("timers, closed and expired sessions, snapshots, refused upgrades: {machines:?}");
    println!("events, gaps, moves, closed streams, refused cursors: {streams:?}");
    assert!(totals.iter().all(|&total| total >= seeds.end / 2), "{totals:?}");

    #[cfg(feature = "planted")]
    for (bug, rules) in [
        (planted::Bug::ReadFiresTimers, &["state machine safety"][..]),
        (planted::Bug::SnapshotWithoutTimers, &["state machine safety", "observer"]),
        (planted::Bug::CancelledTimerFires, &["HC23c"]),
        (planted::Bug::VersionRaisedEarly, &["HC23a"]),
        (planted::Bug::SnapshotWithoutEvents, &["state machine safety", "observer", "exact gaps"]),
        (planted::Bug::EventBeforeCommit, &["committed events"]),
        (planted::Bug::ProgressAheadOfEvents, &["progress"]),
        (planted::Bug::RetentionOutsideLog, &["exact gaps"]),
        (planted::Bug::CursorAcrossRestore, &["cursors"]),
    ] {
        // In some seeds, another rule notices the bug first.
        let mut failures = seeds.clone().filter_map(|seed| run(seed).err());
        let found = bug.during(|| failures.find(|found| rules.contains(&found.rule)));
        println!("{bug:?}: {:?}", found.as_ref().map(|found| found.rule));
        assert!(found.is_some(), "{bug:?} breaks none of {rules:?}");
    }
}
