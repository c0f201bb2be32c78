//! The data directory of an observer. It has the format of a member's directory, with the mode `observer`.
//!
//! Every stored entry is committed. The executor thread writes the log and manages its files. Only checkpoints have a
//! thread of their own.

use core::time::Duration;
use std::fs;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use hovercraft::disk::{self, Membership, Write};
use hovercraft::snapshot::{Built, SnapshotError, SnapshotHead, Taken};
use hovercraft_storage::{
    Files as _, Folder, Identity, Keeper, Ledger, Name, Opened, Owner, Point, Running, Saved,
    Saver, StorageError, Writer,
};
use r2p2::buffer::Body;
use r2p2::service::{Service, Snapshot};
use raft_core::entry::Configuration;
use raft_core::ids::{Incarnation, LogIndex, NodeId, Seq, Term};
use tracing::warn;

use super::migration::{self, OldDirectory};
use super::retained;
use super::retention::{Retention, RetentionStatus};
use super::start::spawn;
use crate::os::wall_clock;
use crate::plan::Plan;
use crate::service::snapshot_faults::caught;
use crate::service::steps::Steps;
use crate::service::trial::Trials;
use crate::shipping::frames::Record;
use crate::storage::disk::{OBSERVER_MODE, OBSERVER_REMEDY, refuse_volatile, retry_pause};
use crate::storage::replay_time::LastSnapshot;

/// The ID in the directory's identity. It has no meaning, because no configuration names the incarnation.
const MEMBER: NodeId = NodeId::new(1).unwrap();

fn failure(path: &Path, error: &StorageError) -> String {
    let why = match error {
        StorageError::Damaged(damage) => format!("{damage}. {OBSERVER_REMEDY}"),
        StorageError::Taken => {
            "another process uses this directory. Choose another --data-dir".to_owned()
        }
        StorageError::Foreign { what: "member" | "mode", .. } => {
            "this is the directory of a member. Choose another --data-dir".to_owned()
        }
        StorageError::Foreign { what, found, wanted } => format!(
            "this directory belongs to {what} {found}, not {wanted}. Correct cluster.ron, or choose another --data-dir"
        ),
        StorageError::Io { .. } => {
            format!("{error}. Check the disk and its free space, and restart the observer")
        }
        _ => error.to_string(),
    };
    format!("{}: {why}", path.display())
}

/// A directory that is locked, and not yet read.
pub(super) struct Directory {
    path: PathBuf,
    folder: Folder,
    identity: Identity,
    snapshot_after: u64,
    retain_log: Option<Duration>,
    steps: Arc<Steps>,
}

impl Directory {
    /// An error that names this directory.
    pub(super) fn refusal(&self, why: &str) -> String {
        format!("{}: {why}", self.path.display())
    }

    /// Creates the directory if it is missing.
    pub(super) fn lock(
        path: &Path,
        plan: &Plan,
        retain_log: Option<Duration>,
    ) -> Result<Self, String> {
        let (group, refused) = (&plan.group, |why: &str| format!("{}: {why}", path.display()));
        let folder = Folder::take(path).map_err(|error| failure(path, &error))?;
        refuse_volatile(&folder, path, group).map_err(|error| refused(&error.to_string()))?;
        let is_own = |name: &str| {
            Name::parse(name).is_some()
                || migration::is_old_file(name)
                || name.starts_with(crate::keyring::FILE)
                || [retained::DIRECTORY, "lost+found"].contains(&name)
                || plan.profile.directory == Some(name)
        };
        if let Some(name) = file_names(path)?.into_iter().find(|name| !is_own(name)) {
            return Err(refused(&format!(
                "{name} is not a file of an observer. Give the observer a directory of its own with --data-dir"
            )));
        }
        let owner = Owner {
            cluster: plan.cluster.name.clone(),
            group: group.name.clone(),
            member: MEMBER,
            mode: OBSERVER_MODE.to_owned(),
            service: group.service.clone(),
        };
        let snapshot_after = group.node.storage.snapshot_after;
        let identity = Identity::new(owner, plan.replica.incarnation, snapshot_after);
        let steps = Arc::clone(&plan.execution.steps);
        Ok(Self { path: path.to_owned(), folder, identity, snapshot_after, retain_log, steps })
    }

