//! Disk statistics for `/metrics` and `hovercraft-ctl health`. The disk threads write them, off the request path.

use core::fmt;
use core::time::Duration;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use hovercraft::disk::Room;
use hovercraft_config::Timing;
use hovercraft_health::shutdown::Replay;
use hovercraft_storage::{Flushed, Ledger, Performed};
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use raft_core::ids::LogIndex;

use super::log_threads::LOG_THREADS;
use crate::admin_client::responses::DiskReport;
use crate::service::steps::Steps;
use crate::service::trial::Trials;
use crate::storage::replay_time::LastSnapshot;

/// How long a slow sync is remembered.
const OF_LATE: Duration = Duration::from_secs(60);

/// The number of slow syncs that marks a disk as slow.
const SLOW: usize = 5;

/// The statistics of one data directory.
#[derive(Debug)]
pub(crate) struct Meter {
    /// The file system is in memory.
    pub(super) is_volatile: bool,
    pub(super) path: PathBuf,
    pub(super) steps: Arc<Steps>,
    ledger: Ledger,
    timing: Timing,
    torn: bool,
    direct: bool,
    seconds: Histogram,
    entries: Histogram,
    numbers: Mutex<Numbers>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Numbers {
    /// When each log thread began its write.
    syncing: [Option<Instant>; LOG_THREADS],
    /// The number of log writes that may be in flight.
    writes_limit: u32,
    /// Time and duration of the last syncs that took a third of the minimum election timeout or more, oldest first.
    slow: [Option<(Instant, Duration)>; SLOW],
    log_bytes: u64,
    snapshot_bytes: u64,
    snapshots: u64,
    free: Option<u64>,
    failed: bool,
    /// A snapshot on disk must cover at least this index, because the node must not start from an older one.
    trusted_from: LogIndex,
    last_snapshot: LastSnapshot,
    /// Whether the last attempt at a snapshot has failed.
    cannot_save: bool,
}

impl Numbers {
    /// The index that the snapshot after the one at `covered` must cover.
    ///
    /// A node whose log is blocked may apply no further entry (HC29g), so it saves the state that it has. Another
    /// snapshot follows if that state is older than `trusted_from`.
    fn next_snapshot(&self, covered: LogIndex, is_log_blocked: bool) -> LogIndex {
        if is_log_blocked { covered.next() } else { covered.next().max(self.trusted_from) }
    }

    /// Takes the time from `from` to `to` out of the syncs. Those that are then shorter than `slow_from` are forgotten.
    fn deduct(&mut self, from: Instant, to: Instant, slow_from: Duration) {
        let overlap = |began: Instant, ended: Instant| {
            ended.min(to).saturating_duration_since(began.max(from))
        };
        for began in self.syncing.iter_mut().flatten() {
            *began += overlap(*began, to);
        }
        for sync in &mut self.slow {
            *sync = sync.and_then(|(ended, took)| {
                let rest = took.saturating_sub(overlap(ended.checked_sub(took)?, ended));
                (rest >= slow_from).then_some((ended, rest))
            });
        }
        self.slow.sort_unstable();
    }
}

impl Meter {
    pub(super) fn new(
        path: PathBuf,
        ledger: Ledger,
        timing: Timing,
        (torn, direct): (bool, bool),
    ) -> Self {
        let seconds = Histogram::new(exponential_buckets(16e-6, 2.0, 19));
        let entries = Histogram::new(exponential_buckets(1.0, 2.0, 13));
        Self {
            is_volatile: false,
            path,
            steps: Arc::default(),
            ledger,
            timing,
            torn,
            direct,
            seconds,
            entries,
            numbers: Mutex::default(),
        }
    }

    fn numbers(&self) -> MutexGuard<'_, Numbers> {
        self.numbers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Has the snapshot on disk replaced by one from after `index` (HC26c, HC26d).
    pub(crate) fn replace_snapshot_after(&self, index: LogIndex) {
        let trusted_from = &mut self.numbers().trusted_from;
        *trusted_from = index.next().max(*trusted_from);
    }

