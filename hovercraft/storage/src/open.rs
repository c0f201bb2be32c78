//! Opens a node's data directory: initializes an empty one, or reads an existing one and prepares it for writing.
//!
//! Invariants:
//! - O1. The identity file is created only after the log's first record. An identity without a log is corruption, never
//!   an incarnation that has promised nothing.
//! - O2. All data that was found is synced before anything relies on it. A killed process can leave unsynced data that
//!   a power failure would lose.
//! - O3. Torn writes are erased and synced before a new write takes their place. Otherwise sectors of both could look
//!   like one write, or a dropped write could follow the new one.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::{io, thread};

use hovercraft::disk::{Found, Record, Write};
use hovercraft::snapshot::{self, Front, SnapshotError};
use planted::Plant;
use r2p2::service::{Service, Snapshot};
use raft_core::ids::Seq;

use crate::error::{Damage, StorageError};
use crate::files::{Files, Name, Point};
use crate::identity::Identity;
use crate::keeper::Keeper;
use crate::ledger::Ledger;
use crate::record::Standing;
use crate::sector::BLOCK;
use crate::snapshots::{Saver, read_snapshot};
use crate::survey::{Survey, survey};
use crate::writer::Writer;

/// An intact data directory that belongs to this node.
#[derive(Debug)]
pub struct Opened<F> {
    /// The directory's files.
    pub files: F,
    /// The directory's contents.
    pub survey: Survey,
}

/// The components that write a data directory.
#[derive(Debug)]
pub struct Running<F> {
    /// Writes the log.
    pub writer: Writer<F>,
    /// Manages the log files.
    pub keeper: Keeper<F>,
    /// Writes snapshots.
    pub saver: Saver<F>,
    /// Their shared state.
    pub ledger: Ledger,
}

/// Reads a node's data directory. An empty directory is initialized with the identity `new`.
///
/// # Errors
///
/// [`StorageError`] if the directory has another owner or is corrupt. The directory is unchanged in that case.
pub fn open<F: Files>(mut files: F, new: &Identity) -> Result<Opened<F>, StorageError> {
    let mut survey = match survey(&files) {
        Err(StorageError::Empty) => create(&mut files, new).and_then(|()| survey(&files)),
        found => found,
    }?;
    survey.identity.owner.must_be(&new.owner)?;
    survey.damage.take().map_or(Ok(Opened { files, survey }), |damage| Err(damage.into()))
}

/// Initializes an empty directory (O1).
fn create<F: Files>(files: &mut F, identity: &Identity) -> Result<(), StorageError> {
    for number in [1, 0] {
        files.remove(Name::Log(number))?;
        files.sync_folder()?;
    }
    files.create(Name::NewIdentity)?;
    files.write(Name::NewIdentity, 0, identity.to_text().as_bytes())?;
    files.sync(Name::NewIdentity)?;
    files.sync_folder()?;
    let mut running = Running::new(files, &Survey::empty(identity.clone()), Standing::default(), 0);
    running.keeper.step()?;
    if identity.file_bytes == BLOCK as u64 {
        running.keeper.step()?; // The first write fills the first file.
    }
    running.writer.seal();
    running.flush()?;
    files.rename(Name::NewIdentity, Name::Identity)?;
    files.sync_folder()
}

