//! Tests a service for determinism, without a network or a clock.
//!
//! A [`Harness`] runs four replicas of a [`Service`] or [`Runtime`](crate::Runtime) on one log. After each entry it
//! compares their replies and their snapshots, and reports the first entry at which they differ. The replicas take
//! different paths to the same state:
//!
//! | replica | path | finds |
//! |---|---|---|
//! | 1 | It executes the writes, and is never restored. | |
//! | 2 | It also executes the reads. | clocks, randomness, the order of a `HashMap`, and reads that change state |
//! | 3 | It executes reads, and is replaced at random points by a new instance. That restores a snapshot which replica 1 took some entries earlier, and replays them. | snapshots that later writes change |
//! | 4 | It executes reads, and is restored from replica 1 after every other kind of entry. | state that a snapshot omits, as soon as an entry depends on it |
//!
//! Each comparison reads the whole state, so keep the state small.
//!
//! A panic in a machine's callback is a failure, even if the machine survives it. A harness prints its
//! [coverage](Harness::coverage) to standard error when it is dropped.

use core::time::Duration;
use std::collections::BTreeSet;

use hovercraft_streams::Streams;
use r2p2::request_id::ClientAddress;
use r2p2::service::change::{Change, SIMULATED_START_US};
use r2p2::service::events::{Caller, Event, MachineInfo, Support};
use r2p2::service::{Context, Outcome, Service, Snapshot, state_hash};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use thiserror::Error;

use self::coverage::Coverage;
use self::entry::{Entry, Input};

mod coverage;
mod entry;

const CLUSTER: u64 = 1;

/// The mean number of entries until a snapshot is taken, and then until it is restored.
const SNAPSHOT_EVERY: u32 = 3;

/// The log time between two entries, in microseconds.
const STEP_US: u64 = 1;

/// After this many ticks in a row that leave a timer due, the timers count as an endless loop.
const BUSY_TICKS_MAX: u32 = 10_000;

type Make = Box<dyn Fn() -> Box<dyn Service>>;

/// Four replicas of a service. See the [module](self).
pub struct Harness {
    replicas: [Box<dyn Service>; 4],
    /// Creates an instance of replica 3 or 4.
    make: Make,
    /// A snapshot of replica 1, and the entries since.
    held: Option<(Box<dyn Snapshot>, Vec<Entry>)>,
    /// The IDs of the sessions that are closed or have expired.
    ended: BTreeSet<u64>,
    context: Context,
    random: Xoshiro256PlusPlus,
    /// Whether replica 1 runs an earlier release than the others.
    has_old_release: bool,
    allows_callback_panics: bool,
    is_quiet: bool,
    coverage: Coverage,
}

/// A client's session.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Session(Caller);

/// The reply on which the replicas agree.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Answer {
    /// The bytes of the reply.
    pub body: Vec<u8>,
    /// `None` if the client would get a refusal: the session has ended, or the service panicked, rejected a read, or
    /// exceeded the reply limit.
    pub outcome: Option<Outcome>,
}

/// The first log entry at which the service misbehaved.
#[derive(Clone, Eq, Error, PartialEq)]
#[error("log entry {index}, {entry}: {problem}")]
#[non_exhaustive]
pub struct Failure {
    /// The entry's index.
    pub index: u64,
    /// A description of the entry.
    pub entry: String,
    /// What went wrong, with its usual cause.
    pub problem: String,
}

impl Answer {
    /// Whether the outcome is anything but [`Outcome::Done`].
    #[must_use]
    pub fn is_failed(&self) -> bool {
        self.outcome != Some(Outcome::Done)
    }
}

impl Session {
    /// The client as the service sees it.
    #[must_use]
    pub fn caller(self) -> Caller {
        self.0
    }

    /// The same session, for requests whose client [may operate](Caller::may_operate). A new session may not.
    #[must_use]
    pub fn as_operator(self) -> Self {
        Self(self.0.with_operate(true))
    }

    fn id(self) -> u64 {
        self.0.session().unwrap_or_default()
    }
}

