//! Checks the calls that a machine gets against an independent model of the rules.

use std::collections::{BTreeMap, BTreeSet};

use super::probe::{Action, Call, Input, RETAINED_MAX, event};
use crate::checks::{Found, Violation};

/// A timer that must still fire.
#[derive(Clone, Copy, Debug)]
struct Pending {
    id: u64,
    due_us: u64,
    /// The index of the entry that set it.
    set_at: u64,
}

/// An event, with its key and body.
#[derive(Clone, Copy, Debug)]
pub(super) struct Emitted {
    pub(super) index: u64,
    pub(super) bytes: ([u8; 1], [u8; 8]),
}

/// One opening of a stream, with every event that it ever had.
#[derive(Debug, Default)]
pub(super) struct Opening {
    pub(super) stream: u64,
    pub(super) events: Vec<Emitted>,
    /// The log index at which each of the oldest events was dropped.
    pub(super) dropped_at: Vec<u64>,
    /// The log index at which it was closed, or 0.
    pub(super) closed_at: u64,
}

impl Opening {
    fn drop_up_to(&mut self, number: u64, index: u64) {
        let count = usize::try_from(number).unwrap_or(usize::MAX);
        self.dropped_at.resize(count.clamp(self.dropped_at.len(), self.events.len()), index);
    }

    /// Returns whether the stream accepts the event.
    fn emit(&mut self, event: Emitted) -> bool {
        let is_full = (self.events.len() - self.dropped_at.len()) as u64 == RETAINED_MAX;
        if is_full && self.stream % 2 == 1 {
            return false;
        }
        self.dropped_at.extend(is_full.then_some(event.index));
        self.events.push(event);
        true
    }
}

/// The calls of the node that is furthest ahead, and the model's state after them.
#[derive(Debug, Default)]
pub(super) struct Oracle {
    pub(super) calls: Vec<Call>,
    /// In the order of setting.
    timers: Vec<Pending>,
    open: BTreeSet<u64>,
    closed: BTreeSet<u64>,
    /// Generation 1 comes first.
    pub(super) openings: Vec<Opening>,
    /// The positions of the open streams in `openings`.
    pub(super) streams: BTreeMap<u64, usize>,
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

    /// The number of the last event of a stream, or 0.
    pub(super) fn last_number(&self, stream: u64) -> u64 {
        self.streams.get(&stream).map_or(0, |&at| self.openings[at].events.len() as u64)
    }

    /// Returns the number of events that the call must have emitted.
    fn change_streams(&mut self, &Call { index, time_us, action, .. }: &Call) -> usize {
        let Self { openings, streams, .. } = self;
        match action {
            Action::Open { stream } if !streams.contains_key(&stream) => {
                streams.insert(stream, openings.len());
                openings.push(Opening { stream, ..Opening::default() });
            }
            Action::Close { stream } => {
                if let Some(at) = streams.remove(&stream) {
                    openings[at].closed_at = index;
                }
            }
            Action::Acknowledge { stream, number } if streams.contains_key(&stream) => {
                openings[streams[&stream]].drop_up_to(number, index);
            }
            Action::Emit { stream, count } if streams.contains_key(&stream) => {
                let events = (0..count).map(|part| Emitted { index, bytes: event(time_us, part) });
                return events.filter(|&event| openings[streams[&stream]].emit(event)).count();
            }
            _ => {}
        }
        0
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
        let emitted = self.change_streams(call);
        if emitted != usize::from(call.emitted) {
            return Err(Violation::new("HC24a", format!("{call:?} had room for {emitted} events")));
        }
        self.calls.push(*call);
        Ok(())
    }
}
