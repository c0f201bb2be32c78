//! How many entries fit into one append.
//!
//! Invariant:
//! - K1. On a leader, every entry after `last_other` is a command.

use core::hint::cold_path;

use crate::config::Config;
use crate::entry::{Command, Entry, Payload};
use crate::ids::LogIndex;
use crate::log::Log;

/// The limits of an append.
#[derive(Clone, Debug)]
pub(crate) struct Packing {
    entries_max: u16,
    bytes_max: usize,
    /// The most commands in an append, if all commands have the same length.
    commands_max: Option<u16>,
    /// The newest no-op or configuration that this node has appended as leader.
    last_other: LogIndex,
}

impl Packing {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            entries_max: config.append_entries_max,
            bytes_max: config.append_bytes,
            commands_max: None,
            last_other: LogIndex::ZERO,
        }
    }

    /// Declares that every command has this [`Command::wire_len`].
    pub(crate) fn set_command_len(&mut self, len: usize) {
        let fitting = self.bytes_max.checked_div(len).and_then(|it| u16::try_from(it).ok());
        self.commands_max = Some(fitting.unwrap_or(u16::MAX).clamp(1, self.entries_max));
    }

    /// Notes that this leader has appended a no-op or a configuration (K1).
    pub(crate) fn note_other(&mut self, index: LogIndex) {
        self.last_other = index;
    }

    /// How many entries from `next` on fit into one append. The first one always does.
    #[inline(always)]
    pub(crate) fn count_from<E: Command>(&self, log: &Log<E>, next: LogIndex) -> u16 {
        if next == log.last() {
            return 1;
        }
        let Some(most) = self.commands_max.filter(|_| next > self.last_other) else {
            return self.count_each(log, next);
        };
        let count = u16::try_from(log.last().since(next.prev())).map_or(most, |all| all.min(most));
        debug_assert_eq!(count, self.count_each(log, next), "K1, or a command has another length");
        count
    }

    #[inline(never)]
    fn count_each<E: Command>(&self, log: &Log<E>, next: LogIndex) -> u16 {
        let most = self.entries_max;
        let (first, second) = log.runs(next, next.prev().plus(most.into()));
        let mut left = self.bytes_max;
        let mut is_end = |entry: &Entry<E>| {
            let Payload::Command(command) = &entry.payload else {
                cold_path();
                return matches!(entry.payload, Payload::Configuration);
            };
            left.checked_sub(command.wire_len()).map(|rest| left = rest).is_none()
        };
        let end = first.iter().position(&mut is_end);
        let end = end.or_else(|| Some(first.len() + second.iter().position(is_end)?));
        let is_configuration = |place: usize| {
            let entry = log.get(next.plus(place as u64));
            entry.is_some_and(|entry| matches!(entry.payload, Payload::Configuration))
        };
        let count = match end {
            None => first.len() + second.len(),
            Some(0) => 1,
            // A configuration's value is long, so it goes alone, or behind the no-op of its term.
            Some(1) if is_configuration(1) => 2,
            Some(end) => end,
        };
        u16::try_from(count).unwrap_or(most)
    }
}
