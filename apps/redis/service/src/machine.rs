//! The service as a state machine with versions, one timer and one event stream.
//!
//! Version 0 is the service of earlier releases. Versions 1 to 3 have rules 3 to 5. Version 3 can also switch to a
//! patch release of the server. The server decides whom to wake and when the timer is due, and this file only passes
//! that on.

use core::ops::RangeInclusive;

use hovercraft_machine::{Env, Machine, StreamOptions};
use r2p2::service::{
    ChangesState, Context, Metric, Outcome, Reply, RestoreError, Service, Snapshot, Upcoming,
};
use redis_machine::actions::{Actions, STREAM};
use redis_machine::wire::UPGRADE;

use crate::Redis;

const TIMER: u64 = 0;

/// Room for about 2,000 events. A proxy that misses some polls once instead.
const STREAM_BYTES: u64 = 64 << 10;

/// See [`Redis::into_machine`].
#[derive(Debug)]
pub struct RedisMachine(pub(crate) Redis);

fn context<S>(env: &Env<S>) -> Context {
    Context { index: env.index(), log_time_us: env.log_time_us() }
}

/// The errors cannot occur: the stream drops old events, and there is only one timer.
fn act<S>(env: &mut Env<S>, actions: Actions<'_>) {
    for (proxy, reason) in actions.events() {
        let _ = env.emit(STREAM, proxy, reason);
    }
    match actions.timer_us() {
        due_us if due_us == env.timer(TIMER) => {}
        Some(due_us) => drop(env.set_timer(TIMER, due_us)),
        None => drop(env.cancel_timer(TIMER)),
    }
}

/// The callbacks, for any type of settings.
impl RedisMachine {
    pub(crate) fn write<S>(
        &self,
        env: &mut Env<S>,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let entry = Upcoming { context: context(env), request, is_read: false };
        self.0.complete(entry, reply, |actions| act(env, actions))
    }

    pub(crate) fn read<S>(
        &self,
        env: &Env<S>,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        self.0.query(&context(env), request, reply)
    }

    /// Within a batch, the entry is a write, and the server has begun it with the same tick.
    pub(crate) fn tick<S>(&mut self, env: &mut Env<S>) {
        if !self.0.server.get_mut().is_in_batch() {
            self.write(env, &[], &mut Reply::new(&mut Vec::new(), 0));
        }
    }

    pub(crate) fn configure<S>(&mut self, env: &mut Env<S>, previous_version: u16) {
        if previous_version == 0 && env.version() >= 2 {
            self.0.server.get_mut().command(UPGRADE, format!("{}-new", env.version()).as_bytes());
        } else if env.version() > previous_version {
            self.0.upgrade_to(env.version());
        }
        if previous_version == 0 {
            let _ = env.open_stream(STREAM, StreamOptions::newest(STREAM_BYTES));
        }
    }
}

impl Machine for RedisMachine {
    type Settings = ();

    const VERSIONS: RangeInclusive<u16> = 0..=3;
    const TRACKS_CLIENTS_FROM: Option<u16> = None;

    fn execute(&mut self, env: &mut Env, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        self.write(env, request, reply)
    }

    fn query(
        &self,
        env: &Env,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        self.read(env, request, reply)
    }

    fn on_timer(&mut self, env: &mut Env, _: u64) {
        self.tick(env);
    }

    fn on_configure(&mut self, env: &mut Env, previous_version: u16) {
        self.configure(env, previous_version);
    }

    fn takes_batches(&self) -> bool {
        true
    }

    fn begin_batch(&mut self, batch: &mut dyn Iterator<Item = Upcoming<'_>>) {
        self.0.begin_batch(batch);
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        self.0.snapshot()
    }

    fn restore(&mut self, _: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }

    fn export_metrics(&self, report: &mut dyn FnMut(Metric)) {
        self.0.export_metrics(report);
    }
}
