//! Which log entry the service is executing, so that an entry which hangs or kills it can be named.
//!
//! The index is published in memory. For entries that were found on disk at the start it is also written to the file
//! `executing`, which outlasts the process. An entry that kills the process is therefore named from the second restart
//! on.

use core::ops::RangeInclusive;
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use hovercraft_integrity::round_trip;
use r2p2::service::events::{Event, MachineInfo};
use r2p2::service::{
    ChangesState, Context, Metric, Outcome, Reply, RestoreError, Service, Snapshot, Upcoming,
};

use super::Make;
use super::snapshot_faults::{INPUT_HAS_ENDED, SnapshotFaults};
use super::steps::Steps;
use super::trial::TrialRecord;

const FILE: &str = "executing";

/// Bytes of the file: one padded line.
const LINE: usize = 24;

/// Writing the file costs more than most executions. It is written only for this many entries at the end of the log,
/// where a fatal entry usually is. After a replay that did not finish, it is written for all entries.
const TAIL: u64 = 8_192;

/// What the file holds while no entry is executed.
const IDLE: &str = "idle";
const REPLAYING: &str = "replaying";

/// Shared by the service's thread and its observers.
#[derive(Debug, Default)]
pub(crate) struct Execution {
    /// Zero between two entries.
    index: AtomicU64,
    /// Whether a read is being executed. The handler of aborts shares it.
    pub(crate) is_reading: Arc<AtomicBool>,
    /// The last entry of the log on disk while it is replayed, else zero.
    replay_end: AtomicU64,
    marker: OnceLock<Marker>,
    /// The skipped entries that have reached the service, and whether each is a write.
    skips: Mutex<BTreeMap<u64, bool>>,
    pub(crate) steps: Arc<Steps>,
    pub(crate) snapshots: Arc<SnapshotFaults>,
    /// The entry at which the replay has reached the recorded bytes in another order (HC18e).
    pub(crate) reordered_replay: OnceLock<u64>,
    /// Set for the restore of a backup, before any other instance restores.
    pub(crate) checks_next_restore: AtomicBool,
    /// The warning, if the state of that restore differs from the backup.
    pub(crate) changed_backup: OnceLock<String>,
    pub(crate) trials: TrialRecord,
    /// How the program contradicts a description in its log or in a snapshot. The node then ends (HC23d).
    pub(crate) contradiction: OnceLock<String>,
    /// Set in a member, which reports that when it ends. An observer or a recovery needs a line in its log.
    pub(crate) ends_at_contradiction: AtomicBool,
}

#[derive(Debug)]
struct Marker {
    file: File,
    entries: RangeInclusive<u64>,
}

fn last_line(directory: &Path) -> Option<String> {
    let mut line = [0; LINE];
    File::open(directory.join(FILE)).ok()?.read_exact_at(&mut line, 0).ok()?;
    Some(str::from_utf8(&line).ok()?.trim().to_owned())
}

/// The entry that the last process on this directory was executing when it ended.
pub fn interrupted_at(directory: &Path) -> Option<u64> {
    last_line(directory)?.parse().ok()
}

impl Marker {
    fn write(&self, text: impl core::fmt::Display) {
        use std::io::Write as _;
        let mut line = [b'\n'; LINE];
        // The file is a hint: a node also serves without it.
        let _ = write!(&mut line[..], "{text:<0$}", LINE - 1);
        let _ = self.file.write_all_at(&line, 0);
    }
}

impl Execution {
    /// Whether a skipped entry is a write. `None` if it has not reached the service.
    pub(crate) fn is_skipped_write(&self, index: u64) -> Option<bool> {
        self.skips.lock().unwrap_or_else(PoisonError::into_inner).get(&index).copied()
    }

    /// The entry that is being executed.
    pub(crate) fn entry(&self) -> Option<u64> {
        Some(self.index.load(Relaxed)).filter(|&index| index > 0)
    }

    /// The last entry of the log that is being replayed.
    pub(crate) fn replay_end(&self) -> Option<u64> {
        Some(self.replay_end.load(Relaxed)).filter(|&index| index > 0)
    }

    /// Starts the replay of the log in this directory, which ends at `last`.
    pub(crate) fn begin_replay(&self, directory: &Path, last: u64) -> std::io::Result<()> {
        self.replay_end.store(last, Relaxed);
        let finished = last_line(directory).is_none_or(|line| line == IDLE);
        let first = if finished { last.saturating_sub(TAIL) } else { 0 };
        let mut options = OpenOptions::new();
        let file = options.write(true).create(true).mode(0o600).open(directory.join(FILE))?;
        self.marker.get_or_init(|| Marker { file, entries: first..=last }).write(REPLAYING);
        Ok(())
    }

    pub(crate) fn end_replay(&self) {
        self.replay_end.store(0, Relaxed);
        // A panic of the service leaves its entry behind.
        if let Some(marker) = self.marker.get().filter(|_| self.entry().is_none()) {
            marker.write(IDLE);
        }
    }

    #[inline]
    fn marker_of(&self, index: u64) -> Option<&Marker> {
        self.marker.get().filter(|marker| marker.entries.contains(&index))
    }

    #[inline]
    fn begin(&self, index: u64) {
        self.index.store(index, Relaxed);
        if let Some(marker) = self.marker_of(index) {
            marker.write(index);
        }
    }

    #[inline]
    fn end(&self, index: u64) {
        self.index.store(0, Relaxed);
        if let Some(marker) = self.marker_of(index) {
            marker.write(if self.replay_end().is_some() { REPLAYING } else { IDLE });
        }
    }
}

/// Marks the end of a read, also after a panic.
struct EndOfRead<'a>(&'a AtomicBool);

