//! Runs a [`TypedService`] as a [`Machine`].
//!
//! Invariants:
//! - A1. Every call that may change state is a transaction. If it fails or panics, the state, the timers and the events
//!   are as they were before it.
//! - A2. Calls are strict from the service's first stored description on. Earlier entries replay as in release 0.4.

use core::any::Any;
use core::ops::{Deref, RangeInclusive};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::thread;

use hovercraft_machine::io::SnapshotInput;
use hovercraft_machine::{Caller, CloseReason, Env, Machine};
use r2p2::service::calls::{CallReport, Fault};
use r2p2::service::{ChangesState, Metric, Outcome, Pieces, Reply, RestoreError, Snapshot};
use r2p2::signed;

use crate::context::{Effects, EventsFull, room_for_calls};
use crate::counts::Counts;
use crate::message::{Arguments, DESCRIBE, quoted, reply_with_value};
use crate::rejection::{Rejected, Rejection};
use crate::service::{Handled, Method};
use crate::state::{Decoder, Deferred, Encoder, LoadError, Serialized};
use crate::timers::{self, Timers};
use crate::{Context, EVENT_STREAM, State, TypedService, interface};

/// A timer whose event finds no room fires again after this time.
const RETRY_TIMER_US: u64 = 1_000_000;

/// The first element of a snapshot.
const FORMAT: u8 = 1;

/// The [`Machine`] of a typed service. It dereferences to the service's struct.
#[derive(Clone)]
pub struct Typed<S> {
    state: S,
    timers: Timers,
    buffer: Vec<u8>,
    /// Whether the last panic of a callback was undone.
    has_undone: bool,
    counts: Counts,
    restore_error: Option<String>,
}

impl<S: TypedService> Default for Typed<S> {
    fn default() -> Self {
        // A1 needs to catch panics. A program that is only a client never gets here.
        const {
            assert!(
                S::PANICS_UNWIND,
                "a typed service cannot be built with `panic = \"abort\"`, because one call that panics would end all \
                 nodes. Remove that setting from the profile"
            );
        }
        Self {
            state: S::default(),
            timers: Timers::default(),
            buffer: Vec::new(),
            has_undone: false,
            counts: Counts::new(S::CALLS),
            restore_error: None,
        }
    }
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
        can_retry: bool,
        call: impl FnOnce(&mut S, &mut Context<'_, S>) -> Handled,
    ) -> thread::Result<Handled> {
        let Self { state, timers, buffer, .. } = self;
        let old_state = state.clone();
        let old_timers = S::HAS_TIMERS.then(|| timers.clone());
        let mut context = Context::for_write(Effects { env, timers, buffer, can_retry });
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

    /// Runs a callback as a transaction.
    fn callback(
        &mut self,
        env: &mut Env<S::Settings>,
        can_retry: bool,
        call: impl FnOnce(&mut S, &mut Context<'_, S>),
    ) -> thread::Result<()> {
        let result = self.transaction(env, can_retry, |state, context| {
            call(state, context);
            Ok(Outcome::Done)
        });
        result.map(drop)
    }

    /// Passes on the panic of a callback. The runtime counts it, or undoes an upgrade.
    fn pass_on(&mut self, panic: Box<dyn Any + Send>) -> ! {
        self.has_undone = true;
        resume_unwind(panic)
    }

    #[inline(always)]
    fn finish(
        &self,
        env: &Env<S::Settings>,
        request: &[u8],
        result: thread::Result<Handled>,
        reply: &mut Reply<'_>,
    ) -> Outcome {
        match result {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(rejected)) => self.reject(env, request, rejected, reply),
            Err(panic) => self.reject(env, request, rejection_after(panic), reply),
        }
    }

    #[cold]
    fn reject(
        &self,
        env: &Env<S::Settings>,
        request: &[u8],
        rejected: Rejected,
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let name = Arguments::parse(request, false).map_or(&[][..], |(name, _)| name);
        self.counts
            .reject(&rejected, fault(env, format!("{}: {}", quoted(name), rejected.log_text())));
        rejected.write(reply, env.is_described())
    }

    fn load(&mut self, input: &mut Decoder<'_>) -> Result<(), LoadError> {
        if input.tuple(3).and_then(|()| u8::load(input)).ok() != Some(FORMAT) {
            return Err(LoadError::new("it is not the snapshot of a typed service"));
        }
        (self.state, self.timers) = (S::load(input)?, Timers::load::<S>(input)?);
        input.end()
    }
}

#[cold]
fn rejection_after(panic: Box<dyn Any + Send>) -> Rejected {
    if panic.is::<EventsFull>() { Rejection::EventsFull } else { Rejection::Panicked }.into()
}

fn fault<T>(env: &Env<T>, text: String) -> Fault {
    Fault { index: env.index(), log_time_us: env.log_time_us(), text }
}

/// A call that the version in force has.
struct Found<'a, S: TypedService> {
    /// Its position among the service's calls.
    position: usize,
    method: Method<S>,
    arguments: Arguments<'a>,
}

#[inline(always)]
fn find<'a, S: TypedService>(
    env: &Env<S::Settings>,
    request: &'a [u8],
) -> Result<Found<'a, S>, Rejected> {
    let (name, arguments) = Arguments::parse(request, env.is_described())?;
    let (position, method) = S::method(name, env.version()).ok_or(Rejection::UnknownMethod)?;
    Ok(Found { position, method, arguments })
}

