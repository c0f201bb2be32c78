//! The simulated back end and the search, with a machine that has one defect at a time.

use core::cell::Cell;
use core::sync::atomic::{AtomicU64, Ordering};

use hovercraft_machine::{Env, Machine, Runtime, StreamOptions};
use r2p2::service::{
    self, ChangesState, Outcome, RestoreError, Snapshot, SnapshotBytes, SnapshotReader,
};

use super::*;

mod upgrades;

const STREAM: u64 = 7;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Defect {
    None,
    UsesGlobalState,
    EmitsGlobalState,
    ForgetsInRestore,
    ReadCounts,
    Panics,
    ReadPanics,
    TimerLoops,
}

/// Adds the lengths of the writes, and emits each sum. The sum halves a second after the last write.
struct Sum(Cell<u64>, Defect);

fn sum(defect: Defect) -> impl Fn() -> Runtime<Sum> + Send + Sync {
    move || Runtime::new(Sum(Cell::new(0), defect))
}

impl Machine for Sum {
    type Settings = ();

    fn execute(
        &mut self,
        env: &mut Env,
        request: &[u8],
        reply: &mut service::Reply<'_>,
    ) -> Outcome {
        static CALLS: AtomicU64 = AtomicU64::new(0);
        let extra = if self.1 == Defect::UsesGlobalState {
            CALLS.fetch_add(1, Ordering::Relaxed)
        } else {
            0
        };
        self.0.set(self.0.get() + request.len() as u64 + extra);
        assert!(self.1 != Defect::Panics || self.0.get() < 9, "the sum is too high");
        let delay = if self.1 == Defect::TimerLoops { 1 } else { 1_000_000 };
        env.set_timer(1, env.log_time_us() + delay).unwrap();
        let event = match self.1 {
            Defect::EmitsGlobalState => CALLS.fetch_add(1, Ordering::Relaxed),
            _ => self.0.get(),
        };
        env.emit(STREAM, b"", event.to_string().as_bytes()).unwrap();
        reply.write(self.0.get().to_string().as_bytes());
        if request.is_empty() { Outcome::Failed } else { Outcome::Done }
    }

    fn query(
        &self,
        _: &Env,
        _: &[u8],
        reply: &mut service::Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        assert_ne!(self.1, Defect::ReadPanics);
        reply.write(self.0.get().to_string().as_bytes());
        self.0.set(self.0.get() + u64::from(self.1 == Defect::ReadCounts));
        Ok(Outcome::Done)
    }

    fn on_timer(&mut self, env: &mut Env, _: u64) {
        if self.1 == Defect::TimerLoops {
            env.set_timer(1, 1).unwrap();
        }
        self.0.set(self.0.get() / 2);
    }

    fn on_configure(&mut self, env: &mut Env, _: u16) {
        env.open_stream(STREAM, StreamOptions::newest(400)).unwrap();
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new(self.0.get().to_be_bytes().to_vec()))
    }

    fn restore(&mut self, _: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let sum = u64::from_be_bytes(SnapshotReader::new(snapshot).array()?);
        self.0.set(if self.1 == Defect::ForgetsInRestore { 0 } else { sum });
        Ok(())
    }
}

fn search(defect: Defect) -> FaultSearch<Runtime<Sum>> {
    FaultSearch::new(sum(defect), |random| match random.below(4) {
        0 => Request::read(""),
        len => Request::write((0..len).map(|_| b'x').collect::<Vec<_>>()),
    })
}

#[test]
fn a_correct_machine_passes() {
    let is_long = std::env::var("HOVERCRAFT_TESTS").is_ok_and(|size| size == "long");
    let search = search(Defect::None).invariant(|it| it.machine().0.get() < 100_000);
    search.run(0..if is_long { 1_000 } else { 20 }).unwrap();
}

#[test]
fn each_defect_is_found_and_can_be_replayed() {
    for (search, text) in [
        (search(Defect::UsesGlobalState), "is not deterministic"),
        (search(Defect::ForgetsInRestore), "snapshot omits state"),
        (search(Defect::ReadCounts), "a read changes its state"),
        (search(Defect::Panics), "the sum is too high"),
        (search(Defect::ReadPanics), "is refused"),
        (search(Defect::TimerLoops), "a timer is still due"),
        (
            search(Defect::None).invariant(|it| it.machine().0.get() < 9),
            "invariant: number 1 does not hold",
        ),
    ] {
        let failure = search.run(0..20).unwrap_err();
        let (seed, shown) = (failure.seed(), failure.to_string());
        assert!(
            shown.contains(text) && shown.contains(&format!("`run({seed}..{})`", seed + 1)),
            "{shown}"
        );
        assert!(search.run(seed..seed + 1).is_err(), "{shown}");
        assert_eq!(shown.matches(text).count(), 1, "{shown}");
    }
}

#[test]
fn a_wrong_event_is_reported_with_the_expected_one() {
    let report =
        |seed| search(Defect::EmitsGlobalState).run(seed..seed + 1).unwrap_err().to_string();
    let found = (0..20).map(report).find(|it| it.contains("committed events"));
    assert!(found.unwrap().contains("Expected Emitted { index: "));
}