    /// Makes the store retain its log, if that was asked for.
    pub(super) fn retain(&self, mut store: Store) -> Store {
        let path = self.path.join(retained::DIRECTORY);
        if self.retain_log.is_none() && path.exists() {
            warn!(path = %path.display(), "without --retain-log, this directory neither grows nor expires");
        }
        store.retention = self.retain_log.map(|keep| Retention::new(&self.path, keep));
        store.tend_retention();
        store
    }

    /// Checks the log, after converting a directory of release 0.2.0. `build` loads the snapshot of such a one.
    pub(super) fn read(
        &self,
        build: impl FnOnce(&mut dyn Snapshot) -> Result<Built, SnapshotError>,
    ) -> Result<Contents<'_>, String> {
        if let Some(old) = OldDirectory::check(&self.path, build)? {
            let mut folder = self.folder.clone();
            let is_first_attempt = folder.list().is_ok_and(|files| files.is_empty());
            if let Err(why) = self.convert(&old) {
                // This frees the space, and release 0.2.0 opens the directory again.
                let copies = folder.list().ok().filter(|_| is_first_attempt);
                copies.into_iter().flatten().for_each(|(name, _)| _ = folder.remove(name));
                return Err(why);
            }
        }
        let contents = self.open()?;
        migration::remove_old_files(&self.path)?;
        Ok(contents)
    }

    fn convert(&self, old: &OldDirectory) -> Result<(), String> {
        old.copy_to(&mut self.open()?.into_store()?)?;
        let Opened { files, survey } = self.open()?.opened;
        survey.verify_snapshot(&files).map_err(|error| failure(&self.path, &error))
    }

    fn open(&self) -> Result<Contents<'_>, String> {
        let opened = hovercraft_storage::open(self.folder.clone(), &self.identity);
        Ok(Contents {
            directory: self,
            opened: opened.map_err(|error| failure(&self.path, &error))?,
        })
    }
}

pub(super) fn file_names(path: &Path) -> Result<Vec<String>, String> {
    let names = fs::read_dir(path).and_then(|files| {
        files.map(|file| Ok(file?.file_name().to_string_lossy().into_owned())).collect()
    });
    names.map_err(|error| format!("{}: {error}", path.display()))
}

/// A directory whose log is intact.
pub(super) struct Contents<'a> {
    directory: &'a Directory,
    opened: Opened<Folder>,
}

impl Contents<'_> {
    pub(super) fn incarnation(&self) -> Incarnation {
        self.opened.survey.identity.incarnation
    }

    /// Builds the stored snapshot, if there is one.
    pub(super) fn snapshot<S: Service + Send + 'static>(
        &self,
        make: &dyn Fn() -> S,
        seed: u64,
    ) -> Result<Option<Built>, String> {
        let found =
            self.opened.found(make, seed).map_err(|error| failure(&self.directory.path, &error))?;
        Ok(found.and_then(|found| found.snapshot))
    }

    /// Passes the entries after the snapshot to `each`, in order.
    pub(super) fn replay(&self, mut each: impl FnMut(Record<'_>)) -> Result<(), String> {
        let replayed = self.opened.survey.replay(&self.opened.files, |it| {
            each(Record { index: it.index.to_wire(), entry: it.entry, bytes: it.bytes });
            Ok::<(), String>(())
        });
        replayed.map_err(|error| failure(&self.directory.path, &error))
    }

    pub(super) fn into_store(self) -> Result<Store, String> {
        let (path, survey) = (self.directory.path.clone(), &self.opened.survey);
        let (last, term) = (survey.last().index, survey.standing.term);
        let running = self.opened.start(self.directory.snapshot_after);
        let Running { writer, keeper, saver, ledger } =
            running.map_err(|error| failure(&path, &error))?;
        Ok(Store {
            path,
            folder: self.directory.folder.clone(),
            writer,
            keeper,
            saver: Some(saver),
            checkpoint: None,
            attempt_at: Instant::now(),
            ledger,
            last,
            term,
            retention: None,
            replay_floor: 0,
            steps: Arc::clone(&self.directory.steps),
            last_snapshot: LastSnapshot::default(),
        })
    }
}

/// A snapshot of the service. The saver would take its I/O error for a full disk, which stops an observer.
struct OfService<'a>(&'a mut dyn Snapshot);

