//! Runs a [`Machine`] as a [`Service`] (design HC23).
//!
//! Invariants:
//! - R1. The first call at a log index that may change state fires the timers that are due. No later call at that
//!   index fires any.
//! - R2. A read, and an event that the version in force does not track, change nothing. Other releases of the program
//!   may not get that event.
//! - R3. `sessions` holds exactly the sessions whose opening the machine has seen, and whose end it has not.
//! - R4. In version 0 there are no timers, streams, sessions or settings.

use core::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use hovercraft_streams::cow_map::CowMap;
use planted::Bug;
use r2p2::request_id::ClientAddress;
use r2p2::service::events::{Caller, Event, MachineInfo, Support};
use r2p2::service::{
    ChangesState, Context, Metric, Outcome, Reply, RestoreError, Service, Snapshot, Upcoming,
};

use self::checks::{needs, parse};
use crate::env::Description;
use crate::snapshot::{self, Header};
use crate::{CloseReason, Env, Machine};

mod checks;
mod described;
mod firing;
mod info;

/// A [`Machine`] with its version, settings, timers and sessions. It implements [`Service`].
pub struct Runtime<M: Machine> {
    machine: M,
    env: Env<M::Settings>,
    settings: String,
    sessions: CowMap<ClientAddress>,
    /// The last [`Event::Caller`] and its index, until its request takes it. An operator's query can come in between.
    next_caller: Cell<Option<(u64, Caller)>>,
    /// The cluster of that event.
    callers_cluster: u64,
    /// The last index at which timers could fire (R1).
    began: u64,
    /// Whether the last panic left the machine consistent.
    has_survived: bool,
    restore_error: Option<String>,
    /// The description of the current entry, until its configuration takes it.
    offered: Option<Description>,
    /// How this program differs from a description in the log or in a snapshot.
    contradiction: Option<String>,
    timers_fired: u64,
    callback_panics: u64,
    settings_rejected: u64,
    /// Whether this instance's last call of `on_configure` has panicked, and its change is in force.
    has_configure_failed: bool,
    /// The index of the last [`Event::Undoable`].
    undoable_at: Option<u64>,
    /// The index of the last change that this instance has undone, or 0.
    undone_at: u64,
    /// The replay floor of the state that a backup has replaced, or 0.
    replaced_floor: u64,
    /// The index of the last [`Event::Configure`] since the last restore, or 0.
    configured_at: u64,
}

impl<M: Machine> Runtime<M> {
    /// Wraps a machine in its initial state.
    ///
    /// # Panics
    ///
    /// If [`Machine::VERSIONS`] has no version above 0, or if a version has permissions but no callers.
    #[must_use]
    pub fn new(machine: M) -> Self {
        assert!(
            !M::VERSIONS.is_empty() && *M::VERSIONS.end() > 0,
            "Machine::VERSIONS must include a version above 0"
        );
        assert!(
            M::PERMISSIONS_FROM
                .is_none_or(|first| M::TRACKS_CLIENTS_FROM.is_some_and(|it| it.max(1) <= first)),
            "Machine::PERMISSIONS_FROM must be at least 1, and at least TRACKS_CLIENTS_FROM"
        );
        Self {
            machine,
            env: Env::new(),
            settings: String::new(),
            sessions: CowMap::default(),
            next_caller: Cell::new(None),
            callers_cluster: 0,
            began: 0,
            has_survived: false,
            restore_error: None,
            offered: None,
            contradiction: None,
            timers_fired: 0,
            callback_panics: 0,
            settings_rejected: 0,
            has_configure_failed: false,
            undoable_at: None,
            undone_at: 0,
            replaced_floor: 0,
            configured_at: 0,
        }
    }

