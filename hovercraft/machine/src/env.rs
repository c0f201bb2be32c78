//! What a machine can see and do during a call.

use core::cell::Cell;
use std::sync::Arc;

use hovercraft_streams::{StreamError, StreamOptions, Streams};
use r2p2::service::Context;
use r2p2::service::events::Caller;
use thiserror::Error;

use crate::calendar::Calendar;
use crate::timers::Timers;

/// The default limit on pending timers. Each takes about 100 bytes.
pub const TIMERS_MAX: u32 = 1 << 22;

/// A machine's environment: the log position, the version and settings, the caller, the timers and the streams.
#[derive(Clone, Debug)]
pub struct Env<S = ()> {
    pub(crate) context: Cell<Context>,
    pub(crate) caller: Cell<Option<Caller>>,
    /// The cluster in which the sessions were opened.
    pub(crate) cluster: u64,
    pub(crate) version: u16,
    pub(crate) settings: S,
    pub(crate) timers: Timers,
    /// The timers whose times are dates. An ID is in at most one of the two sets, and `timers.max` limits their sum.
    pub(crate) dated_timers: Timers,
    pub(crate) streams: Streams,
    pub(crate) calendar: Option<Calendar>,
    /// The last description that the log has stored.
    pub(crate) description: Option<Description>,
}

/// The description of one version of a typed service (design HC23d).
#[derive(Clone, Debug)]
pub(crate) struct Description {
    pub(crate) version: u16,
    pub(crate) text: Arc<str>,
}

/// The limit on pending timers is reached. Every node gets this error at the same call.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("too many timers")]
#[non_exhaustive]
pub struct TooManyTimers;

impl<S: Default> Env<S> {
    pub(crate) fn new() -> Self {
        Self {
            context: Cell::default(),
            caller: Cell::default(),
            cluster: 0,
            version: 0,
            settings: S::default(),
            timers: Timers::new(TIMERS_MAX),
            dated_timers: Timers::new(u32::MAX),
            streams: Streams::default(),
            calendar: None,
            description: None,
        }
    }
}

impl<S> Env<S> {
    /// The log index of the current entry. For a stale read, it is that of the last applied entry.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.context.get().index
    }

    /// The [log time](r2p2::service#log-time) of the current entry, in microseconds.
    #[must_use]
    pub fn log_time_us(&self) -> u64 {
        self.context.get().log_time_us
    }

    /// The cluster's ID, in a write that has a [caller](Self::caller). It changes when a backup is restored. Other calls
    /// may see the previous one, or 0.
    #[must_use]
    pub fn cluster_id(&self) -> u64 {
        self.cluster
    }

    /// The version in force at this index.
    #[must_use]
    pub fn version(&self) -> u16 {
        self.version
    }

    /// The settings in force at this index.
    #[must_use]
    pub fn settings(&self) -> &S {
        &self.settings
    }

    /// The client whose request is being executed. It is `None` in the other callbacks, for an operator's query, and
    /// before [`Machine::TRACKS_CLIENTS_FROM`](crate::Machine::TRACKS_CLIENTS_FROM).
    #[must_use]
    pub fn caller(&self) -> Option<Caller> {
        self.caller.get()
    }

    /// Sets a timer for the log time `due_us`, or moves the pending timer with this ID.
    ///
    /// The timer fires once, on every node at the same index, and never early. It fires before any write with a log
    /// time at or after `due_us`. Timers fire in the order of their times, and then of their setting. A timer that is
    /// already due fires at the next log entry.
    ///
    /// # Errors
    ///
    /// [`TooManyTimers`] at the limit, and always in version 0. Moving a timer never fails.
    pub fn set_timer(&mut self, id: u64, due_us: u64) -> Result<(), TooManyTimers> {
        if self.dated_timers.next_us().is_some() {
            self.check_room_for(id)?;
            self.dated_timers.cancel(id);
        }
        let is_set = self.version > 0 && self.timers.set(id, due_us);
        if is_set { Ok(()) } else { Err(TooManyTimers) }
    }

    /// Cancels a timer, which then never fires. Returns whether it was pending.
    pub fn cancel_timer(&mut self, id: u64) -> bool {
        self.timers.cancel(id)
            || (self.dated_timers.next_us().is_some() && self.dated_timers.cancel(id))
    }

    /// The time of the pending timer with this ID.
    #[must_use]
    pub fn timer(&self, id: u64) -> Option<u64> {
        self.timers.due_us(id)
    }

    /// Takes back what the current call has done to timers and streams.
    #[doc(hidden)]
    pub fn roll_back(&mut self) {
        self.timers.roll_back();
        self.dated_timers.roll_back();
        self.streams.roll_back();
    }

    /// Replaces the limit [`TIMERS_MAX`], for example from the settings in `on_configure`. The limit is replicated
    /// state. Pending timers are kept. In version 0 the call has no effect.
    pub fn set_timers_max(&mut self, max: u32) {
        if self.version > 0 {
            self.timers.max = max;
        }
    }
}

