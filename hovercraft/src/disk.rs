//! What a replica wants kept on stable storage, and what an earlier run of it left there (design HC1c, HC11d).
//!
//! [`crate::replica::Replica::keep_on_disk`] begins it. From then on the driver takes [`Write`]s, makes them durable in their order, as many
//! at a time as it likes, and says how far it is; packets that rest on something wait inside the replica until then.
//!
//! After a restart the driver reads them again: the [`Found`] of the whole folder first, then each entry in its order.

use r2p2::buffer::Body;
use raft_core::entry::Configuration;
use raft_core::ids::{LogIndex, Member, Seq, Term};
use thiserror::Error;

use crate::entry::ENTRY_LEN;
use crate::snapshot::Built;
use crate::wire::{self, GroupConfig, KeyCheck};

/// The number under which the application half gives a snapshot for the disk: no node's request has it.
pub const CHECKPOINT: u64 = u64::MAX;

/// One thing to write.
#[derive(Clone, Debug)]
pub struct Write {
    /// To be reported once this and all before it is durable; zero = nothing.
    pub seq: Seq,
    /// What it is.
    pub what: Record,
}

/// What is written.
#[derive(Clone, Debug)]
pub enum Record {
    /// This life belongs to a cluster. The first of all records.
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
    /// An entry; what stood at its index, and behind it, is gone.
    Entry {
        /// Its place.
        index: LogIndex,
        /// As it stands in messages between nodes ([`crate::wire::entries`]).
        entry: [u8; ENTRY_LEN],
        /// A request's body, or a configuration ([`crate::wire::configuration`]).
        bytes: Body,
    },
    /// A snapshot was taken over: the log goes on behind `index`. It is written, with all that was polled together with it, once a
    /// [`CHECKPOINT`] that covers `index` is durable: a cluster that is born from a snapshot is never found without it.
    Behind {
        /// The last entry covered.
        index: LogIndex,
        /// Its term.
        term: Term,
    },
}

/// What a log on disk still has room for (HC15d); the greater, the fuller.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
#[repr(u8)]
pub enum Room {
    /// Everything.
    #[default]
    Writes = 0,
    /// The disk is full: reads, sessions and elections go on from what was set aside.
    Reads = 1,
    /// That is used up, but for votes, no-ops and configurations.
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

/// Which cluster a life belongs to.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Membership {
    /// The cluster's id.
    pub cluster_id: u64,
    /// Hash of the state with which it began; 0 = an empty one.
    pub origin: u64,
    /// With whom it was born, or what was in force when this life came to it.
    pub birth: Configuration<GroupConfig>,
    /// By which this life was told that it takes part, if its log did not say so.
    pub adopted: Option<Configuration<GroupConfig>>,
}

/// What an earlier run left, but for the entries of the log.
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

/// Why what was found cannot be gone on from.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum FoundError {
    /// Bytes that are no entry.
    #[error("its bytes are no entry of a log")]
    Unreadable,
    /// The log does not take it.
    #[error(transparent)]
    Log(#[from] raft_core::FoundError),
    /// There is no memory left for its body.
    #[error("there is no room for its body: was resources.body_bytes larger before?")]
    NoRoom,
    /// The snapshot is of another cluster, or not whole.
    #[error("the snapshot does not belong to this log")]
    Snapshot,
    /// The hashes in the log are under a key that this node cannot unwrap (HC6b).
    #[error(
        "it was written under the cluster key with check value {0}, which this node has not got: add that key as the second line of \
         key_file, or move the folder aside while a majority of the others serves"
    )]
    Key(KeyCheck),
}

/// Bytes that name no cluster.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("its bytes name no cluster")]
pub struct NoMembership;

impl Membership {
    /// As it is written.
    ///
    /// # Panics
    ///
    /// When a configuration holds what no message can carry: those in force were checked.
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
