//! State shared by the writer, the keeper and the saver. It determines the free log space and when a snapshot is due
//! (HC15d).
//!
//! Invariants:
//! - L1. No thread waits for the disk while it holds the lock.
//! - L2. A file is released only when a durable snapshot covers all entries before a later file's mark.
//! - L3. The log's size limit applies only while a snapshot is in progress or lacks space. Otherwise a write that must
//!   precede any commit could wait for a snapshot that covers it.
//! - L4. The limit does not apply from the start of a snapshot's check, or from a panic of its reader, until a snapshot
//!   is accepted. The log may then be the only way to restore the state.
//! - L5. The log that is written while a snapshot is postponed does not count towards the limit. Neither does a
//!   longer log that a node finds at its start.
//! - L6. On a disk with ample space, padding postpones a snapshot that would be large in proportion to the log.
//! - L7. A snapshot that has lacked space does not limit the log while the next attempt waits for more entries.

use core::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hovercraft::disk::Room;
use raft_core::ids::LogIndex;

use crate::files::Point;
use crate::survey::Survey;

/// Files preallocated after the current one, as a reserve for a full disk. The last one is reserved for elections.
const AHEAD: u64 = 3;

/// The log's size limit, as a multiple of the size at which a snapshot is due.
const BOUND: u64 = 4;

/// A snapshot can be postponed until the log has this multiple of the size at which it is due.
const POSTPONED_MAX: u64 = 4;

/// Padding makes a snapshot due only when the log has this multiple of the last snapshot's size, or of `snapshot_after`
/// if that is less. The latter bounds the time for which a restart reads padding.
const PADDED_MAX: u64 = 16;

/// The space accounting of one data directory. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Ledger(Arc<Mutex<Accounts>>);

/// The disk usage of a data directory, in bytes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Usage {
    /// The size of the log files, including preallocated ones.
    pub log: u64,
    /// The size of the snapshot.
    pub snapshot: u64,
    /// The last entry that the snapshot covers.
    pub covered: LogIndex,
    /// The additional space needed until the next snapshot replaces the current snapshot and log.
    pub wanted: u64,
}

/// A file at which reading can start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    pub(crate) file: u64,
    /// The last index before the mark.
    pub(crate) last: LogIndex,
    /// [`Accounts::padding`] at the mark.
    pub(crate) padding_before: u64,
}

#[derive(Debug)]
pub(crate) struct Accounts {
    file_bytes: u64,
    snapshot_after: u64,
    /// The end of the durable log.
    pub(crate) position: u64,
    /// The bytes of padding that this process has written.
    pub(crate) padding: u64,
    /// Numbers of the log's files.
    pub(crate) numbers: Range<u64>,
    pub(crate) marks: Vec<Mark>,
    pub(crate) snapshot: Option<(Point, u64)>,
    /// The writer waits for a snapshot that covers this index.
    pub(crate) awaited: LogIndex,
    pub(crate) saving: bool,
    /// L4.
    pub(crate) is_unbounded: bool,
    /// L5. The bytes of log by which a snapshot was postponed, and the index of the one before it.
    postponed_bytes: u64,
    postponed_after: LogIndex,
    /// Which operations found the disk full at their last attempt.
    pub(crate) no_file: bool,
    pub(crate) no_snapshot: bool,
    pub(crate) no_write: bool,
}

impl Ledger {
    pub(crate) fn new(survey: &Survey, snapshot_after: u64) -> Self {
        let mark = |&(file, last)| Mark { file, last, padding_before: 0 };
        let mut accounts = Accounts {
            file_bytes: survey.identity.file_bytes,
            snapshot_after,
            position: survey.position,
            padding: 0,
            numbers: survey.numbers.clone(),
            marks: survey.marks.iter().map(mark).collect(),
            snapshot: survey.snapshot,
            awaited: LogIndex::ZERO,
            saving: false,
            is_unbounded: false,
            postponed_bytes: 0,
            postponed_after: LogIndex::ZERO,
            no_file: false,
            no_snapshot: false,
            no_write: false,
        };
        accounts.postpone();
        Self(Arc::new(Mutex::new(accounts)))
    }

    pub(crate) fn accounts(&self) -> MutexGuard<'_, Accounts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The kinds of entries that the log still has space for.
    #[must_use]
    pub fn room(&self) -> Room {
        let accounts = self.accounts();
        let stuck =
            accounts.no_write || (accounts.no_snapshot && accounts.awaited > accounts.covered());
        match accounts.is_short() {
            _ if stuck => Room::Elections,
            true if accounts.ahead() == 0 => Room::Elections,
            true => Room::Reads,
            false => Room::Writes,
        }
    }

    /// Whether the [`Saver`](crate::Saver) should be given a snapshot.
    #[must_use]
    pub fn wants_snapshot(&self) -> bool {
        let accounts = self.accounts();
        // On a full disk, every reusable file helps.
        let enough =
            if accounts.is_short() { accounts.file_bytes + 1 } else { accounts.due_after() };
        accounts.awaited > accounts.covered() || accounts.needed_bytes() >= enough
    }

