//! The table's queries and decisions.

use r2p2::refusal::Reason;
use r2p2::request_id::RequestId;
use raft_core::ids::LogIndex;

use super::Slot;
use crate::entry::{EntryKind, Request};
use crate::limits::Limits;

/// The decision about an entry, which is the same on every node.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Decision {
    /// A write: execute it, keep its reply in the slot.
    Execute {
        /// Where the reply goes.
        slot: Slot,
    },
    /// A read: its replier executes it; no reply is kept (HC5).
    ExecuteRead,
    /// A session was opened; the answer (window and expiry) is kept in the slot.
    Opened {
        /// Its number.
        session: u64,
        /// Where the answer goes.
        slot: Slot,
    },
    /// A session was closed.
    Closed,
    /// A duplicate. Reply from the slot, and do not execute it.
    Repetition(Kept),
    /// Not executed; the client is told why.
    Refused(Reason),
    /// The request is below the client's floor, is out of order in an ordered session, or is a network duplicate of a
    /// standard R2P2 request. It is neither executed nor answered.
    Dropped,
}

/// A write that was applied, and where its reply is.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Kept {
    /// The reply's place.
    pub slot: Slot,
    /// Log index of the entry that was executed.
    pub index: LogIndex,
    /// The session, when the entry opened one.
    pub opened: Option<u64>,
}

/// The fields that identify a duplicate, from an entry or from an unordered request.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Asked {
    /// The request ID.
    pub id: RequestId,
    /// What is to be done.
    pub kind: EntryKind,
    /// Of the body.
    pub hash: u64,
    /// `id.number` minus the client's floor, or what an entry has in its place (HC7c).
    pub above_floor: u16,
    /// Whether it is standard R2P2.
    pub plain: bool,
}

/// What the table knows about a request (HC7c, d). Unapplied entries may change the result, for example by opening a
/// session or raising a floor.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Known {
    /// Nothing: it may be ordered.
    New,
    /// It was applied.
    Applied(Kept),
    /// It is a network duplicate of an applied request.
    Copy,
    /// The client does not ask about it any more.
    BelowFloor,
    /// Its session is not open, as far as was applied.
    UnknownSession,
    /// Its number is above the window, as far as was applied.
    AboveWindow,
}

impl Asked {
    /// HC7c: whether only the network can duplicate this request. That holds for a standard R2P2 write if such clients
    /// do not retry.
    #[must_use]
    pub fn is_copied_only(&self, limits: &Limits) -> bool {
        self.plain && self.kind == EntryKind::Write && !limits.copies_within.is_zero()
    }

    pub(super) fn floor(&self) -> u64 {
        self.id.number.saturating_sub(self.above_floor.into())
    }
}

impl From<&Request> for Asked {
    fn from(request: &Request) -> Self {
        let Request { id, kind, hash, above_floor, plain, .. } = *request;
        Self { id, kind, hash, above_floor, plain }
    }
}
