//! Storage: makes votes and entries durable before a message depends on them. In memory mode it only serves
//! observers.
//!
//! | file | job |
//! |---|---|
//! | `writes.rs` | records for the driver to write (HC1c, HC11d, HC15) |
//! | `held.rs` | messages that wait for a write (HC1c) |
//! | `resume.rs` | restart from the data directory (HC11d) |
//! | `faults.rs` | full, slow and stalled disks (HC15d, HC15e) |
//! | `observers.rs` | copies of applied entries for observers, and their execution on an observer |

use std::collections::VecDeque;

use r2p2::Instant;
use raft_core::ids::{LogIndex, Seq};
use raft_core::output::Persist;

use crate::disk::{Record, Write};

mod faults;
mod held;
mod observers;
mod resume;
mod writes;

pub(super) use observers::OBSERVER_TERM;

/// The state of storage.
#[derive(Clone, Debug, Default)]
pub(super) struct Storage {
    /// `None` in memory mode.
    disk: Option<Box<Disk>>,
    resumed_to: LogIndex,
    /// The write of an installed snapshot, until it is durable.
    pending_snapshot: Option<Seq>,
    /// Copies of applied entries. `None` unless an observer follows this node.
    tap: Option<Vec<u8>>,
}

impl Storage {
    /// Whether this node keeps its log on disk.
    #[inline]
    pub(super) fn is_on_disk(&self) -> bool {
        self.disk.is_some()
    }

    /// The end of the log that was read from disk at the start. Only retries get replies for these entries (HC3b).
    #[inline]
    pub(super) fn resumed_to(&self) -> LogIndex {
        self.resumed_to
    }

    /// Whether an installed snapshot is not durable yet. This node acknowledges no entry until it is.
    #[inline(always)]
    pub(super) fn has_pending_snapshot(&self) -> bool {
        self.pending_snapshot.is_some()
    }

    /// Whether a request of the core has yet to be turned into writes.
    #[inline(always)]
    pub(super) fn has_requests(&self) -> bool {
        self.disk.as_ref().is_some_and(|disk| !disk.asked.is_empty())
    }

    /// Queues the core's request to make something durable. Returns false in memory mode.
    #[inline]
    pub(super) fn persist(&mut self, now: Instant, seq: Seq, what: Persist) -> bool {
        let Some(disk) = &mut self.disk else { return false };
        disk.ask(now, seq, what);
        true
    }
}

/// The queued writes, and the messages that wait for them.
#[derive(Clone, Debug, Default)]
struct Disk {
    /// The core's requests to persist. They wait here until their entries have their bodies bound.
    asked: VecDeque<(Seq, Persist)>,
    writes: VecDeque<Write>,
    /// The last sequence number issued, and since when a sync has been pending.
    owed: Option<(Seq, Instant)>,
    /// The commit index that was last written (D2 in `writes.rs`).
    committed: LogIndex,
    held: held::Held,
    free_space: faults::FreeSpace,
}

impl Disk {
    #[inline(never)]
    fn ask(&mut self, now: Instant, seq: Seq, what: Persist) {
        self.owed = Some((seq, self.owed.map_or(now, |(_, since)| since)));
        self.asked.push_back((seq, what));
    }

    fn write(&mut self, seq: Seq, what: Record) {
        if matches!(what, Record::Vote { .. }) {
            // HC12: terms advance while a disk is stalled, so only the last queued vote is kept.
            self.writes.pop_back_if(|last| matches!(last.what, Record::Vote { .. }));
        }
        self.writes.push_back(Write { seq, what });
    }
}
