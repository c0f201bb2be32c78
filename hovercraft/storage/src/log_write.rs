//! One write to the log and its sync. It borrows nothing from the writer, so several threads can each perform one.

use planted::Plant;

use crate::error::StorageError;
use crate::files::{Files, Name};

/// A write that [`Writer::start_write`](crate::Writer::start_write) has encoded.
#[derive(Debug)]
#[must_use = "no later batch becomes durable without this write"]
pub struct LogWrite {
    pub(crate) position: u64,
    pub(crate) name: Name,
    pub(crate) offset: u64,
    pub(crate) sectors: Vec<u8>,
}

/// The result of a write, for [`Writer::finish_write`](crate::Writer::finish_write).
#[derive(Debug)]
#[must_use = "no later batch becomes durable without this write"]
pub struct Performed {
    pub(crate) write: LogWrite,
    /// False if the disk was full.
    pub(crate) result: Result<bool, StorageError>,
}

impl LogWrite {
    /// The write's size on disk, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.sectors.len()
    }

    /// Writes and syncs. Each thread needs its own clone of the `files`.
    pub fn perform(self, files: &mut impl Files) -> Performed {
        Performed { result: self.write_and_sync(files), write: self }
    }

    fn write_and_sync(&self, files: &mut impl Files) -> Result<bool, StorageError> {
        match files.write(self.name, self.offset, &self.sectors) {
            // A copy-on-write file system cannot reserve space.
            Err(error) if error.is_full() => return Ok(false),
            written => written?,
        }
        match files.sync(self.name) {
            Err(_) if planted::is(Plant::Hc15Again) => files.sync(self.name)?,
            synced => synced?,
        }
        Ok(true)
    }
}

impl Performed {
    /// Whether the write and its sync have succeeded.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        matches!(self.result, Ok(true))
    }
}
