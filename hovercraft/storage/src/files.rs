//! The files of a folder, and all that is ever done with them.

use core::fmt;

use raft_core::ids::{LogIndex, Term};

use crate::error::StorageError;

/// An entry's place in the log.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Point {
    /// Its index; zero: before the first.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
}

/// A file of ours. Whatever else lies in the folder is left alone.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Name {
    /// Whose folder it is.
    Identity,
    /// The so manieth piece of the log, from 0.
    Log(u64),
    /// The state up to an entry.
    Snapshot(Point),
    /// While the folder is being made.
    NewIdentity,
    /// While it is being filled with zeros.
    NewLog,
    /// While it is being written.
    NewSnapshot,
}

/// One folder. A clone is for another thread. Nothing survives a power cut for sure before it was synced: bytes by [`Self::sync`], names by
/// [`Self::sync_folder`]. Every error is a [`StorageError::Io`].
pub trait Files: Clone + Send {
    /// Each file with its length in bytes, in the order of [`Name`].
    fn list(&mut self) -> Result<Vec<(Name, u64)>, StorageError>;

    /// Fills `buffer`, or reads to the end of the file; how many bytes.
    fn read(&mut self, name: Name, offset: u64, buffer: &mut [u8]) -> Result<usize, StorageError>;

    /// An empty file, in the place of any other of this name.
    fn create(&mut self, name: Name) -> Result<(), StorageError>;

    /// To files of the log in whole [`BLOCK`](crate::BLOCK)s.
    fn write(&mut self, name: Name, offset: u64, bytes: &[u8]) -> Result<(), StorageError>;

    /// After an error nobody knows what the file holds.
    fn sync(&mut self, name: Name) -> Result<(), StorageError>;

    /// Whole or not at all.
    fn rename(&mut self, from: Name, to: Name) -> Result<(), StorageError>;

    /// Harmless when it is not there.
    fn remove(&mut self, name: Name) -> Result<(), StorageError>;

    /// Which files there are is durable.
    fn sync_folder(&mut self) -> Result<(), StorageError>;
}

impl Name {
    /// `None` for a file that is none of ours.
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
