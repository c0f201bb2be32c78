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
//!
//! That is the format of [`Kv`](crate::Kv) and of version 0 of [`Store`](crate::Store). In version 1 the format number
//! is 2, each value is followed by its [`Metadata`], and the leases and locks follow the last key.

use r2p2::service::{NextPiece, RestoreError, SnapshotReader};

use crate::bytes::Bytes;
use crate::fields::{key_len, value_len};
use crate::store::Capacity;
use crate::tree::{Drain, Map, SLOTS};

mod pairs;

use pairs::Pairs;

const MAGIC: [u8; 4] = *b"HCKV";

/// A key's create revision, mod revision and lease.
pub(crate) type Metadata = [u64; 3];

/// The format number.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u16)]
pub(crate) enum Format {
    Plain = 1,
    WithMetadata = 2,
}

/// What a store keeps for a key.
pub(crate) trait Stored: Clone {
    fn from_parts(value: Bytes, metadata: Option<Metadata>) -> Self;

    fn parts(&self) -> (&[u8], Metadata);
}

impl Stored for Bytes {
    fn from_parts(value: Bytes, _: Option<Metadata>) -> Self {
        value
    }

    fn parts(&self) -> (&[u8], Metadata) {
        (self, Metadata::default())
    }
}

/// A snapshot being read. It releases what it has read, so that writes to the store no longer copy those parts.
pub(crate) struct KvPieces<V> {
    /// The header, until it is read.
    head: Option<(Capacity, u64)>,
    format: Format,
    rest: Drain<SLOTS, V>,
}

impl<V: Stored> KvPieces<V> {
    pub(crate) fn new(map: Map<V>, capacity: Capacity, format: Format) -> Self {
        let count = u64::try_from(map.len()).unwrap_or(u64::MAX);
        Self { head: Some((capacity, count)), format, rest: map.drain() }
    }
}

impl<V: Stored + Send + Sync + 'static> NextPiece for KvPieces<V> {
    fn next_piece(&mut self, piece: &mut Vec<u8>) -> bool {
        if let Some((capacity, count)) = self.head.take() {
            piece.extend_from_slice(&MAGIC);
            piece.extend_from_slice(&(self.format as u16).to_be_bytes());
            for number in [capacity.keys, capacity.bytes, count] {
                piece.extend_from_slice(&number.to_be_bytes());
            }
            return true;
        }
        let Some((key, stored)) = self.rest.next() else { return false };
        let (value, metadata) = stored.parts();
        piece.extend_from_slice(&key_len(key));
        piece.extend_from_slice(key);
        piece.extend_from_slice(&value_len(value));
        piece.extend_from_slice(value);
        if self.format == Format::WithMetadata {
            piece.extend_from_slice(metadata.map(u64::to_be_bytes).as_flattened());
        }
        true
    }
}

/// Reads the header and the keys. Returns them with their size in bytes and the capacity, which may not exceed `most`.
pub(crate) fn read_keys<V: Stored>(
    reader: &mut SnapshotReader<'_>,
    most: Capacity,
    format: Format,
) -> Result<(Map<V>, u64, Capacity), RestoreError> {
    let known = reader.array()? == MAGIC && reader.array()? == (format as u16).to_be_bytes();
    reader.check(known)?;
    let capacity = Capacity { keys: read_u64(reader)?, bytes: read_u64(reader)? };
    let count = read_u64(reader)?;
    let fits = capacity.keys <= most.keys && capacity.bytes <= most.bytes;
    reader.check(fits && count <= capacity.keys)?;
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let (map, room) = std::thread::scope(|scope| {
        let mut pairs = Pairs::new(reader, count, capacity.bytes, format);
        let next = || {
            let (key, value) = pairs.next(scope)?;
            Ok((key, V::from_parts(value, pairs.metadata.pop_front())))
        };
        Map::from_ascending(count, next).map(|map| (map, pairs.room))
    })?;
    Ok((map, capacity.bytes - room, capacity))
}

pub(crate) fn read_u64(reader: &mut SnapshotReader<'_>) -> Result<u64, RestoreError> {
    reader.array().map(u64::from_be_bytes)
}
