//! The snapshot format of the store.
//!
//! ```text
//!  0      4         6            14            22        30
//! +------+---------+------------+-------------+---------+----------------------------------+
//! | HCKV | version | keys, at   | bytes, at   | count   | count times: key length u16, key, |
//! |      | u16 = 1 | most, u64  | most, u64   | u64     | value length u32, value           |
//! +------+---------+------------+-------------+---------+----------------------------------+
//! ```
//!
//! Keys are in strictly ascending order, so equal stores have equal snapshots. The capacity affects replies, so a
//! restored store adopts the snapshot's capacity. That may not exceed the store's own capacity, which bounds the memory
//! that a forged snapshot can claim. Restoring validates order, lengths and capacity, and rejects trailing bytes.

use r2p2::service::{NextPiece, RestoreError, Snapshot, SnapshotReader};

use crate::fields::{key_len, value_len};
use crate::store::{Capacity, Kv};
use crate::tree::{Drain, Tree};

mod pairs;

use pairs::Pairs;

const MAGIC: [u8; 4] = *b"HCKV";
const VERSION: u16 = 1;

/// A snapshot being read. It releases what it has read, so that writes to the store no longer copy those parts.
pub(crate) struct KvPieces {
    /// The header, until it is read.
    head: Option<(Capacity, u64)>,
    rest: Drain,
}

impl KvPieces {
    pub(crate) fn new(map: Tree, capacity: Capacity) -> Self {
        let count = u64::try_from(map.len()).unwrap_or(u64::MAX);
        Self { head: Some((capacity, count)), rest: map.drain() }
    }
}

impl NextPiece for KvPieces {
    fn next_piece(&mut self, piece: &mut Vec<u8>) -> bool {
        if let Some((capacity, count)) = self.head.take() {
            piece.extend_from_slice(&MAGIC);
            piece.extend_from_slice(&VERSION.to_be_bytes());
            for number in [capacity.keys, capacity.bytes, count] {
                piece.extend_from_slice(&number.to_be_bytes());
            }
            return true;
        }
        let Some((key, value)) = self.rest.next() else { return false };
        piece.extend_from_slice(&key_len(key));
        piece.extend_from_slice(key);
        piece.extend_from_slice(&value_len(value));
        piece.extend_from_slice(value);
        true
    }
}

/// Restores a store from a snapshot. `most` is the largest capacity allowed.
pub(crate) fn restore(snapshot: &mut dyn Snapshot, most: Capacity) -> Result<Kv, RestoreError> {
    let mut reader = SnapshotReader::new(snapshot);
    let known = reader.array()? == MAGIC && reader.array()? == VERSION.to_be_bytes();
    reader.check(known)?;
    let capacity = Capacity {
        keys: u64::from_be_bytes(reader.array()?),
        bytes: u64::from_be_bytes(reader.array()?),
    };
    let count = u64::from_be_bytes(reader.array()?);
    let fits = capacity.keys <= most.keys && capacity.bytes <= most.bytes;
    reader.check(fits && count <= capacity.keys)?;
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let (map, room) = std::thread::scope(|scope| {
        let mut pairs = Pairs::new(&mut reader, count, capacity.bytes);
        Tree::from_ascending(count, || pairs.next(scope)).map(|map| (map, pairs.room))
    })?;
    reader.end()?;
    Ok(Kv::from_parts(map, capacity.bytes - room, capacity))
}
