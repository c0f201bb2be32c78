//! Key expiry. The server would find expired keys by random sampling. Here each write first deletes all expired keys in
//! order (M1).

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::key;

/// Each key with its last valid millisecond, indexed in both directions.
#[derive(Debug, Default)]
pub(super) struct Expiry {
    by_key: BTreeMap<Rc<[u8]>, u64>,
    by_time: BTreeSet<(u64, Rc<[u8]>)>,
}

impl Expiry {
    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.by_key.contains_key(key)
    }

    pub(super) fn set(&mut self, key: &[u8], when: Option<u64>) {
        if self.by_key.get(key) == when.as_ref() {
            return;
        }
        if let Some((key, before)) = self.by_key.remove_entry(key) {
            self.by_time.remove(&(before, key));
        }
        if let Some(when) = when {
            let key = Rc::<[u8]>::from(key);
            self.by_time.insert((when, Rc::clone(&key)));
            self.by_key.insert(key, when);
        }
    }

    pub(super) fn is_due(&self, now_us: u64) -> bool {
        self.by_time.first().is_some_and(|(when, _)| *when < now_us / 1_000)
    }

    pub(super) fn take_due(&mut self, now_us: u64) -> Option<Rc<[u8]>> {
        let (_, key) = self.is_due(now_us).then(|| self.by_time.pop_first())??;
        self.by_key.remove(&key);
        Some(key)
    }

    /// Removes the keys of a database.
    pub(super) fn flush(&mut self, db: u8) -> Vec<(Rc<[u8]>, u64)> {
        let range = Rc::<[u8]>::from([db])..Rc::from([db + 1]);
        let keys: Vec<_> = self.by_key.extract_if(range, |_, _| true).collect();
        for (key, when) in &keys {
            self.by_time.remove(&(*when, Rc::clone(key)));
        }
        keys
    }

    pub(super) fn swap(&mut self, one: u8, other: u8) {
        for (keys, db) in [(self.flush(one), other), (self.flush(other), one)] {
            keys.into_iter().for_each(|(moved, when)| self.set(&key(db, &moved[1..]), Some(when)));
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(u64, Rc<[u8]>)> {
        self.by_time.iter()
    }
}
