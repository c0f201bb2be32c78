//! Measures what pending timers cost a request, and how long they stall a snapshot.
//!
//! ```sh
//! cargo run --release -p hovercraft-machine --example timers
//! ```

#![allow(clippy::disallowed_methods, reason = "it measures real time")]

use std::hint::black_box;
use std::time::Instant;

use hovercraft_machine::{Env, Machine, Runtime};
use r2p2::service::events::Event;
use r2p2::service::{
    Context, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes, SnapshotReader,
};

const REQUESTS: u32 = 1_000_000;
const ROUNDS: usize = 5;

/// A request that is a timer's ID sets that timer. An empty one does nothing.
#[derive(Default)]
struct Timers;

impl Machine for Timers {
    type Settings = ();
    const TRACKS_CLIENTS_FROM: Option<u16> = None;

    fn execute(&mut self, env: &mut Env, request: &[u8], _: &mut Reply<'_>) -> Outcome {
        let Ok(id) = request.try_into().map(u64::from_be_bytes) else { return Outcome::Done };
        env.set_timer(id, (1 << 40) + env.index()).map_or(Outcome::Failed, |()| Outcome::Done)
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::default())
    }

    fn restore(&mut self, _: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        SnapshotReader::new(snapshot).end()
    }
}

fn main() {
    println!("pending timers  request ns  request that moves a timer ns  snapshot us");
    for pending in [1, 1_000_000_u64] {
        let (mut service, mut index, mut reply) = (Runtime::<Timers>::default(), 1, Vec::new());
        let configure = Event::Configure { version: 1, settings: None };
        service.handle_event(&Context { index, log_time_us: 0 }, configure);
        let mut execute = |request: &[u8]| {
            index += 1;
            let context = Context { index, log_time_us: index };
            let outcome =
                service.execute(&context, black_box(request), &mut Reply::new(&mut reply, 0));
            assert_eq!(outcome, Outcome::Done);
        };
        (0..pending).for_each(|id| execute(&id.to_be_bytes()));
        let [plain, moving] = [0, 8].map(|len| {
            let mut rounds = [(); ROUNDS].map(|()| {
                let begin = Instant::now();
                (0..REQUESTS)
                    .for_each(|at| execute(&(u64::from(at) % pending).to_be_bytes()[..len]));
                (begin.elapsed() / REQUESTS).as_nanos()
            });
            rounds.sort_unstable();
            rounds[ROUNDS / 2]
        });
        let begin = Instant::now();
        let _snapshot = service.snapshot();
        println!("{pending:14} {plain:11} {moving:30} {:12}", begin.elapsed().as_micros());
    }
}