impl Snapshot for OfService<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        caught(|| self.0.read(buffer)).unwrap_or_else(|why| resume_unwind(Box::new(why)))
    }
}

/// The thread that writes a checkpoint. It returns the saver.
type Checkpoint =
    JoinHandle<(Saver<Folder>, Point, LastSnapshot, Result<Option<Saved>, StorageError>)>;

/// Writes a directory. It must not be used after an error.
pub(super) struct Store {
    path: PathBuf,
    folder: Folder,
    writer: Writer<Folder>,
    keeper: Keeper<Folder>,
    /// `None` while `checkpoint` has it.
    saver: Option<Saver<Folder>>,
    checkpoint: Option<Checkpoint>,
    /// When the running checkpoint began, or else the earliest time for the next one.
    attempt_at: Instant,
    ledger: Ledger,
    /// The last entry, and the highest term, that the writer was given.
    last: LogIndex,
    term: Term,
    retention: Option<Retention>,
    /// The last value that [`Self::needs_checkpoint`] was given.
    replay_floor: u64,
    steps: Arc<Steps>,
    last_snapshot: LastSnapshot,
}

impl Store {
    /// Adds the records that the log lacks. They are durable after [`Self::flush`].
    pub(super) fn append(&mut self, records: &[u8]) -> Result<(), String> {
        for Record { index, entry, bytes } in Record::all(records) {
            let index = LogIndex::from_wire(index);
            if index > self.last {
                let term = entry.first_chunk().map_or(0, |term| u64::from_be_bytes(*term));
                self.raise_term(Term::from_wire(term))?;
                self.push(disk::Record::Entry {
                    index,
                    entry: *entry,
                    bytes: Body::copy_from(bytes),
                })?;
                self.last = index;
            }
        }
        self.retention.iter_mut().for_each(|it| it.append(records));
        self.push(disk::Record::Committed(self.last))
    }

    /// Replaces the state durably with this snapshot, unless the log has reached it. Returns false if the service
    /// fails to write it. The directory then keeps its state.
    pub(super) fn install(
        &mut self,
        head: &SnapshotHead,
        bytes: &mut dyn Snapshot,
    ) -> Result<bool, String> {
        let point @ Point { index, term } = Point::from(head);
        if index <= self.last {
            return Ok(true);
        }
        self.raise_term(head.point.known_in)?;
        self.flush()?;
        self.finish_checkpoint()?;
        self.retention.iter_mut().for_each(Retention::before_snapshot);
        let saver = self.saver.as_mut().ok_or("an earlier checkpoint has failed")?;
        let began = Instant::now();
        let Ok(saved) = caught(|| saver.save(point, &mut OfService(bytes), || true)) else {
            return Ok(false);
        };
        self.check_saved(saved)?;
        self.last_snapshot = LastSnapshot { work: self.steps.state().work, took: began.elapsed() };
        if self.last == LogIndex::ZERO {
            let (epoch, outgoing, learners) = Default::default();
            let birth =
                Configuration { epoch, outgoing, learners, ..head.point.configuration.clone() };
            let membership =
                Membership { cluster_id: head.cluster_id, origin: 0, birth, adopted: None };
            self.push(disk::Record::Membership(Box::new(membership)))?;
        }
        self.last = index;
        self.push(disk::Record::Behind { index, term })?;
        self.flush()?;
        self.retention.iter_mut().for_each(Retention::after_gap);
        self.tend_retention();
        Ok(true)
    }

    pub(super) fn retention(&self) -> Option<RetentionStatus> {
        self.retention.as_ref().map(Retention::status)
    }

    /// Lets the retained log expire, and continues it after a start, a gap or a failure. The log must be flushed.
    fn tend_retention(&mut self) {
        let Some(retention) = &mut self.retention else { return };
        let (Ok(free), wanted) = (self.folder.free(), self.ledger.usage().wanted) else { return };
        retention.trim(wall_clock::date(), free, wanted, self.checkpoint.is_some());
        if self.checkpoint.is_none() && self.last > LogIndex::ZERO {
            retention.resume(&self.folder, free, wanted);
        }
    }

    /// `hovercraft-node recover` accepts only entries up to the stored term.
    fn raise_term(&mut self, term: Term) -> Result<(), String> {
        if term <= self.term {
            return Ok(());
        }
        self.term = term;
        self.push(disk::Record::Vote { term, vote: None })
    }

