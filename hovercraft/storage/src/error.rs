//! Why a folder cannot be used, and what to do.

use core::fmt;
use std::io;

use thiserror::Error;

use crate::files::Name;

/// Why a folder cannot be used. Whoever tells of it names the folder.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StorageError {
    /// Another process has it.
    #[error(
        "another process has this folder: does a node run on it? Nodes of one machine need a folder each: write {{id}} into data_dir"
    )]
    Taken,
    /// No node has ever written there.
    #[error("no node has kept its log here: there is no file `identity`")]
    Empty,
    /// It is somebody else's.
    #[error(
        "this folder is of {what} {found}, and this node of {what} {wanted}: correct cluster.ron or --id, or give the node an empty folder"
    )]
    Foreign {
        /// Cluster, group, member, mode or service.
        what: &'static str,
        /// What the folder says.
        found: String,
        /// What the node is.
        wanted: String,
    },
    /// A later release wrote it.
    #[error("this folder has format {0}, which a later release wrote: run that one")]
    Later(u64),
    /// What was synced is not what is there.
    #[error("{0}. {remedy}", remedy = Damage::REMEDY)]
    Damaged(#[from] Damage),
    /// It is whole, and this node cannot go on from it.
    #[error("{0}")]
    Unusable(String),
    /// The system refuses.
    #[error("cannot {doing} {}: {cause}", file.map_or("the folder".to_owned(), |name| name.to_string()))]
    Io {
        /// What was tried.
        doing: &'static str,
        /// With which file; none: with the folder itself.
        file: Option<Name>,
        /// What the system says.
        cause: io::Error,
    },
}

/// Bytes that were synced, and are other ones now.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error("{file} is damaged at offset {offset}: {what}")]
pub struct Damage {
    /// In which file.
    pub file: Name,
    /// Bytes from its start.
    pub offset: u64,
    /// What is wrong there.
    pub what: String,
}

impl Damage {
    /// What an operator does about it.
    pub const REMEDY: &str = "The node does not vote with this. While a majority of the others serves: move the folder aside and start the \
        node, which comes back as a new life, or put another machine in its place by `hovercraft-ctl members replace`. Without a majority, \
        see docs/operations/recovery.md";

    pub(crate) fn new(file: Name, offset: u64, what: impl fmt::Display) -> Self {
        Self { file, offset, what: what.to_string() }
    }
}

impl StorageError {
    pub(crate) fn io(doing: &'static str, file: Option<Name>) -> impl Fn(io::Error) -> Self {
        move |cause| Self::Io { doing, file, cause }
    }

    /// Whether the disk, or the user's share of it, is full.
    pub(crate) fn is_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(self, Self::Io { cause, .. } if matches!(cause.kind(), StorageFull | QuotaExceeded))
    }
}
