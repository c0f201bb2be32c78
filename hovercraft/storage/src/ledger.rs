//! What writer, keeper and saver know of each other, and what follows from it: room, and when a snapshot is due (design HC15d).
//!
//! Invariants:
//! - L1. Nobody waits for a disk while holding it.
//! - L2. A file goes only when a durable snapshot covers all entries before a later file's mark.
//! - L3. The log is held to its bound only while a snapshot is on its way, or lacks room: else what has to be written before anything commits
//!   could wait for a snapshot that covers it.

use core::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hovercraft::disk::Room;
use raft_core::ids::LogIndex;

use crate::files::Point;
use crate::survey::Survey;

/// Files kept ready behind the one that is written: the room set aside for a full disk. The last one is for elections.
const AHEAD: u64 = 3;

/// The log's bound, in what it may have before a snapshot is due.
const BOUND: u64 = 4;

/// Of one folder; a clone is the same one.
#[derive(Clone, Debug)]
pub struct Ledger(Arc<Mutex<Books>>);

/// What a folder takes, in bytes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Usage {
    /// Files of the log, those made ahead too.
    pub log: u64,
    /// The snapshot.
    pub snapshot: u64,
    /// The last entry that it covers.
    pub covered: LogIndex,
    /// What is needed beside them until the next snapshot has taken their place.
    pub wanted: u64,
}

#[derive(Debug)]
pub(crate) struct Books {
    file_bytes: u64,
    snapshot_after: u64,
    /// Where the next write begins.
    pub(crate) position: u64,
    /// Numbers of the log's files.
    pub(crate) numbers: Range<u64>,
    /// Files from which the log can be read, each with the last index before it.
    pub(crate) marks: Vec<(u64, LogIndex)>,
    pub(crate) snapshot: Option<(Point, u64)>,
    /// The writer waits for a snapshot that covers this.
    pub(crate) awaited: LogIndex,
    pub(crate) saving: bool,
    /// What the disk had no room for when it was tried last.
    pub(crate) no_file: bool,
    pub(crate) no_snapshot: bool,
    pub(crate) no_write: bool,
}

impl Ledger {
    pub(crate) fn new(survey: &Survey, snapshot_after: u64) -> Self {
        Self(Arc::new(Mutex::new(Books {
            file_bytes: survey.identity.file_bytes,
            snapshot_after,
            position: survey.position,
            numbers: survey.numbers.clone(),
            marks: survey.marks.clone(),
            snapshot: survey.snapshot,
            awaited: LogIndex::ZERO,
            saving: false,
            no_file: false,
            no_snapshot: false,
            no_write: false,
        })))
    }

    pub(crate) fn books(&self) -> MutexGuard<'_, Books> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What the log still has room for.
    #[must_use]
    pub fn room(&self) -> Room {
        let books = self.books();
        let stuck = books.no_write || (books.no_snapshot && books.awaited > books.covered());
        match books.is_short() {
            _ if stuck => Room::Elections,
            true if books.ahead() == 0 => Room::Elections,
            true => Room::Reads,
            false => Room::Writes,
        }
    }

    /// Whether the [`Saver`](crate::Saver) should be given a snapshot.
    #[must_use]
    pub fn wants_snapshot(&self) -> bool {
        let books = self.books();
        // On a full disk each file that can be used again helps.
        let enough = if books.is_short() { books.file_bytes + 1 } else { books.due_after() };
        books.awaited > books.covered() || books.needed_bytes() >= enough
    }

    /// Whether the [`Keeper`](crate::Keeper) has something to do.
    #[must_use]
    pub fn wants_keeper(&self) -> bool {
        let books = self.books();
        books.unneeded().is_some() || books.wants_file()
    }

    /// What the folder takes.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let books = self.books();
        let log = (books.numbers.end - books.numbers.start) * books.file_bytes;
        let snapshot = books.snapshot_bytes();
        Usage { log, snapshot, covered: books.covered(), wanted: snapshot + books.due_after() }
    }
}

impl Books {
    pub(crate) fn covered(&self) -> LogIndex {
        self.snapshot.map_or(LogIndex::ZERO, |(point, _)| point.index)
    }

    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.snapshot.map_or(0, |(_, bytes)| bytes)
    }

    /// So that snapshots never cost more writing than the log does.
    fn due_after(&self) -> u64 {
        self.snapshot_after.max(self.snapshot_bytes()).max(2 * self.file_bytes)
    }

    /// L2. Files go one by one, and a power cut may leave any of them as the first.
    fn first_needed(&self) -> u64 {
        let mark = self.marks.iter().take_while(|mark| mark.1 <= self.covered()).last();
        mark.map_or(self.numbers.start, |mark| mark.0)
    }

    fn needed_bytes(&self) -> u64 {
        self.position - self.first_needed() * self.file_bytes
    }

    /// The oldest file, if it may go.
    pub(crate) fn unneeded(&self) -> Option<u64> {
        Some(self.numbers.start).filter(|&oldest| oldest < self.first_needed())
    }

    /// Files behind the one that is written.
    fn ahead(&self) -> u64 {
        self.numbers.end.saturating_sub(self.position / self.file_bytes + 1)
    }

    /// Whether the files ahead last until the next snapshot is written.
    pub(crate) fn has_enough(&self) -> bool {
        self.ahead() > 2 * AHEAD + self.due_after() / self.file_bytes
    }

    /// L3.
    fn is_at_bound(&self) -> bool {
        (self.saving || self.no_snapshot) && self.needed_bytes() >= BOUND * self.due_after()
    }

    pub(crate) fn wants_file(&self) -> bool {
        self.ahead() < AHEAD && !self.is_at_bound()
    }

    fn is_short(&self) -> bool {
        self.ahead() < AHEAD && (self.no_file || (self.no_snapshot && self.is_at_bound()))
    }
}
