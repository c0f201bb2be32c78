//! Dispatch: decides committed entries against the replicated tables, and sends commands to the application half.
//!
//! | file | job |
//! |---|---|
//! | `decide.rs` | the loop over committed entries, and the unusual ones (HC7a to HC7d) |
//! | `executions.rs` | the stage that dispatches a run of requests that are executed (HC3a, HC5) |
//! | `pending.rs` | the entries that are dispatched and not yet applied |
//! | `commands.rs` | the commands in flight to the application half, and their completions |
//! | `snapshots.rs` | commands that take or install a snapshot |
//! | `stall.rs` | an application that lags or stalls (HC12) |
//! | `unreplicated.rs` | mode `unreplicated`, which dispatches without a log |
//! | `unreplicated_sessions.rs` | sessions in that mode (HC7g, HC22e) |

use std::collections::VecDeque;

use raft_core::ids::LogIndex;

use super::{Mode, Replica, Settings};
use crate::audit::AuditEntry;
use crate::limits::Limits;
use crate::restore::Backup;
use crate::table::{Slot, Table};

mod commands;
mod decide;
mod executions;
mod pending;
mod snapshots;
mod stall;
#[cfg(test)]
pub(super) mod test_hooks;
mod unreplicated;
mod unreplicated_sessions;

use executions::RUN_MAX;
use pending::Pending;
use stall::Stall;

/// The state of dispatch.
#[derive(Clone, Debug)]
pub(super) struct Dispatch {
    table: Table,
    limits: Limits,
    /// [`Table::slots_with_reply`] under these limits.
    slots_with_reply: usize,
    /// For each entry of the current run: where a write keeps its reply, or `None` for a read.
    verdicts: [Option<Slot>; RUN_MAX],
    dispatched: LogIndex,
    applied: LogIndex,
    pending: Pending,
    outstanding: u32,
    /// The commands that the application half has consumed. Total.
    consumed: u64,
    caught_up: bool,
    stopped: bool,
    stall: Stall,
    audit: VecDeque<AuditEntry>,
    shared_sessions: u64,
    early_entries: u64,
}

impl Dispatch {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            table: Table::new(&settings.group.limits, settings.seed),
            limits: settings.group.limits,
            slots_with_reply: Table::slots_with_reply(&settings.group.limits),
            verdicts: [None; RUN_MAX],
            dispatched: LogIndex::ZERO,
            applied: LogIndex::ZERO,
            pending: Pending::new(settings.commands_max),
            outstanding: 0,
            consumed: 0,
            caught_up: settings.mode == Mode::Unreplicated,
            stopped: false,
            stall: Stall::default(),
            audit: VecDeque::new(),
            shared_sessions: 0,
            early_entries: 0,
        }
    }

    /// The replicated tables of sessions and request IDs, as of the last dispatched entry.
    #[inline]
    pub(super) fn table(&self) -> &Table {
        &self.table
    }

    /// The limits of the last dispatched configuration.
    #[inline]
    pub(super) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Entries up to this index are decided and dispatched to the application half.
    #[inline]
    pub(super) fn dispatched(&self) -> LogIndex {
        self.dispatched
    }

    /// Entries up to this index are applied.
    #[inline]
    pub(super) fn applied(&self) -> LogIndex {
        self.applied
    }

    /// The entries that were dispatched and are not yet reported as applied.
    #[inline]
    pub(super) fn pending(&self) -> impl Iterator<Item = LogIndex> {
        self.pending.iter()
    }

    /// The number of commands in flight to the application half.
    #[inline]
    pub(super) fn outstanding(&self) -> u32 {
        self.outstanding
    }

    /// The number of commands that the application half has ever consumed.
    #[inline]
    pub(super) fn consumed(&self) -> u64 {
        self.consumed
    }

    /// The number of commands that were ever sent to it.
    #[inline]
    pub(super) fn issued(&self) -> u64 {
        self.consumed + u64::from(self.outstanding)
    }

    /// Whether this node has at some time applied every entry that it knew to be committed.
    #[inline]
    pub(super) fn has_caught_up(&self) -> bool {
        self.caught_up
    }

    /// Whether the service has stopped after a panic.
    #[inline]
    pub(super) fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// The number of writes that reused the session and number of another body (HC7f).
    #[inline]
    pub(super) fn shared_sessions(&self) -> u64 {
        self.shared_sessions
    }

    /// The number of entries that were skipped because they came before a predecessor in an ordered session (HC22a).
    #[inline]
    pub(super) fn early_entries(&self) -> u64 {
        self.early_entries
    }

    /// Sets the log time of the empty tables, for a cluster that starts from a snapshot.
    #[inline]
    pub(super) fn begin_table_at(&mut self, stamp_us: u64) {
        self.table.begin_at(stamp_us);
    }

    /// Renews all sessions without an entry, in mode `unreplicated` (HC29).
    pub(super) fn renew_sessions(&mut self, stamp_us: u64) {
        self.table.renew_sessions(stamp_us);
    }

    /// Applies an entry of a restore. Returns the backup if the entry commits it (HC31).
    pub(super) fn decide_restore(&mut self, index: LogIndex, body: &[u8]) -> Option<Backup> {
        self.table.decide_restore(index, body)
    }

    /// Installs the tables of a snapshot, and returns the old ones.
    #[inline]
    pub(super) fn replace_table(&mut self, table: Table) -> Table {
        core::mem::replace(&mut self.table, table)
    }
}

impl Replica {
    /// The latest decisions of this node, in index order. Empty unless [`Settings::audit_max`] is set.
    #[must_use]
    pub fn audit(&self) -> &VecDeque<AuditEntry> {
        &self.dispatch.audit
    }
}
