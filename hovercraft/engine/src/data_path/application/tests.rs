//! When replies leave, in virtual time.

use std::sync::Mutex;

use dataplane::backend::{Arrival, BackendCounters};
use hovercraft::application::ApplicationSettings;
use hovercraft::command::{AnswerTo, Execute};
use r2p2::buffer::Body;
use r2p2::service::{Outcome, RestoreError, Snapshot, SnapshotBytes};
use raft_core::ids::LogIndex;
use rtrb::{Producer, RingBuffer};

use super::*;
use crate::data_path::{link, snapshot_io};

const SLOW: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
struct Times {
    now: Instant,
    /// When each reply that is not yet flushed was queued.
    queued: Vec<Instant>,
    /// How long each flushed reply has waited.
    waits: Vec<Duration>,
    flushes: u32,
}

/// A queue, and a service whose request is its execution time in nanoseconds.
#[derive(Clone, Debug, Default)]
struct Timed {
    times: Arc<Mutex<Times>>,
    flush_takes: Duration,
    shared: Arc<Shared>,
}

impl Service for Timed {
    fn execute(&mut self, context: &Context, request: &[u8], _: &mut Reply<'_>) -> Outcome {
        let reported = self.shared.completion(&mut 0).map_or(0, |it| it.applied.to_wire());
        assert_eq!(
            reported + self.shared.executing().end,
            context.index,
            "HC5a: its place in a run"
        );
        let takes = Duration::from_nanos(u64::from_le_bytes(request.try_into().unwrap()));
        self.times.lock().unwrap().now += takes;
        if takes > Duration::from_micros(1) {
            // The cycle counter is real.
            std::thread::sleep(Duration::from_micros(100));
        }
        Outcome::Done
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::default())
    }

    fn restore(&mut self, _: &mut dyn Snapshot) -> Result<(), RestoreError> {
        Ok(())
    }
}

impl Queue for Timed {
    fn now(&self) -> Instant {
        self.times.lock().unwrap().now
    }

    fn receive(&mut self, _: &mut dyn FnMut(Arrival<'_>)) -> usize {
        0
    }

    fn send(&mut self, _: SocketAddr, _: &[u8], _: &[u8]) -> bool {
        let now = self.now();
        self.times.lock().unwrap().queued.push(now);
        true
    }

    fn flush(&mut self) {
        let Times { now, queued, waits, flushes } = &mut *self.times.lock().unwrap();
        if !queued.is_empty() {
            waits.extend(queued.drain(..).map(|at| now.saturating_sub(at)));
            (*now, *flushes) = (*now + self.flush_takes, *flushes + 1);
        }
    }

    fn wait(&mut self, _: Duration) {}

    fn counters(&self) -> BackendCounters {
        BackendCounters::default()
    }
}

struct Rig {
    half: ApplicationHalf<Timed, Timed>,
    commands: Producer<Command>,
    index: LogIndex,
}

impl Rig {
    /// A half that has executed enough quick requests to time them in runs.
    fn warm(flush_takes: Duration) -> Self {
        let timed = Timed { flush_takes, ..Timed::default() };
        let settings =
            ApplicationSettings { answer_ttl: SLOW, long_answer_bytes: 1, reply_max: 8, seed: 1 };
        let application = Application::new(timed.clone(), settings);
        let (commands, ring) = RingBuffer::new(256);
        let (desk, _) =
            snapshot_io::start(Arc::new(Timed::default), 1, None, Arc::default(), Arc::new(drop))
                .unwrap();
        let (shared, mailbox) = (Arc::clone(&timed.shared), link::mailbox([None, None]).1);
        let half = ApplicationHalf::new(timed, application, ring, shared, mailbox, None, 8, desk);
        let mut rig = Self { half, commands, index: LogIndex::ZERO };
        rig.serve(&[Duration::from_nanos(500); 256]);
        rig
    }

    /// Executes requests that all wait in the ring. Returns the wait of each reply, and the number of flushes.
    fn serve(&mut self, executions: &[Duration]) -> (Vec<Duration>, u32) {
        for takes in executions {
            self.index = self.index.next();
            let execute = Execute {
                index: self.index,
                replicated: true,
                stamp_us: 0,
                read: false,
                body: Body::copy_from(&takes.as_nanos().to_le_bytes()[..8]),
                keep: None,
                reply_keep_max: 8,
                reply_max: 8,
                answer: Some(AnswerTo { session: 1, number: 1, ..AnswerTo::default() }),
            };
            self.commands.push(Command::Execute(execute)).unwrap();
        }
        while self.half.turn().busy {}
        assert!(!self.half.shared.is_stopped());
        let times = &mut *self.half.queue.times.lock().unwrap();
        assert_eq!(times.waits.len(), executions.len());
        (core::mem::take(&mut times.waits), core::mem::take(&mut times.flushes))
    }
}

#[test]
fn p3_a_reply_does_not_wait_for_a_run_of_slow_requests() {
    let requests = [Duration::ZERO, SLOW, SLOW, SLOW, SLOW, SLOW, SLOW];
    let (waits, _) = Rig::warm(Duration::ZERO).serve(&requests);
    assert!(waits[0] <= SLOW && waits[1..] == [Duration::ZERO; 6], "{waits:?}");
    let mut rig = Rig::warm(Duration::ZERO);
    rig.half.queue.times.lock().unwrap().now += Duration::from_millis(1);
    assert_eq!(rig.serve(&requests).0, [Duration::ZERO; 7], "after an idle time");
}

#[test]
fn p3_a_cheap_flush_is_frequent_and_a_system_call_is_not() {
    let us = Duration::from_micros;
    let (waits, _) = Rig::warm(Duration::from_nanos(20)).serve(&[us(3); 64]);
    assert_eq!(waits, [Duration::ZERO; 64]);
    let (_, flushes) = Rig::warm(us(5)).serve(&[us(3); 64]);
    assert!((4..=16).contains(&flushes), "{flushes} flushes");
}

#[test]
fn a_thread_with_both_halves_executes_more_quick_commands_per_turn() {
    let flushes = |apart| {
        let mut rig = Rig::warm(Duration::ZERO);
        rig.half.set_apart(apart);
        // This uses up the warm-up's tokens for flushes. Their number depends on the real cycle counter.
        rig.serve(&[Duration::ZERO; 256]);
        rig.serve(&[Duration::ZERO; 256]).1
    };
    assert_eq!([flushes(true), flushes(false)], [8, 1]);
}
