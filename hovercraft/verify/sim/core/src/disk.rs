//! A node's disk: the real code of `hovercraft-storage` on simulated files, in virtual time.
//!
//! Writer, keeper and saver each do their work at the moment at which it ends. When a node ends before that, they do any part of it, and a
//! power cut then leaves any part of what was not synced.

use core::time::Duration;

use hovercraft::disk::Room;
use hovercraft_storage::{
    Identity, LogWrite, Overlap, Point, Running, SimulatedDisk, Started, StorageError,
};
use r2p2::service::{Pieces, Snapshot, SnapshotBytes};

use crate::beside::Beside;
use crate::random::Random;
use crate::services::faulty::{Process, Unwritable};

mod faults;
mod promises;
mod start;

pub use faults::DiskFault;
use promises::Promises;

/// After which what found no room is tried again.
const PAUSE: Duration = Duration::from_millis(20);

/// How a run's disks are.
#[derive(Clone, Copy, Debug)]
pub struct DiskKnobs {
    /// Longest time that a write takes, but for one in a hundred, which takes twenty times as long.
    pub latency: Duration,
    /// Bytes of log after which a snapshot is due.
    pub snapshot_after: u64,
}

/// One node's; it outlives the node.
#[derive(Debug)]
pub struct Disk {
    knobs: DiskKnobs,
    random: Random,
    files: SimulatedDisk,
    /// Whose it is, once a node has begun on it.
    identity: Option<Identity>,
    promises: Promises,
    /// Nothing ends before this.
    pub(crate) stalled_until: Duration,
    /// See [`Self::slow_down`].
    extra_latency: Duration,
    /// See [`DiskFault::Tears`].
    tears: bool,
    work: Option<Work>,
}

/// Of a node that runs.
#[derive(Debug)]
struct Work {
    running: Running<SimulatedDisk>,
    overlap: Overlap,
    writes: Vec<InFlight>,
    /// When a batch that has to wait is tried again.
    retry_at: Option<Duration>,
    /// When each will be done.
    keeping: Option<Duration>,
    saving: Option<(Duration, Saved)>,
    /// No snapshot is asked for before this; never while one is on its way.
    ask_at: Duration,
    room: Room,
    /// Set if snapshots are restored on trial.
    process: Option<Process>,
}

/// A log write that has started.
#[derive(Debug)]
struct InFlight {
    ends_at: Duration,
    write: LogWrite,
    started: Started,
}

/// A snapshot: the last entry covered, and all its bytes. It has none if its reader has panicked.
pub type Saved = (Point, Vec<u8>);

