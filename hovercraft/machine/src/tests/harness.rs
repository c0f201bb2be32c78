//! The harness finds each usual mistake, and passes a correct service.

use core::cell::Cell;
use core::time::Duration;
use std::collections::HashSet;
use std::sync::{Arc, Mutex};

use r2p2::service::{
    ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes,
    SnapshotReader,
};

use super::Recorder;
use crate::Runtime;
use crate::harness::{Failure, Harness};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mistake {
    None,
    HashOrder,
    ReadCounts,
    ReadDiffers,
    SnapshotOmitsField,
    SnapshotSharesState,
    Panics,
}

struct Sum {
    mistake: Mistake,
    sum: Arc<Mutex<u64>>,
    writes: Cell<u64>,
}

/// Serializes the sum as it is at the first read.
struct Late(Option<Arc<Mutex<u64>>>, u64, SnapshotBytes);

fn bytes(sum: u64, writes: u64) -> SnapshotBytes {
    SnapshotBytes::new([sum, writes].map(u64::to_be_bytes).concat())
}

impl Snapshot for Late {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        if let Some(sum) = self.0.take() {
            self.2 = bytes(*sum.lock().unwrap(), self.1);
        }
        self.2.read(buffer)
    }
}

impl Service for Sum {
    fn execute(&mut self, context: &Context, _: &[u8], reply: &mut Reply<'_>) -> Outcome {
        *self.sum.lock().unwrap() += context.index;
        self.writes.set(self.writes.get() + 1);
        reply.write(self.writes.get().to_string().as_bytes());
        if self.writes.get() == 5 && self.mistake == Mistake::HashOrder {
            reply.write(&(0..=255).collect::<HashSet<u8>>().into_iter().collect::<Vec<_>>());
        }
        assert!(self.writes.get() < 5 || self.mistake != Mistake::Panics);
        Outcome::Done
    }

    fn query(&self, _: &Context, _: &[u8], reply: &mut Reply<'_>) -> Result<Outcome, ChangesState> {
        reply.write(if self.mistake == Mistake::ReadDiffers { b"500" } else { b"5" });
        self.writes.set(self.writes.get() + u64::from(self.mistake == Mistake::ReadCounts));
        Ok(Outcome::Done)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        let writes =
            if self.mistake == Mistake::SnapshotOmitsField { 0 } else { self.writes.get() };
        match self.mistake {
            Mistake::SnapshotSharesState => {
                Box::new(Late(Some(Arc::clone(&self.sum)), writes, SnapshotBytes::default()))
            }
            _ => Box::new(bytes(*self.sum.lock().unwrap(), writes)),
        }
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let mut reader = SnapshotReader::new(snapshot);
        *self.sum.lock().unwrap() = u64::from_be_bytes(reader.array()?);
        self.writes.set(u64::from_be_bytes(reader.array()?));
        reader.end()
    }
}

fn sum(mistake: Mistake) -> Sum {
    Sum { mistake, sum: Arc::default(), writes: Cell::new(0) }
}

fn run(mut harness: Harness) -> Result<(), Failure> {
    let session = harness.open_session()?;
    for count in 1..=50 {
        assert!(harness.write(session, b"add\n")?.body.starts_with(count.to_string().as_bytes()));
        harness.read(session, b"get")?;
    }
    Ok(())
}

#[test]
fn each_mistake_is_reported_with_its_entry_and_cause() {
    for seed in 0..10 {
        let run = |mistake| run(Harness::new(move || sum(mistake), seed));
        assert_eq!(run(Mistake::None), Ok(()));
        for (mistake, entry, cause) in [
            (
                Mistake::HashOrder,
                "log entry 10, the write \"add\\n\": the replies differ",
                "HashMap",
            ),
            (
                Mistake::ReadCounts,
                "log entry 3, the read \"get\": the states differ",
                "The read changes",
            ),
            (Mistake::SnapshotOmitsField, "the replies differ", "probably omits state"),
            (Mistake::SnapshotSharesState, "has another state", "later writes change a snapshot"),
            (Mistake::Panics, "log entry 10, ", "a node would stop"),
        ] {
            let text = run(mistake).unwrap_err().to_string();
            assert!(text.contains(entry) && text.contains(cause), "{mistake:?}: {text}");
        }
    }
}

