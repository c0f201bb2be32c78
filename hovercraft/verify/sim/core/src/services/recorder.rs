//! Wraps an instance of a service, and records every call that it gets.
//!
//! The wrapper also stands for the program's release. It hides the versions above `release`, so that one machine can
//! play both sides of a rolling upgrade.

use core::any::Any;
use core::cell::{Cell, RefCell};
use core::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use hovercraft_integrity::snapshot_faults::FaultRecord;
use r2p2::service::events::{Caller, Event, MachineInfo, MachineStatus, Support};
use r2p2::service::{
    ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot, Upcoming,
};

pub(super) trait AnyService: Service + Any + Send {}

impl<S: Service + Any + Send> AnyService for S {}

/// What a service is called with.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Input {
    /// A request for `execute`.
    Write(Vec<u8>),
    /// A request for `query`.
    Read(Vec<u8>),
    /// A version, and perhaps settings.
    Configure(u16, Option<String>),
    /// The description of a version.
    Described(u16, String),
    /// Any other event.
    Event(Event<'static>),
}

/// A call of a service, with its result.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Call {
    /// The log index and the log time.
    pub context: Context,
    /// The request or event.
    pub input: Input,
    /// The cluster and the client of a request, if the service tracks clients.
    pub caller: Option<(u64, Caller)>,
    /// The limit on the reply, in bytes.
    pub reply_max: usize,
    /// It is `None` for an event, and if the client gets a refusal.
    pub reply: Option<(Outcome, Vec<u8>)>,
}

/// See the module.
pub struct Recorder {
    pub(super) service: Box<dyn AnyService>,
    /// The highest version that it admits.
    pub(super) release: u16,
    /// The number of the ledger's calls that its state includes. It is unknown after a restore.
    pub(super) position: Cell<Option<usize>>,
    pub(super) calls: RefCell<Vec<Call>>,
    /// Set if its snapshots may fail.
    pub(super) faults: Option<Arc<FaultRecord>>,
    caller: Cell<Option<(u64, Caller)>>,
}

impl Recorder {
    pub(super) fn new(service: Box<dyn AnyService>, release: u16) -> Self {
        let (calls, caller) = Default::default();
        Self { service, release, position: Cell::new(Some(0)), calls, faults: None, caller }
    }

    pub(super) fn has_calls(&self) -> bool {
        !self.calls.borrow().is_empty()
    }

    /// Makes the call that another instance has got, and returns it with this instance's reply.
    pub(super) fn repeat(&mut self, call: &Call) -> Call {
        let (context, mut bytes) = (&call.context, Vec::new());
        let reply = &mut Reply::new(&mut bytes, call.reply_max);
        if let Some((cluster, caller)) = call.caller {
            self.handle_event(context, Event::Caller { cluster, caller });
        }
        match &call.input {
            Input::Write(request) => {
                if let Err(panic) =
                    catch_unwind(AssertUnwindSafe(|| self.execute(context, request, reply)))
                    && !self.undo_panicked()
                {
                    std::panic::resume_unwind(panic);
                }
            }
            Input::Read(request) => {
                _ = catch_unwind(AssertUnwindSafe(|| self.query(context, request, reply)))
            }
            &Input::Configure(version, ref settings) => {
                self.handle_event(
                    context,
                    Event::Configure { version, settings: settings.as_deref() },
                );
            }
            &Input::Described(version, ref interface) => {
                self.handle_event(context, Event::Described { version, interface });
            }
            &Input::Event(event) => self.handle_event(context, event),
        }
        self.calls.get_mut().pop().expect("each call is recorded")
    }

    /// A call is recorded before it is made, because it may panic.
    fn begin(&self, &context: &Context, input: Input, reply_max: usize) {
        let call = Call { context, input, caller: self.caller.take(), reply_max, reply: None };
        self.calls.borrow_mut().push(call);
    }

    /// Records a reply of `wanted` bytes, and passes it on.
    fn end(&self, outcome: Outcome, (wanted, bytes): (usize, Vec<u8>), reply: &mut Reply<'_>) {
        reply.write(&bytes);
        reply.fill(0, wanted - bytes.len());
        let calls = &mut *self.calls.borrow_mut();
        calls.last_mut().expect("it has begun").reply =
            (!reply.overflowed()).then_some((outcome, bytes));
    }

    fn machine(&self) -> &dyn MachineInfo {
        self.service.machine_info().expect("only a machine is asked")
    }
}

