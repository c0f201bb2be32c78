//! The slot that holds one body from its arrival until its release, and the handle to it.

use core::num::NonZeroU32;
use core::slice::from_ref;

use prefetch_index::prefetch_index;
use r2p2::Instant;
use r2p2::buffer::Body;
use r2p2::request_id::{ClientAddress, RequestId};
use raft_core::ids::LogIndex;

use super::places::Home;
use super::{BodyKey, Origin};
use crate::entry::EntryKind;

/// A handle to a body. It is valid while the body is pinned, or right after a lookup.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct BodyRef(pub(super) NonZeroU32);

/// The slot that holds no body. Its links are the two ends of the waiting list.
pub(super) const ENDS: usize = 0;

/// The fields are grouped by the stage that reads them. The last group is all that releasing needs.
#[derive(Clone, Debug)]
#[repr(C)]
pub(super) struct Slot {
    pub(super) origin: Origin,
    /// Burst in which the client's copy came as the first, or [`UNCHECKED`](super::UNCHECKED).
    pub(super) burst: u64,
    /// The neighbours in the waiting list.
    pub(super) older: Option<BodyRef>,
    pub(super) younger: Option<BodyRef>,

    pub(super) key: BodyKey,

    /// The index of the last entry that names it, applied or not. It is zero if there is none.
    pub(super) last_entry: LogIndex,
    pub(super) body: Body,
    /// A retry that arrived while a decided entry referred to the body. It starts waiting once that entry is applied
    /// (HC5).
    pub(super) again: Option<Box<Origin>>,
    pub(super) home: Home,
    /// Whether the client's own copy came (S3).
    pub(super) from_client: bool,
    pub(super) waiting: bool,
}

// Slots are most of an idle node's memory.
const _: () = assert!(size_of::<Slot>() <= 168);

/// A stored body, read in place.
#[derive(Clone, Copy)]
pub(crate) struct Stored<'a>(pub(super) &'a Slot);

impl BodyRef {
    #[inline(always)]
    pub(super) fn new(number: u32) -> Option<Self> {
        NonZeroU32::new(number).map(Self)
    }

    /// The index of its slot.
    #[inline(always)]
    pub(super) fn place(self) -> usize {
        self.0.get() as usize
    }
}

/// The index of the slot that a link points to.
#[inline(always)]
pub(super) fn place_of(link: Option<BodyRef>) -> usize {
    link.map_or(ENDS, BodyRef::place)
}

impl Slot {
    pub(super) fn free() -> Self {
        Self {
            key: BodyKey { id: RequestId::default(), hash: 0 },
            home: Home::default(),
            body: Body::default(),
            origin: Origin {
                client: ClientAddress::default(),
                plain: false,
                kind: EntryKind::Write,
                above_floor: 0,
                age_from: Instant::ZERO,
                age_log_us: 0,
            },
            last_entry: LogIndex::ZERO,
            from_client: false,
            waiting: false,
            again: None,
            older: None,
            younger: None,
            burst: 0,
        }
    }

    /// Fills a free slot, except for the key and the bytes. `burst` is set if the body comes from its client.
    #[inline(always)]
    pub(super) fn occupy(&mut self, origin: Origin, burst: Option<u64>) {
        debug_assert!(!self.is_used() && self.again.is_none(), "S1: a free slot is in no entry");
        self.origin = origin;
        self.from_client = burst.is_some();
        self.burst = burst.unwrap_or(0);
    }

    /// A free slot was last used thousands of requests ago, and spans three or four cache lines.
    #[inline(always)]
    pub(super) fn prefetch(&self) {
        prefetch_index(from_ref(&self.key), 0);
        prefetch_index(from_ref(&self.origin), 0);
        prefetch_index(from_ref(&self.body), 0);
        prefetch_index(from_ref(&self.waiting), 0);
    }

    /// Whether it holds a body, which is then waiting, logged or kept.
    #[inline(always)]
    pub(super) fn is_used(&self) -> bool {
        self.waiting || self.last_entry != LogIndex::ZERO
    }

    /// Whether nothing needs it after the entry at `index`.
    #[inline(always)]
    pub(super) fn ends_with(&self, index: LogIndex) -> bool {
        self.last_entry == index && !self.waiting
    }
}

impl<'a> Stored<'a> {
    #[inline(always)]
    pub(crate) fn key(self) -> &'a BodyKey {
        &self.0.key
    }

    #[inline(always)]
    pub(crate) fn origin(self) -> &'a Origin {
        &self.0.origin
    }

    #[inline(always)]
    pub(crate) fn body(self) -> &'a Body {
        &self.0.body
    }

    #[inline(always)]
    pub(crate) fn len(self) -> u32 {
        self.0.body.size()
    }

    /// Where the client's own packets came from, if they came here.
    #[inline(always)]
    pub(crate) fn sender(self) -> Option<&'a ClientAddress> {
        self.0.from_client.then_some(&self.0.origin.client)
    }
}
