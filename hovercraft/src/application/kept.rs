//! Kept replies by [`Slot`], in pages that a snapshot shares.
//!
//! A page is copied when a reply is put into it while a snapshot still has it: at most once per page and snapshot, 64
//! replies of `reply_keep_max` bytes.

use r2p2::service::Outcome;
use raft_core::ids::LogIndex;

use crate::pages::Pages;
use crate::table::Slot;

/// Excess capacity that is not worth freeing, in bytes.
const CAPACITY_MIN: usize = 64;

/// One in this many entries frees the excess capacity left by a longer reply. It is a prime, because slots are reused
/// in cycles of the sessions' windows.
const LET_GO_EVERY: u64 = 61;

/// Slots of a page.
const PAGE: usize = 64;

/// What stands in a slot.
#[derive(Clone, Debug, Default)]
pub(crate) struct Kept {
    /// The entry whose reply it is; zero before any.
    pub(crate) index: LogIndex,
    /// What the client is told of it: 0 in mode `unreplicated`.
    pub(crate) reported: u64,
    pub(crate) result: KeptResult,
    pub(crate) bytes: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum KeptResult {
    Reply(Outcome),
    /// Longer than `reply_keep_max`.
    NotKept,
    Failed,
    /// Longer than `reply_max`.
    TooLong,
    Opened(u64),
}

impl Default for KeptResult {
    fn default() -> Self {
        Self::Reply(Outcome::Done)
    }
}

impl KeptResult {
    /// As a snapshot has it: a kind and a number. Nodes that know four kinds ignore the number of all but the last.
    pub(crate) fn to_wire(self) -> (u8, u64) {
        match self {
            Self::Reply(outcome) => (0, u64::from(outcome == Outcome::Failed)),
            Self::NotKept => (1, 0),
            Self::Failed => (2, 0),
            Self::TooLong => (2, 1),
            Self::Opened(session) => (3, session),
        }
    }

    pub(crate) fn from_wire(kind: u8, number: u64) -> Option<Self> {
        Some(match (kind, number) {
            (0, 1) => Self::Reply(Outcome::Failed),
            (0, _) => Self::Reply(Outcome::Done),
            (1, _) => Self::NotKept,
            (2, 1) => Self::TooLong,
            (2, _) => Self::Failed,
            (3, session) => Self::Opened(session),
            _ => return None,
        })
    }
}

impl Kept {
    /// Whether a reply of `len` bytes replaces this one exactly, with no excess capacity to free.
    #[inline]
    pub(crate) fn is_made_for(&self, len: usize) -> bool {
        self.bytes.len() == len && self.bytes.capacity() <= CAPACITY_MIN
    }

    /// Occasionally frees the capacity beyond `len` bytes. Otherwise every slot would grow to the longest reply. It
    /// does not do so every time, so that alternating short and long replies rarely reallocate.
    #[inline]
    pub(crate) fn let_go(&mut self, len: usize) {
        let room = self.bytes.capacity();
        if room > CAPACITY_MIN
            && room / 2 > len
            && self.index.to_wire().is_multiple_of(LET_GO_EVERY)
        {
            self.bytes = Vec::new();
        }
    }
}

/// All of them.
#[derive(Clone, Debug)]
pub(crate) struct KeptReplies(Pages<Kept, PAGE>);

impl Default for KeptReplies {
    fn default() -> Self {
        Self(Pages::with_capacity(0))
    }
}

impl KeptReplies {
    /// The slot, if anything was ever put so far up.
    pub(crate) fn get(&self, slot: Slot) -> Option<&Kept> {
        let place = slot.place();
        (place < self.0.len()).then(|| self.0.get(place))
    }

    /// The slot, to write into.
    #[inline(always)]
    pub(crate) fn at(&mut self, slot: Slot) -> &mut Kept {
        if self.0.len() <= slot.place() {
            self.grow_to(slot);
        }
        self.0.at(slot.place())
    }

    #[cold]
    fn grow_to(&mut self, slot: Slot) {
        while self.0.len() <= slot.place() {
            self.0.push(Kept::default());
        }
    }

    /// All of them as they are now, for another thread.
    pub(crate) fn share(&mut self) -> Self {
        Self(self.0.share())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_comes_back_from_a_snapshot_and_older_nodes_read_it() {
        for (result, kind) in [
            (KeptResult::Reply(Outcome::Done), 0),
            (KeptResult::Reply(Outcome::Failed), 0),
            (KeptResult::NotKept, 1),
            (KeptResult::Failed, 2),
            (KeptResult::TooLong, 2),
            (KeptResult::Opened(7), 3),
        ] {
            let (of_wire, number) = result.to_wire();
            assert_eq!((of_wire, KeptResult::from_wire(of_wire, number)), (kind, Some(result)));
        }
        assert_eq!(KeptResult::from_wire(4, 0), None);
    }
}
