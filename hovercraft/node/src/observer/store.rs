//! The data directory of an observer.
//!
//! | file | content |
//! |---|---|
//! | `observer.snapshot` | a backup, as `hovercraft-ctl snapshot save` writes it |
//! | `observer-INDEX.log` | entries from this index on, as frames (`shipping/frames.rs`) under the zero key |
//! | `observer-RANDOM.part` | a snapshot that is being written |
//!
//! Invariants:
//! - D1. The snapshot is replaced atomically, and only by a later one. Log files are deleted only after that.
//! - D2. No run appends to a log file of an earlier run. So a torn write is always at the end of a file, and the next
//!   file continues after the last complete frame.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

use hovercraft::snapshot::{BLOCK_LEN, Built, SnapshotError, Taken};
use hovercraft::wire::ClusterKeys;
use hovercraft_config::Group;
use r2p2::service::Snapshot;
use tracing::warn;

use super::receiver::Input;
use super::start::spawn;
use crate::shipping::frames::{Frame, FrameReader, FrameWriter, Record};
use crate::snapshots::FileBytes;

const SNAPSHOT: &str = "observer.snapshot";

/// A file that is deleted when it is dropped, unless it has become the snapshot.
pub(super) struct Part {
    path: PathBuf,
    pub(super) file: File,
}

impl Part {
    pub(super) fn create(directory: &Path) -> Result<Self, String> {
        let path = directory.join(format!("observer-{:016x}.part", rand::random::<u64>()));
        Ok(Self { file: create(&path).map_err(|error| failure(&path, &error))?, path })
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_all()
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        // The next start removes a file that is left.
        let _ = fs::remove_file(&self.path);
    }
}

/// The files hold all clients' data, so only their owner may read them.
fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)
}

/// The last log file that was set aside, because its first frame was bad.
const CORRUPT: &str = "observer.corrupt";

fn failure(path: &Path, error: &io::Error) -> String {
    format!(
        "{}: {error}. Check the disk and its free space, and restart the observer",
        path.display()
    )
}

pub(super) struct Store {
    path: PathBuf,
    /// The open directory, which is locked.
    directory: File,
    snapshot_after: u64,
    cluster_id: u64,
    /// The index and the size of the snapshot.
    snapshot: (u64, u64),
    /// The first index of each log file, in order.
    logs: Vec<u64>,
    /// The last log file, if this run appends to it.
    log: Option<FrameWriter<File>>,
    /// The bytes of entries since the last snapshot or the start of a checkpoint.
    log_bytes: u64,
    /// The index of the checkpoint that is being written, and its thread.
    checkpoint: Option<(u64, JoinHandle<io::Result<Part>>)>,
}

impl Store {
    /// Opens or creates the directory, and locks it.
    pub(super) fn open(path: &Path, group: &Group) -> Result<Self, String> {
        let refused = |why: &str| format!("{}: {why}", path.display());
        let here = |error: io::Error| refused(&format!("{error}. Choose another --data-dir"));
        if group.node.storage.require_data_dir && !path.exists() {
            return Err(refused(
                "the directory does not exist, and `require_data_dir` is set. Mount its volume, or create it",
            ));
        }
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(here)?;
        let parent = File::open(path.join("..")).and_then(|parent| parent.sync_all());
        let directory = parent.and_then(|()| File::open(path)).map_err(here)?;
        if let Err(TryLockError::WouldBlock) = directory.try_lock() {
            return Err(refused("another process uses this directory. Choose another --data-dir"));
        }
        let mut logs = Vec::new();
        for file in fs::read_dir(path).map_err(here)? {
            let name = file.map_err(here)?.file_name().to_string_lossy().into_owned();
            let own = |suffix| name.strip_prefix("observer-")?.strip_suffix(suffix);
            if let Some(first) = own(".log").and_then(|digits| digits.parse().ok()) {
                logs.push(first);
            } else if own(".part").is_some() {
                fs::remove_file(path.join(&name)).map_err(here)?;
            } else if ![SNAPSHOT, CORRUPT, "lost+found"].contains(&&*name) {
                return Err(refused(&format!(
                    "{name} is not a file of an observer. Give the observer a directory of its own with --data-dir"
                )));
            }
        }
        logs.sort_unstable();
        Ok(Self {
            path: path.to_owned(),
            directory,
            snapshot_after: group.node.storage.snapshot_after,
            cluster_id: 0,
            snapshot: (0, 0),
            logs,
            log: None,
            log_bytes: 0,
            checkpoint: None,
        })
    }

    fn log_path(&self, first: u64) -> PathBuf {
        self.path.join(format!("observer-{first:020}.log"))
    }

    /// Ties a log file to its cluster and its name.
    fn seed(&self, first: u64) -> String {
        format!("{:016x} {first}", self.cluster_id)
    }

    fn damaged(&self, why: &str) -> String {
        format!(
            "{}: {why}. Move the directory aside, and the observer fetches the state again",
            self.path.display()
        )
    }

