//! What a method can see and do besides changing its struct.

use core::fmt;
use core::time::Duration;

use hovercraft_machine::{Caller, Env, StreamOptions};

use crate::message::{Rejection, encode};
use crate::timers::Timers;
use crate::{OnTimer, State, TypedService};

/// The ID of the stream that has a typed service's events.
pub const EVENT_STREAM: u64 = 1;

/// The time, the version, the settings, the timers and the events of a service.
///
/// A method gets it by declaring a parameter: `&mut Context<Self>` in a write, and `&Context<Self>` in a read. If the
/// write fails or panics, its timers and events are undone too.
pub struct Context<'a, S: TypedService>(Access<'a, S::Settings>);

enum Access<'a, T> {
    Read(&'a Env<T>),
    Write(Effects<'a, T>),
}

pub(crate) struct Effects<'a, T> {
    pub(crate) env: &'a mut Env<T>,
    pub(crate) timers: &'a mut Timers,
    /// Holds an event while it is encoded.
    pub(crate) buffer: &'a mut Vec<u8>,
}

impl<'a, S: TypedService> Context<'a, S> {
    pub(crate) fn for_read(env: &'a Env<S::Settings>) -> Self {
        Self(Access::Read(env))
    }

    pub(crate) fn for_write(effects: Effects<'a, S::Settings>) -> Self {
        Self(Access::Write(effects))
    }

    fn env(&self) -> &Env<S::Settings> {
        match &self.0 {
            Access::Read(env) => env,
            Access::Write(effects) => effects.env,
        }
    }

    fn effects(&mut self) -> &mut Effects<'a, S::Settings> {
        match &mut self.0 {
            Access::Read(_) => unreachable!("a read gets no mutable context"),
            Access::Write(effects) => effects,
        }
    }

    /// The log time, which counts from the cluster's bootstrap. It is equal on every node and never decreases. It stops
    /// while the cluster is down, so it is no calendar time.
    #[must_use]
    pub fn now(&self) -> Duration {
        Duration::from_micros(self.env().log_time_us())
    }

    /// The log index of the current entry.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.env().index()
    }

    /// The version in force.
    #[must_use]
    pub fn version(&self) -> u16 {
        self.env().version()
    }

    /// The settings in force.
    #[must_use]
    pub fn settings(&self) -> &S::Settings {
        self.env().settings()
    }

    /// Calls the `#[timer]` method that takes this type of key, once `delay` has passed. If that key has a pending
    /// timer, this moves it.
    ///
    /// # Panics
    ///
    /// If 4,194,304 other timers are pending.
    pub fn set_timer<K: State>(&mut self, key: K, delay: Duration)
    where
        S: OnTimer<K>,
    {
        let Effects { env, timers, .. } = self.effects();
        // Rounding up keeps the timer from firing early.
        let delay_us = u64::try_from(delay.as_nanos().div_ceil(1_000)).unwrap_or(u64::MAX);
        let due_us = env.log_time_us().saturating_add(delay_us);
        if let Err(error) = env.set_timer(timers.insert(S::METHOD, &key), due_us) {
            panic!("cannot set a timer: {error}");
        }
    }

    /// Cancels the timer of this key. Returns whether it was pending.
    pub fn cancel_timer<K: State>(&mut self, key: K) -> bool
    where
        S: OnTimer<K>,
    {
        let Effects { env, timers, .. } = self.effects();
        timers.remove(S::METHOD, &key).is_some_and(|id| env.cancel_timer(id))
    }

    /// Sends an event to all listeners.
    ///
    /// # Panics
    ///
    /// If the encoded event is longer than 4 MiB or the service's `event_bytes`.
    pub fn emit(&mut self, event: S::Event) {
        self.emit_with_key([], event);
    }

    /// Like [`Self::emit`], with a key by which listeners can filter.
    ///
    /// # Panics
    ///
    /// As [`Self::emit`], or if the key is longer than 65,535 bytes.
    pub fn emit_with_key(&mut self, key: impl AsRef<[u8]>, event: S::Event) {
        let Effects { env, buffer, .. } = self.effects();
        // The first event opens the stream, so that a later version can begin to emit events.
        if !env.is_stream_open(EVENT_STREAM) {
            let opened = env.open_stream(EVENT_STREAM, StreamOptions::newest(S::EVENT_BYTES));
            assert_eq!(opened, Ok(()), "the only stream is below the limit");
        }
        buffer.clear();
        let emitted = encode(buffer, &event).and_then(|()| {
            env.emit(EVENT_STREAM, key.as_ref(), buffer).map_err(|error| error.to_string())
        });
        if let Err(error) = emitted {
            panic!("cannot emit an event: {error}");
        }
    }

    /// The argument for a parameter of the type [`Caller`].
    #[doc(hidden)]
    pub fn require_caller(&self) -> Result<Caller, Rejection> {
        self.env().caller().ok_or(Rejection::Forbidden)
    }

    /// The check of `#[operator]`.
    #[doc(hidden)]
    pub fn require_operator(&self) -> Result<(), Rejection> {
        if self.require_caller()?.may_operate() { Ok(()) } else { Err(Rejection::Forbidden) }
    }
}

impl<S: TypedService> fmt::Debug for Context<'_, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("index", &self.index()).finish_non_exhaustive()
    }
}
