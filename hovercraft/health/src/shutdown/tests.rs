//! The cases that need a replica which does not respond. The simulator's tests have the others.

use super::Action::{Check, Leave, Report, Stop, Transfer};
use super::*;

const LATER: Action = Check { after: CHECK_EVERY };
const UNRECORDED: Action = Stop { record_until: None };

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

#[test]
fn e2_a_silent_replica_gives_no_permission() {
    let mut shutdown = Shutdown::new(seconds(10), seconds(8));
    assert_eq!(shutdown.on_facts(seconds(10), None), [Leave, Check { after: Duration::ZERO }]);
    assert_eq!(shutdown.on_facts(seconds(11), None), [Report(Event::Waiting), LATER]);
    assert_eq!(shutdown.on_facts(seconds(17), None), [LATER]);
    let expired = Report(Event::Expired { missing: None });
    assert_eq!(shutdown.on_facts(seconds(18), None), [expired, UNRECORDED]);
}

#[test]
fn a_lost_request_is_repeated_and_the_rest_of_the_wait_is_left_for_the_checksum() {
    let (mut shutdown, mut facts) = (Shutdown::new(seconds(10), seconds(8)), Facts::default());
    shutdown.on_facts(seconds(10), None);
    assert!(shutdown.on_facts(seconds(11), Some(&facts)).contains(&Leave));
    facts.leaving = Leaving::Granted;
    assert_eq!(
        shutdown.on_facts(seconds(12), Some(&facts)),
        [Report(Event::Granted { took: seconds(2) }), Stop { record_until: Some(seconds(18)) }]
    );
}

#[test]
fn e3_a_transfer_needs_a_successor_and_silence_does_not_complete_it() {
    let mut shutdown = Shutdown::new(Duration::ZERO, Duration::ZERO);
    let progress = ProgressReport { node: 1, counted: Some(vec![1]), ..ProgressReport::default() };
    let mut facts = Facts { leads: true, progress, ..Facts::default() };
    let first = shutdown.on_facts(Duration::ZERO, Some(&facts));
    assert_eq!(first, [Report(Event::Transferring), LATER]);
    facts.progress.counted = Some(vec![1, 2]);
    assert_eq!(shutdown.on_facts(CHECK_EVERY, Some(&facts)), [Transfer, LATER]);
    assert_eq!(shutdown.on_facts(CHECK_EVERY, Some(&facts)), [LATER]);
    assert_eq!(shutdown.on_facts(2 * CHECK_EVERY, Some(&facts)), [Transfer, LATER]);
    assert_eq!(shutdown.on_facts(TRANSFER_MAX, None), [LATER]);
    assert_eq!(shutdown.on_facts(seconds(2), None), [Report(Event::TransferTimedOut), UNRECORDED]);
}

/// The facts of a durable node that may stop.
fn granted(replay_s: u64, snapshot_s: u64) -> Facts {
    let (time, snapshot_took) = (seconds(replay_s), seconds(snapshot_s));
    let facts = Facts { leaving: Leaving::Granted, ..Facts::default() };
    facts.with_replay(Replay { time, snapshot_took, ..Replay::default() })
}

/// A shutdown that gets these facts at second 1, and its actions after the permission.
fn after_permission(facts: &Facts) -> (Shutdown, Vec<Action>) {
    let mut shutdown = Shutdown::new(Duration::ZERO, seconds(8));
    shutdown.on_facts(Duration::ZERO, None);
    let actions = shutdown.on_facts(seconds(1), Some(facts)).split_off(1);
    (shutdown, actions)
}

const RECORDED: Action = recorded_after(0);

/// The stop after a wait of this many seconds for a snapshot.
const fn recorded_after(saving_s: u64) -> Action {
    Stop { record_until: Some(Duration::from_secs(8 + saving_s)) }
}

#[test]
fn a_snapshot_delays_the_stop_only_if_it_is_cheaper_than_the_replay() {
    assert_eq!(after_permission(&granted(1, 0)).1, [RECORDED]);
    assert_eq!(after_permission(&granted(7, 7)).1, [RECORDED]);
    let (mut shutdown, actions) = after_permission(&granted(60, 7));
    let (replay, within) = (seconds(60), seconds(60));
    assert_eq!(actions, [Report(Event::Saving { replay }), Action::Snapshot { within }, LATER]);
    assert_eq!(shutdown.on_facts(seconds(5), Some(&granted(62, 7))), [LATER]);
    let saved = Report(Event::Saved { took: seconds(8) });
    assert_eq!(shutdown.on_facts(seconds(9), Some(&granted(4, 8))), [saved, recorded_after(8)]);
    let mut hurried = Shutdown::new(Duration::ZERO, Duration::ZERO);
    assert_eq!(hurried.on_facts(Duration::ZERO, Some(&granted(60, 7))), [UNRECORDED]);
}

#[test]
fn e2_a_snapshot_that_fails_hangs_or_waits_for_a_slow_entry_is_abandoned() {
    let end = |change: fn(&mut Replay, u64)| {
        let mut shutdown = after_permission(&granted(60, 7)).0;
        (2..99).find(|&second| {
            let mut facts = granted(60, 7);
            change(&mut facts.replay, second);
            let actions = shutdown.on_facts(seconds(second), Some(&facts));
            matches!(&actions[..], [Report(Event::NotSaved { .. }), stop] if *stop == recorded_after(second - 1))
        })
    };
    assert_eq!(end(|replay, _| replay.snapshot_fails = true), Some(2));
    assert_eq!(end(|replay, _| replay.is_disputed = true), Some(2));
    assert_eq!(end(|replay, _| replay.held_entry = Some(9)), Some(3));
    assert_eq!(end(|replay, second| replay.held_entry = Some(second)), Some(61));
    let mut silent = after_permission(&granted(60, 7)).0;
    assert_eq!(silent.on_facts(seconds(60), None), [LATER]);
    assert_eq!(silent.on_facts(seconds(61), None).last(), Some(&recorded_after(60)));
    let mut interrupted = after_permission(&granted(60, 7)).0;
    assert_eq!(interrupted.on_second_request(), [Report(Event::Interrupted), UNRECORDED]);
}

#[test]
fn a_stop_writes_no_snapshot_of_a_disputed_state() {
    let mut facts = granted(60, 7);
    facts.replay.is_disputed = true;
    let skipped = Report(Event::NotSaved { replay: seconds(60), why: DISPUTED });
    assert_eq!(after_permission(&facts).1, [skipped, RECORDED]);
}
