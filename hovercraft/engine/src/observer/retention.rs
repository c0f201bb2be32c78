//! `--retain-log`: keeps a copy of an observer's log for a set time, in the files of `retained.rs`.
//!
//! The copy has no padding, and records when each entry arrived. The store calls [`Retention`] on the executor thread.
//!
//! Invariants:
//! - T1. An entry is durable in the copy before a checkpoint releases it. Each start copies what a crash has lost.
//! - T2. A snapshot is kept only after a gap, after the replay floor (HC23a), or after entries that are at least as
//!   large as it is.
//! - T3. The oldest snapshot and its entries expire when the next snapshot is older than the retention time. They are
//!   removed earlier if the disk is short of space, and the observer reports that. Unless the next checkpoint lacks
//!   space, such removals are seconds apart, wait for a running checkpoint, and spare the newest snapshot.
//! - T4. A failure suspends the copy, and never stops the observer.

use core::time::Duration;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Instant;

use hovercraft_storage::{Folder, Name, Point, survey};
use hovercraft_types::date::Date;
use serde::Serialize;
use tracing::{info, warn};

use super::retained::{Moment, Retained, frame_writer};
use crate::os::wall_clock;
use crate::shipping::frames::{FrameWriter, Record};

/// A frame takes no more records once it has this many bytes. It then has room for the longest entry.
const FRAME_BYTES: usize = 512 << 10;

/// Bytes between two syncs. This bounds the wait before a checkpoint.
const SYNC_EVERY: usize = 4 << 20;

/// The pause after a failure (T4).
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// The pause after an early removal (T3). A file system may report the freed space late.
const SHORTEN_EVERY: Duration = Duration::from_secs(10);

/// The disk keeps a byte free for this many retained bytes.
const RETAINED_PER_FREE: u64 = 4;

const NO_SPACE: &str = "the disk is short of space. Enlarge it, or lower --retain-log";

/// `retained_log` in the observer's status.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct RetentionStatus {
    first_index: Option<u64>,
    /// The age of that entry.
    pub(crate) seconds: u64,
    pub(crate) bytes: u64,
    /// Why less is kept than was asked for.
    pub(crate) problem: Option<String>,
}

/// The file that receives the entries.
struct Tail {
    index: u64,
    file: File,
    frames: FrameWriter<File>,
    last: Moment,
    records: Vec<u8>,
    unsynced: usize,
}

pub(super) struct Retention {
    data_dir: PathBuf,
    keep: Duration,
    log: Retained,
    /// `None` while the copy is suspended.
    tail: Option<Tail>,
    resume_at: Instant,
    failure: Option<String>,
    /// Whether entries that have not expired were removed.
    is_shortened: bool,
    shorten_at: Instant,
}

impl Retention {
    pub(super) fn new(data_dir: &Path, keep: Duration) -> Self {
        Self {
            data_dir: data_dir.to_owned(),
            keep,
            log: Retained::empty(data_dir),
            tail: None,
            resume_at: Instant::now(),
            failure: None,
            is_shortened: false,
            shorten_at: Instant::now(),
        }
    }

    pub(super) fn status(&self) -> RetentionStatus {
        let first = self.snapshots().next();
        let shortened = || format!("its oldest entries were removed early, because {NO_SPACE}");
        RetentionStatus {
            first_index: first,
            seconds: first
                .and_then(|first| self.age(first, wall_clock::date()))
                .map_or(0, |age| age.as_secs()),
            bytes: self.bytes(),
            problem: self.failure.clone().or_else(|| self.is_shortened.then(shortened)),
        }
    }

    fn snapshots(&self) -> impl Iterator<Item = u64> {
        self.log.parts.iter().filter(|it| it.1.snapshot.is_some()).map(|it| *it.0)
    }

    /// The age of a part. If its time is unreadable, the next readable one counts.
    fn age(&self, index: u64, now: Date) -> Option<Duration> {
        self.log.parts.range(index..).find_map(|it| it.1.time).map(|time| now.since(time))
    }

