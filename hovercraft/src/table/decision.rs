//! What the tables are asked, and what they say.

use r2p2::refusal::Reason;
use r2p2::request_id::RequestId;
use raft_core::ids::LogIndex;

use super::Slot;
use crate::entry::EntryKind;

/// What becomes of an entry, on every node alike.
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
    /// It was done before: answer from the slot, do not execute.
    Repetition(Kept),
    /// Not executed; the client is told why.
    Refused(Reason),
    /// Below the floor, where the client does not ask about it any more, or a copy that the network made of a published request. Not
    /// executed, not answered.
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

/// What tells whether a request is a repetition: of an entry, or of a message not ordered yet.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Asked {
    /// Who asks for what.
    pub id: RequestId,
    /// What is to be done.
    pub kind: EntryKind,
    /// Of the body.
    pub hash: u64,
    /// `id.number` minus the client's floor, or what an entry has in its place (HC7c).
    pub above_floor: u16,
    /// Whether it is plain R2P2.
    pub plain: bool,
}

/// What the table knows of a request (HC7c, d). Entries not applied may change it: a session not yet open, a floor not yet raised.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Known {
    /// Nothing: it may be ordered.
    New,
    /// It was applied.
    Applied(Kept),
    /// The network made it, of a request that was applied.
    Copy,
    /// The client does not ask about it any more.
    BelowFloor,
    /// Its session is not open, as far as was applied.
    UnknownSession,
    /// Its number is above the window, as far as was applied.
    AboveWindow,
}
