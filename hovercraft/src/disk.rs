//! The replica's interface to stable storage: the records to write, and the state to recover (design HC1c, HC11d).
//!
//! [`crate::replica::Replica::keep_on_disk`] enables it. The driver then takes [`Write`]s, makes them durable in order
//! and in batches of any size, and reports its progress. Packets that depend on a write wait inside the replica until
//! it is durable.
//!
//! After a restart, the driver first passes the [`Found`] state of the whole data directory, and then each entry in
//! order.

use r2p2::buffer::Body;
use raft_core::entry::Configuration;
use raft_core::ids::{LogIndex, Member, Seq, Term};
use thiserror::Error;

use crate::entry::ENTRY_LEN;
use crate::snapshot::Built;
use crate::wire::{self, GroupConfig, KeyCheck};

/// The stream number of a snapshot that is taken for the disk. No node's request uses it.
pub const CHECKPOINT: u64 = u64::MAX;

/// One thing to write.
#[derive(Clone, Debug)]
pub struct Write {
    /// Report this number once the write and all earlier ones are durable. Zero needs no report.
    pub seq: Seq,
    /// What it is.
    pub what: Record,
}

/// What is written.
#[derive(Clone, Debug)]
pub enum Record {
    /// This incarnation belongs to a cluster. It is the first of all records.
    Membership(Box<Membership>),
    /// Term and vote.
    Vote {
        /// The term.
        term: Term,
        /// For whom this node voted in it.
        vote: Option<Member>,
    },
    /// Entries written before, up to here, are committed.
    Committed(LogIndex),
    /// An entry. It replaces the entries at and after its index.
    Entry {
        /// Its log index.
        index: LogIndex,
        /// The entry in the format of node messages ([`crate::wire::entries`]).
        entry: [u8; ENTRY_LEN],
        /// A request's body, or a configuration ([`crate::wire::configuration`]).
        bytes: Body,
    },
    /// A snapshot was installed, and the log continues after `index`. This record and all that were polled with it are
    /// written only after a [`CHECKPOINT`] that covers `index` is durable. So a cluster that is bootstrapped from a
    /// snapshot is never recovered without it.
    Behind {
        /// The last entry covered.
        index: LogIndex,
        /// Its term.
        term: Term,
    },
}

/// What the disk still has space for (HC15d). A greater value means a fuller disk.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
#[repr(u8)]
pub enum Room {
    /// Everything.
    #[default]
    Writes = 0,
    /// The disk is full. Reads, sessions and elections continue on the reserve.
    Reads = 1,
    /// The reserve is used up, except for votes, no-ops and configurations.
    Elections = 2,
}

impl Room {
    /// By its number.
    #[must_use]
    pub const fn from_wire(number: u8) -> Self {
        match number {
            0 => Self::Writes,
            1 => Self::Reads,
            _ => Self::Elections,
        }
    }
}

/// The cluster that an incarnation belongs to.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Membership {
    /// The cluster's id.
    pub cluster_id: u64,
    /// Hash of the cluster's initial state. 0 means an empty state.
    pub origin: u64,
    /// The bootstrap configuration, or the one in force when this incarnation joined.
    pub birth: Configuration<GroupConfig>,
    /// The configuration from which this incarnation learned of its membership, if its log did not have it.
    pub adopted: Option<Configuration<GroupConfig>>,
}

/// The state that an earlier run left on disk, except for the log entries.
#[derive(Debug)]
pub struct Found {
    /// The last one written.
    pub membership: Membership,
    /// The last term.
    pub term: Term,
    /// The vote in it.
    pub vote: Option<Member>,
    /// The newest snapshot, built.
    pub snapshot: Option<Built>,
}

/// Why recovery from disk failed.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum FoundError {
    /// The bytes are not a valid entry.
    #[error("it is not a valid log entry")]
    Unreadable,
    /// The log rejects the entry.
    #[error(transparent)]
    Log(#[from] raft_core::FoundError),
    /// There is no memory left for its body.
    #[error("its body does not fit in memory (was resources.body_bytes larger before?)")]
    NoRoom,
    /// The snapshot is incomplete or belongs to another cluster.
    #[error("the snapshot does not belong to this log")]
    Snapshot,
    /// The hashes in the log are under a key that this node cannot unwrap (HC6b).
    #[error(
        "it was written under the cluster key with check value {0}, which this node does not have. If this cluster \
         once had that key, add that key as the second line of key_file. If the key is lost, or the directory is from \
         another cluster, move the data directory aside while a majority of the other nodes is serving"
    )]
    Key(KeyCheck),
}

/// The bytes are not a valid membership record.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("it is not a valid membership record")]
pub struct NoMembership;

impl Membership {
    /// Serializes the record.
    ///
    /// # Panics
    ///
    /// If a configuration cannot be encoded. Configurations that were in force have been validated.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.extend(self.cluster_id.to_be_bytes());
        bytes.extend(self.origin.to_be_bytes());
        for configuration in core::iter::once(&self.birth).chain(&self.adopted) {
            let at = bytes.len();
            bytes.extend([0; 4]);
            let encoded = wire::configuration::encode(configuration, &mut bytes);
            assert!(encoded.is_ok(), "a configuration in force was checked: {encoded:?}");
            let len = u32::try_from(bytes.len() - at - 4).unwrap_or(u32::MAX);
            bytes[at..at + 4].copy_from_slice(&len.to_be_bytes());
        }
        bytes
    }

    /// Reads what [`Self::to_bytes`] wrote.
    ///
    /// # Errors
    ///
    /// [`NoMembership`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, NoMembership> {
        let (cluster_id, rest) = bytes.split_first_chunk().ok_or(NoMembership)?;
        let (origin, mut rest) = rest.split_first_chunk().ok_or(NoMembership)?;
        let mut next = || {
            let (len, behind) = rest.split_first_chunk().ok_or(NoMembership)?;
            let len = usize::try_from(u32::from_be_bytes(*len)).map_err(|_| NoMembership)?;
            let (bytes, behind) = behind.split_at_checked(len).ok_or(NoMembership)?;
            rest = behind;
            let configuration = wire::configuration::decode(bytes).map_err(|_| NoMembership)?;
            Ok((configuration, behind.is_empty()))
        };
        let (birth, alone) = next()?;
        let adopted = if alone { None } else { Some(next()?) };
        if adopted.as_ref().is_some_and(|(_, last)| !last) || !birth.is_sound() {
            return Err(NoMembership);
        }
        Ok(Self {
            cluster_id: u64::from_be_bytes(*cluster_id),
            origin: u64::from_be_bytes(*origin),
            birth,
            adopted: adopted.map(|(configuration, _)| configuration),
        })
    }
}

#[cfg(test)]
mod tests;