    fn bytes(&self) -> u64 {
        self.log.parts.values().map(|it| it.entry_bytes + it.snapshot.map_or(0, |it| it.1)).sum()
    }

    /// T4.
    fn attempt(&mut self, work: impl FnOnce(&mut Self) -> io::Result<()>) {
        let Err(error) = work(self) else { return };
        let why = format!("{}: {error}", self.log.path.display());
        if self.failure.as_ref() != Some(&why) {
            warn!("the observer does not retain its log: {why}");
        }
        (self.tail, self.failure) = (None, Some(why));
        self.resume_at = Instant::now() + RETRY_AFTER;
    }

    /// Copies the records that continue the log.
    pub(super) fn append(&mut self, records: &[u8]) {
        self.attempt(|this| {
            Record::all(records).try_for_each(|record| this.push(record))?;
            this.write()
        });
    }

    fn push(&mut self, record: Record<'_>) -> io::Result<()> {
        let tail = self.tail.as_mut().filter(|tail| record.index == tail.last.index + 1);
        let Some(tail) = tail else { return Ok(()) };
        record.write(&mut tail.records);
        tail.last = Moment { index: record.index, time: wall_clock::date() };
        if tail.records.len() >= FRAME_BYTES { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> io::Result<()> {
        let tail = self.tail.as_mut().filter(|tail| !tail.records.is_empty());
        let Some(tail) = tail else { return Ok(()) };
        tail.frames.write_entries([&tail.last.time.unix_ms().to_be_bytes()[..], &tail.records])?;
        tail.unsynced += tail.records.len();
        tail.records.clear();
        self.log.parts.entry(tail.index).or_default().entry_bytes = tail.file.metadata()?.len();
        if tail.unsynced >= SYNC_EVERY {
            tail.unsynced = 0;
            tail.file.sync_data()?;
        }
        Ok(())
    }

    /// Starts a file after this entry. One that exists has no readable entry.
    fn begin(&mut self, last: Moment) -> io::Result<()> {
        let (index, mut options) = (last.index, OpenOptions::new());
        options.write(true).create(true).truncate(true).mode(0o600);
        let file = options.open(self.log.entries_file(index))?;
        self.log.parts.entry(index).or_default().time = Some(last.time);
        let mut frames = frame_writer(file.try_clone()?, index);
        frames.write_entries([&last.time.unix_ms().to_be_bytes()[..]])?;
        file.sync_data()?;
        File::open(&self.log.path)?.sync_all()?;
        self.tail = Some(Tail { index, file, frames, last, records: Vec::new(), unsynced: 0 });
        Ok(())
    }

    /// Keeps the data directory's snapshot.
    fn link(&mut self, (point, len): (Point, u64)) -> io::Result<()> {
        let own = self.data_dir.join(Name::Snapshot(point).to_string());
        fs::hard_link(own, self.log.snapshot_file(point))?;
        self.log.parts.entry(point.index.to_wire()).or_default().snapshot = Some((point, len));
        File::open(&self.log.path)?.sync_all()
    }

    /// Call it before a snapshot replaces the log (T1).
    pub(super) fn before_snapshot(&mut self) {
        self.attempt(|this| {
            let Some(tail) = this.tail.as_ref().filter(|it| it.last.index > it.index) else {
                return Ok(());
            };
            tail.file.sync_data()?;
            this.begin(tail.last)
        });
    }

    /// T2.
    pub(super) fn after_checkpoint(&mut self, point: Point, len: u64, replay_floor: u64) {
        let index = point.index.to_wire();
        let base = self.log.snapshot_before(index).map_or(0, |it| it.0.index.to_wire());
        let since: u64 = self.log.parts.range(base..index).map(|it| it.1.entry_bytes).sum();
        if (since >= len || base < replay_floor) && self.log.parts.contains_key(&index) {
            self.attempt(|this| this.link((point, len)));
        }
    }

    /// Call it when a snapshot from the source has replaced the log. [`Self::resume`] then continues after the gap.
    pub(super) fn after_gap(&mut self) {
        (self.tail, self.resume_at) = (None, Instant::now());
    }

    /// Continues a suspended copy from the data directory, which no other thread may be changing. `free` is the disk's
    /// free space, and `wanted` what the data directory needs for its next checkpoint.
    pub(super) fn resume(&mut self, folder: &Folder, free: u64, wanted: u64) {
        let began = Instant::now();
        if self.tail.is_none() && began >= self.resume_at {
            self.attempt(|this| this.catch_up(folder, free >= 3 * wanted));
            // An attempt reads the whole log, and no entry is applied meanwhile.
            self.resume_at += 100 * began.elapsed();
        }
    }

    fn catch_up(&mut self, folder: &Folder, has_space: bool) -> io::Result<()> {
        let stored = survey(folder).map_err(io::Error::other)?;
        let (Some(snapshot), Some(membership)) = (stored.snapshot, &stored.membership) else {
            return Err(io::Error::other("the data directory has no snapshot"));
        };
        self.log = Retained::open(&self.data_dir, membership.cluster_id)?;
        if self.snapshots().next().is_none() {
            self.remove_before(u64::MAX)?;
        }
        // A copy that `trim` would remove at once is not worth making.
        if self.log.parts.is_empty() && !has_space {
            return Err(io::Error::other(NO_SPACE));
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&self.log.path)?;
        File::open(&self.data_dir)?.sync_all()?;
        let (covered, end) = (snapshot.0.index.to_wire(), self.end()?);
        match end.filter(|end| end.index >= covered) {
            Some(end) => self.begin(end)?,
            None => {
                if let Some(Moment { index: after, .. }) = end {
                    warn!(after, up_to = covered, "the retained log has a gap");
                }
                self.link(snapshot)?;
                self.begin(Moment { index: covered, time: wall_clock::date() })?;
            }
        }
        let copied = stored.replay(folder, |it| {
            self.push(Record { index: it.index.to_wire(), entry: it.entry, bytes: it.bytes })
        });
        copied.map_err(io::Error::other)?;
        self.write()?;
        self.failure = None;
        info!(first_index = self.status().first_index, "the observer retains its log");
        Ok(())
    }

    /// The last readable entry. It is durable afterwards.
    fn end(&self) -> io::Result<Option<Moment>> {
        let Some((&index, _)) = self.log.parts.last_key_value() else { return Ok(None) };
        let (mut frames, mut end) =
            (self.log.frames(index), Moment { index, time: wall_clock::date() });
        while let Some((moment, _)) = frames.next()? {
            end = moment;
        }
        if end.index > index {
            File::open(self.log.entries_file(index))?.sync_data()?;
        }
        Ok(Some(end))
    }

    /// Removes the oldest snapshot and its entries, if T3 asks for that. `is_saving` means that a checkpoint is running.
    pub(super) fn trim(&mut self, now: Date, free: u64, wanted: u64, is_saving: bool) {
        let is_expired = |index| self.age(index, now).is_some_and(|age| age >= self.keep);
        let (oldest, next) = (self.snapshots().next(), self.snapshots().nth(1));
        let is_due = next.is_some_and(is_expired);
        self.is_shortened &= !oldest.is_some_and(is_expired);
        let is_short = free < (2 * wanted).max(self.bytes() / RETAINED_PER_FREE);
        let may_shorten = next.is_some() && !is_saving && Instant::now() >= self.shorten_at;
        if self.log.parts.is_empty() || !(is_due || free < wanted || (is_short && may_shorten)) {
            return;
        }
        self.attempt(|this| {
            this.remove_before(next.unwrap_or(u64::MAX))?;
            if !is_due {
                (this.is_shortened, this.shorten_at) = (true, Instant::now() + SHORTEN_EVERY);
                warn!(free, "the oldest retained entries were removed early, because {NO_SPACE}");
            }
            next.map(drop).ok_or_else(|| io::Error::other(NO_SPACE))
        });
    }

    fn remove_before(&mut self, end: u64) -> io::Result<()> {
        while let Some((&index, part)) = self.log.parts.first_key_value().filter(|it| *it.0 < end) {
            let snapshot = part.snapshot.map(|(point, _)| self.log.snapshot_file(point));
            for file in snapshot.into_iter().chain([self.log.entries_file(index)]) {
                match fs::remove_file(file) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    removed => removed?,
                }
            }
            self.log.parts.pop_first();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use raft_core::ids::{LogIndex, Term};

    use super::*;
    use crate::shipping::frames::tests::records;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// Keeps an hour. It has a snapshot of this size at index 10, and offers one at 20 and at 30.
    fn retention(directory: &Path, snapshot_bytes: u64, replay_floor: u64) -> Retention {
        let snapshot = |index| {
            let point = Point { index: LogIndex::from_wire(index), term: Term::from_wire(1) };
            fs::write(directory.join(Name::Snapshot(point).to_string()), "").unwrap();
            point
        };
        let mut retention = Retention::new(directory, HOUR);
        fs::create_dir(&retention.log.path).unwrap();
        retention.link((snapshot(10), snapshot_bytes)).unwrap();
        retention.begin(Moment { index: 10, time: wall_clock::date() }).unwrap();
        for index in [20, 30] {
            retention.append(&records(index - 9..=index, 24));
            retention.before_snapshot();
            retention.after_checkpoint(snapshot(index), snapshot_bytes, replay_floor);
        }
        retention
    }

    fn indexes(retention: &Retention) -> Vec<u64> {
        retention.snapshots().collect()
    }

    #[test]
    fn t2_a_snapshot_is_kept_only_after_as_many_bytes_of_entries() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(indexes(&retention(directory.path(), 1_500, 0)), [10, 30]);
    }

    #[test]
    fn t2_the_first_snapshot_after_the_replay_floor_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(indexes(&retention(directory.path(), 1_000_000, 15)), [10, 20]);
    }

    #[test]
    fn t3_a_small_lack_of_space_removes_entries_slowly_and_spares_the_newest() {
        let directory = tempfile::tempdir().unwrap();
        let retention = &mut retention(directory.path(), 100, 0);
        let trim = |retention: &mut Retention, is_saving| {
            (0..3).for_each(|_| retention.trim(wall_clock::date(), 1_000, 1_000, is_saving));
            retention.shorten_at = Instant::now();
            indexes(retention)
        };
        assert_eq!(trim(retention, true), [10, 20, 30]);
        assert_eq!(trim(retention, false), [20, 30]);
        assert_eq!(trim(retention, false), [30]);
        assert_eq!(trim(retention, false), [30]);
    }

    #[test]
    fn t3_a_part_without_a_time_expires_with_the_next() {
        let directory = tempfile::tempdir().unwrap();
        let retention = &mut retention(directory.path(), 100, 0);
        retention.log.parts.get_mut(&20).unwrap().time = None;
        for (hours, kept) in [(0, &[10, 20, 30][..]), (2, &[20, 30])] {
            retention.trim((std::time::SystemTime::now() + HOUR * hours).into(), 2_000, 1, false);
            assert_eq!(indexes(retention), kept);
        }
    }

    #[test]
    fn t3_entries_are_removed_early_only_with_a_report() {
        let directory = tempfile::tempdir().unwrap();
        let retention = &mut retention(directory.path(), 100, 0);
        let mut trim = |hours: u32, free, wanted| {
            retention.trim(
                (std::time::SystemTime::now() + HOUR * hours).into(),
                free,
                wanted,
                false,
            );
            (indexes(retention), retention.status().problem.is_some())
        };
        assert_eq!(trim(0, 2_000, 1_000), (vec![10, 20, 30], false));
        assert_eq!(trim(0, 500, 1), (vec![20, 30], true), "a fifth stays free");
        assert_eq!(trim(0, 2_000, 1_000), (vec![20, 30], true));
        assert_eq!(trim(2, 2_000, 1_000), (vec![30], false));
        assert_eq!(trim(2, 2_000, 1_000), (vec![30], false), "the newest one never expires");
        assert_eq!(trim(0, 999, 1_000), (vec![], true), "without a pause");
        retention.append(&records([31], 24));
        assert_eq!(fs::read_dir(&retention.log.path).unwrap().count(), 0);
    }
}
