//! The expiring fields of all hashes, by name and by time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use crate::codec::{Coded, put_bytes};
use crate::machine::expiry::Expiry;
use crate::memory::{expiring_field_size, expiring_hash_size};
use crate::{Bytes, Key};

pub(super) type Name = Rc<[u8]>;

#[derive(Clone, Copy, Debug)]
pub(super) struct Field {
    /// The first millisecond in which it is gone (F2).
    pub(super) end_ms: u64,
    /// The length of its name and value. The server does not reveal that of an expired field.
    pub(super) bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Index {
    /// By key and name.
    by_name: BTreeMap<(Name, Name), Field>,
    /// By key, end and name.
    by_time: BTreeSet<(Name, u64, Name)>,
    /// For each key, the last millisecond in which all its fields are valid.
    pub(super) keys: Expiry,
    /// The bytes that all this counts toward `maxmemory`.
    pub(super) size: u64,
}

/// All fields of the keys in a range.
fn of_keys(keys: Range<&[u8]>) -> Range<(Name, Name)> {
    (keys.start.into(), Name::default())..(keys.end.into(), Name::default())
}

impl Index {
    pub(super) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// A key's fields, the first to expire first.
    fn in_order(&self, key: &Name) -> impl Iterator<Item = &(Name, u64, Name)> {
        let from = (Rc::clone(key), 0, Name::default());
        self.by_time.range(from..).take_while(move |(of, ..)| of == key)
    }

    /// Adds, changes or removes a field. Returns what it was before.
    pub(super) fn set(&mut self, key: &[u8], name: &[u8], field: Option<Field>) -> Option<Field> {
        let key = Name::from(key);
        // All fields of a key share its name.
        let shared = self.in_order(&key).next().map(|(key, ..)| Rc::clone(key));
        self.size -= shared.as_ref().map_or(0, |key| expiring_hash_size(key));
        let (key, name) = (shared.unwrap_or(key), Name::from(name));
        let place = (Rc::clone(&key), Rc::clone(&name));
        let old = self.by_name.remove(&place);
        if let Some(old) = old {
            self.by_time.remove(&(Rc::clone(&key), old.end_ms, Rc::clone(&name)));
            self.size -= expiring_field_size(&name);
        }
        if let Some(field) = field {
            self.size += expiring_field_size(&name);
            self.by_time.insert((Rc::clone(&key), field.end_ms, name));
            self.by_name.insert(place, field);
        }
        let first_ms = self.in_order(&key).next().map(|(_, end_ms, _)| end_ms - 1);
        self.size += first_ms.map_or(0, |_| expiring_hash_size(&key));
        self.keys.set(&key, first_ms);
        old
    }

    /// Removes a key's fields. Returns whether it had any.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        self.keys.has(key) && !self.remove_keys(key..&[key, &[0]].concat()).is_empty()
    }

    /// Removes the fields of a range of keys, and returns the keys.
    pub(super) fn remove_keys(&mut self, keys: Range<&[u8]>) -> Vec<Key> {
        let mut removed: Vec<Key> = Vec::new();
        for ((key, name), field) in self.by_name.extract_if(of_keys(keys), |_, _| true) {
            if removed.last().is_none_or(|last| **last != *key) {
                self.keys.set(&key, None);
                self.size -= expiring_hash_size(&key);
                removed.push(key.to_vec());
            }
            self.size -= expiring_field_size(&name);
            self.by_time.remove(&(key, field.end_ms, name));
        }
        removed
    }

    /// Removes up to `limit` fields of a key that are gone at `now_ms`. Returns their names and their bytes.
    pub(super) fn take_due(&mut self, key: &[u8], now_ms: u64, limit: usize) -> (Vec<Name>, u64) {
        let shared = Name::from(key);
        let due = self.in_order(&shared).take_while(|(_, end_ms, _)| *end_ms <= now_ms);
        let names: Vec<Name> = due.take(limit).map(|(.., name)| Rc::clone(name)).collect();
        let fields = names.iter().filter_map(|name| self.set(key, name, None));
        let bytes = fields.map(|field| field.bytes).sum();
        (names, bytes)
    }

    pub(super) fn put(&self, out: &mut Bytes) {
        for ((key, name), field) in &self.by_name {
            put_bytes(out, key);
            put_bytes(out, name);
            (field.end_ms, field.bytes).put(out);
        }
    }
}
