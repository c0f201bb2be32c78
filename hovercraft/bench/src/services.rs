//! The services that a row can run, and their requests.

use clap::ValueEnum;
use hovercraft_machine::{Env, Machine, Runtime};
use measure::callgrind::Counts;
use r2p2::service::events::{Event, MachineInfo};
use r2p2::service::{ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot};
use serde::{Deserialize, Serialize};
use synthetic::{Pace, Synthetic};

use crate::shape::{REPLY_MIN, REQUEST_MIN, Shape};

/// The number of keys that the requests of `kv` use.
pub(crate) const KEYS: u64 = 1_000;
const KEY_LEN: usize = 12;

/// A service, by its name in cluster.ron.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ServiceName {
    /// Requests without a service time.
    #[default]
    Synthetic,
    /// Puts and gets of 1,000 keys.
    Kv,
    /// The synthetic service as a default `Machine`, which gets callers and session events.
    Machine,
}

/// A running service that can be copied.
pub(crate) enum Running {
    Synthetic(Synthetic),
    Kv(Box<Runtime<kv::Store>>),
    Machine(Box<Runtime<SyntheticMachine>>),
}

/// See [`ServiceName::Machine`].
#[derive(PartialEq)]
pub(crate) struct SyntheticMachine(Synthetic);

impl Machine for SyntheticMachine {
    type Settings = ();

    fn execute(&mut self, env: &mut Env<()>, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        self.0.execute(&context_of(env), request, reply)
    }

    fn query(
        &self,
        env: &Env<()>,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        self.0.query(&context_of(env), request, reply)
    }

    fn snapshot(&self, _version: u16) -> Box<dyn Snapshot> {
        self.0.snapshot()
    }

    fn restore(&mut self, _version: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }
}

fn context_of(env: &Env<()>) -> Context {
    Context { index: env.index(), log_time_us: env.log_time_us() }
}

/// Evaluates `$call` with `$it` as the service of either variant.
macro_rules! either {
    ($running:expr, $it:ident => $call:expr) => {
        match $running {
            Running::Synthetic($it) => $call,
            Running::Kv($it) => $call,
            Running::Machine($it) => $call,
        }
    };
}

impl Running {
    pub(crate) fn new(name: ServiceName) -> Self {
        match name {
            ServiceName::Synthetic => Self::Synthetic(Synthetic::new(Pace::NONE)),
            ServiceName::Kv => Self::Kv(Box::default()),
            ServiceName::Machine => {
                let machine = SyntheticMachine(Synthetic::new(Pace::NONE));
                Self::Machine(Box::new(Runtime::new(machine)))
            }
        }
    }

    /// A service with the state of `snapshot`.
    pub(crate) fn restored(name: ServiceName, snapshot: &mut dyn Snapshot) -> Self {
        let mut service = Self::new(name);
        let restored = service.restore(snapshot);
        assert!(restored.is_ok(), "the service refuses its own snapshot: {restored:?}");
        service
    }

    fn name(&self) -> ServiceName {
        match self {
            Self::Synthetic(_) => ServiceName::Synthetic,
            Self::Kv(_) => ServiceName::Kv,
            Self::Machine(_) => ServiceName::Machine,
        }
    }
}

impl Clone for Running {
    fn clone(&self) -> Self {
        match self {
            Self::Synthetic(service) => Self::Synthetic(service.clone()),
            Self::Kv(_) | Self::Machine(_) => Self::restored(self.name(), &mut *self.snapshot()),
        }
    }
}

impl PartialEq for Running {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Synthetic(one), Self::Synthetic(other)) => one == other,
            (Self::Kv(one), Self::Kv(other)) => one.machine() == other.machine(),
            (Self::Machine(one), Self::Machine(other)) => one.machine() == other.machine(),
            _ => false,
        }
    }
}

impl core::fmt::Debug for Running {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        self.name().fmt(f)
    }
}

/// The instructions of the service itself.
pub(crate) fn instructions(counts: &Counts) -> u64 {
    let calls = ["Running::execute", "Running::query", "Running::handle_event"];
    calls.iter().map(|call| counts.function(call).inclusive).sum()
}

// A real node does not inline its service either.
impl Service for Running {
    #[inline(never)]
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        either!(self, it => it.execute(context, request, reply))
    }

    #[inline(never)]
    fn query(
        &self,
        context: &Context,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        either!(self, it => it.query(context, request, reply))
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        either!(self, it => it.snapshot())
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        either!(self, it => it.restore(snapshot))
    }

    fn machine_info(&self) -> Option<&dyn MachineInfo> {
        either!(self, it => it.machine_info())
    }

    #[inline(never)]
    fn handle_event(&mut self, context: &Context, event: Event<'_>) {
        either!(self, it => it.handle_event(context, event));
    }
}

/// The bodies of a row's writes and reads, which the client sends in turns.
#[derive(Debug)]
pub(crate) struct Bodies {
    writes: Vec<Vec<u8>>,
    reads: Vec<Vec<u8>>,
}

impl Bodies {
    pub(crate) fn new(shape: Shape) -> anyhow::Result<Self> {
        let (mut writes, mut reads) = (Vec::new(), Vec::new());
        if shape.service != ServiceName::Kv {
            let (filler, mut body) = (vec![b'r'; shape.request - REQUEST_MIN], Vec::new());
            let reply_size = (shape.reply - REPLY_MIN) as u64;
            synthetic::Request { service_time_us: 0, reply_size, body: &filler }.encode(&mut body);
            return Ok(Self { writes: vec![body.clone()], reads: vec![body] });
        }
        for number in 0..KEYS {
            // Consecutive requests use keys that are far apart.
            let key = format!("key:{:08}", number * 617 % KEYS).into_bytes();
            let (value, mut put, mut get) = (vec![b'v'; shape.request - KEY_LEN], vec![], vec![]);
            kv::Request::Put { key: &key, value: &value }.encode(&mut put)?;
            kv::Request::Get { key: &key }.encode(&mut get)?;
            writes.push(put);
            reads.push(get);
        }
        Ok(Self { writes, reads })
    }

    /// The body of the request with this number.
    pub(crate) fn get(&self, number: usize, is_read: bool) -> &[u8] {
        let bodies = if is_read { &self.reads } else { &self.writes };
        &bodies[number % bodies.len()]
    }
}
