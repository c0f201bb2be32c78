//! The snapshots of [`Store`]. In version 1, these fields follow the keys ([`crate::snapshot`]):
//!
//! ```text
//! revision u64, number of leases u64, number of waiters u64
//! leases, ascending:    length u16 = 8, ID u64, TTL in ms u64
//! waiters, ascending:   length u16, lease ID u64 and the lock's name, token u64
//! ```
//!
//! Restoring rebuilds the other indexes. It rejects a key or waiter whose lease is missing.

use r2p2::service::{NextPiece, Pieces, RestoreError, Snapshot, SnapshotReader};

use super::leases::{by_lease, by_name};
use super::{FIRST_REVISION, Record, Store};
use crate::bytes::Bytes;
use crate::snapshot::{Format, KvPieces, Metadata, Stored, read_keys, read_u64};
use crate::store::{Capacity, to_u64};
use crate::tree::{Drain, Map, SLOTS};
use crate::{KEY_MAX, LEASES_MAX, TTL_MAX_MS, WAITERS_MAX};

impl Stored for Record {
    fn from_parts(value: Bytes, metadata: Option<Metadata>) -> Self {
        let [created, modified, lease] = metadata.unwrap_or([FIRST_REVISION, FIRST_REVISION, 0]);
        Self { value, created, modified, lease }
    }

    fn parts(&self) -> (&[u8], Metadata) {
        (&self.value, [self.created, self.modified, self.lease])
    }
}

struct StorePieces {
    keys: KvPieces<Record>,
    /// The revision and the counts, until they are read.
    numbers: Option<[u64; 3]>,
    tables: [Drain<SLOTS, u64>; 2],
}

impl NextPiece for StorePieces {
    fn next_piece(&mut self, piece: &mut Vec<u8>) -> bool {
        if self.keys.next_piece(piece) {
            return true;
        }
        if let Some(numbers) = self.numbers.take() {
            piece.extend_from_slice(numbers.map(u64::to_be_bytes).as_flattened());
            return true;
        }
        let Some((key, number)) = self.tables.iter_mut().find_map(Drain::next) else {
            return false;
        };
        piece.extend_from_slice(&u16::try_from(key.len()).unwrap_or(u16::MAX).to_be_bytes());
        piece.extend_from_slice(key);
        piece.extend_from_slice(&number.to_be_bytes());
        true
    }
}

fn format(version: u16) -> Format {
    if version == 0 { Format::Plain } else { Format::WithMetadata }
}

pub(super) fn take(store: &Store, version: u16) -> Box<dyn Snapshot> {
    let keys = KvPieces::new(store.keys.clone(), store.capacity, format(version));
    if version == 0 {
        return Box::new(Pieces::new(keys));
    }
    let numbers = Some([store.revision, to_u64(store.leases.len()), to_u64(store.waiters.len())]);
    let tables = [store.leases.clone().drain(), store.waiters.clone().drain()];
    Box::new(Pieces::new(StorePieces { keys, numbers, tables }))
}

/// `most` is the largest capacity allowed.
pub(super) fn restore(
    snapshot: &mut dyn Snapshot,
    most: Capacity,
    version: u16,
) -> Result<Store, RestoreError> {
    let mut reader = SnapshotReader::new(snapshot);
    let (keys, bytes, capacity) = read_keys(&mut reader, most, format(version))?;
    let mut store = Store { keys, bytes, ..Store::new(capacity) };
    if version > 0 {
        store.revision = read_u64(&mut reader)?;
        let (leases, waiters) = (read_u64(&mut reader)?, read_u64(&mut reader)?);
        reader.check(leases <= to_u64(LEASES_MAX) && waiters <= to_u64(WAITERS_MAX))?;
        store.leases = read_table(&mut reader, leases, 0)?;
        store.waiters = read_table(&mut reader, waiters, KEY_MAX)?;
        reader.check(store.rebuild_indexes())?;
    }
    reader.end()?;
    Ok(store)
}

/// Reads entries whose keys are a lease ID and a name of at most `name_max` bytes.
fn read_table(
    reader: &mut SnapshotReader<'_>,
    count: u64,
    name_max: usize,
) -> Result<Map<u64>, RestoreError> {
    let (mut key, mut last) = (Vec::new(), Vec::new());
    Map::from_ascending(usize::try_from(count).unwrap_or(usize::MAX), || {
        let len = usize::from(u16::from_be_bytes(reader.array()?));
        reader.check((8..=8 + name_max).contains(&len))?;
        key.resize(len, 0);
        reader.fill(&mut key)?;
        reader.check(key > last)?;
        last.clone_from(&key);
        Ok((Bytes::new(&key), read_u64(reader)?))
    })
}

impl Store {
    /// Fills `attached` and `queues`. Returns whether the state is valid.
    fn rebuild_indexes(&mut self) -> bool {
        let Self { keys, revision, leases, attached, queues, waiters, .. } = self;
        let is_lease =
            |(id, ttl_ms): (&[u8], &u64)| id != [0; 8] && (1..=TTL_MAX_MS).contains(ttl_ms);
        let index_key = |(key, record): (&[u8], &Record)| {
            if record.lease != 0 {
                attached.insert(&by_lease(record.lease, key), ());
            }
            [FIRST_REVISION, record.created, record.modified, *revision].is_sorted()
                && (record.lease == 0 || leases.get(&record.lease.to_be_bytes()).is_some())
        };
        let index_waiter = |(key, &token): (&[u8], &u64)| {
            key.split_first_chunk().is_some_and(|(id, name)| {
                let lease = u64::from_be_bytes(*id);
                leases.get(id).is_some() && queues.insert(&by_name(name, token), lease).is_none()
            })
        };
        *revision >= FIRST_REVISION
            && leases.iter_from(b"").all(is_lease)
            && keys.iter_from(b"").all(index_key)
            && waiters.iter_from(b"").all(index_waiter)
    }
}
