//! Finds a body's slot: by its request's id where that place was free, else by its hash.
//!
//! A session's numbers follow each other, so its requests fill a ring without a collision, and nothing waits for the
//! hash to be computed. Ids may be chosen freely, so a place has one body and no chain (HC13).

use r2p2::index::Index;

use super::{BodyKey, NONE};

/// Several times what a node holds while all members keep up.
const RING_MAX: usize = 8_192;

#[derive(Clone, Debug)]
pub(super) struct Places {
    /// A power of two of them.
    by_id: Box<[u32]>,
    by_hash: Index,
    hashed: u32,
}

impl Places {
    pub(super) fn new(slots: usize) -> Self {
        let by_id = vec![NONE; slots.next_power_of_two().min(RING_MAX)].into();
        Self { by_id, by_hash: Index::new(slots), hashed: 0 }
    }

    #[inline(always)]
    pub(super) fn find(&self, key: &BodyKey, is_it: impl Fn(u32) -> bool) -> Option<u32> {
        match self.by_id[self.place(key)] {
            at if at != NONE && is_it(at) => Some(at),
            _ if self.hashed == 0 => None,
            _ => self.by_hash.find(key.bucket(), is_it),
        }
    }

    #[inline(always)]
    pub(super) fn insert(&mut self, key: &BodyKey, at: u32) {
        let place = &mut self.by_id[self.place(key)];
        if *place == NONE {
            *place = at;
        } else {
            self.hashed += 1;
            self.by_hash.insert(key.bucket(), at);
        }
    }

    #[inline(always)]
    pub(super) fn remove(&mut self, key: &BodyKey, at: u32) {
        let place = &mut self.by_id[self.place(key)];
        if *place == at {
            *place = NONE;
        } else {
            self.hashed -= 1;
            self.by_hash.remove(at);
        }
    }

    #[inline(always)]
    fn place(&self, key: &BodyKey) -> usize {
        let first = key.id.session.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 51;
        first.wrapping_add(key.id.number) as usize & self.by_id.len().wrapping_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use r2p2::request_id::RequestId;

    use super::*;

    #[test]
    fn bodies_of_one_id_are_found_whichever_of_them_goes() {
        let keys = [1, 2, 3].map(|hash| BodyKey { id: RequestId::default(), hash });
        for gone in 0..3 {
            let mut places = Places::new(4);
            let found =
                |places: &Places| keys.map(|key| places.find(&key, |at| keys[at as usize] == key));
            (0..3).for_each(|at| places.insert(&keys[at as usize], at));
            places.remove(&keys[gone as usize], gone);
            assert_eq!(found(&places), [0, 1, 2].map(|at| (at != gone).then_some(at)));
            places.insert(&keys[gone as usize], gone);
            assert_eq!(found(&places), [0, 1, 2].map(Some));
        }
    }
}