    /// Read-only access to the machine.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    fn tracks_clients(&self) -> bool {
        M::TRACKS_CLIENTS_FROM.is_some_and(|first| self.env.version >= first.max(1))
    }

    #[inline]
    fn take_caller(&self, context: &Context) -> Option<Caller> {
        M::TRACKS_CLIENTS_FROM?;
        let (_, caller) = self.next_caller.get().filter(|&(index, _)| index == context.index)?;
        self.next_caller.set(None);
        Some(caller)
    }

    /// Calls the machine. After a panic, it takes back the call's changes to timers and streams, and returns the payload.
    #[inline]
    fn call<T>(
        &mut self,
        call: impl FnOnce(&mut M, &mut Env<M::Settings>) -> T,
    ) -> std::thread::Result<T> {
        let (max, machine, env) = (self.env.timers.max, &mut self.machine, &mut self.env);
        let result = catch_unwind(AssertUnwindSafe(|| call(machine, env)));
        if result.is_err() {
            env.roll_back();
            env.timers.max = max;
            self.has_survived =
                catch_unwind(AssertUnwindSafe(|| machine.undo_panicked())).unwrap_or(false);
        }
        env.timers.commit();
        env.dated_timers.commit();
        env.streams.commit();
        result
    }

    /// Calls a callback. Only a panic that the machine does not survive reaches the node.
    fn notify(&mut self, call: impl FnOnce(&mut M, &mut Env<M::Settings>)) {
        match self.call(call) {
            Ok(()) => {}
            Err(_) if self.has_survived => self.callback_panics += 1,
            Err(panic) => resume_unwind(panic),
        }
    }

    /// Stops the service, because this program cannot continue the log.
    #[cold]
    fn stop_at(&mut self, context: &Context, version: u16) -> ! {
        self.has_survived = false;
        panic!("log entry {} {}", context.index, needs(version, &self.support()));
    }

    /// Ends the sessions of an earlier cluster.
    #[inline]
    fn enter_cluster(&mut self, cluster: u64) {
        if self.env.cluster != cluster {
            self.end_sessions(cluster);
        }
    }

    #[cold]
    fn end_sessions(&mut self, cluster: u64) {
        self.env.cluster = cluster;
        for (session, _) in self.sessions.sorted_by(|&(session, _)| session) {
            self.close(session, CloseReason::Restored);
        }
    }

    /// Whether [`Self::open`] would change nothing.
    #[inline(always)]
    fn is_open(&self, cluster: u64, caller: &Caller) -> bool {
        self.env.cluster == cluster
            && caller.session().is_none_or(|it| self.sessions.get(it).is_some())
    }

    /// R3. A session that is older than the tracking of clients opens at its first write.
    #[cold]
    fn open(&mut self, cluster: u64, caller: Caller) {
        self.enter_cluster(cluster);
        if let Some(session) = caller.session().filter(|&it| self.sessions.get(it).is_none()) {
            self.sessions.insert(session, caller.client());
            self.notify(|machine, env| machine.on_session_open(env, caller.with_operate(false)));
        }
    }

    fn close(&mut self, session: u64, reason: CloseReason) {
        if let Some(client) = self.sessions.remove(session) {
            let caller = Caller::new(session, client);
            self.notify(|machine, env| machine.on_session_close(env, caller, reason));
        }
    }

    fn configure(&mut self, context: &Context, version: u16, text: Option<&str>) {
        let (previous, version) = (self.env.version, version.max(self.env.version));
        if !M::VERSIONS.contains(&version) {
            self.stop_at(context, version);
        }
        self.begin(context);
        self.configured_at = context.index;
        let text = text.unwrap_or(&self.settings).to_owned();
        if version == 0 || (version == previous && text == self.settings) {
            return;
        }
        let Ok(settings) = parse(version, &text) else { return self.settings_rejected += 1 };
        self.env.version = version;
        let old_settings = core::mem::replace(&mut self.env.settings, settings);
        let old_text = core::mem::replace(&mut self.settings, text);
        let (panics, had_failed) = (self.callback_panics, self.has_configure_failed);
        self.has_configure_failed = true; // It stays set if the panic stops the service.
        self.notify(|machine, env| machine.on_configure(env, previous));
        self.has_configure_failed = self.callback_panics > panics;
        // HC23a: the entry decides, so that programs with different versions agree.
        if self.has_configure_failed && self.undoable_at == Some(context.index) {
            (self.env.version, self.env.settings, self.settings) =
                (previous, old_settings, old_text);
            (self.has_configure_failed, self.undone_at) = (had_failed, context.index);
            if !M::VERSIONS.contains(&previous) {
                self.stop_at(context, previous);
            }
        }
    }

    #[cold]
    fn skip(&mut self, context: &Context, is_request: bool) {
        self.env.context.set(*context);
        let is_due = self.is_timer_due(context);
        if self.env.version > 0 {
            self.notify(|machine, env| machine.on_skip(env, is_request && !is_due));
        }
    }

    fn restore_parts(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let (header, mut rest) = snapshot::read(snapshot)?;
        let (mut env, offset) = (Env::new(), rest.offset());
        let mut reject = |reason| {
            self.restore_error = Some(reason);
            RestoreError { offset }
        };
        // A machine without version 0 is empty until it is configured.
        let is_empty = header.as_ref().is_some_and(|it| it.version == 0);
        let Header { version, cluster, settings, sessions, timers, streams, described } =
            header.unwrap_or_default();
        if !M::VERSIONS.contains(&version) && !is_empty {
            let support = Support::new(M::VERSIONS, false);
            return Err(reject(format!("the snapshot {}", needs(version, &support))));
        }
        if let Some(stored) =
            described.description.as_ref().filter(|stored| stored.version == version)
            && let Err(contradiction) = M::check_interface(&stored.text)
        {
            self.contradiction = Some(contradiction.clone());
            return Err(reject(contradiction));
        }
        env.description = described.description;
        env.calendar = described.calendar;
        env.dated_timers = described.dated_timers;
        if version > 0 {
            env.settings = parse(version, &settings).map_err(|reason| {
                reject(format!("the service rejects the snapshot's settings: {reason}"))
            })?;
        }
        (env.version, env.timers, env.streams) = (version, timers, streams);
        (self.env, self.settings, self.sessions) = (env, settings, sessions);
        (self.env.cluster, self.began, self.configured_at) = (cluster, 0, 0);
        self.next_caller.set(None);
        if is_empty {
            return r2p2::service::SnapshotReader::new(&mut rest).end();
        }
        let restored = self.machine.restore(version, &mut rest);
        restored.map_err(|error| {
            self.restore_error = self.machine.restore_error().map(str::to_owned);
            RestoreError { offset: offset.saturating_add(error.offset) }
        })
    }
}

