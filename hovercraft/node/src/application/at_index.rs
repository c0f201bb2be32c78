//! The service's state at one index of the log, for a comparison of nodes: a detached reader, taken when the application passes that index.
//!
//! Invariants:
//! - I1. Every command up to the index is done by then, and none behind it.
//! - I2. Nobody waits: whoever asks is told later, or never. One is asked for at a time; the next one takes its place.

use crossbeam::channel::Sender;
use hovercraft::command::Command;
use raft_core::ids::LogIndex;

use crate::questions::{State, Wanted};

/// The state that is wanted, if any.
#[derive(Debug, Default)]
pub(super) struct AtIndex(Option<(LogIndex, Sender<State>)>);

impl AtIndex {
    /// Who gets the state as it is now, when the application stands at `applied`.
    pub(super) fn told(&mut self, wanted: Wanted, applied: LogIndex) -> Option<Sender<State>> {
        match wanted {
            Wanted::At(index, to) => self.0 = (applied <= index).then_some((index, to)),
            Wanted::Reached(index) => {
                let (_, to) = self.0.take_if(|(wanted, _)| *wanted == index)?;
                return Some(to);
            }
            Wanted::No => self.0 = None,
        }
        None
    }

    /// The index behind which the service must not work ahead.
    pub(super) fn wanted(&self) -> Option<LogIndex> {
        self.0.as_ref().map(|(index, _)| *index)
    }

    /// Who gets the state as it is before this command.
    #[inline]
    pub(super) fn before(&mut self, command: &Command) -> Option<Sender<State>> {
        if self.0.is_none() { None } else { self.passed_by(command) }
    }

    #[cold]
    fn passed_by(&mut self, command: &Command) -> Option<Sender<State>> {
        let (next, skips) = match command {
            Command::Execute(execute) => (execute.index, false),
            Command::Tell(tell) => (tell.index, false),
            // What is between the state and the snapshot's is never executed here.
            Command::Install(install) => (install.index, true),
            _ => return None,
        };
        let (_, to) = self.0.take_if(|(wanted, _)| next > *wanted)?;
        (!skips).then_some(to)
    }
}

#[cfg(test)]
mod tests {
    use crossbeam::channel::{Receiver, bounded};
    use hovercraft::command::{Tell, Told};

    use super::*;

    fn tell(index: u64) -> Command {
        let index = LogIndex::from_wire(index);
        Command::Tell(Tell { index, stamp_us: 0, what: Told::Closed, answer: None })
    }

    fn wanted(index: u64, applied: u64) -> (AtIndex, Receiver<State>) {
        let (to, taken) = bounded(1);
        let mut at = AtIndex::default();
        let wanted = Wanted::At(LogIndex::from_wire(index), to);
        assert!(at.told(wanted, LogIndex::from_wire(applied)).is_none());
        (at, taken)
    }

    #[test]
    fn i1_the_state_is_that_before_the_first_command_behind_the_index() {
        let (mut at, _taken) = wanted(7, 7);
        assert!(at.before(&tell(7)).is_none());
        assert!(at.before(&tell(9)).is_some());
        assert!(at.before(&tell(10)).is_none(), "once");
        let (mut at, _taken) = wanted(7, 5);
        assert!(at.told(Wanted::Reached(LogIndex::from_wire(6)), LogIndex::ZERO).is_none());
        assert!(at.told(Wanted::Reached(LogIndex::from_wire(7)), LogIndex::ZERO).is_some());
        assert!(at.before(&tell(8)).is_none(), "once");
    }

    #[test]
    fn i2_who_comes_too_late_is_let_go() {
        let (_at, taken) = wanted(7, 8);
        assert!(taken.recv().is_err());
        let (mut at, taken) = wanted(7, 1);
        assert!(at.told(Wanted::No, LogIndex::ZERO).is_none());
        assert!(taken.recv().is_err() && at.before(&tell(8)).is_none());
    }
}