impl Disk {
    /// The number of times that a file was synced.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.files.syncs()
    }

    /// From now on, each write takes this much longer.
    pub fn slow_down(&mut self, extra_latency: Duration) {
        self.extra_latency = extra_latency;
    }

    /// A copy of a stopped node's disk, as a snapshot of its volume would be.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self {
            files: self.files.copy(),
            identity: self.identity.clone(),
            promises: self.promises.clone(),
            ..Self::new(self.knobs, 0)
        }
    }

    /// Puts an older copy in the place of a stopped node's disk. What was durable once still justifies the node's past acknowledgements.
    pub fn roll_back(&mut self, older: Self) {
        let highest = self.promises.highest;
        *self = older;
        self.promises.highest = highest;
    }

    /// An empty one.
    #[must_use]
    pub fn new(knobs: DiskKnobs, seed: u64) -> Self {
        let (random, files, promises) =
            (Random::new(seed), SimulatedDisk::new(seed), Promises::default());
        Self {
            knobs,
            random,
            files,
            identity: None,
            promises,
            stalled_until: Duration::ZERO,
            extra_latency: Duration::ZERO,
            tears: false,
            work: None,
        }
    }

    /// When it next has news.
    #[must_use]
    pub fn next_event(&self) -> Duration {
        let due = |work: &Work| {
            let written = work.writes.iter().map(|write| write.ends_at).min();
            [written, work.retry_at, work.keeping, work.saving.as_ref().map(|one| one.0)]
        };
        self.work
            .iter()
            .flat_map(due)
            .flatten()
            .min()
            .unwrap_or(Duration::MAX)
            .max(self.stalled_until)
    }

    /// Begins what there is to do.
    pub(crate) fn begin(&mut self, now: Duration, replica: &mut Beside, snapshot: Option<Saved>) {
        let earliest = now + self.extra_latency;
        let Self { work: Some(work), random, knobs, promises, .. } = self else { return };
        let mut ends =
            || earliest + random.time_below(knobs.latency) * if random.chance(1) { 20 } else { 1 };
        let Running { writer, ledger, .. } = &mut work.running;
        while work.overlap.next_start(now).is_some()
            && writer.takes_more()
            && let Some(write) = replica.poll_write()
        {
            promises.writes(write.what.clone(), !writer.has_batch());
            writer.push(&write);
        }
        if work.overlap.next_start(now) == Some(now)
            && let Some(write) = writer.start_write()
        {
            work.writes.push(InFlight { ends_at: ends(), write, started: work.overlap.start(now) });
        }
        // A batch that could start waits for a file, a snapshot or an earlier write.
        let retry_at = |start: Duration| if start > now { start } else { now + PAUSE / 10 };
        work.retry_at = work.overlap.next_start(now).filter(|_| writer.has_batch()).map(retry_at);
        if work.keeping.is_none() && ledger.wants_keeper() {
            work.keeping = Some(ends());
        }
        if let Some(saved) = snapshot {
            work.saving = Some((ends() + knobs.latency, saved));
        }
    }

    /// Ends what is due at `now`, which is `own` for the node; whether the node needs a turn.
    fn step(
        &mut self,
        now: Duration,
        own: Duration,
        replica: &mut Beside,
    ) -> Result<bool, StorageError> {
        let Some(work) = self.work.as_mut().filter(|_| now >= self.stalled_until) else {
            return Ok(false);
        };
        work.save(now)?;
        work.keep(now)?;
        let is_writer_due = work.write(now, &mut self.files)?;
        while let Some(flushed) = work.running.writer.poll_durable() {
            self.promises.synced();
            replica.persisted(own, flushed.seq);
        }
        let ledger = &work.running.ledger;
        let (room, covered) = (ledger.room(), ledger.usage().covered);
        replica.set_room(room);
        let asked = now >= work.ask_at
            && ledger.wants_snapshot_now(0, || false)
            && replica.checkpoint(covered).is_ok();
        if asked {
            work.ask_at = Duration::MAX;
        }
        Ok(core::mem::replace(&mut work.room, room) != room || asked || is_writer_due)
    }

    /// The node ends in the middle of whatever is under way: in one case of three its process alone, else the power goes.
    /// `loses_power` decides that instead.
    pub fn end(&mut self, loses_power: Option<bool>) {
        if let Some(mut work) = self.work.take() {
            // None of them comes to tell anybody.
            self.files.end_after(Some(self.random.below(8)));
            let _ = work.save(Duration::MAX);
            self.files.end_after(Some(self.random.below(6)));
            let _ = work.keep(Duration::MAX);
            for InFlight { write, .. } in work.writes {
                self.files.end_after(Some(self.random.one_of(&[0, 1, 1, 1, 2])));
                let _ = write.perform(&mut self.files);
            }
        }
        self.files.end_after(None);
        self.files.fail_sync(false);
        self.tears = false;
        if loses_power.unwrap_or_else(|| self.random.chance(67)) {
            self.files.cut_power();
        }
    }
}

impl Work {
    /// Performs the writes that are due. Returns whether the next one may be able to start.
    fn write(&mut self, now: Duration, files: &mut SimulatedDisk) -> Result<bool, StorageError> {
        let mut is_due = self.retry_at.take_if(|due| *due <= now).is_some();
        for InFlight { write, started, .. } in self.writes.extract_if(.., |it| it.ends_at <= now) {
            self.overlap.end(now, started);
            self.running.writer.finish_write(write.perform(files))?;
            is_due = true;
        }
        Ok(is_due)
    }

    fn keep(&mut self, now: Duration) -> Result<(), StorageError> {
        if self.keeping.take_if(|due| *due <= now).is_some() && !self.running.keeper.step()? {
            self.keeping = self.running.ledger.wants_keeper().then(|| now.saturating_add(PAUSE));
        }
        Ok(())
    }

    fn save(&mut self, now: Duration) -> Result<(), StorageError> {
        if let Some((_, (point, bytes))) = self.saving.take_if(|one| one.0 <= now) {
            let bytes: &mut dyn Snapshot = match bytes.is_empty() {
                true => &mut Pieces::new(Unwritable),
                false => &mut SnapshotBytes::new(bytes),
            };
            self.running.saver.save_checked(
                point,
                bytes,
                || true,
                |file| self.process.as_ref().is_none_or(|it| it.accepts(file)),
            )?;
            self.ask_at = now.saturating_add(PAUSE);
        }
        Ok(())
    }
}
