//! Requests in flight.
//!
//! A slot's index is the tag that the request's completion returns. Slots and their buffers are reused, so nothing is
//! allocated after warm-up.

use crate::workload::{Check, Kind};

/// A request in flight.
#[derive(Clone, Debug)]
pub struct Pending {
    /// The scheduled time, in nanoseconds since the start.
    pub scheduled: u64,
    /// Just before it was sent, in nanoseconds since the start.
    pub sent: u64,
    /// Index of its phase.
    pub phase: usize,
    /// Whether it is a read or a write.
    pub kind: Kind,
    /// What its reply must look like.
    pub check: Check,
    /// Its bytes, when a history is kept.
    pub body: Vec<u8>,
}

/// The requests in flight, by tag.
#[derive(Clone, Debug, Default)]
pub struct PendingSet {
    slots: Vec<Slot>,
    free: Vec<usize>,
}

#[derive(Clone, Debug)]
struct Slot {
    /// The request in flight, or the previous one, whose buffer is reused.
    pending: Pending,
    is_open: bool,
}

impl PendingSet {
    /// Preallocates slots for `capacity` requests.
    #[must_use]
    pub fn with_capacity(capacity: usize) -> Self {
        Self { slots: Vec::with_capacity(capacity), free: Vec::with_capacity(capacity) }
    }

    /// The tag that the next request will have.
    #[must_use]
    pub fn next_tag(&self) -> u64 {
        self.free.last().copied().unwrap_or(self.slots.len()) as u64
    }

    /// Keeps a request under [`Self::next_tag`]. `pending.body` is replaced by a copy of `body`.
    #[inline(always)]
    pub fn insert(&mut self, pending: Pending, body: &[u8]) {
        let Pending { scheduled, sent, phase, kind, check, .. } = pending;
        let place = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot { pending, is_open: false });
            self.slots.len() - 1
        });
        let Slot { pending: kept, is_open } = &mut self.slots[place];
        (kept.scheduled, kept.sent, kept.phase) = (scheduled, sent, phase);
        (kept.kind, kept.check, *is_open) = (kind, check, true);
        kept.body.clear();
        if !body.is_empty() {
            kept.body.extend_from_slice(body);
        }
    }

    /// The request in flight with this tag.
    #[inline(always)]
    pub(crate) fn get_mut(&mut self, tag: u64) -> Option<&mut Pending> {
        let slot = self.slots.get_mut(usize::try_from(tag).ok()?)?;
        slot.is_open.then_some(&mut slot.pending)
    }

    /// Ends the request with this tag in place. `None` if there is no such request.
    #[inline(always)]
    pub(crate) fn end(&mut self, tag: u64) -> Option<&mut Pending> {
        let place = usize::try_from(tag).ok()?;
        let slot = self.slots.get_mut(place).filter(|slot| slot.is_open)?;
        slot.is_open = false;
        self.free.push(place);
        Some(&mut slot.pending)
    }

    /// Removes the request with this tag. `None` if there is no such request. Return its buffer with
    /// [`Self::give_back`].
    pub fn remove(&mut self, tag: u64) -> Option<Pending> {
        self.end(tag).map(|ended| Pending { body: core::mem::take(&mut ended.body), ..*ended })
    }

    /// Returns the buffer of a removed request to the slot `tag`.
    pub fn give_back(&mut self, tag: u64, pending: Pending) {
        let slot = usize::try_from(tag).ok().and_then(|place| self.slots.get_mut(place));
        if let Some(slot) = slot.filter(|slot| !slot.is_open) {
            slot.pending.body = pending.body;
        }
    }

    /// The number of requests in flight.
    #[must_use]
    pub fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Whether no request is in flight.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pending(scheduled: u64) -> Pending {
        let (kind, check) = (Kind::Write, Check::Synthetic(0));
        Pending { scheduled, sent: 0, phase: 0, kind, check, body: Vec::new() }
    }

    #[test]
    fn tags_are_used_again_and_find_their_request() {
        let mut set = PendingSet::with_capacity(2);
        let tags: Vec<u64> = (0..3)
            .map(|scheduled| {
                let tag = set.next_tag();
                set.insert(pending(scheduled), &[b'a'; 4]);
                tag
            })
            .collect();
        assert_eq!(tags, [0, 1, 2]);
        let second = set.remove(1).unwrap();
        assert_eq!((second.scheduled, second.body.as_slice(), set.len()), (1, &b"aaaa"[..], 2));
        let buffer = second.body.as_ptr();
        set.give_back(1, second);
        assert!(set.remove(1).is_none(), "a second completion finds nothing");
        assert!(set.remove(99).is_none());
        assert_eq!(set.next_tag(), 1);
        set.insert(pending(9), b"b");
        let again = set.remove(1).unwrap();
        assert_eq!((again.scheduled, again.body.as_slice()), (9, &b"b"[..]));
        assert_eq!(again.body.as_ptr(), buffer, "the buffer is used again");
    }
}
