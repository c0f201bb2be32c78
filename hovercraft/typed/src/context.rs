//! What a method can see and do besides changing its struct.

use core::fmt;
use core::time::Duration;
use std::panic::resume_unwind;

use hovercraft_machine::{Caller, EVENT_OVERHEAD, Env, StreamOptions};

use crate::message::encode;
use crate::rejection::{Rejected, Rejection};
use crate::timers::Timers;
use crate::{Date, OnTimer, State, TypedService};

/// The ID of the stream that has a typed service's events.
pub const EVENT_STREAM: u64 = 1;

/// The payload that unwinds a method whose event finds no room. It prints nothing, because it is no fault of the
/// method.
pub(crate) struct EventsFull;

/// Calls and timers leave this fraction of an acknowledged stream free. The end of a session or a migration cannot be
/// tried again, and may use it.
const RESERVE_DIVISOR: u64 = 8;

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
    /// Whether the method runs again if its event finds no room.
    pub(crate) can_retry: bool,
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

    #[inline]
    pub(crate) fn is_described(&self) -> bool {
        self.env().is_described()
    }

    fn effects(&mut self) -> &mut Effects<'a, S::Settings> {
        match &mut self.0 {
            Access::Read(_) => unreachable!("a read gets no mutable context"),
            Access::Write(effects) => effects,
        }
    }

    /// The log time, which counts from the cluster's bootstrap. It is equal on every node and never decreases. It stops
    /// while the cluster is down. For calendar time, use [`Self::date`].
    #[must_use]
    pub fn now(&self) -> Duration {
        Duration::from_micros(self.env().log_time_us())
    }

    /// The date by the clocks of a majority of the voters. It is equal on every node, never decreases, and includes the
    /// time while the cluster was down.
    ///
    /// # Panics
    ///
    /// If the cluster began with release 0.4, and `hovercraft-ctl upgrade` has not run since.
    #[must_use]
    pub fn date(&self) -> Date {
        let Some(date_us) = self.env().date_us() else {
            panic!(
                "the cluster follows the rules of release 0.4, which has no date. Run `hovercraft-ctl upgrade`"
            );
        };
        Date::from_unix_ms(date_us / 1_000)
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

    /// Like [`Self::set_timer`], but the timer fires once [`Self::date`] has reached `date`.
    ///
    /// # Panics
    ///
    /// As [`Self::set_timer`] and [`Self::date`].
    pub fn set_timer_at<K: State>(&mut self, key: K, date: Date)
    where
        S: OnTimer<K>,
    {
        let date_us = date.max(self.date()).unix_ms() * 1_000;
        let Effects { env, timers, .. } = self.effects();
        if let Err(error) = env.set_dated_timer(timers.insert(S::METHOD, &key), date_us) {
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
    /// With `acknowledged_from`, a full stream undoes the method. A call then gets [`Rejection::EventsFull`], and a
    /// timer fires again a second later.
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
        let Effects { env, buffer, can_retry, .. } = self.effects();
        // The first event opens the stream, so that a later version can begin to emit events.
        if !env.is_stream_open(EVENT_STREAM) {
            let opened = env.open_stream(EVENT_STREAM, StreamOptions::newest(S::EVENT_BYTES));
            assert_eq!(opened, Ok(()), "the only stream is below the limit");
        }
        buffer.clear();
        let emitted = encode(buffer, &event).and_then(|()| {
            if S::ACKNOWLEDGED_FROM.is_some_and(|first| env.version() >= first) {
                let size = (EVENT_OVERHEAD + key.as_ref().len() + buffer.len()) as u64;
                check_room::<S>(env.retained_bytes(EVENT_STREAM), size, *can_retry)?;
            }
            env.emit(EVENT_STREAM, key.as_ref(), buffer).map_err(|error| error.to_string())
        });
        if let Err(error) = emitted {
            panic!("cannot emit an event: {error}");
        }
    }

    /// Drops the events up to this number, which is `event.cursor.number()`. Call
    /// it in a write by which their consumer confirms that it has handled them.
    pub fn acknowledge(&mut self, number: u64) {
        self.effects().env.acknowledge(EVENT_STREAM, number);
    }

    /// The argument for a parameter of the type [`Caller`].
    #[doc(hidden)]
    pub fn require_caller(&self) -> Result<Caller, Rejected> {
        Ok(self.env().caller().ok_or(Rejection::Forbidden)?)
    }

    /// The check of `#[operator]`.
    #[doc(hidden)]
    pub fn require_operator(&self) -> Result<(), Rejected> {
        Ok(self.require_caller()?.may_operate().ok_or(Rejection::Forbidden)?)
    }
}

/// The bytes of an acknowledged stream that calls and timers may fill.
pub(crate) fn room_for_calls<S: TypedService>() -> u64 {
    S::EVENT_BYTES - S::EVENT_BYTES / RESERVE_DIVISOR
}

/// Keeps an event of this size from displacing unacknowledged ones.
fn check_room<S: TypedService>(retained: u64, size: u64, can_retry: bool) -> Result<(), String> {
    let capacity = if can_retry { room_for_calls::<S>() } else { S::EVENT_BYTES };
    match retained + size <= capacity {
        true => Ok(()),
        false if size > capacity => {
            Err(format!("it has {size} bytes, and the stream has room for {capacity}"))
        }
        false if can_retry => resume_unwind(Box::new(EventsFull)),
        false => Err("the stream is full of unacknowledged events".to_owned()),
    }
}

impl<S: TypedService> fmt::Debug for Context<'_, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("index", &self.index()).finish_non_exhaustive()
    }
}