/// What only a typed service has.
#[doc(hidden)]
impl<S> Env<S> {
    /// Whether the log has stored a description. The rules of protocol level 9 apply from that entry on.
    #[inline]
    #[must_use]
    pub fn is_described(&self) -> bool {
        self.description.is_some()
    }

    /// The stored description of the version in force.
    #[inline]
    #[must_use]
    pub fn interface(&self) -> Option<&str> {
        let description = self.description.as_ref()?;
        (description.version == self.version).then_some(&description.text)
    }

    /// The date of the current entry in microseconds since 1970, once the log has one.
    #[must_use]
    pub fn date_us(&self) -> Option<u64> {
        Some(self.calendar?.date_at(self.log_time_us()))
    }

    /// Like [`Self::set_timer`], for a date.
    pub fn set_dated_timer(&mut self, id: u64, date_us: u64) -> Result<(), TooManyTimers> {
        self.check_room_for(id)?;
        self.timers.cancel(id);
        self.dated_timers.set(id, date_us).ok_or(TooManyTimers)
    }

    /// The bytes of the events that a stream retains.
    #[must_use]
    pub fn retained_bytes(&self, id: u64) -> u64 {
        self.streams.retained_bytes(id)
    }

    /// Drops a stream's oldest events until it retains at most this many bytes.
    pub fn shrink_stream(&mut self, id: u64, bytes: u64) {
        self.streams.shrink(id, bytes);
    }

    pub(crate) fn timer_count(&self) -> usize {
        self.timers.by_id.len() + self.dated_timers.by_id.len()
    }

    fn check_room_for(&self, id: u64) -> Result<(), TooManyTimers> {
        let is_pending = || self.timers.due_us(id).or(self.dated_timers.due_us(id)).is_some();
        (self.timer_count() < self.timers.max as usize || is_pending()).ok_or(TooManyTimers)
    }

    /// The log time at which the next timer of either kind is due.
    #[inline]
    pub(crate) fn next_timer_us(&self) -> Option<u64> {
        let Some(date_us) = self.dated_timers.next_us() else { return self.timers.next_us() };
        let dated_us = self.calendar.map(|calendar| calendar.log_time_of(date_us));
        dated_us.into_iter().chain(self.timers.next_us()).min()
    }
}

/// Event streams. Every node has every event under the same number, so any node can serve a listener.
impl<S> Env<S> {
    /// Opens a stream, and reserves its capacity plus 1 KiB.
    ///
    /// # Errors
    ///
    /// [`StreamError::AlreadyOpen`], or [`StreamError::NoRoom`] at the limit and in version 0.
    pub fn open_stream(&mut self, id: u64, options: StreamOptions) -> Result<(), StreamError> {
        if self.version > 0 { self.streams.open(id, options) } else { Err(StreamError::NoRoom) }
    }

    /// Closes a stream, and drops its events. Its listeners get an error. Returns whether it was open.
    pub fn close_stream(&mut self, id: u64) -> bool {
        self.streams.close(id, self.index())
    }

    /// Whether a stream with this ID is open.
    #[must_use]
    pub fn is_stream_open(&self, id: u64) -> bool {
        self.streams.is_open(id)
    }

    /// The most bytes of key and body that the stream's next event may have, or 0 if it is not open. Each further event
    /// also needs [`EVENT_OVERHEAD`](crate::EVENT_OVERHEAD).
    #[must_use]
    pub fn stream_room(&self, id: u64) -> usize {
        self.streams.room(id)
    }

    /// Appends an event to a stream, and returns its number. Listeners can filter by `key`, which may be empty.
    ///
    /// # Errors
    ///
    /// [`StreamError::NotOpen`], [`StreamError::Full`] or [`StreamError::TooLong`].
    pub fn emit(&mut self, id: u64, key: &[u8], body: &[u8]) -> Result<u64, StreamError> {
        self.emit_parts(id, key, &[body])
    }

    /// Like [`Self::emit`], for a body that is the concatenation of `parts`.
    ///
    /// # Errors
    ///
    /// As [`Self::emit`].
    #[inline(always)]
    pub fn emit_parts(&mut self, id: u64, key: &[u8], parts: &[&[u8]]) -> Result<u64, StreamError> {
        self.streams.emit(id, self.index(), key, parts)
    }

    /// Drops a stream's events up to this number. Call it for a client's request that acknowledges them.
    pub fn acknowledge(&mut self, id: u64, number: u64) {
        self.streams.acknowledge(id, number);
    }

    /// Drops a stream's events of the entries before this log index. A listener that still needs one gets a gap.
    pub fn drop_events_before(&mut self, id: u64, index: u64) {
        self.streams.drop_before(id, index);
    }

    /// Replaces the limit [`STREAM_BYTES_MAX`](crate::STREAM_BYTES_MAX), like [`Self::set_timers_max`].
    pub fn set_stream_bytes_max(&mut self, bytes: u64) {
        if self.version > 0 {
            self.streams.set_bytes_max(bytes);
        }
    }
}
