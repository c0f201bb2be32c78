//! Extracts the RDB file from a snapshot, for use with a standalone Redis.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use anyhow::{Context as _, anyhow};
use hovercraft::snapshot::Beginning;
use r2p2::service::{Context, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes};
use redis_machine::wire::MAGIC;

/// The first I/O error on either file. The snapshot reader's interface cannot return it.
type Trouble = Arc<OnceLock<io::Error>>;

struct Source(BufReader<File>, Trouble);

impl Snapshot for Source {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        self.0.read(buffer).map_err(|error| self.1.set(error)).unwrap_or(0)
    }
}

struct Part<'a>(&'a mut dyn Snapshot);

impl Read for Part<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(self.0.read(buffer))
    }
}

/// A stub service that receives the service's part of the snapshot.
struct Sink(File, Trouble);

impl Sink {
    fn copy(&mut self, mut part: Part<'_>) -> io::Result<()> {
        let mut front = [[0; 8]; 2];
        if part.read_exact(front.as_flattened_mut()).is_err() || front[0] != MAGIC {
            return Err(io::Error::other("it is not a snapshot of the service redis"));
        }
        io::copy(&mut part.by_ref().take(u64::from_be_bytes(front[1])), &mut io::sink())?;
        io::copy(&mut part, &mut self.0)?;
        self.0.sync_all()
    }
}

impl Service for Sink {
    fn execute(&mut self, _: &Context, _: &[u8], _: &mut Reply<'_>) -> Outcome {
        Outcome::Failed
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::default())
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.copy(Part(snapshot))
            .map_err(|error| self.1.set(error))
            .or(Err(RestoreError { offset: 0 }))
    }
}

/// Writes the snapshot's RDB file to `dump`, which must not exist.
///
/// # Errors
///
/// The snapshot is corrupt or belongs to another service, or a file cannot be accessed. No dump is left behind.
pub fn extract(snapshot: &Path, dump: &Path) -> anyhow::Result<()> {
    let from = File::open(snapshot).with_context(|| snapshot.display().to_string())?;
    let to = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(dump)
        .with_context(|| dump.display().to_string())?;
    let trouble = Trouble::default();
    let read = Beginning::read(
        Sink(to, Arc::clone(&trouble)),
        &mut Source(BufReader::new(from), Arc::clone(&trouble)),
    );
    let Err(error) = read else { return Ok(()) };
    let _ = fs::remove_file(dump);
    let why = trouble.get().map_or(error.to_string(), io::Error::to_string);
    Err(anyhow!("cannot extract an RDB file from {}: {why}", snapshot.display()))
}