impl<M: Machine> Service for Runtime<M> {
    #[inline]
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        if self.env.version < *M::VERSIONS.start() {
            self.stop_at(context, self.env.version);
        }
        self.begin(context);
        if let Some(caller) = self.take_caller(context) {
            if !self.is_open(self.callers_cluster, &caller) {
                self.open(self.callers_cluster, caller);
            }
            self.env.caller.set(Some(caller));
        }
        let result = self.call(|machine, env| machine.execute(env, request, reply));
        self.env.caller.set(None);
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn query(
        &self,
        context: &Context,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        if self.env.version < *M::VERSIONS.start() {
            // Only a stale read can arrive before the first version.
            return Ok(Outcome::Failed);
        }
        self.env.context.set(*context);
        self.env.caller.set(self.take_caller(context));
        let result =
            catch_unwind(AssertUnwindSafe(|| self.machine.query(&self.env, request, reply)));
        self.env.caller.set(None);
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        let version = self.env.version;
        let machine = M::VERSIONS.contains(&version).then(|| self.machine.snapshot(version));
        match machine {
            Some(machine) if version == 0 => machine, // R4
            machine => snapshot::write::<M>(&self.env, &self.settings, &self.sessions, machine),
        }
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.restore_error = None;
        self.contradiction = None;
        self.restore_parts(snapshot)
    }

