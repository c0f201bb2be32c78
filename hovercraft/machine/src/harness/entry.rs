//! An entry of the harness's log, and its execution on one replica.

use std::panic::{AssertUnwindSafe, catch_unwind};

use r2p2::service::change::Change;
use r2p2::service::events::{Caller, Event};
use r2p2::service::{Context, Reply, Service};

use super::{Answer, CLUSTER, Failure};

/// The default of `limits.reply_max`.
const REPLY_MAX: usize = 1_024 * 1_432;

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) context: Context,
    pub(super) input: Input,
}

#[derive(Clone, Debug)]
pub(super) enum Input {
    Write(Caller, Vec<u8>),
    Read(Caller, Vec<u8>),
    Configure(Change),
    Event(Event<'static>),
}

impl Entry {
    /// Applies the entry to one replica, as a node does.
    pub(super) fn run(&self, service: &mut dyn Service) -> Result<Answer, Failure> {
        let (context, mut body) = (&self.context, Vec::new());
        let mut reply = Reply::new(&mut body, REPLY_MAX);
        let result = catch_unwind(AssertUnwindSafe(|| {
            let event = match self.input {
                Input::Write(caller, _) | Input::Read(caller, _) => {
                    Event::Caller { cluster: CLUSTER, caller }
                }
                Input::Configure(ref change) => {
                    change.deliver(service, context);
                    return None;
                }
                Input::Event(event) => event,
            };
            service.handle_event(context, event);
            match &self.input {
                Input::Write(_, request) => Some(service.execute(context, request, &mut reply)),
                Input::Read(_, request) => service.query(context, request, &mut reply).ok(),
                Input::Configure(..) | Input::Event(_) => None,
            }
        }));
        let survives = match self.input {
            _ if result.is_ok() => true,
            Input::Read(..) => true,
            Input::Write(..) => service.undo_panicked(),
            Input::Configure(..) | Input::Event(_) => false,
        };
        if !survives {
            let contradiction = service.machine_info().and_then(|machine| machine.contradiction());
            let problem = contradiction.unwrap_or("the service panicked, and a node would stop");
            return Err(self.failure(problem.to_owned()));
        }
        let outcome = result.ok().flatten().filter(|_| !reply.overflowed());
        Ok(outcome.map_or_else(Answer::default, |_| Answer { body, outcome }))
    }

    /// Compares the replies and state hashes of two replicas.
    pub(super) fn compare(
        &self,
        one: (&Answer, u64),
        other: (&Answer, u64),
        cause: &str,
    ) -> Result<(), Failure> {
        let describe = |answer: &Answer| format!("{:?} {}", answer.outcome, quote(&answer.body));
        if one.0 != other.0 {
            let (one, other) = (describe(one.0), describe(other.0));
            return Err(self.failure(format!("the replies differ: {one} and {other}. {cause}")));
        }
        if one.1 != other.1 {
            return Err(self.failure(format!("the states differ. {cause}")));
        }
        Ok(())
    }

    pub(super) fn failure(&self, problem: String) -> Failure {
        let entry = match &self.input {
            Input::Write(_, request) => format!("the write {}", quote(request)),
            Input::Read(_, request) => format!("the read {}", quote(request)),
            Input::Configure(change) => format!("the configuration for version {}", change.version),
            Input::Event(Event::Tick { .. }) => {
                format!("the timers at {} us", self.context.log_time_us)
            }
            Input::Event(Event::Opened { .. }) => "the opening of a session".to_owned(),
            Input::Event(_) => "the end of a session".to_owned(),
        };
        Failure { index: self.context.index, entry, problem }
    }
}

/// The first 100 bytes, as an escaped string.
fn quote(bytes: &[u8]) -> String {
    let (shown, rest) = bytes.split_at(bytes.len().min(100));
    format!("\"{}\"{}", shown.escape_ascii(), if rest.is_empty() { "" } else { "..." })
}
