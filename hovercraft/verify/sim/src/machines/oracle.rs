//! Checks the calls that a machine gets against an independent model of the rules.

use std::collections::BTreeSet;

use super::probe::{Action, Call, Input};
use crate::checks::{Found, Violation};

/// A timer that must still fire.
#[derive(Clone, Copy, Debug)]
struct Pending {
    id: u64,
    due_us: u64,
    /// The index of the entry that set it.
    set_at: u64,
}

/// The calls of the node that is furthest ahead, and the model's state after them.
#[derive(Debug, Default)]
pub(super) struct Oracle {
    pub(super) calls: Vec<Call>,
    /// In the order of setting.
    timers: Vec<Pending>,
    open: BTreeSet<u64>,
    closed: BTreeSet<u64>,
    /// The longest delay of a timer that was set at or after the log time `.0`, in microseconds.
    pub(super) latest: (u64, u64),
}

impl Oracle {
    /// Checks a node's calls from position `from` on.
    pub(super) fn see(&mut self, calls: &[Call], from: usize) -> Found {
        for (at, call) in calls.iter().enumerate().skip(from) {
            match self.calls.get(at) {
                Some(known) if known == call => {}
                Some(known) => {
                    let text = format!("one node got {known:?}, and another {call:?}");
                    return Err(Violation::new("state machine safety", text));
                }
                None => self.check(call)?,
            }
        }
        Ok(())
    }

    /// Whether every timer has fired or was cancelled, and every session has ended.
    pub(super) fn is_at_rest(&self) -> bool {
        self.timers.is_empty() && self.open.is_empty()
    }

    fn check(&mut self, call: &Call) -> Found {
        let due =
            self.timers.iter().filter(|it| it.set_at < call.index && it.due_us <= call.time_us);
        let next = due.min_by_key(|timer| timer.due_us).copied();
        let fired = if let Input::Timer { id } = call.input { Some(id) } else { None };
        if fired != next.map(|timer| timer.id) {
            return Err(Violation::new(
                "HC23c",
                format!("{call:?}, but the next due timer is {next:?}"),
            ));
        }
        if let Some(timer) = next {
            self.timers.retain(|other| other.id != timer.id);
            if timer.due_us >= self.latest.0 {
                self.latest.1 = self.latest.1.max(call.time_us - timer.due_us);
            }
        }
        let is_in_order = match call.input {
            Input::Open { session } => !self.closed.contains(&session) && self.open.insert(session),
            Input::Write { session } => self.open.contains(&session),
            Input::Close { session, .. } => {
                self.open.remove(&session) && self.closed.insert(session)
            }
            Input::Timer { .. } | Input::Configure => true,
        };
        if !is_in_order {
            return Err(Violation::new(
                "HC23b",
                format!("{call:?}, with the open sessions {:?}", self.open),
            ));
        }
        let version = self.calls.last().map_or(0, |last| last.version);
        if call.version < version || (call.version > version) != (call.input == Input::Configure) {
            return Err(Violation::new("HC23a", format!("{call:?} follows version {version}")));
        }
        if let Action::Set { id, .. } | Action::Cancel { id } = call.action {
            self.timers.retain(|timer| timer.id != id);
        }
        if let Action::Set { id, after_us } = call.action {
            self.timers.push(Pending { id, due_us: call.time_us + after_us, set_at: call.index });
        }
        self.calls.push(*call);
        Ok(())
    }
}