impl<F: Files> Opened<F> {
    /// Returns the state that a replica resumes from, with the snapshot loaded into a `service`. Returns `None` if the
    /// incarnation has not joined a cluster. `seed` seeds the replica's tables.
    ///
    /// # Errors
    ///
    /// [`StorageError`] if the snapshot is corrupt or the service rejects it.
    pub fn found<S: Service + Send + 'static>(
        &self,
        service: impl FnOnce() -> S,
        seed: u64,
    ) -> Result<Option<Found>, StorageError> {
        let Some(membership) = self.survey.membership.clone() else { return Ok(None) };
        let Standing { term, vote, .. } = self.survey.standing;
        let mut found = Found { membership, term, vote, snapshot: None };
        let Some((point, _)) = self.survey.snapshot else { return Ok(Some(found)) };
        // The snapshot's limits determine allocations long before its hash is checked. Verify it first if they exceed
        // those at bootstrap.
        let limits = read_snapshot(&self.files, point, |bytes| match snapshot::front(bytes) {
            Front::Snapshot(head) if Point::from(&*head) == point => {
                Ok(head.point.configuration.data.limits)
            }
            _ => Err(SnapshotError::Unreadable(0)),
        })?;
        if !found.membership.birth.data.limits.cover(&limits) {
            self.survey.verify_snapshot(&self.files)?;
        }
        let build = |bytes: &mut dyn Snapshot| {
            let building =
                AssertUnwindSafe(|| snapshot::build_unverified(service(), bytes, &limits, seed));
            catch_unwind(building).unwrap_or(Err(SnapshotError::Panicked))
        };
        // Hashing takes as long as building.
        let (survey, files) = (&self.survey, self.files.clone());
        let (built, verified) = thread::scope(|scope| {
            let verifying = scope.spawn(move || survey.verify_snapshot(&files));
            (read_snapshot(&self.files, point, build), verifying.join())
        });
        verified.unwrap_or_else(|panic| resume_unwind(panic))?;
        match built {
            Err(StorageError::Damaged(Damage { file, what, .. })) => {
                let why = format!(
                    "{file} is intact, but this program cannot load it: {what}. Run the program that wrote it"
                );
                return Err(StorageError::Unusable(why));
            }
            built => found.snapshot = Some(built?),
        }
        Ok(Some(found))
    }

    /// Durably records one more start and returns the writing components. `snapshot_after` is in bytes of log.
    ///
    /// # Errors
    ///
    /// An I/O error. A full disk is an error only if not even one block is left.
    pub fn start(self, snapshot_after: u64) -> Result<Running<F>, StorageError> {
        let Self { mut files, survey } = self;
        files.sync_folder()?; // O2
        let written = [survey.identity.locate(survey.position - 1).0, survey.end().file];
        for &(name, _) in &survey.files {
            match name {
                Name::Log(_) if written.contains(&name) && !planted::is(Plant::Hc15Found) => {
                    files.sync(name)?
                }
                Name::Identity | Name::Log(_) => {}
                Name::Snapshot(point) if point == survey.covered() => {}
                _ => files.remove(name)?,
            }
        }
        files.sync_folder()?;
        if survey.torn > 0 {
            let end = survey.end();
            files.write(end.file, end.offset, &vec![0; survey.torn])?;
            if !planted::is(Plant::Hc15Cut) {
                files.sync(end.file)?; // O3
            }
        }
        let standing = Standing { starts: survey.standing.starts + 1, ..survey.standing.clone() };
        let mut running = Running::new(&files, &survey, standing, snapshot_after);
        if !survey.joins_snapshot {
            let Point { index, term } = survey.covered();
            running.writer.push(&Write { seq: Seq::ZERO, what: Record::Behind { index, term } });
        }
        running.writer.seal();
        while running.keeper.step()? {}
        running.flush()?;
        running.writer.close_file();
        Ok(running)
    }
}

impl<F: Files> Running<F> {
    fn new(files: &F, survey: &Survey, standing: Standing, snapshot_after: u64) -> Self {
        let (ledger, identity) = (Ledger::new(survey, snapshot_after), &survey.identity);
        Self {
            writer: Writer::new(files.clone(), ledger.clone(), identity.clone(), standing),
            keeper: Keeper {
                files: files.clone(),
                ledger: ledger.clone(),
                file_bytes: identity.file_bytes,
            },
            saver: Saver { files: files.clone(), ledger: ledger.clone() },
            ledger,
        }
    }

    /// Flushes during startup, when waiting for free space is not possible.
    fn flush(&mut self) -> Result<(), StorageError> {
        let advice = "the disk is full. Enlarge the volume or remove other files. Or save the data on another volume with \
                      `hovercraft-node recover` (docs/operations/recovery.md)";
        let full =
            || StorageError::io("write", None)(io::Error::new(io::ErrorKind::StorageFull, advice));
        self.writer.flush()?.map(drop).ok_or_else(full)
    }
}