impl Service for Recorder {
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        self.begin(context, Input::Write(request.to_vec()), reply.room());
        let mut bytes = Vec::new();
        let mut own = Reply::new(&mut bytes, reply.room());
        let outcome = self.service.execute(context, request, &mut own);
        self.end(outcome, (own.wanted(), bytes), reply);
        outcome
    }

    fn query(
        &self,
        context: &Context,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        self.begin(context, Input::Read(request.to_vec()), reply.room());
        let mut bytes = Vec::new();
        let mut own = Reply::new(&mut bytes, reply.room());
        let outcome = self.service.query(context, request, &mut own)?;
        self.end(outcome, (own.wanted(), bytes), reply);
        Ok(outcome)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        match &self.faults {
            Some(faults) => faults.watch(|| self.service.snapshot()),
            None => self.service.snapshot(),
        }
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.position.set(None);
        self.service.restore(snapshot)?;
        let version = self.service.machine_info().map_or(0, |it| it.status().version);
        assert!(
            version <= self.release,
            "HC23a: release {} gets a snapshot of version {version}",
            self.release
        );
        Ok(())
    }

    fn undo_panicked(&mut self) -> bool {
        self.service.undo_panicked()
    }

    fn begin_batch(&mut self, batch: &mut dyn Iterator<Item = Upcoming<'_>>) {
        self.service.begin_batch(batch);
    }

    fn output_hash(&self) -> Option<u64> {
        self.service.output_hash()
    }

    fn machine_info(&self) -> Option<&dyn MachineInfo> {
        self.service.machine_info().map(|_| self as _)
    }

    fn handle_event(&mut self, context: &Context, event: Event<'_>) {
        let record = |event| self.begin(context, Input::Event(event), 0);
        match event {
            Event::Caller { cluster, caller } => self.caller.set(Some((cluster, caller))),
            Event::Configure { version, settings } => {
                assert!(
                    version <= self.release,
                    "HC23a: release {} gets version {version}",
                    self.release
                );
                self.begin(context, Input::Configure(version, settings.map(str::to_owned)), 0);
            }
            Event::Described { version, interface } => {
                self.begin(context, Input::Described(version, interface.to_owned()), 0);
            }
            Event::Clocks(clocks) => record(Event::Clocks(clocks)),
            Event::Opened { cluster, caller } => record(Event::Opened { cluster, caller }),
            Event::Closed { session } => record(Event::Closed { session }),
            Event::Expired { session } => record(Event::Expired { session }),
            Event::Tick { cluster } => record(Event::Tick { cluster }),
            Event::Renumbered { backup } => record(Event::Renumbered { backup }),
            other => unreachable!("a running node sends {other:?}"),
        }
        self.service.handle_event(context, event);
    }
}

impl MachineInfo for Recorder {
    fn support(&self) -> Support {
        let Support { versions, tracks_clients, interfaces, reads_date, .. } =
            self.machine().support();
        let mut support =
            Support::new(*versions.start()..=self.release.min(*versions.end()), tracks_clients);
        support.interfaces = interfaces;
        support.reads_date = reads_date;
        support
    }

    fn status(&self) -> MachineStatus {
        self.machine().status()
    }

    fn settings(&self) -> &str {
        self.machine().settings()
    }

    fn check_settings(&self, version: u16, settings: &str) -> Result<(), String> {
        self.machine().check_settings(version, settings)
    }

    fn restore_error(&self) -> Option<&str> {
        self.machine().restore_error()
    }

    fn interface(&self) -> Option<&str> {
        self.machine().interface()
    }

    fn date_us(&self, log_time_us: u64) -> Option<u64> {
        self.machine().date_us(log_time_us)
    }

    fn streams(&self) -> Option<&dyn Any> {
        self.machine().streams()
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quote = |bytes: &[u8]| format!("{:.200}", bytes.escape_ascii().to_string());
        match &self.input {
            Input::Write(request) => write!(f, "the write \"{}\"", quote(request))?,
            Input::Read(request) => write!(f, "the read \"{}\"", quote(request))?,
            Input::Configure(version, _) => write!(f, "the configuration for version {version}")?,
            Input::Described(version, _) => write!(f, "the description of version {version}")?,
            Input::Event(event) => write!(f, "the event {event:?}")?,
        }
        write!(f, " at index {}", self.context.index)?;
        let Some((outcome, bytes)) = &self.reply else { return Ok(()) };
        write!(f, " with the reply {outcome:?} \"{}\"", quote(bytes))
    }
}
