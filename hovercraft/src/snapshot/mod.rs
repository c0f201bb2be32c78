//! Snapshots: the replicated state at one log index, as a stream of bytes (design, section 4).
//!
//! ```text
//!   applied up to an index ── [take] ── bytes ── [serve] ══ chunks ══ [fetch] ── bytes ── [build] ── installed
//! ```
//!
//! Snapshots are taken on demand. In memory mode, the applied state *is* the state, so the log and its bodies are
//! trimmed by count and size without a snapshot.
//!
//! The network half picks the index by putting a command with its frozen tables into the ring. The application half
//! adds the service's reader and its stored replies, by reference. Another thread reads the result. The receiver builds
//! the new state beside its current one on a separate thread. Both halves then install it at the same position in the
//! ring.
//!
//! The stream, big endian:
//!
//! ```text
//! "HCSNAP01" · head: length 4, then cluster id 8 · known in term 8 · index 8 · term 8 · last stamp 8 · configuration
//! table: length 8, then as in `table::image`
//! kept replies: for each 1 · slot 4 · index 8 · reported 8 · result 1 · detail 8 · length 4 · bytes
//! restores, if any: 2 · upload 40 · last restore 40; then for each chunk of the upload 3 · length 4 · bytes
//! then 0
//! service: blocks, each length 4 and bytes; then length 0
//! hash 8: SipHash-1-3 with key zero of everything before it
//! ```
//!
//! The detail is the session ID for an opening request, and 1 for a reply that failed or was too long. Otherwise it is
//! the fingerprint of the request's body, or 0.
//!
//! A snapshot taken after a service panic starts with `"HCSNAP02" · index 8` instead. The index is that of the entry
//! that caused the panic. Its tables have only the access list.
//!
//! Invariants:
//! - P1. Table, stored replies and service are at the same index, because one command in the ring captures them.
//! - P2. The stream has the reply of every table slot in use, and no other reply.
//! - P3. A state built from a stream, plus the following entries, equals the original state, including its replies.
//! - P4. A snapshot taken after a panic goes only to an operator who requested it, and never to a node.

use raft_core::SnapshotPoint;
use raft_core::entry::Configuration;
use raft_core::ids::{LogIndex, Term};
use thiserror::Error;

use crate::table::image::ImageError;
use crate::wire::{self, GroupConfig};

mod beginning;
pub mod build;
pub(crate) mod fetch;
mod inspect;
mod load;
mod reader;
pub(crate) mod serve;
pub mod take;
#[cfg(test)]
pub(crate) mod tests;

pub use beginning::Beginning;
pub use build::{ApplicationPart, Built, NetworkPart, Unwanted, build, build_unverified};
pub use fetch::Part;
pub use inspect::{Front, Summary, front, inspect, verify};
pub use load::{adopt, load, service_version};
pub use serve::BLOCK_LEN;
pub use take::{Start, Taken};

/// What every snapshot begins with, of whatever version.
const KIND: [u8; 6] = *b"HCSNAP";

const MAGIC: [u8; 8] = *b"HCSNAP01";

/// The same with the index of an entry behind it (P4).
const AFTER_PANIC: [u8; 8] = *b"HCSNAP02";

/// The stream number of an operator's snapshot. No node's request uses it.
pub const OPERATORS: u64 = 0;

/// What precedes the record of restores, and each chunk of its upload.
const RESTORES: u8 = 2;
const UPLOADED: u8 = 3;

/// Longest block of a service's bytes.
const BLOCK: usize = 64 << 10;

/// A snapshot's cluster and log position.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SnapshotHead {
    /// The cluster ID.
    pub cluster_id: u64,
    /// The log position, with the configuration at that index.
    pub point: SnapshotPoint<GroupConfig>,
    /// The last stamp at or before its index, in microseconds (HC7e).
    pub stamp_us: u64,
    /// The entry on which the service panicked. The state may contain partial effects of that request.
    pub panicked: Option<LogIndex>,
}

/// Why bytes are not a valid snapshot of this service.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum SnapshotError {
    /// The snapshot is malformed at this offset.
    #[error("snapshot unreadable at byte {0}")]
    Unreadable(u64),
    /// Larger tables than this node's limits allow.
    #[error("the snapshot's limits exceed this node's (do all nodes have the same cluster.ron?)")]
    Limits,
    /// The tables are inconsistent.
    #[error("tables in the snapshot: {0}")]
    Table(#[from] ImageError),
    /// The service rejects its part.
    #[error("the service's part of the snapshot: {0}")]
    Service(#[from] r2p2::service::RestoreError),
    /// The service panicked while restoring its part.
    #[error("the service panicked while restoring the snapshot")]
    Panicked,
    /// No thread could be started to build it.
    #[error("cannot start a thread to restore the snapshot")]
    NoThread,
    /// It was taken after a service panic, so no node may install it.
    #[error("the snapshot was taken after the service panicked")]
    AfterPanic,
    /// The hash at the end does not match.
    #[error("the snapshot is corrupt: its hash is wrong")]
    Hash,
}

impl SnapshotHead {
    /// The front of a snapshot, up to its tables.
    fn write(&self, out: &mut Vec<u8>) {
        match self.panicked {
            None => out.extend(MAGIC),
            Some(index) => {
                out.extend(AFTER_PANIC);
                out.extend(index.to_wire().to_be_bytes());
            }
        }
        let from = out.len();
        let SnapshotPoint { known_in, index, term, configuration } = &self.point;
        let numbers =
            [self.cluster_id, known_in.to_wire(), index.to_wire(), term.to_wire(), self.stamp_us];
        out.extend([0; 4]);
        out.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
        let encoded = wire::configuration::encode(configuration, out);
        assert!(encoded.is_ok(), "a configuration in force was checked: {encoded:?}");
        let len = u32::try_from(out.len() - from - 4).unwrap_or(u32::MAX);
        out[from..from + 4].copy_from_slice(&len.to_be_bytes());
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (numbers, rest) = bytes.split_first_chunk::<40>()?;
        let mut numbers = numbers.as_chunks().0.iter().map(|bytes| u64::from_be_bytes(*bytes));
        let mut next = || numbers.next();
        let (cluster_id, known_in, index, term, stamp_us) =
            (next()?, next()?, next()?, next()?, next()?);
        let configuration: Configuration<GroupConfig> = wire::configuration::decode(rest).ok()?;
        let bounded = index.max(stamp_us) < wire::NUMBER_MAX;
        let point = SnapshotPoint {
            known_in: Term::from_wire(known_in),
            index: LogIndex::from_wire(index),
            term: Term::from_wire(term),
            configuration,
        };
        bounded.then_some(Self { cluster_id, point, stamp_us, panicked: None })
    }
}