impl Harness {
    /// Creates the replicas. `seed` chooses the points at which snapshots are taken and restored.
    pub fn new<S: Service + 'static>(make: impl Fn() -> S + 'static, seed: u64) -> Self {
        Self::of(Box::new(make()), Box::new(move || Box::new(make())), seed)
    }

    /// Like [`Self::new`], for a rolling upgrade. Replica 1 runs the `old` release, and the others run the `new` one.
    ///
    /// Both releases execute the reads. If you [`configure`](Self::configure) a version that the old release lacks,
    /// replica 1 first restarts from its snapshot with the new release.
    pub fn with_releases<S: Service + 'static>(
        old: impl Service + 'static,
        new: impl Fn() -> S + 'static,
        seed: u64,
    ) -> Self {
        let mut harness = Self::of(Box::new(old), Box::new(move || Box::new(new())), seed);
        harness.has_old_release = true;
        harness
    }

    fn of(first: Box<dyn Service>, make: Make, seed: u64) -> Self {
        let (replicas, random) =
            ([first, make(), make(), make()], Xoshiro256PlusPlus::seed_from_u64(seed));
        Self {
            replicas,
            make,
            held: None,
            ended: BTreeSet::new(),
            context: Context::default(),
            random,
            has_old_release: false,
            allows_callback_panics: false,
            is_quiet: false,
            coverage: Coverage::default(),
        }
    }

    /// Accepts a panic in a machine's callback if `undo_panicked` returns `true`.
    #[must_use]
    pub fn allow_callback_panics(mut self) -> Self {
        self.allows_callback_panics = true;
        self
    }

    /// Does not print the coverage when the harness is dropped.
    #[must_use]
    pub fn quiet(mut self) -> Self {
        self.is_quiet = true;
        self
    }

    /// One line that counts the requests under each version, the timers that fired, the upgrades after a write, and
    /// the panics in callbacks.
    #[must_use]
    pub fn coverage(&self) -> String {
        self.coverage.to_string()
    }

    /// The log index of the last entry.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.context.index
    }

    /// The log time of the last entry, in microseconds. Each entry takes one.
    #[must_use]
    pub fn log_time_us(&self) -> u64 {
        self.context.log_time_us
    }

    /// The events that a machine's stream retains, oldest first.
    #[must_use]
    pub fn events(&self, stream: u64) -> Vec<crate::Event> {
        let streams = self.replicas[0].machine_info().and_then(|machine| machine.streams());
        let streams = streams.and_then(|streams| streams.downcast_ref::<Streams>());
        streams.map(|streams| streams.events(CLUSTER, stream)).unwrap_or_default()
    }

    /// Sets a machine's version and settings. A machine without version 0 needs this before any request.
    ///
    /// # Errors
    ///
    /// [`Failure`], also if the machine rejects the settings.
    pub fn configure(&mut self, version: u16, settings: &str) -> Result<(), Failure> {
        let support_of = |replica: &dyn Service| {
            replica.machine_info().map_or(Support::new(0..=0, false), MachineInfo::support)
        };
        let old = support_of(&*self.replicas[0]);
        let needs_new_release = self.has_old_release && version > *old.versions.end();
        // The old release describes the versions that it has, as it did in a cluster that is being upgraded.
        let leader = if needs_new_release { support_of(&*self.replicas[1]) } else { old };
        let date_us = SIMULATED_START_US.saturating_add(self.log_time_us() + STEP_US);
        let entry =
            self.next_entry(Input::Configure(Change::of(&leader, version, settings, date_us)));
        if needs_new_release {
            self.replicas[0] = self.restore(&mut *self.replicas[0].snapshot(), &entry)?;
            self.has_old_release = false;
        }
        if let Some(machine) = self.replicas[0].machine_info() {
            let checked = machine.check_settings(version.max(machine.status().version), settings);
            checked
                .map_err(|reason| entry.failure(format!("the settings are invalid: {reason}")))?;
        }
        self.apply(entry).map(drop)
    }

    /// Opens a session.
    ///
    /// # Errors
    ///
    /// [`Failure`].
    pub fn open_session(&mut self) -> Result<Session, Failure> {
        let client = ClientAddress::from(core::net::SocketAddr::from(([192, 0, 2, 1], 4_000)));
        self.open_session_from(client)
    }

    /// Opens a session for this address. Add a key to it with [`ClientAddress::with_key`].
    ///
    /// # Errors
    ///
    /// [`Failure`].
    pub fn open_session_from(&mut self, client: ClientAddress) -> Result<Session, Failure> {
        let caller = Caller::new(self.context.index + 1, client);
        self.event(Event::Opened { cluster: CLUSTER, caller }).map(|()| Session(caller))
    }

    /// Closes a session, as its client would. Its later requests are refused.
    ///
    /// # Errors
    ///
    /// [`Failure`].
    pub fn close_session(&mut self, session: Session) -> Result<(), Failure> {
        self.end_session(session, Event::Closed { session: session.id() })
    }

    /// Ends a session whose client has gone. Its later requests are refused. Sessions do not expire by themselves here.
    ///
    /// # Errors
    ///
    /// [`Failure`].
    pub fn expire_session(&mut self, session: Session) -> Result<(), Failure> {
        self.end_session(session, Event::Expired { session: session.id() })
    }

    /// Executes a write.
    ///
    /// # Errors
    ///
    /// [`Failure`].
    pub fn write(&mut self, session: Session, request: &[u8]) -> Result<Answer, Failure> {
        let entry = self.next_entry(Input::Write(session.0, request.to_vec()));
        let machine = self.replicas[0].machine_info();
        if machine.is_some_and(|it| it.status().version < *it.support().versions.start()) {
            return Err(
                entry.failure("the machine has no version yet. Call `configure` first".to_owned())
            );
        }
        self.request(session, entry)
    }

    /// Executes a read.
    ///
    /// # Errors
    ///
    /// [`Failure`].
    pub fn read(&mut self, session: Session, request: &[u8]) -> Result<Answer, Failure> {
        let entry = self.next_entry(Input::Read(session.0, request.to_vec()));
        self.request(session, entry)
    }

    /// Lets log time pass. Each timer fires when it is due.
    ///
    /// # Errors
    ///
    /// [`Failure`], also if a timer is set again and again for a time that has passed.
    pub fn advance(&mut self, time: Duration) -> Result<(), Failure> {
        let time_us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let end_us = self.log_time_us().saturating_add(time_us);
        let mut busy_ticks = 0;
        while self.log_time_us() < end_us
            && let Some(machine) = self.replicas[0].machine_info()
            && let Some(due_us) = machine.status().next_timer_us.filter(|&due_us| due_us <= end_us)
        {
            busy_ticks = if due_us <= self.log_time_us() { busy_ticks + 1 } else { 0 };
            self.context.log_time_us = self.log_time_us().max(due_us.saturating_sub(STEP_US));
            let entry = self.next_entry(Input::Event(Event::Tick { cluster: CLUSTER }));
            if busy_ticks > BUSY_TICKS_MAX {
                return Err(entry.failure(format!(
                    "a timer is still due after {BUSY_TICKS_MAX} ticks. `set_timer` takes a log time, and not a delay"
                )));
            }
            self.apply(entry)?;
        }
        self.context.log_time_us = end_us;
        Ok(())
    }

    /// A service learns only once that a session has ended.
    fn end_session(&mut self, session: Session, event: Event<'static>) -> Result<(), Failure> {
        if self.ended.insert(session.id()) { self.event(event) } else { Ok(()) }
    }

    fn request(&mut self, session: Session, entry: Entry) -> Result<Answer, Failure> {
        if self.ended.contains(&session.id()) { Ok(Answer::default()) } else { self.apply(entry) }
    }

    fn event(&mut self, event: Event<'static>) -> Result<(), Failure> {
        let entry = self.next_entry(Input::Event(event));
        self.apply(entry).map(drop)
    }

    fn next_entry(&mut self, input: Input) -> Entry {
        self.context.index += 1;
        self.context.log_time_us = self.context.log_time_us.saturating_add(STEP_US);
        Entry { context: self.context, input }
    }

    fn apply(&mut self, entry: Entry) -> Result<Answer, Failure> {
        let is_read = matches!(entry.input, Input::Read(..));
        let [first, second, restored @ ..] = &mut self.replicas;
        let answer = entry.run(&mut **second)?;
        let panics = self.coverage.callback_panics;
        self.coverage.note(&entry.input, &**second);
        let first_answer = if is_read { answer.clone() } else { entry.run(&mut **first)? };
        let state = state_hash(&**first);
        let cause = if is_read { "The read changes the state" } else { NOT_DETERMINISTIC };
        entry.compare((&first_answer, state), (&answer, state_hash(&**second)), cause)?;
        if is_read && self.has_old_release {
            let old = entry.run(&mut **first)?;
            entry.compare((&old, state_hash(&**first)), (&answer, state), READS_DIFFER)?;
        }
        for replica in restored {
            let own = entry.run(&mut **replica)?;
            entry.compare((&answer, state), (&own, state_hash(&**replica)), NOT_RESTORED)?;
        }
        if !is_read {
            self.replicas[3] = self.restore(&mut *self.replicas[0].snapshot(), &entry)?;
            self.held.iter_mut().for_each(|(_, entries)| entries.push(entry.clone()));
        }
        if self.random.random_ratio(1, SNAPSHOT_EVERY) {
            self.take_or_restore(&entry, state)?;
        }
        if self.coverage.callback_panics > panics && !self.allows_callback_panics {
            return Err(entry.failure(CALLBACK_PANICKED.to_owned()));
        }
        Ok(answer)
    }

    /// Takes a snapshot of replica 1, or replaces replica 3 with the one that was taken. `state` is their hash.
    fn take_or_restore(&mut self, last: &Entry, state: u64) -> Result<(), Failure> {
        let Some((mut snapshot, entries)) = self.held.take() else {
            self.held = Some((self.replicas[0].snapshot(), Vec::new()));
            return Ok(());
        };
        let mut restored = self.restore(&mut *snapshot, last)?;
        entries.iter().try_for_each(|entry| entry.run(&mut *restored).map(drop))?;
        if state_hash(&*restored) != state {
            return Err(last.failure(format!(
                "a replica that restored a snapshot and replayed {} entries has another state. Either the snapshot or \
                 `restore` omits state, or later writes change a snapshot that is not yet read",
                entries.len()
            )));
        }
        self.replicas[2] = restored;
        Ok(())
    }

    fn restore(
        &self,
        snapshot: &mut dyn Snapshot,
        last: &Entry,
    ) -> Result<Box<dyn Service>, Failure> {
        let mut restored = (self.make)();
        if let Err(error) = restored.restore(snapshot) {
            let reason = restored.machine_info().and_then(|machine| machine.restore_error());
            let reason = reason.map_or_else(|| error.to_string(), str::to_owned);
            return Err(last.failure(format!("a snapshot cannot be restored: {reason}")));
        }
        Ok(restored)
    }
}

const NOT_DETERMINISTIC: &str = "The service is not deterministic, an earlier read has changed it, or two releases \
     differ. Look for clocks, random numbers, iteration over a HashMap, or a change without a new version";
const NOT_RESTORED: &str =
    "Only a replica that was restored differs, so the snapshot or `restore` probably omits state";
const READS_DIFFER: &str = "The old and the new release execute this read differently";
const CALLBACK_PANICKED: &str = "a callback panicked, and a node would continue without its effects. If that is \
     intended, call `allow_callback_panics`";

impl Drop for Harness {
    fn drop(&mut self) {
        if !self.is_quiet {
            eprintln!("Harness covered: {}", self.coverage);
        }
    }
}

/// A test that returns or unwraps the failure prints its message.
impl core::fmt::Debug for Failure {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        core::fmt::Display::fmt(self, f)
    }
}

impl core::fmt::Debug for Harness {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Harness").field("context", &self.context).finish_non_exhaustive()
    }
}
