//! Captures the service's state at a given log index, to compare nodes. A detached reader is taken when the application
//! passes that index.
//!
//! Invariants:
//! - I1. At that point every command up to the index has been executed, and no later command has.
//! - I2. Nothing blocks: the requester is notified later, or never. Only one request is pending. A new one replaces it.

use crossbeam_channel::Sender;
use hovercraft::ring::Command;
use raft_core::ids::LogIndex;

use crate::data_path::questions::{State, Wanted};

/// The pending request for a state, if any.
#[derive(Debug, Default)]
pub(super) struct AtIndex(Option<(LogIndex, Sender<State>)>);

impl AtIndex {
    /// Records a request. Returns the requester if it needs the current state, which is at index `applied`.
    pub(super) fn told(&mut self, wanted: Wanted, applied: LogIndex) -> Option<Sender<State>> {
        match wanted {
            Wanted::At(index, to) => self.0 = (applied <= index).then_some((index, to)),
            Wanted::Current(to) => self.0 = Some((applied, to)),
            Wanted::Reached(index) => {
                let (_, to) = self.0.take_if(|(wanted, _)| *wanted == index)?;
                return Some(to);
            }
            Wanted::No => self.0 = None,
        }
        None
    }

    /// The index that the service must not execute past.
    pub(super) fn wanted(&self) -> Option<LogIndex> {
        self.0.as_ref().map(|(index, _)| *index)
    }

    /// The requester that needs the state before this command runs, if any.
    #[inline]
    pub(super) fn before(&mut self, command: &Command) -> Option<Sender<State>> {
        if self.0.is_none() { None } else { self.passed_by(command) }
    }

    #[cold]
    fn passed_by(&mut self, command: &Command) -> Option<Sender<State>> {
        let (next, skips) = match command {
            // Entries between the current state and the snapshot are never executed on this node.
            Command::Install(install) => (install.index, true),
            command => (command.entry_index()?, false),
        };
        let (_, to) = self.0.take_if(|(wanted, _)| next > *wanted)?;
        (!skips).then_some(to)
    }
}

#[cfg(test)]
mod tests {
    use crossbeam_channel::{Receiver, bounded};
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
