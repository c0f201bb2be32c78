//! Gives the waiting bodies new hashes after a change of the hash key (design HC6b).

use r2p2::buffer::Pool;
use r2p2::request_id::RequestId;

use super::{BodyKey, Store};

impl Store {
    /// Hashes every waiting body again. A body that an entry names keeps its hash, so its retry is dropped instead.
    pub(crate) fn rehash(&mut self, pool: &mut Pool, hash: impl Fn(&RequestId, &[u8]) -> u64) {
        if self.has_retries() {
            for slot in &mut self.slots[..=self.listed as usize] {
                self.spare.take(&mut slot.again);
            }
        }
        let mut next = self.next_waiting(None);
        while let Some(at) = next {
            next = self.next_waiting(Some(at));
            let slot = &self.slots[at.place()];
            let key = BodyKey { hash: hash(&slot.key.id, &slot.body), ..slot.key };
            if key == slot.key {
                continue;
            }
            if slot.last_entry > self.released || self.find(&key).is_some() {
                self.duplicates += 1;
                self.drop_waiting(at, pool);
                continue;
            }
            self.places.remove(slot.home, at);
            self.places.insert(slot.home, &key, at);
            self.slots[at.place()].key = key;
        }
    }
}
