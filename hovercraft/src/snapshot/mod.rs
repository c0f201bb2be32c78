//! Snapshots: all that applying the log up to an index leads to, as one stream of bytes (design, section 4).
//!
//! ```text
//!   applied up to an index ── [take] ── bytes ── [serve] ══ chunks ══ [fetch] ── bytes ── [build] ── installed
//! ```
//!
//! A snapshot is taken when somebody needs one: in memory mode what is applied *is* the state, and log and bodies behind it are cut by
//! count and bytes without one. The network half says where (a command in the ring, with its tables as they are there), the
//! application half adds the service's reader and its kept replies, by reference; another thread reads. Whoever gets it builds
//! the state beside the one that it has, on a thread of its own, and both halves take it over at one place of the ring.
//!
//! The stream, big endian:
//!
//! ```text
//! "HCSNAP01" · head: length 4, then cluster id 8 · known in term 8 · index 8 · term 8 · last stamp 8 · configuration
//! table: length 8, then as in `table::image`
//! kept replies: for each 1 · slot 4 · index 8 · reported 8 · result 1 · detail 8 · length 4 · bytes; then 0
//! service: blocks, each length 4 and bytes; then length 0
//! hash 8: SipHash-1-3 with key zero of everything before it
//! ```
//!
//! The detail is the session of an opening, 1 for a reply that failed or was too long, and otherwise the fingerprint of the request's body or 0.
//!
//! What a panic of the service has left begins with `"HCSNAP02" · index 8` instead, of the entry over which it panicked; its tables are empty.
//!
//! Invariants:
//! - P1. Table, kept replies and service stand at the same index: the command that takes them is one in the ring.
//! - P2. A slot of the table that is in use has its reply in the stream, and nothing else is.
//! - P3. What was built of a stream gives, with the entries that follow, the same state, replies included.
//! - P4. What a panic has left goes to an operator who asked for it, and to no node.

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
mod reader;
pub(crate) mod serve;
pub mod take;
#[cfg(test)]
pub(crate) mod tests;

pub use beginning::Beginning;
pub use build::{ApplicationPart, Built, NetworkPart, Unwanted, build, build_unverified};
pub use fetch::Part;
pub use inspect::{Front, Summary, front, inspect, verify};
pub use serve::BLOCK_LEN;
pub use take::{Start, Taken};

/// What every snapshot begins with, of whatever version.
const KIND: [u8; 6] = *b"HCSNAP";

const MAGIC: [u8; 8] = *b"HCSNAP01";

/// The same with the index of an entry behind it (P4).
const AFTER_PANIC: [u8; 8] = *b"HCSNAP02";

/// The stream that no node asks for: an operator's.
pub const OPERATORS: u64 = 0;

/// Longest block of a service's bytes.
const BLOCK: usize = 64 << 10;

/// Where a snapshot stands, and whose it is.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SnapshotHead {
    /// Of the cluster.
    pub cluster_id: u64,
    /// Of the log, with the configuration there.
    pub point: SnapshotPoint<GroupConfig>,
    /// The last stamp at or before its index, in microseconds (HC7e).
    pub stamp_us: u64,
    /// The service panicked over this entry, and its state is what that left: half of what the request does may be in it.
    pub panicked: Option<LogIndex>,
}

/// Bytes that are no snapshot, or not one of this service.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum SnapshotError {
    /// Not even the front of one.
    #[error("snapshot unreadable at byte {0}")]
    Unreadable(u64),
    /// Larger tables than this node's limits allow.
    #[error("the snapshot's limits are above this node's: is its cluster.ron the others'?")]
    Limits,
    /// The tables do not hold together.
    #[error("tables in the snapshot: {0}")]
    Table(#[from] ImageError),
    /// The service does not take its part.
    #[error("the service's part of the snapshot: {0}")]
    Service(#[from] r2p2::service::RestoreError),
    /// The service panicked over its part.
    #[error("the service panicked over its part of the snapshot")]
    Panicked,
    /// Nobody could build it.
    #[error("the system gives no thread to build a snapshot on")]
    NoThread,
    /// Its service had panicked, and no node goes on from that.
    #[error("the snapshot is of what a panic has left")]
    AfterPanic,
    /// The hash at the end is another one.
    #[error("the snapshot's hash is wrong")]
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
