//! Storage errors and their remedies.

use core::fmt;
use std::io;

use thiserror::Error;

use crate::files::Name;

/// Why a data directory cannot be used. The message omits the directory's path, so the caller should add it.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StorageError {
    /// Another process has locked the directory.
    #[error(
        "another process has locked this data directory. Check whether a node is running on it. Nodes on the same \
         machine need separate directories: put {{id}} in data_dir"
    )]
    Taken,
    /// No node has ever written to the directory.
    #[error("not a node's data directory: there is no file `identity`")]
    Empty,
    /// The directory belongs to another node.
    #[error(
        "this data directory belongs to {what} {found}, but this node is configured for {what} {wanted}. Correct \
         cluster.ron or --id, or give the node an empty directory"
    )]
    Foreign {
        /// The field that differs: cluster, group, member, mode or service.
        what: &'static str,
        /// The value stored in the directory.
        found: String,
        /// The node's value.
        wanted: String,
    },
    /// A newer release wrote the directory.
    #[error("this data directory has format {0}, which a newer release wrote. Run that release")]
    Later(u64),
    /// Data that was synced is corrupt or missing.
    #[error("{0}. {remedy}", remedy = Damage::REMEDY)]
    Damaged(#[from] Damage),
    /// The data is intact, but this node cannot resume from it.
    #[error("{0}")]
    Unusable(String),
    /// An I/O operation failed.
    #[error("cannot {doing} {}: {cause}", file.map_or("the data directory".to_owned(), |name| name.to_string()))]
    Io {
        /// The operation.
        doing: &'static str,
        /// The file, or `None` for the directory itself.
        file: Option<Name>,
        /// The operating system's error.
        cause: io::Error,
    },
}

/// Corruption: bytes that were synced have changed or are missing.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error("{file} is corrupt at offset {offset}: {what}")]
pub struct Damage {
    /// The corrupt file.
    pub file: Name,
    /// The byte offset in the file.
    pub offset: u64,
    /// A description of the corruption.
    pub what: String,
}

impl Damage {
    /// The remedy to show to the operator.
    pub const REMEDY: &str = "A node cannot vote with corrupt data. If the other nodes still form a majority, move the \
        data directory aside and start the node, which then rejoins and catches up. Or replace the machine with \
        `hovercraft-ctl members replace`. Without a majority, see docs/operations/recovery.md";

    pub(crate) fn new(file: Name, offset: u64, what: impl fmt::Display) -> Self {
        Self { file, offset, what: what.to_string() }
    }
}

impl StorageError {
    pub(crate) fn io(doing: &'static str, file: Option<Name>) -> impl Fn(io::Error) -> Self {
        move |cause| Self::Io { doing, file, cause }
    }

    /// Whether the disk is full or the user's quota is exceeded.
    pub(crate) fn is_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(self, Self::Io { cause, .. } if matches!(cause.kind(), StorageFull | QuotaExceeded))
    }
}
