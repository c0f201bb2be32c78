//! The names of the files in a data directory, and the file operations that storage uses.

use core::fmt;

use raft_core::ids::{LogIndex, Term};

use crate::error::StorageError;

/// The position of an entry in the log.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Point {
    /// The entry's index. Zero means before the first entry.
    pub index: LogIndex,
    /// The entry's term.
    pub term: Term,
}

/// A file that storage manages. Other files in the directory are ignored.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Name {
    /// The file that identifies the directory's owner.
    Identity,
    /// A log file, numbered from 0.
    Log(u64),
    /// A snapshot of the state up to an entry.
    Snapshot(Point),
    /// The temporary name of the identity file while the directory is created.
    NewIdentity,
    /// The temporary name of a log file while it is filled with zeros.
    NewLog,
    /// The temporary name of a snapshot while it is written.
    NewSnapshot,
}

/// File operations on one data directory. Clone the value to use it on another thread.
///
/// Only synced changes are sure to survive a power failure. [`Self::sync`] makes a file's contents durable, and
/// [`Self::sync_folder`] makes names durable. Every error is a [`StorageError::Io`].
pub trait Files: Clone + Send {
    /// Lists the files with their lengths in bytes, ordered by [`Name`].
    fn list(&mut self) -> Result<Vec<(Name, u64)>, StorageError>;

    /// Fills `buffer`, or reads to the end of the file. Returns the number of bytes read.
    fn read(&mut self, name: Name, offset: u64, buffer: &mut [u8]) -> Result<usize, StorageError>;

    /// Creates an empty file, replacing any file with this name.
    fn create(&mut self, name: Name) -> Result<(), StorageError>;

    /// Writes at an offset. Log files are written in whole [`BLOCK`](crate::BLOCK)s.
    fn write(&mut self, name: Name, offset: u64, bytes: &[u8]) -> Result<(), StorageError>;

    /// Makes a file's contents durable. After an error, the contents are unknown.
    fn sync(&mut self, name: Name) -> Result<(), StorageError>;

    /// Renames a file atomically.
    fn rename(&mut self, from: Name, to: Name) -> Result<(), StorageError>;

    /// Removes a file. Succeeds if the file does not exist.
    fn remove(&mut self, name: Name) -> Result<(), StorageError>;

    /// Makes the directory's entries durable.
    fn sync_folder(&mut self) -> Result<(), StorageError>;
}

impl Name {
    /// Parses a file name. Returns `None` for a file that storage does not manage.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let name = match text.split_once('.') {
            None => Self::Identity,
            Some(("identity", "new")) => Self::NewIdentity,
            Some(("log", "new")) => Self::NewLog,
            Some(("snapshot", "new")) => Self::NewSnapshot,
            Some((number, "log")) => Self::Log(number.parse().ok()?),
            Some((point, _)) => {
                let (index, term) = point.split_once('-')?;
                let index = LogIndex::from_wire(index.parse().ok()?);
                Self::Snapshot(Point { index, term: Term::from_wire(term.parse().ok()?) })
            }
        };
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Identity => f.write_str("identity"),
            Self::Log(number) => write!(f, "{number:012}.log"),
            Self::Snapshot(Point { index, term }) => {
                write!(f, "{:016}-{}.snapshot", index.to_wire(), term.to_wire())
            }
            Self::NewIdentity => f.write_str("identity.new"),
            Self::NewLog => f.write_str("log.new"),
            Self::NewSnapshot => f.write_str("snapshot.new"),
        }
    }
}