    /// The index that the next snapshot must cover, if one is due.
    pub(super) fn snapshot_due(&self, trials: &Trials) -> Option<LogIndex> {
        let (covered, numbers) = (self.ledger.usage().covered, *self.numbers());
        let is_long = numbers.last_snapshot.has_long_replay(self.steps.state().work);
        let is_early = || trials.postpones_checkpoint();
        let is_due = self.ledger.wants_snapshot_now(numbers.free.unwrap_or(0), is_early);
        (is_due || covered < numbers.trusted_from || is_long)
            .then(|| numbers.next_snapshot(covered, self.ledger.blocks_on_snapshot()))
    }

    /// Measures a write and its sync on the log thread with this number.
    pub(super) fn time(&self, thread: usize, perform: impl FnOnce() -> Performed) -> Performed {
        let called = *self.numbers().syncing[thread].insert(Instant::now());
        let performed = perform();
        let mut numbers = self.numbers();
        // A pause of the process has moved the start.
        let began = numbers.syncing[thread].take().unwrap_or(called);
        let took = began.elapsed();
        // Overlapping writes that wait for the same stall count once.
        let is_new = numbers.slow[SLOW - 1].is_none_or(|(ended, _)| ended <= began);
        if took >= self.slow_from() && is_new {
            numbers.slow.rotate_left(1);
            numbers.slow[SLOW - 1] = Some((began + took, took));
        }
        if performed.is_synced() {
            self.seconds.observe(took.as_secs_f64());
        }
        performed
    }

    /// The shortest sync that counts as slow.
    fn slow_from(&self) -> Duration {
        self.timing.election_min / 3
    }

    /// Notes that a wait of the control thread, which began at `began` and should take `planned`, has just ended. If it is
    /// very late, the whole process was paused, and the disk is not to blame for the syncs of that time.
    pub(crate) fn note_wait(&self, began: Instant, planned: Duration) {
        let now = Instant::now();
        if now >= began + planned + self.slow_from() {
            self.numbers().deduct(began, now, self.slow_from());
        }
    }

    /// Counts a durable batch, and notes how many writes may be in flight.
    pub(super) fn flushed(&self, Flushed { entries, bytes, .. }: Flushed, writes_limit: u32) {
        self.entries.observe(u32::try_from(entries).unwrap_or(u32::MAX).into());
        let mut numbers = self.numbers();
        numbers.log_bytes += bytes;
        numbers.writes_limit = writes_limit;
    }

    /// `work` is the service's total when the snapshot was taken.
    pub(super) fn saved(&self, bytes: u64, work: Duration, took: Duration) {
        let mut numbers = self.numbers();
        (numbers.last_snapshot, numbers.cannot_save) = (LastSnapshot { work, took }, false);
        numbers.snapshots += 1;
        numbers.snapshot_bytes += bytes;
    }

    pub(super) fn save_failed(&self) {
        self.numbers().cannot_save = true;
    }

    /// What a snapshot before a stop would save and cost.
    pub(crate) fn replay(&self) -> Replay {
        let (numbers, steps, mut replay) = (*self.numbers(), self.steps.state(), Replay::default());
        replay.time = numbers.last_snapshot.replay_time(steps.work);
        replay.snapshot_took = numbers.last_snapshot.took;
        replay.snapshot_fails = numbers.cannot_save;
        replay.held_entry = steps.slow.map(|it| it.id.0);
        replay
    }

    pub(super) fn set_free(&self, bytes: u64) {
        self.numbers().free = Some(bytes);
    }

    pub(super) fn fails(&self) {
        self.numbers().failed = true;
    }

    /// Whether a write or a sync has failed. The details have been logged.
    pub(crate) fn has_failed(&self) -> bool {
        self.numbers().failed
    }

