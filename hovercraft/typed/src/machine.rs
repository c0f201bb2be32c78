//! Runs a [`TypedService`] as a [`Machine`].
//!
//! Invariants:
//! - A1. Every call that may change state is a transaction. If it fails or panics, the state, the timers and the events
//!   are as they were before it.

use core::cell::Cell;
use core::ops::{Deref, RangeInclusive};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::thread;

use hovercraft_machine::io::SnapshotInput;
use hovercraft_machine::{Caller, CloseReason, Env, Machine};
use r2p2::service::{ChangesState, Metric, Outcome, Pieces, Reply, RestoreError, Snapshot};

use crate::context::Effects;
use crate::message::{Arguments, Rejection};
use crate::service::{Handled, Method};
use crate::state::{Decoder, Deferred, Encoder, LoadError, Serialized};
use crate::timers::{self, Timers};
use crate::{Context, State, TypedService};

/// The first element of a snapshot.
const FORMAT: u8 = 1;

/// The [`Machine`] of a typed service. It dereferences to the service's struct.
#[derive(Clone, Default)]
pub struct Typed<S> {
    state: S,
    timers: Timers,
    buffer: Vec<u8>,
    /// Whether the last panic of a callback was undone.
    has_undone: bool,
    call_panics: Cell<u64>,
    restore_error: Option<String>,
}

impl<S> Deref for Typed<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.state
    }
}

impl<S: TypedService> Typed<S> {
    /// A1. `call` succeeds by returning [`Outcome::Done`].
    #[inline]
    fn transaction(
        &mut self,
        env: &mut Env<S::Settings>,
        call: impl FnOnce(&mut S, &mut Context<'_, S>) -> Handled,
    ) -> thread::Result<Handled> {
        let Self { state, timers, buffer, .. } = self;
        let old_state = state.clone();
        let old_timers = S::HAS_TIMERS.then(|| timers.clone());
        let mut context = Context::for_write(Effects { env, timers, buffer });
        let result = catch_unwind(AssertUnwindSafe(|| call(state, &mut context)));
        if matches!(result, Ok(Ok(Outcome::Done))) {
            drop((old_state, old_timers));
        } else {
            *state = old_state;
            old_timers.into_iter().for_each(|old| *timers = old);
            env.roll_back();
        }
        state.commit();
        if S::HAS_TIMERS {
            timers.commit();
        }
        result
    }

    /// Runs a callback as a transaction. The runtime gets its panic, to count it or to undo an upgrade.
    fn callback(
        &mut self,
        env: &mut Env<S::Settings>,
        call: impl FnOnce(&mut S, &mut Context<'_, S>),
    ) {
        let result = self.transaction(env, |state, context| {
            call(state, context);
            Ok(Outcome::Done)
        });
        if let Err(panic) = result {
            self.has_undone = true;
            resume_unwind(panic);
        }
    }

    #[inline]
    fn finish(&self, result: thread::Result<Handled>, reply: &mut Reply<'_>) -> Outcome {
        let handled = result.unwrap_or_else(|_| {
            self.call_panics.update(|count| count + 1);
            Err(Rejection::Panicked)
        });
        handled.unwrap_or_else(|rejection| rejection.write(reply))
    }

    fn load(&mut self, input: &mut Decoder<'_>) -> Result<(), LoadError> {
        if input.tuple(3).and_then(|()| u8::load(input)).ok() != Some(FORMAT) {
            return Err(LoadError::new("it is not the snapshot of a typed service"));
        }
        (self.state, self.timers) = (S::load(input)?, Timers::load::<S>(input)?);
        input.end()
    }
}

#[inline]
fn find<S: TypedService>(
    request: &[u8],
    version: u16,
) -> Result<(Method<S>, Arguments<'_>), Rejection> {
    let (name, arguments) = Arguments::parse(request)?;
    Ok((S::method(name, version).ok_or(Rejection::UnknownMethod)?, arguments))
}

impl<S: TypedService> Machine for Typed<S> {
    type Settings = S::Settings;

    const VERSIONS: RangeInclusive<u16> = S::VERSIONS;
    const TRACKS_CLIENTS_FROM: Option<u16> = S::CALLERS_FROM;
    const PERMISSIONS_FROM: Option<u16> = S::CALLERS_FROM;

    #[inline]
    fn execute(
        &mut self,
        env: &mut Env<S::Settings>,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let result = match find::<S>(request, env.version()) {
            Ok((Method::Write(method), mut arguments)) => self
                .transaction(env, |state, context| method(state, context, &mut arguments, reply)),
            Ok((Method::Read(_), _)) => {
                return self.query(env, request, reply).unwrap_or(Outcome::Failed);
            }
            Err(rejection) => Ok(Err(rejection)),
        };
        self.finish(result, reply)
    }

    fn query(
        &self,
        env: &Env<S::Settings>,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        let result = match find::<S>(request, env.version()) {
            Ok((Method::Write(_), _)) => return Err(ChangesState),
            Ok((Method::Read(method), mut arguments)) => catch_unwind(AssertUnwindSafe(|| {
                method(&self.state, &Context::for_read(env), &mut arguments, reply)
            })),
            Err(rejection) => Ok(Err(rejection)),
        };
        Ok(self.finish(result, reply))
    }

    fn on_timer(&mut self, env: &mut Env<S::Settings>, id: u64) {
        // The runtime has consumed the timer, whatever its method does.
        let name = self.timers.take(id);
        self.callback(env, |state, context| {
            if let Err(error) = timers::dispatch(Some((state, context)), &name) {
                panic!("cannot fire a timer: {error}");
            }
        });
    }

    fn on_session_close(&mut self, env: &mut Env<S::Settings>, caller: Caller, _: CloseReason) {
        self.callback(env, |state, context| state.close_session(context, caller));
    }

    fn on_configure(&mut self, env: &mut Env<S::Settings>, previous_version: u16) {
        self.callback(env, |state, context| {
            for version in (previous_version..=context.version()).skip(1) {
                state.migrate_to(context, version);
            }
        });
    }

    fn snapshot(&self, version: u16) -> Box<dyn Snapshot> {
        let mut output = Encoder::new(version);
        output.defer(Frozen { state: self.state.clone(), timers: self.timers.clone() });
        Box::new(Pieces::new(Serialized::new(output)))
    }

    fn restore(&mut self, version: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let mut input = SnapshotInput::new(snapshot);
        let loaded = self.load(&mut Decoder::new(version, &mut input));
        self.restore_error = loaded.err().map(|error| error.to_string());
        self.restore_error.as_ref().map_or(Ok(()), |_| Err(input.error()))
    }

    fn restore_error(&self) -> Option<&str> {
        self.restore_error.as_deref()
    }

    fn undo_panicked(&mut self) -> bool {
        core::mem::take(&mut self.has_undone)
    }

    fn export_metrics(&self, report: &mut dyn FnMut(Metric)) {
        let help = "Calls that have panicked, and were undone";
        report(Metric::counter("call_panics", help, self.call_panics.get()));
        self.state.report_metrics(report);
    }
}

/// The state at a snapshot. The thread that reads the snapshot serializes it.
struct Frozen<S> {
    state: S,
    timers: Timers,
}

impl<S: State> Deferred for Frozen<S> {
    fn save_next(&mut self, output: &mut Encoder) -> bool {
        output.array(3);
        FORMAT.save(output);
        self.state.save(output);
        self.timers.save(output);
        false
    }
}

impl<S: core::fmt::Debug> core::fmt::Debug for Typed<S> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        self.state.fmt(f)
    }
}