/// The reply to the read [`DESCRIBE`]. Until the log has a description, it is that of this program.
#[cold]
fn description<'a, S: TypedService>(env: &'a Env<S::Settings>, request: &[u8]) -> Option<&'a str> {
    let (name, arguments) = Arguments::parse(request, true).ok()?;
    arguments.end().ok().filter(|()| name == DESCRIBE.as_bytes())?;
    env.interface().or_else(|| interface::text_of::<S>(env.version()))
}

/// Whether every client can get this reply. The packets of a client with a key carry a little less.
#[inline]
fn is_deliverable(reply: &Reply<'_>) -> bool {
    !reply.overflowed() && reply.len() <= signed::REPLY_MAX
}

impl<S: TypedService> Machine for Typed<S> {
    type Settings = S::Settings;

    const VERSIONS: RangeInclusive<u16> = S::VERSIONS;
    const TRACKS_CLIENTS_FROM: Option<u16> = S::CALLERS_FROM;
    const PERMISSIONS_FROM: Option<u16> = S::CALLERS_FROM;
    const READS_DATE: bool = S::READS_CONTEXT;

    #[inline]
    fn execute(
        &mut self,
        env: &mut Env<S::Settings>,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Outcome {
        let Found { position, method, mut arguments } = match find::<S>(env, request) {
            Ok(found) => found,
            Err(rejected) => return self.reject(env, request, rejected, reply),
        };
        let Method::Write(method) = method else {
            return self.query(env, request, reply).unwrap_or(Outcome::Failed);
        };
        let began = self.counts.method(position).begin();
        let result = self.transaction(env, true, |state, context| {
            let outcome = method(state, context, &mut arguments, reply)?;
            if is_deliverable(reply) || !context.is_described() {
                Ok(outcome)
            } else {
                Err(Rejection::ReplyTooLong.into())
            }
        });
        let outcome = self.finish(env, request, result, reply);
        self.counts.method(position).end(began, outcome);
        outcome
    }

    fn query(
        &self,
        env: &Env<S::Settings>,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        let Found { position, method, mut arguments } = match find::<S>(env, request) {
            Ok(found) => found,
            Err(rejected) => {
                return Ok(match description::<S>(env, request) {
                    Some(text) => reply_with_value(reply, &text),
                    None => self.reject(env, request, rejected, reply),
                });
            }
        };
        let Method::Read(method) = method else { return Err(ChangesState) };
        let tally = self.counts.method(position);
        let began = tally.begin();
        let result = catch_unwind(AssertUnwindSafe(|| {
            let outcome = method(&self.state, &Context::for_read(env), &mut arguments, reply)?;
            if reply.overflowed() && env.is_described() {
                Err(Rejection::ReplyTooLong.into())
            } else {
                Ok(outcome)
            }
        }));
        let outcome = self.finish(env, request, result, reply);
        tally.end(began, outcome);
        Ok(outcome)
    }

    fn on_timer(&mut self, env: &mut Env<S::Settings>, id: u64) {
        // The runtime has consumed the timer, whatever its method does.
        let name = self.timers.take(id);
        let result = self.callback(env, true, |state, context| {
            if let Err(error) = timers::dispatch(Some((state, context)), &name) {
                panic!("cannot fire a timer: {error}");
            }
        });
        match result {
            Ok(()) => {}
            Err(panic) if panic.is::<EventsFull>() => {
                let due_us = env.log_time_us().saturating_add(RETRY_TIMER_US);
                let is_set = env.set_timer(self.timers.insert_named(name), due_us);
                assert_eq!(is_set, Ok(()), "it takes the place of the timer that has fired");
            }
            Err(panic) => {
                self.counts.last_timer_panic = Some(fault(env, timers::method_of(&name)));
                self.pass_on(panic);
            }
        }
    }

    fn on_session_close(&mut self, env: &mut Env<S::Settings>, caller: Caller, _: CloseReason) {
        let result =
            self.callback(env, false, |state, context| state.close_session(context, caller));
        result.unwrap_or_else(|panic| self.pass_on(panic));
    }

    fn on_configure(&mut self, env: &mut Env<S::Settings>, previous_version: u16) {
        // Nobody has acknowledged the earlier events, so a stream that is full of them would stop all writes.
        if S::ACKNOWLEDGED_FROM
            .is_some_and(|first| previous_version < first && first <= env.version())
        {
            env.shrink_stream(EVENT_STREAM, S::EVENT_BYTES / 2);
        }
        let result = self.callback(env, false, |state, context| {
            for version in (previous_version..=context.version()).skip(1) {
                state.migrate_to(context, version);
            }
        });
        result.unwrap_or_else(|panic| self.pass_on(panic));
    }

    fn interfaces() -> &'static [String] {
        S::interfaces()
    }

    fn check_interface(stored: &str) -> Result<(), String> {
        interface::check_stored::<S>(stored)
    }

    #[expect(clippy::cast_precision_loss, reason = "a stream has at most 512 MiB")]
    fn export_env_metrics(env: &Env<S::Settings>, report: &mut dyn FnMut(Metric)) {
        if S::ACKNOWLEDGED_FROM.is_some_and(|first| env.version() >= first) {
            let bytes = env.retained_bytes(EVENT_STREAM) as f64;
            report(Metric::gauge(
                "unacknowledged_bytes",
                "The size of the events that wait for their consumer",
                bytes,
            ));
            let help = "The size at which calls that emit an event are rejected";
            report(Metric::gauge("unacknowledged_bytes_max", help, room_for_calls::<S>() as f64));
        }
    }

    fn calls(&self) -> CallReport {
        self.counts.report()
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
        let panics = self.counts.rejections_for(Rejection::Panicked.reason());
        report(Metric::counter("call_panics", help, panics));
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
