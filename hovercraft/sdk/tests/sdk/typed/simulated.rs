//! The real client, and the search for faults, in virtual time.

use std::time::Duration;

use hovercraft_sdk::client::{CallError, Start};
use hovercraft_sdk::testing::{FaultSearch, Random, TestCluster};
use hovercraft_sdk::typed::*;

use super::ledger::*;

const HOLD: Hold = Hold { from: 1, to: 2, amount: 10 };
const HOUR: Duration = Duration::from_secs(3_600);

/// Returns the IDs of the holds, and the time at the end.
fn pay_through_faults(seed: u64) -> (Vec<u64>, Duration) {
    let cluster =
        TestCluster::simulated(Runtime::<Ledger>::default).version(1).lossy().seed(seed).start();
    let mut ledger = LedgerClient::new(cluster.connect());
    ledger.deposit(1, 1_000).wait().unwrap();
    ledger.deposit(2, 0).wait().unwrap();
    ledger.hold(HOLD, HOUR).wait().unwrap();
    let mut ids = Vec::new();
    for round in 0..30 {
        let id = ledger.hold(HOLD, HOUR).wait().unwrap();
        match round {
            5 => cluster.restart(cluster.leader()),
            10 => cluster.partition(&[cluster.leader()]).unwrap(),
            15 => cluster.heal().unwrap(),
            20 => {
                assert_eq!(ledger.freeze(2).wait(), Err(Error::Rejected(Rejection::UnknownMethod)))
            }
            25 => cluster.upgrade(2),
            _ => {}
        }
        assert_eq!(ledger.capture(id).wait(), Ok(()), "seed {seed}");
        ids.push(id);
    }
    assert_eq!(ledger.balance(2).wait(), Ok(Some(300)), "seed {seed}");
    assert_eq!(ledger.freeze(1).wait(), Ok(1));
    cluster.assert_equal_states();
    (ids, ledger.now())
}

#[test]
fn requests_depend_on_replies_through_faults_and_an_upgrade() {
    let runs = Vec::from_iter((0..5).map(pay_through_faults));
    assert_eq!(pay_through_faults(0), runs[0], "a seed repeats its run");
    assert_ne!(runs[0], runs[1]);
}

#[test]
fn a_timeout_counts_in_virtual_time() {
    let cluster = TestCluster::simulated(Runtime::<Ledger>::default).start();
    let mut ledger = LedgerClient::new(cluster.connect());
    cluster.followers().into_iter().for_each(|node| cluster.kill(node));
    for timeout in [Duration::from_millis(30), Duration::from_secs(8)] {
        let began = ledger.now();
        let error = ledger.deposit(1, 1).timeout(timeout).wait().unwrap_err();
        assert_eq!(error, Error::Call(CallError::Unknown));
        assert!(ledger.now().abs_diff(began + timeout) < Duration::from_millis(1));
    }
}

#[test]
fn a_failed_capture_keeps_its_hold_until_that_expires() {
    let cluster = TestCluster::simulated(Runtime::<Ledger>::default).start();
    let mut ledger = LedgerClient::new(cluster.connect());
    ledger.deposit(1, 10).wait().unwrap();
    let id = ledger.hold(HOLD, Duration::from_secs(2)).indexed().wait().unwrap();
    assert_eq!(id.value, id.index);
    assert_eq!(ledger.capture(id.value).wait(), Err(Error::Service(Refusal::NoAccount)));
    let subscription = Subscription::<Ledger>::new().start(Start::AfterIndex(id.index));
    let event = cluster.listen(subscription.into()).unwrap().wait().unwrap();
    assert_eq!(Event::<Posting>::decode(event).unwrap().value, Posting::Expired(HOLD));
    assert_eq!(ledger.balance(1).wait(), Ok(Some(10)));
}

#[test]
fn the_ledger_passes_a_search_for_faults() {
    let request = |random: &mut Random| {
        let (from, to) = (random.one_of(&[1, 2, 3]), random.one_of(&[1, 2, 3]));
        let ttl = Duration::from_millis(random.below(500));
        match random.below(8) {
            0 => LedgerRequest::balance(from).into(),
            1 => LedgerRequest::freeze(from).into(),
            2 | 3 => LedgerRequest::deposit(from, 100).into(),
            4 => LedgerRequest::capture(random.below(60)).into(),
            _ => LedgerRequest::hold(Hold { from, to, amount: 30 }, ttl).into(),
        }
    };
    let search = FaultSearch::new(Runtime::<Ledger>::default, request);
    search.invariant(|ledger| ledger.machine().total() % 100 == 0).run(0..12).unwrap();
}

#[derive(Clone, Default, State)]
struct Divider;

#[service(name = "divider")]
impl Divider {
    pub fn invert(&mut self, number: u64) -> u64 {
        100 / number
    }
}

#[test]
fn a_search_fails_on_a_panic_that_the_service_survives() {
    let request = |random: &mut Random| DividerRequest::invert(random.below(3)).into();
    let search = FaultSearch::new(Runtime::<Divider>::default, request);
    let failure = search.run(0..1).unwrap_err().to_string();
    assert!(failure.contains("divide by zero"), "{failure}");
    search.allow_refusals().run(0..1).unwrap();
}
