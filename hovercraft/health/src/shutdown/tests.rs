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