    /// Whether the log's writes wait for a snapshot, because the node has installed one from another node.
    #[must_use]
    pub fn blocks_on_snapshot(&self) -> bool {
        let accounts = self.accounts();
        accounts.awaited > accounts.covered()
    }

    /// Lets the log grow although the last snapshot has lacked space (L7). The next attempt can limit it again.
    pub fn forget_failed_snapshot(&self) {
        self.accounts().no_snapshot = false;
    }

    /// Like [`Self::wants_snapshot`], but postpones a snapshot while the log may still grow. `free` is the disk's free
    /// space in bytes. `is_early` tells whether the caller prefers to wait.
    #[must_use]
    pub fn wants_snapshot_now(&self, free: u64, is_early: impl FnOnce() -> bool) -> bool {
        if !self.wants_snapshot() {
            return false;
        }
        let multiple = if is_early() { POSTPONED_MAX } else { 1 };
        let mut accounts = self.accounts();
        let is_postponed = accounts.can_postpone(free, multiple);
        if is_postponed {
            accounts.postpone();
        } else if accounts.postponed_after != accounts.covered() {
            accounts.postponed_bytes = 0;
        }
        !is_postponed
    }

    /// Whether the [`Keeper`](crate::Keeper) has work to do.
    #[must_use]
    pub fn wants_keeper(&self) -> bool {
        let accounts = self.accounts();
        accounts.unneeded().is_some() || accounts.wants_file()
    }

    /// The directory's disk usage.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let accounts = self.accounts();
        let log = (accounts.numbers.end - accounts.numbers.start) * accounts.file_bytes;
        let snapshot = accounts.snapshot_bytes();
        Usage {
            log,
            snapshot,
            covered: accounts.covered(),
            wanted: snapshot + accounts.due_after(),
        }
    }
}

impl Accounts {
    pub(crate) fn covered(&self) -> LogIndex {
        self.snapshot.map_or(LogIndex::ZERO, |(point, _)| point.index)
    }

    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.snapshot.map_or(0, |(_, bytes)| bytes)
    }

    /// The log size at which a snapshot is due, chosen so that snapshots never write more than the log does.
    fn due_after(&self) -> u64 {
        self.snapshot_after.max(self.snapshot_bytes()).max(2 * self.file_bytes)
    }

    /// Whether the log may grow to this multiple of its usual size, besides its padding. The disk must keep twice the
    /// space for a snapshot that has grown by the whole log, and for the log's limit.
    fn can_postpone(&self, free: u64, multiple: u64) -> bool {
        let is_urgent = self.awaited > self.covered() || self.is_short() || self.no_snapshot;
        !is_urgent
            && !self.saving
            && self.needed_bytes() < multiple * self.due_after() + self.ignored_padding()
            && free / 2 >= self.snapshot_bytes() + (POSTPONED_MAX + BOUND) * self.due_after()
    }

    /// L5.
    fn postpone(&mut self) {
        self.postponed_bytes = self.needed_bytes().saturating_sub(self.due_after());
        self.postponed_after = self.covered();
    }

    /// L6.
    fn ignored_padding(&self) -> u64 {
        let padding = self.padding - self.first_mark().map_or(0, |mark| mark.padding_before);
        let padded_max = PADDED_MAX.saturating_mul(self.snapshot_bytes().min(self.snapshot_after));
        padding.min(padded_max.saturating_sub(self.due_after()))
    }

    /// The last mark that the snapshot covers.
    fn first_mark(&self) -> Option<&Mark> {
        let covered = self.covered();
        self.marks.iter().take_while(|mark| mark.last <= covered).last()
    }

    /// The first file to keep (L2). Files are released one by one, and a power failure may leave any of them as the
    /// first.
    fn first_needed(&self) -> u64 {
        self.first_mark().map_or(self.numbers.start, |mark| mark.file)
    }

    fn needed_bytes(&self) -> u64 {
        self.position - self.first_needed() * self.file_bytes
    }

    /// The oldest file, if it can be released.
    pub(crate) fn unneeded(&self) -> Option<u64> {
        Some(self.numbers.start).filter(|&oldest| oldest < self.first_needed())
    }

    /// The number of files after the current one.
    fn ahead(&self) -> u64 {
        self.numbers.end.saturating_sub(self.position / self.file_bytes + 1)
    }

    /// Whether the preallocated files last until the next snapshot is written.
    pub(crate) fn has_enough(&self) -> bool {
        self.ahead() > 2 * AHEAD + (self.due_after() + self.postponed_bytes) / self.file_bytes
    }

    /// Whether the log's size limit blocks writes (L3 to L5).
    fn is_at_bound(&self) -> bool {
        ((self.saving && !self.is_unbounded) || self.no_snapshot)
            && self.needed_bytes() >= BOUND * self.due_after() + self.postponed_bytes
    }

    pub(crate) fn wants_file(&self) -> bool {
        self.ahead() < AHEAD && !self.is_at_bound()
    }

    fn is_short(&self) -> bool {
        self.ahead() < AHEAD && (self.no_file || (self.no_snapshot && self.is_at_bound()))
    }
}
