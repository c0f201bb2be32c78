//! Finds the commands of one execution in the ring.

use hovercraft::command::Execute;
use hovercraft::ring::{Command, Events};

/// A request for the service, and the commands after it.
pub(super) struct Execution<'a> {
    /// The caller of a write, if the service is a machine that tracks its clients.
    pub(super) caller: Option<&'a Events>,
    pub(super) execute: &'a Execute,
    pub(super) later: &'a [Command],
}

impl<'a> Execution<'a> {
    /// The execution that `commands` begin with. The caller of a read stays a command of its own, so that all earlier
    /// work is reported before a read that may hang (HC5a).
    #[inline(always)]
    pub(super) fn at_front(commands: &'a [Command]) -> Option<Self> {
        match commands {
            [Command::Execute(execute), later @ ..] => Some(Self { caller: None, execute, later }),
            [Command::Events(events), Command::Execute(execute), later @ ..]
                if events.is_caller() && !execute.read =>
            {
                Some(Self { caller: Some(events), execute, later })
            }
            _ => None,
        }
    }
}