impl Drop for EndOfRead<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.store(false, Relaxed);
    }
}

/// Any service. The node is compiled once for this type, instead of once for each service and program.
pub(crate) type AnyService = Box<dyn Service + Send>;

/// A service that reports which entry it executes.
pub(crate) struct Watched {
    service: AnyService,
    execution: Arc<Execution>,
    /// Entries that fail without being executed. Only a recovery has any.
    skipped: Vec<u64>,
}

impl Watched {
    pub(crate) fn new(service: AnyService, execution: &Arc<Execution>, skipped: &[u64]) -> Self {
        Self { service, execution: Arc::clone(execution), skipped: skipped.to_vec() }
    }

    /// Wraps each service that `make` creates.
    pub(crate) fn factory(make: Make<AnyService>, execution: &Arc<Execution>) -> Make<Self> {
        execution.trials.set_factory(Arc::clone(&make));
        let execution = Arc::clone(execution);
        Arc::new(move || Self::new(make(), &execution, &[]))
    }

    /// A difference is only a warning, because a newer program may convert the format of a backup.
    fn restore_backup(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let input = round_trip::restore(&mut *self.service, snapshot)?;
        if let Err(why) = round_trip::check(&*self.service, input) {
            let warning = format!(
                "THE STATE FROM --restore DIFFERS FROM ITS FILE: {why}. That is expected only if this program writes \
                 another snapshot format. Otherwise keep the file, correct the service, and restore it again"
            );
            tracing::warn!("{}", self.execution.changed_backup.get_or_init(|| warning));
        }
        Ok(())
    }

    /// Replaces the instance before the restore at this entry, which a recovery cannot skip (HC31).
    #[cold]
    fn begin_restore(&mut self, index: u64) {
        tracing::info!(index, "loading the backup that an operator has restored");
        self.skipped.retain(|&skipped| skipped != index);
        self.execution.begin(index);
        if let Some(make) = self.execution.trials.factory() {
            self.service = make();
        }
    }

    /// Publishes the service's contradiction, if it has one.
    #[cold]
    fn note_contradiction(&self) -> bool {
        let Some(text) = self.service.machine_info().and_then(MachineInfo::contradiction) else {
            return false;
        };
        let is_first = self.execution.contradiction.set(text.to_owned()).is_ok();
        if is_first && !self.execution.ends_at_contradiction.load(Relaxed) {
            tracing::error!("{text}");
        }
        true
    }

    /// Only a state machine learns of a skip.
    #[cold]
    fn report_skip(&mut self, context: &Context, is_request: bool) {
        let skips = &self.execution.skips;
        *skips.lock().unwrap_or_else(PoisonError::into_inner).entry(context.index).or_default() |=
            is_request;
        if self.service.machine_info().is_some() {
            self.execution.begin(context.index);
            self.service.handle_event(context, Event::Skipped { is_request });
            self.execution.end(context.index);
        }
    }
}

impl Service for Watched {
    #[inline]
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        if self.skipped.contains(&context.index) {
            self.report_skip(context, true);
            return Outcome::Failed;
        }
        self.execution.begin(context.index);
        let outcome = self.service.execute(context, request, reply);
        self.execution.end(context.index);
        outcome
    }

    #[inline]
    fn query(
        &self,
        context: &Context,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        self.execution.is_reading.store(true, Relaxed);
        let _end = EndOfRead(&self.execution.is_reading);
        self.service.query(context, request, reply)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        self.execution.snapshots.watch(|| self.service.snapshot())
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let restored = if self.execution.checks_next_restore.swap(false, Relaxed) {
            self.restore_backup(snapshot)
        } else {
            self.service.restore(snapshot)
        };
        restored.inspect_err(|_| {
            // A `RestoreError` has no room for the reason.
            if let Some(reason) = self.service.machine_info().and_then(|it| it.restore_error())
                && !INPUT_HAS_ENDED.get()
                && !self.note_contradiction()
            {
                tracing::error!("{reason}");
            }
        })
    }

    fn survives_panic(&self) -> bool {
        self.service.survives_panic()
    }

    fn undo_panicked(&mut self) -> bool {
        let survives = self.service.undo_panicked();
        let has_ended = |&index: &u64| survives || index == self.execution.steps.state().discarded;
        if let Some(index) = self.execution.entry().filter(has_ended) {
            self.execution.end(index);
        }
        survives
    }

    #[inline(always)]
    fn takes_batches(&self) -> bool {
        self.service.takes_batches()
    }

    fn begin_batch(&mut self, batch: &mut dyn Iterator<Item = Upcoming<'_>>) {
        self.service.begin_batch(batch);
    }

    fn export_metrics(&self, report: &mut dyn FnMut(Metric)) {
        self.service.export_metrics(report);
    }

    #[inline(always)]
    fn output_hash(&self) -> Option<u64> {
        self.service.output_hash()
    }

    #[inline(always)]
    fn machine_info(&self) -> Option<&dyn MachineInfo> {
        self.service.machine_info()
    }

    /// A recovery does not leave out events, because a skipped timer would fire at the next entry.
    #[inline]
    fn handle_event(&mut self, context: &Context, event: Event<'_>) {
        if matches!(event, Event::Restoring) {
            return self.begin_restore(context.index);
        }
        // The service stops here. The entry is not at fault, so the file `executing` must not name it.
        if matches!(event, Event::Configure { .. }) && self.note_contradiction() {
            return self.service.handle_event(context, event);
        }
        if self.skipped.contains(&context.index) && !matches!(event, Event::Caller { .. }) {
            self.report_skip(context, false);
        }
        self.execution.begin(context.index);
        self.service.handle_event(context, event);
        self.execution.end(context.index);
    }
}