#[test]
fn a_release_that_behaves_differently_is_reported() {
    let run = |new| run(Harness::with_releases(sum(Mistake::None), move || sum(new), 1));
    assert_eq!(run(Mistake::None), Ok(()));
    assert_eq!(run(Mistake::SnapshotOmitsField).unwrap_err().index, 2);
    let failure = run(Mistake::ReadDiffers).unwrap_err();
    assert!(failure.index == 3 && failure.problem.ends_with("this read differently"), "{failure}");
}

#[test]
fn omitted_state_is_found_by_the_first_request_that_depends_on_it() {
    for seed in 0..100 {
        let mut harness = Harness::new(|| sum(Mistake::SnapshotOmitsField), seed);
        let session = harness.open_session().unwrap();
        harness.write(session, b"add").unwrap();
        assert!(harness.write(session, b"add").unwrap_err().problem.contains("omits state"));
    }
}

#[test]
fn the_requests_of_an_ended_session_are_refused_and_not_executed() {
    for end in [Harness::close_session, Harness::expire_session] {
        let mut harness = Harness::new(|| sum(Mistake::None), 1);
        let [ended, open] = [(); 2].map(|()| harness.open_session().unwrap());
        end(&mut harness, ended).unwrap();
        assert_eq!(harness.write(ended, b"add").unwrap().outcome, None);
        assert_eq!(harness.read(ended, b"get").unwrap().outcome, None);
        assert_eq!(harness.write(open, b"add").unwrap().body, b"1");
    }
}

#[test]
fn a_timer_that_stays_due_is_reported() {
    let mut harness = Harness::new(Runtime::<Recorder>::default, 1);
    harness.configure(1, "").unwrap();
    let session = harness.open_session().unwrap();
    harness.write(session, b"set 100 500").unwrap();
    harness.advance(Duration::from_millis(1)).unwrap();
    let failure = harness.advance(Duration::from_millis(20)).unwrap_err();
    assert!(failure.problem.starts_with("a timer is still due"), "{failure}");
}

#[test]
fn a_callback_panic_that_the_machine_survives_is_reported_unless_it_is_allowed() {
    let make = || Runtime::<Recorder>::new(Recorder { calls: Vec::new(), survives: true });
    let run = |mut harness: Harness| {
        harness.configure(1, "")?;
        let session = harness.open_session()?;
        harness.write(session, b"set 103 500")?;
        harness.advance(Duration::from_millis(1)).map(|()| harness.coverage())
    };
    let failure = run(Harness::new(make, 1)).unwrap_err();
    assert!(failure.index == 4 && failure.problem.starts_with("a callback panicked"), "{failure}");
    assert_eq!(
        run(Harness::new(make, 1).allow_callback_panics()).unwrap(),
        "version 1 (writes 1, reads 0), timers 1, upgrades 0, callback panics 1"
    );
}

#[test]
fn an_upgrade_replaces_the_old_release() {
    let old = Runtime::<Recorder<0, 1>>::default();
    let mut harness = Harness::with_releases(old, Runtime::<Recorder>::default, 1);
    harness.configure(1, "").unwrap();
    let session = harness.open_session().unwrap();
    harness.write(session, b"set 1 500").unwrap();
    harness.configure(2, "5").unwrap();
    assert_eq!(harness.read(session, b"").unwrap().body, b"Some(2)");
    harness.advance(Duration::from_millis(1)).unwrap();
    assert_eq!(
        harness.coverage(),
        "version 1 (writes 1, reads 0), version 2 (writes 0, reads 1), timers 1, upgrades 1, callback panics 0"
    );
}
