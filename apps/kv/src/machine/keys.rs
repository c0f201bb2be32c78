//! Reads and changes single keys. Each change updates the revisions and the lease index, and emits a watch event.

use hovercraft_machine::Env;
use r2p2::service::Reply;

use super::leases::by_lease;
use super::{Record, View, Writer};
use crate::bytes::Bytes;
use crate::event::{self, WATCH_STREAM};
use crate::operations::{ReadKeys, WriteKeys, answer};
use crate::response::{Failure, Response};
use crate::store::to_u64;
use crate::tree::{Entry, Vacant};

/// A change to a key's value.
#[derive(Clone, Copy)]
pub(super) enum Change<'a> {
    Set(&'a [u8]),
    Append(&'a [u8]),
}

impl<'a> View<'a> {
    /// S3.
    pub(super) fn is_visible(self, record: &Record) -> bool {
        record.lease == 0 || self.is_alive(record.lease)
    }

    pub(super) fn record(self, key: &[u8]) -> Option<&'a Record> {
        self.store.keys.get(key).filter(|record| self.is_visible(record))
    }
}

impl Writer<'_> {
    /// Changes or creates a key. With `lease` of `None` it keeps its lease. The only failure is `Full`.
    #[inline(always)]
    pub(super) fn change(
        &mut self,
        key: &[u8],
        change: Change<'_>,
        lease: Option<u64>,
    ) -> Result<(), Failure> {
        let store = &mut *self.store;
        let record = match store.keys.entry(key) {
            Entry::Held(record) => record,
            Entry::Vacant(place) => {
                let (Change::Set(value) | Change::Append(value)) = change;
                return self.create(&place, key, value, lease.unwrap_or(0));
            }
        };
        let (old_len, old_lease) = (record.value.len(), record.lease);
        let len = match change {
            Change::Set(value) => value.len(),
            Change::Append(suffix) => old_len + suffix.len(),
        };
        store.bytes = store.capacity.replace(store.bytes, old_len, len)?;
        match change {
            Change::Set(value) => record.value.set(value),
            Change::Append(suffix) => record.value.append(suffix),
        }
        let lease = lease.unwrap_or(old_lease);
        (record.modified, record.lease, store.revision) = (self.revision, lease, self.revision);
        if self.emits {
            emit_put(self.env, key, record);
        }
        if lease != old_lease {
            self.move_key(key, old_lease, lease);
        }
        Ok(())
    }

    #[inline(never)]
    fn create(
        &mut self,
        place: &Vacant,
        key: &[u8],
        value: &[u8],
        lease: u64,
    ) -> Result<(), Failure> {
        let (store, revision) = (&mut *self.store, self.revision);
        store.bytes = store.capacity.insert(store.keys.len(), store.bytes, key, value.len())?;
        let record =
            Record { value: Bytes::new(value), created: revision, modified: revision, lease };
        if self.emits {
            emit_put(self.env, key, &record);
        }
        store.keys.insert_at(place, key, record);
        store.revision = revision;
        self.move_key(key, 0, lease);
        Ok(())
    }

    /// S1.
    #[inline(never)]
    fn move_key(&mut self, key: &[u8], from_lease: u64, to_lease: u64) {
        if from_lease != 0 {
            self.store.attached.remove(&by_lease(from_lease, key));
        }
        if to_lease != 0 {
            self.store.attached.insert(&by_lease(to_lease, key), ());
        }
    }
}

#[inline(always)]
fn emit_put(env: &mut Env, key: &[u8], record: &Record) {
    let mut head = [event::PUT; 17];
    head[1..9].copy_from_slice(&record.created.to_be_bytes());
    head[9..].copy_from_slice(&record.lease.to_be_bytes());
    // The stream is open, drops its oldest events, and is larger than any event.
    let _ = env.emit_parts(WATCH_STREAM, key, &[&head, &record.value]);
}

impl ReadKeys for View<'_> {
    fn value(&self, key: &[u8]) -> Option<&[u8]> {
        self.record(key).map(|record| &*record.value)
    }

    fn pairs_from(&self, from: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
        let visible = self.store.keys.iter_from(from).filter(|(_, record)| self.is_visible(record));
        visible.map(|(key, record)| (key, &*record.value))
    }
}

impl ReadKeys for Writer<'_> {
    fn value(&self, key: &[u8]) -> Option<&[u8]> {
        self.store.get(key)
    }

    fn pairs_from(&self, from: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.store.keys.iter_from(from).map(|(key, record)| (key, &*record.value))
    }
}

impl WriteKeys for Writer<'_> {
    // Its caller has so many branches that the compiler would treat this code as cold.
    #[inline(never)]
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Failure> {
        self.change(key, Change::Set(value), Some(0))
    }

    fn update(&mut self, key: &[u8], value: &[u8]) -> Result<(), Failure> {
        self.change(key, Change::Set(value), None)
    }

    fn delete(&mut self, key: &[u8]) -> bool {
        let Some(record) = self.store.keys.remove(key) else { return false };
        self.store.bytes -= to_u64(key.len() + record.value.len());
        self.store.revision = self.revision;
        self.move_key(key, record.lease, 0);
        if self.emits {
            let _ = self.env.emit(WATCH_STREAM, key, &[event::DELETE]);
        }
        true
    }

    fn extend(&mut self, key: &[u8], suffix: &[u8], reply: &mut Reply<'_>) -> Result<(), Failure> {
        self.change(key, Change::Append(suffix), None)?;
        answer(&Response::Value(self.value(key).unwrap_or_default()), reply)
    }
}