    /// Builds the stored snapshot, if there is one.
    pub(super) fn read_snapshot(
        &mut self,
        build: impl FnOnce(&mut dyn Snapshot) -> Result<Built, SnapshotError>,
    ) -> Result<Option<Built>, String> {
        let path = self.path.join(SNAPSHOT);
        let file = match File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let missing = || Err(self.damaged(&format!("{SNAPSHOT} is missing")));
                return if self.logs.is_empty() { Ok(None) } else { missing() };
            }
            opened => opened.map_err(|error| failure(&path, &error))?,
        };
        let size = file.metadata().map_err(|error| failure(&path, &error))?.len();
        let mut bytes = FileBytes::from(file);
        let built = build(&mut bytes);
        bytes.error.map_or(Ok(()), |error| Err(failure(&path, &error)))?;
        let built = built.map_err(|error| self.damaged(&format!("{SNAPSHOT}: {error}")))?;
        let head = &built.network.head;
        (self.cluster_id, self.snapshot) = (head.cluster_id, (head.point.index.to_wire(), size));
        Ok(Some(built))
    }

    /// Passes the stored records to `each`, in order. The first ones may be covered by the snapshot.
    pub(super) fn read_log(&mut self, mut each: impl FnMut(&[u8])) -> Result<(), String> {
        let mut reached = self.snapshot.0 + 1;
        for first in self.logs.clone() {
            let path = self.log_path(first);
            let here = |error: io::Error| failure(&path, &error);
            if first > reached {
                return Err(self.damaged(&format!(
                    "the entries {reached} to {} are missing or corrupt. If no member is alive, move only {} and \
                     the later log files away, which keeps the state before them",
                    first - 1,
                    path.display()
                )));
            }
            let file = File::open(&path).map_err(here)?;
            // The previous run may have ended between a write and its sync (V3).
            file.sync_data().map_err(here)?;
            let key = ClusterKeys::NONE.first_mac();
            let mut frames = FrameReader::new(BufReader::new(file), key, &self.seed(first));
            let mut next = first;
            while !frames.get_mut().fill_buf().map_err(here)?.is_empty() {
                let records = match frames.read() {
                    Ok(Frame::Entries(records)) => Some(records),
                    Err(error) if error.raw_os_error().is_some() => return Err(here(error)),
                    _ => None,
                };
                let Some((records, end)) =
                    records.and_then(|it| Some((it, Record::end_of(it, next)?)))
                else {
                    warn!(file = %path.display(), "the file is torn or corrupt from entry {next} on");
                    break;
                };
                each(records);
                self.log_bytes += records.len() as u64;
                next = end;
            }
            reached = reached.max(next);
        }
        Ok(())
    }

    /// Makes a batch durable.
    pub(super) fn write(&mut self, batch: &mut [Input]) -> Result<(), String> {
        let written = batch.iter_mut().try_for_each(|input| match input {
            Input::Entries(records, _) => self.append(records),
            Input::Snapshot(built, part) => {
                let head = &built.network.head;
                (self.cluster_id, self.log, self.log_bytes) = (head.cluster_id, None, 0);
                part.take().map_or(Ok(()), |part| self.adopt(&part, head.point.index.to_wire()))
            }
        });
        let sync = |()| self.log.as_ref().map_or(Ok(()), |log| log.get_ref().sync_data());
        written.and_then(sync).map_err(|error| failure(&self.path, &error))
    }

    fn append(&mut self, records: &[u8]) -> io::Result<()> {
        let Some((Record { index, .. }, _)) = Record::split(records) else { return Ok(()) };
        if self.log.is_none() {
            // D2. An existing file of this name begins with a bad frame, but later ones may be intact.
            let path = self.log_path(index);
            if path.metadata().is_ok_and(|existing| existing.len() > 0) {
                fs::rename(&path, self.path.join(CORRUPT))?;
            }
            let file = create(&path)?;
            self.directory.sync_all()?;
            self.logs.retain(|&first| first != index);
            self.logs.push(index);
            self.log =
                Some(FrameWriter::new(file, ClusterKeys::NONE.first_mac(), &self.seed(index)));
        }
        self.log_bytes += records.len() as u64;
        self.log.as_mut().map_or(Ok(()), |log| log.write(Frame::Entries(records)))
    }

    /// Makes a synced file the snapshot (D1). No log file has entries both up to `index` and after it.
    fn adopt(&mut self, part: &Part, index: u64) -> io::Result<()> {
        if index <= self.snapshot.0 {
            return Ok(());
        }
        fs::rename(&part.path, self.path.join(SNAPSHOT))?;
        self.directory.sync_all()?;
        self.snapshot = (index, part.file.metadata()?.len());
        let covered: Vec<u64> = self.logs.extract_if(.., |first| *first <= index).collect();
        covered.into_iter().try_for_each(|first| fs::remove_file(self.log_path(first)))
    }

    /// Completes a checkpoint that has been written. Returns whether the next one is due.
    pub(super) fn needs_checkpoint(&mut self) -> Result<bool, String> {
        if let Some((index, thread)) = self.checkpoint.take_if(|(_, thread)| thread.is_finished()) {
            let part = thread.join().map_err(|_| "the service panicked in its snapshot")?;
            let adopted = part.and_then(|part| self.adopt(&part, index));
            adopted.map_err(|error| failure(&self.path, &error))?;
        }
        Ok(self.checkpoint.is_none() && self.log_bytes > self.snapshot_after.max(self.snapshot.1))
    }

    /// Writes a snapshot at the last stored entry, on another thread.
    pub(super) fn start_checkpoint(&mut self, mut taken: Box<Taken>) -> Result<(), String> {
        let (index, mut part) = (taken.head().point.index.to_wire(), Part::create(&self.path)?);
        (self.log, self.log_bytes) = (None, 0);
        let thread = spawn("hc-checkpoint", move || {
            let mut block = vec![0; BLOCK_LEN];
            while let len @ 1.. = taken.read(&mut block) {
                part.file.write_all(&block[..len])?;
            }
            part.sync().map(|()| part)
        })?;
        self.checkpoint = Some((index, thread));
        Ok(())
    }
}