    pub(crate) fn report(&self) -> DiskReport {
        let numbers = *self.numbers();
        let of_late = numbers
            .slow
            .iter()
            .flatten()
            .filter(|(at, _)| at.elapsed() < OF_LATE)
            .map(|(_, took)| *took);
        let running = numbers.syncing.iter().flatten().map(Instant::elapsed);
        let longest = of_late.clone().chain(running).max();
        let slow = longest
            .filter(|&longest| longest >= self.timing.election_max || of_late.count() == SLOW);
        let mut report = DiskReport::default();
        report.folder = self.path.display().to_string();
        report.volatile = self.is_volatile;
        report.snapshot_index = self.ledger.usage().covered.to_wire();
        report.full = self.ledger.room() as u8;
        report.free_bytes = numbers.free;
        report.wanted_bytes = self.ledger.usage().wanted;
        report.slow_ms = slow.and_then(|slow| slow.as_millis().try_into().ok());
        report
    }

    /// Encodes the disk's part of `/metrics`.
    pub(crate) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        for (name, histogram, help) in [
            ("disk_sync_duration_seconds", &self.seconds, "Time to write and sync one batch"),
            ("disk_batch_entries", &self.entries, "Entries made durable by one sync"),
        ] {
            histogram.encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Histogram,
            )?)?;
        }
        let (numbers, usage) = (*self.numbers(), self.ledger.usage());
        for (name, value, help) in [
            ("disk_log_written_bytes", numbers.log_bytes, "Log bytes written, in whole blocks"),
            ("disk_snapshot_written_bytes", numbers.snapshot_bytes, "Snapshot bytes written"),
            ("disk_snapshots", numbers.snapshots, "Snapshots made durable"),
            (
                "disk_torn_writes",
                self.torn.into(),
                "Torn writes that were truncated from the log at startup",
            ),
        ] {
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            metric.encode_counter::<[(&str, &str); 0], _, u64>(&value, None)?;
        }
        let room: Room = self.ledger.room();
        for (name, value, help) in [
            ("disk_used_bytes", usage.log + usage.snapshot, "Space used by the data directory"),
            ("disk_free_bytes", numbers.free.unwrap_or(0), "Free space on the data file system"),
            (
                "disk_wanted_bytes",
                usage.wanted,
                "Space needed for the next snapshot and for the log until then",
            ),
            (
                "disk_snapshot_index",
                usage.covered.to_wire(),
                "The last entry that the snapshot on disk covers",
            ),
            (
                "disk_full",
                room as u64,
                "1 while the disk is full and the log uses reserved space, 2 when that is exhausted",
            ),
            (
                "disk_slow",
                self.report().slow_ms.is_some().into(),
                "1 while `hovercraft-ctl health` reports the disk as slow",
            ),
            (
                "disk_concurrent_writes_limit",
                numbers.writes_limit.max(1).into(),
                "Log writes that may be in flight at once. It is 1 on a fast disk, on one that queues writes, and below protocol level 8",
            ),
            ("disk_direct", self.direct.into(), "1 if log writes bypass the page cache"),
        ] {
            encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_log_does_not_wait_for_the_entry_after_a_repair() {
        let [covered, repaired] = [10, 50].map(LogIndex::from_wire);
        let numbers = Numbers { trusted_from: repaired.next(), ..Numbers::default() };
        assert!(numbers.next_snapshot(covered, true) <= repaired);
        assert_eq!(numbers.next_snapshot(covered, false), repaired.next());
    }

    #[test]
    fn a_pause_of_the_process_is_not_charged_to_the_disk() {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        let sync = |ended, took| Some((start + ms(ended), ms(took)));
        let slow = [None, None, sync(500, 400), sync(3_010, 2_020), sync(3_400, 2_000)];
        let mut numbers = Numbers { slow, ..Numbers::default() };
        numbers.syncing[0] = Some(start + ms(900));
        numbers.deduct(start + ms(1_000), start + ms(3_000), ms(50));
        assert_eq!(numbers.slow, [None, None, None, sync(500, 400), sync(3_400, 400)]);
        assert_eq!(numbers.syncing[0], Some(start + ms(2_900)));
    }
}
