//! Finds a body's slot: by its request's ID where that place was free, and otherwise by its hash.
//!
//! A session's numbers follow each other, so its requests fill a ring without a collision, and nothing waits for the
//! hash to be computed. IDs may be chosen freely, so a place has one body and no chain (HC13).

use r2p2::index::Index;
use r2p2::request_id::RequestId;

use super::{BodyKey, BodyRef};

/// Several times what a node holds while all members keep up.
const RING_MAX: u16 = 8_192;

#[derive(Clone, Debug)]
pub(super) struct Places {
    /// A power of two of them.
    by_id: Box<[Place]>,
    /// One less than their number.
    mask: u16,
    by_hash: Index,
}

/// The index of a [`Place`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Home(u16);

#[derive(Clone, Copy, Debug, Default)]
struct Place {
    body: Option<BodyRef>,
    /// The number of bodies that found this place taken, and are in `by_hash`.
    displaced: u32,
}

impl Places {
    pub(super) fn new(slots: usize) -> Self {
        let len = u16::try_from(slots).unwrap_or(RING_MAX).min(RING_MAX).next_power_of_two();
        let by_id = vec![Place::default(); len.into()].into();
        Self { by_id, mask: len - 1, by_hash: Index::new(slots + 1) }
    }

    /// The place of an ID.
    #[inline(always)]
    pub(super) fn home(&self, id: &RequestId) -> Home {
        let first = id.session.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 51;
        let place = first.wrapping_add(id.number) as u16 & self.mask;
        Home(place)
    }

    /// Adds a body if no stored one has this home. That needs no hash. Returns whether it did.
    #[inline(always)]
    pub(super) fn insert_if_unused(&mut self, home: Home, at: BodyRef) -> bool {
        let place = &mut self.by_id[usize::from(home.0)];
        let is_unused = place.body.is_none() && place.displaced == 0;
        if is_unused {
            place.body = Some(at);
        }
        is_unused
    }

    #[inline(always)]
    pub(super) fn find(&self, key: &BodyKey, is_it: impl Fn(BodyRef) -> bool) -> Option<BodyRef> {
        let place = self.by_id[usize::from(self.home(&key.id).0)];
        match place.body {
            Some(at) if is_it(at) => Some(at),
            _ if place.displaced == 0 => None,
            _ => {
                let is_it = |at| BodyRef::new(at).is_some_and(&is_it);
                self.by_hash.find(key.bucket(), is_it).and_then(BodyRef::new)
            }
        }
    }

    /// Adds a body. `home` is that of its key.
    pub(super) fn insert(&mut self, home: Home, key: &BodyKey, at: BodyRef) {
        let place = &mut self.by_id[usize::from(home.0)];
        if place.body.is_none() {
            place.body = Some(at);
        } else {
            place.displaced += 1;
            self.by_hash.insert(key.bucket(), at.0.get());
        }
    }

    #[inline(always)]
    pub(super) fn remove(&mut self, home: Home, at: BodyRef) {
        let place = &mut self.by_id[usize::from(home.0)];
        if place.body == Some(at) {
            place.body = None;
        } else {
            place.displaced -= 1;
            remove_by_hash(&mut self.by_hash, at);
        }
    }
}

#[cold]
fn remove_by_hash(index: &mut Index, at: BodyRef) {
    index.remove(at.0.get());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_of_one_id_are_found_whichever_of_them_goes() {
        let all = [1, 2, 3].map(|at| BodyRef::new(at).unwrap());
        let key = |at: BodyRef| BodyKey { id: RequestId::default(), hash: at.0.get().into() };
        for gone in all {
            let mut places = Places::new(4);
            let found = |places: &Places| all.map(|at| places.find(&key(at), |other| other == at));
            let home = places.home(&key(gone).id);
            all.iter().for_each(|&at| places.insert(home, &key(at), at));
            places.remove(home, gone);
            assert_eq!(found(&places), all.map(|at| (at != gone).then_some(at)));
            places.insert(home, &key(gone), gone);
            assert_eq!(found(&places), all.map(Some));
        }
    }
}