    fn push(&mut self, what: disk::Record) -> Result<(), String> {
        if !self.writer.takes_more() {
            self.flush()?;
        }
        self.writer.push(&Write { seq: Seq::ZERO, what });
        Ok(())
    }

    pub(super) fn flush(&mut self) -> Result<(), String> {
        loop {
            self.writer.flush().map_err(|error| failure(&self.path, &error))?;
            if !self.writer.has_batch() {
                return Ok(());
            }
            // At its size limit, the log gets no file until the checkpoint is complete.
            if !self.manage_files()? && !self.finish_checkpoint()? {
                return Err(self.disk_full());
            }
        }
    }

    /// Lets a reader tell corruption of the last entries from a torn write.
    pub(super) fn seal(&mut self) -> Result<(), String> {
        self.flush()?;
        self.writer.seal();
        self.flush()
    }

    /// Creates, reuses or removes one log file, if that is due and possible. Returns whether it did.
    fn manage_files(&mut self) -> Result<bool, String> {
        self.keeper.step().map_err(|error| failure(&self.path, &error))
    }

    /// Completes a checkpoint that has been written, and releases its log. Returns whether the next one is due.
    pub(super) fn needs_checkpoint(
        &mut self,
        trials: &Trials,
        replay_floor: u64,
    ) -> Result<bool, String> {
        self.replay_floor = replay_floor;
        if self.checkpoint.as_ref().is_some_and(JoinHandle::is_finished) {
            self.finish_checkpoint()?;
            while self.manage_files()? {}
        }
        self.tend_retention();
        let is_due = || {
            let free = self.folder.free().unwrap_or(0);
            self.ledger.wants_snapshot_now(free, || trials.postpones_checkpoint())
        };
        Ok(self.checkpoint.is_none()
            && Instant::now() >= self.attempt_at
            && ((self.ledger.wants_snapshot() && is_due())
                || self.last_snapshot.has_long_replay(self.steps.state().work)
                || self.ledger.usage().covered.to_wire() < replay_floor)
            && self.last > self.ledger.usage().covered)
    }

    /// Writes a snapshot at the last stored entry, on another thread.
    pub(super) fn start_checkpoint(
        &mut self,
        mut taken: Box<Taken>,
        trials: Trials,
    ) -> Result<(), String> {
        let Some(mut saver) = self.saver.take() else { return Ok(()) };
        self.attempt_at = Instant::now();
        self.retention.iter_mut().for_each(Retention::before_snapshot);
        let (began, work) = (self.attempt_at, self.steps.state().work);
        self.checkpoint = Some(spawn("hc-checkpoint", move || {
            let point = Point::from(taken.head());
            let saved = saver.save_checked(
                point,
                &mut OfService(&mut *taken),
                || true,
                |file| trials.accepts(file, &mut || true),
            );
            (saver, point, LastSnapshot { work, took: began.elapsed() }, saved)
        })?);
        Ok(())
    }

    /// Waits for the checkpoint. Returns whether there was one.
    fn finish_checkpoint(&mut self) -> Result<bool, String> {
        let Some(thread) = self.checkpoint.take() else { return Ok(false) };
        let (saver, point, snapshot, saved) =
            thread.join().map_err(|_| "the service panicked in its snapshot")?;
        self.saver = Some(saver);
        if matches!(saved, Ok(Some(Saved::Written(_)))) {
            self.last_snapshot = snapshot;
        }
        if let (Some(retention), Ok(Some(Saved::Written(len)))) = (&mut self.retention, &saved) {
            retention.after_checkpoint(point, *len, self.replay_floor);
        }
        match saved.transpose() {
            Some(saved) => self.check_saved(saved)?,
            None => self.attempt_at = Instant::now() + retry_pause(self.attempt_at.elapsed()),
        }
        Ok(true)
    }

    fn check_saved(&self, saved: Result<Saved, StorageError>) -> Result<(), String> {
        match saved.map_err(|error| failure(&self.path, &error))? {
            Saved::NoRoom => Err(self.disk_full()),
            Saved::Written(_) | Saved::Unwanted => Ok(()),
        }
    }

    fn disk_full(&self) -> String {
        format!(
            "{}: the disk is full. Free some space, and restart the observer",
            self.path.display()
        )
    }
}
