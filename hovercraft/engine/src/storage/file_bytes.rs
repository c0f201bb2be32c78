//! Reads a snapshot from a file.

use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::Path;

use hovercraft::snapshot::SnapshotError;
use r2p2::service::Snapshot;

/// The bytes of a file, and the error that ended them, if any.
pub(crate) struct FileBytes {
    pub(crate) file: BufReader<File>,
    pub(crate) error: Option<io::Error>,
    /// Whether the last read was at the end of the file.
    has_ended: bool,
}

impl FileBytes {
    pub(crate) fn open(file: &Path) -> io::Result<Self> {
        Ok(Self::from(File::open(file)?))
    }

    /// How many bytes were not read.
    pub(crate) fn rest(&mut self) -> io::Result<u64> {
        io::copy(&mut self.file, &mut io::sink())
    }

    /// Describes the error of a parser that has read these bytes. The parser does not report that its input has ended.
    pub(crate) fn describe(&self, error: SnapshotError) -> String {
        match error {
            SnapshotError::Unreadable(0) if self.has_ended => "the file is empty".to_owned(),
            SnapshotError::Unreadable(len) if self.has_ended => {
                format!("the file is truncated after {len} bytes")
            }
            _ => error.to_string(),
        }
    }
}

impl From<File> for FileBytes {
    fn from(file: File) -> Self {
        Self { file: BufReader::with_capacity(1 << 20, file), error: None, has_ended: false }
    }
}

impl Snapshot for FileBytes {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        let len = self.file.read(buffer).unwrap_or_else(|error| {
            self.error = Some(error);
            0
        });
        self.has_ended = len == 0 && !buffer.is_empty();
        len
    }
}