    fn undo_panicked(&mut self) -> bool {
        self.has_survived
    }

    fn export_metrics(&self, report: &mut dyn FnMut(Metric)) {
        self.export_own_metrics(report);
        M::export_env_metrics(&self.env, report);
        self.machine.export_metrics(report);
    }

    #[inline(always)]
    fn takes_batches(&self) -> bool {
        self.machine.takes_batches()
    }

    fn begin_batch(&mut self, batch: &mut dyn Iterator<Item = Upcoming<'_>>) {
        if self.env.version >= *M::VERSIONS.start() {
            self.machine.begin_batch(batch);
        }
    }

    #[inline(always)]
    fn output_hash(&self) -> Option<u64> {
        self.machine.output_hash()
    }

    #[inline(always)]
    fn machine_info(&self) -> Option<&dyn MachineInfo> {
        Some(self)
    }

    fn handle_event(&mut self, context: &Context, event: Event<'_>) {
        match event {
            Event::Configure { version, settings } => {
                self.configure_and_describe(context, version, settings);
            }
            Event::Described { version, interface } => self.offer_description(version, interface),
            Event::Clocks(clocks) => self.correct_date(context, clocks),
            Event::Undoable => self.undoable_at = Some(context.index),
            Event::Tick { cluster } => {
                self.begin_tick(context);
                if self.tracks_clients() {
                    self.enter_cluster(cluster);
                }
            }
            Event::Skipped { is_request } => self.skip(context, is_request),
            Event::Renumbered { backup } if self.env.version > 0 => {
                self.env.streams.skip_indexes(backup, context.index);
            }
            Event::Loaded { version, replay_floor } => {
                self.replaced_floor = replay_floor;
                // The backup's date belongs to another log time. The cluster's own follows.
                self.env.calendar = None;
                self.machine.on_backup_loaded(context.index, version);
            }
            Event::Restored { cluster, backup } if self.env.version > 0 => {
                self.begin(context);
                self.env.streams.skip_indexes(backup, context.index);
                if self.tracks_clients() {
                    self.end_sessions(cluster);
                }
            }
            _ if !self.tracks_clients() => {} // R2
            Event::Caller { cluster, caller } => {
                if Bug::ReadFiresTimers.is_planted() {
                    self.begin(context);
                }
                let asks = M::PERMISSIONS_FROM.is_some_and(|first| self.env.version >= first);
                let caller = caller.with_operate(asks && caller.may_operate());
                self.callers_cluster = cluster;
                self.next_caller.set(Some((context.index, caller)));
            }
            Event::Opened { cluster, caller } => {
                self.begin(context);
                self.open(cluster, caller);
            }
            Event::Closed { session } => {
                self.begin(context);
                self.close(session, CloseReason::Client);
            }
            Event::Expired { session } => {
                self.begin(context);
                self.close(session, CloseReason::Expired);
            }
            _ => {}
        }
    }
}

impl<M: Machine + Default> Default for Runtime<M> {
    fn default() -> Self {
        Self::new(M::default())
    }
}

impl<M: Machine<Settings: Clone> + Clone> Clone for Runtime<M> {
    fn clone(&self) -> Self {
        Self {
            machine: self.machine.clone(),
            env: self.env.clone(),
            settings: self.settings.clone(),
            sessions: self.sessions.clone(),
            next_caller: self.next_caller.clone(),
            restore_error: self.restore_error.clone(),
            offered: self.offered.clone(),
            contradiction: self.contradiction.clone(),
            ..*self
        }
    }
}

impl<M: Machine> core::fmt::Debug for Runtime<M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Runtime").field("status", &self.status()).finish_non_exhaustive()
    }
}