#[test]
fn a_report_has_only_the_last_events() {
    let story = Vec::from_iter((1..=100).map(|number| format!("event {number}")));
    let report = search::report(7, "a rule", &story);
    assert!(
        report.starts_with("seed 7 fails. a rule\n  (88 earlier events)\nevent 89\n"),
        "{report}"
    );
    assert!(report.ends_with("event 100\nTo replay it, call `run(7..8)`."), "{report}");
}

#[test]
fn a_search_without_successful_requests_fails_unless_refusals_are_allowed() {
    let failing = FaultSearch::new(sum(Defect::None), |_| Request::write(""));
    assert!(failing.run(0..1).unwrap_err().to_string().contains("has tested nothing"));
    failing.allow_refusals().run(0..1).unwrap();
    search(Defect::ReadPanics).allow_refusals().run(0..2).unwrap();
}

#[test]
fn a_search_whose_requests_are_all_too_long_names_that_cause() {
    let search = FaultSearch::new(sum(Defect::None), |_| Request::write(vec![0; 300_000]));
    let report = search.run(0..1).unwrap_err().to_string();
    assert!(report.contains("neither refused nor too long"), "{report}");
}

#[test]
fn a_search_ends_at_the_highest_seed() {
    search(Defect::None).run(u64::MAX - 1..u64::MAX).unwrap();
}

#[test]
#[should_panic(expected = "there is no node 0. The IDs are 1 to 3")]
fn an_unknown_node_is_named() {
    TestCluster::simulated(sum(Defect::None)).start().kill(0);
}

#[test]
#[should_panic(expected = "all nodes have lost their memory")]
fn the_loss_of_all_state_is_named() {
    let cluster = TestCluster::simulated(sum(Defect::None)).in_memory().start();
    (1..=3).for_each(|node| cluster.restart(node));
}

#[test]
fn a_refusal_has_its_cause() {
    let cluster = TestCluster::simulated(sum(Defect::ReadPanics)).nodes(1).start();
    let error = cluster.read("").unwrap_err().to_string();
    assert!(error.contains("the service failed"), "{error}");
}

#[test]
#[should_panic(expected = "the service rejects its settings: this service has no settings")]
fn wrong_settings_are_named() {
    search(Defect::None).settings("x").run(0..1).unwrap();
}

#[test]
fn writes_timers_and_a_listener_outlive_each_fault() {
    let cluster = TestCluster::simulated(sum(Defect::None)).start();
    let mut events = cluster.listen(Listen::stream(STREAM)).unwrap();
    let mut add = || {
        let reply = cluster.write("xx").unwrap();
        let event = events.wait().unwrap();
        assert_eq!((event.index, &event.body), (reply.index, &reply.body));
        String::from_utf8(reply.body).unwrap()
    };
    assert_eq!(add(), "2");

    let first = cluster.leader();
    cluster.kill(first);
    assert_eq!(add(), "4");
    cluster.start(first);

    let second = cluster.leader();
    cluster.pause(second);
    assert_eq!((cluster.status(second), add()), (None, "6".to_owned()));
    cluster.resume(second);

    let third = cluster.leader();
    cluster.partition(&[third]).unwrap();
    assert_eq!(add(), "8");
    assert!(
        cluster.status(third).unwrap().applied < cluster.status(third % 3 + 1).unwrap().applied
    );
    cluster.heal().unwrap();

    cluster.cut_power(&[1, 2, 3]).unwrap();
    assert!(matches!(cluster.write("x"), Err(Error::Unknown(_))));
    (1..=3).for_each(|node| cluster.start(node));
    cluster.advance(Duration::from_secs(3));
    assert_eq!(cluster.read("").unwrap().body, b"4");
    assert!(cluster.write("").unwrap().is_failed);
    cluster.assert_equal_states();
}

#[test]
fn a_cluster_reports_what_it_cannot_do() {
    let cluster = TestCluster::simulated(sum(Defect::None)).nodes(1).in_memory().start();
    assert!(matches!(cluster.cut_power(&[1]), Err(Error::Unsupported(_))));
    assert!(matches!(cluster.write(vec![0; 1 << 20]), Err(Error::NotExecuted(_))));
    let mut events = cluster.listen(Listen::stream(STREAM)).unwrap();
    (0..40).for_each(|_| drop(cluster.write("x").unwrap()));
    assert!(matches!(events.wait(), Err(Error::Stream(_))), "the stream retains fewer events");

    // The session expires meanwhile.
    cluster.advance(Duration::from_secs(100));
    assert_eq!(cluster.write("x").unwrap().body, b"21");

    let plain = TestCluster::simulated(counter::Counter::default).nodes(1).start();
    assert!(matches!(plain.listen(Listen::stream(STREAM)), Err(Error::Stream(_))));
}

#[test]
#[should_panic(expected = "is not deterministic")]
fn nodes_that_differ_fail_the_test() {
    let _ = TestCluster::simulated(sum(Defect::UsesGlobalState)).start().write("x");
}
