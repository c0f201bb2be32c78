//! The open sessions, by number and in the order in which they expire (HC7b).
//!
//! Each entry moves its session to the end of that order. The links are in a small array of their own,
//! so an entry usually touches only one [`Session`].

use super::index::Index;
use super::order::Order;
use super::places;
use super::session::Session;
use super::slots::Slots;
use crate::pages::Pages;

#[derive(Clone, Debug)]
pub(super) struct Sessions {
    all: Pages<Session, PAGE>,
    free: Vec<u32>,
    index: Index,
    order: Order,
    /// How many of the open sessions are ordered.
    ordered: usize,
    seed: u64,
}

/// Sessions of a page: each may have a ring as long as its window.
const PAGE: usize = 8;

/// Sessions for which memory is reserved at the start.
const RESERVED_MAX: usize = 1 << 16;

/// The same for the pages. Unlike a long vector, they occupy memory before their first use, because the allocator writes
/// beside each.
const IN_PAGES_MAX: usize = 1 << 10;

impl Sessions {
    pub(super) fn new(sessions_max: u32, seed: u64) -> Self {
        let capacity = places(sessions_max);
        Self {
            all: Pages::with_capacity(capacity.min(IN_PAGES_MAX)),
            free: Vec::with_capacity(capacity.min(RESERVED_MAX)),
            index: Index::new(capacity),
            order: Order::with_capacity(capacity.min(RESERVED_MAX)),
            ordered: 0,
            seed,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len() - self.free.len()
    }

    /// Adds a session that is not there.
    pub(super) fn open(&mut self, number: u64, now_us: u64) -> u32 {
        if self.len() == self.index.capacity() {
            self.grow();
        }
        let place = self.free.pop().unwrap_or_else(|| {
            self.all.push(Session::default());
            u32::try_from(self.all.len() - 1).unwrap_or(u32::MAX)
        });
        self.at(place).open(number, now_us);
        self.index.insert(hash(self.seed, number), place);
        self.order.push(place);
        place
    }

    /// Makes the session at `place`, which was just opened, an ordered one that expects the number `next`.
    pub(super) fn set_ordered(&mut self, place: u32, next: u64) {
        self.at(place).next = next;
        self.ordered += 1;
    }

    #[inline]
    pub(super) fn has_ordered(&self) -> bool {
        self.ordered > 0
    }

    /// Forgets the session at `place` and all its slots.
    pub(super) fn close(&mut self, place: u32, slots: &mut Slots) {
        self.order.remove(place);
        let session = self.at(place);
        session.release(u64::MAX, slots);
        assert_eq!(session.kept(), 0, "T4: a closed session holds slots");
        let number = session.number();
        self.ordered -= usize::from(core::mem::take(&mut self.at(place).next) != 0);
        let Self { all, index, seed, .. } = self;
        index.remove(hash(*seed, number), place, |other| {
            hash(*seed, all.get(to_place(other.into())).number())
        });
        self.free.push(place);
    }

    /// Forgets all sessions.
    pub(super) fn close_all(&mut self, slots: &mut Slots) {
        while let Some(oldest) = self.order.first() {
            self.close(oldest, slots);
        }
    }

    /// Forgets the sessions of which the log said nothing for `expiry_us`.
    pub(super) fn expire(&mut self, now_us: u64, expiry_us: u64, slots: &mut Slots) {
        while let Some(oldest) = self.order.first() {
            if now_us.saturating_sub(self.get(oldest).touched_us) <= expiry_us {
                return;
            }
            self.close(oldest, slots);
        }
    }

    /// Stamp of the last entry of the session that goes first.
    pub(super) fn oldest_us(&self) -> Option<u64> {
        self.order.first().map(|oldest| self.get(oldest).touched_us)
    }

    /// Notes an entry of this session. Returns its place and the session, if it is open.
    #[inline(always)]
    pub(super) fn touch(&mut self, number: u64, now_us: u64) -> Option<(u32, &mut Session)> {
        let place = self.place_of(number)?;
        let session = self.all.at(to_place(place.into()));
        session.touched_us = now_us;
        self.order.move_to_end(place);
        Some((place, session))
    }

    /// The session, when it is open at `now_us`.
    pub(super) fn find(&self, number: u64, now_us: u64, expiry_us: u64) -> Option<&Session> {
        let session = self.held(number)?;
        (now_us.saturating_sub(session.touched_us) <= expiry_us).then_some(session)
    }

    /// Whether the session limit is reached at `now_us`, counting `unapplied` further sessions.
    pub(super) fn is_full(
        &self,
        now_us: u64,
        expiry_us: u64,
        unapplied: usize,
        sessions_max: u32,
    ) -> bool {
        let wanted = self.len().saturating_add(unapplied).saturating_add(1);
        let too_many = wanted.saturating_sub(places(sessions_max));
        let gone = |session: &&Session| now_us.saturating_sub(session.touched_us) > expiry_us;
        too_many > 0 && self.iter().take_while(gone).take(too_many).count() < too_many
    }

    /// The session, when it is open as far as was applied.
    #[inline(always)]
    pub(super) fn held(&self, number: u64) -> Option<&Session> {
        let check = |place| Some(self.get(place)).filter(|it| it.number() == number);
        self.index.find_map(hash(self.seed, number), check)
    }

    #[inline(always)]
    pub(super) fn at(&mut self, place: u32) -> &mut Session {
        self.all.at(to_place(place.into()))
    }

    #[inline(always)]
    fn get(&self, place: u32) -> &Session {
        self.all.get(to_place(place.into()))
    }

    /// By the stamp of their last entry, oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Session> {
        self.order.iter().map(|place| self.get(place))
    }

    /// The sessions as they are now, to be read in order: none is found there.
    pub(super) fn freeze(&mut self) -> Self {
        Self {
            all: self.all.share(),
            // How many are open is told by those that are free.
            free: self.free.clone(),
            index: Index::new(0),
            order: self.order.clone(),
            ..*self
        }
    }

    #[inline(always)]
    fn place_of(&self, number: u64) -> Option<u32> {
        let is_it = |place: u32| self.get(place).number() == number;
        self.index.find(hash(self.seed, number), is_it)
    }

    /// The limit was raised by a configuration.
    fn grow(&mut self) {
        let mut index = Index::new(self.index.capacity() * 2);
        for place in self.order.iter() {
            index.insert(hash(self.seed, self.get(place).number()), place);
        }
        self.index = index;
    }
}

/// One multiplication suffices, because the cluster and not a client chooses the numbers of sessions. The golden ratio
/// spreads consecutive numbers evenly over the upper bits.
#[inline(always)]
fn hash(seed: u64, number: u64) -> u64 {
    (number ^ seed).wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

/// Numbers in a session count from here (wire.md 6).
pub(super) const FIRST_NUMBER: u64 = 1;

pub(super) fn to_u64(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}

pub(super) fn to_place(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
