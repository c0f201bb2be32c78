//! The contents of the [commands](crate::ring::Command) that the network half sends to the application half, and the
//! completions that come back.

use r2p2::Instant;
use r2p2::buffer::Body;
use r2p2::refusal::Reason;
use r2p2::request_id::{ClientAddress, RequestId};
use raft_core::ids::LogIndex;

pub use crate::compat::Command;
use crate::snapshot::ApplicationPart;
use crate::table::Slot;

/// Where and in which form to answer a request.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct AnswerTo {
    /// The client.
    pub client: ClientAddress,
    /// Whether the request is standard R2P2, without the session extension.
    pub plain: bool,
    /// The request's session; 0 = none.
    pub session: u64,
    /// The request's number, or its 16-bit ID in standard R2P2.
    pub number: u64,
    /// A lower bound on the request packet's arrival time. A standard R2P2 client's retry is answered only while it is
    /// younger than `answer_ttl` (HC3c).
    pub asked: Instant,
}

/// The state of a snapshot to install.
#[derive(Clone, Debug)]
pub struct Install {
    /// The last index that it covers.
    pub index: LogIndex,
    /// Log time by then, in microseconds.
    pub stamp_us: u64,
    /// Kept replies and service.
    pub state: ApplicationPart,
}

/// Holes that one [`Command::Wanted`] carries.
pub const WANTED_MAX: usize = 8;

/// A committed entry to execute, or a [ReadIndex read](AnswerTo::is_read_index) that follows one.
#[derive(Clone, Debug)]
pub struct Execute {
    /// Its log index. In mode `unreplicated` it is a counter that only some replies to reads name (HC3d).
    pub index: LogIndex,
    /// Whether the index is a real log index.
    pub replicated: bool,
    /// Its log time in microseconds.
    pub stamp_us: u64,
    /// Whether to call `query`, on this node only, instead of `execute`.
    pub read: bool,
    /// The request.
    pub body: Body,
    /// Where to store the reply for retries.
    pub keep: Option<Slot>,
    /// The longest reply to keep, from the configuration at the index (HC7a).
    pub reply_keep_max: u32,
    /// The longest reply.
    pub reply_max: u32,
    /// Set if this node is the replier. The request counts as received when the entry arrived (HC3c).
    pub answer: Option<AnswerTo>,
}

/// A committed entry decided by the tables alone.
#[derive(Clone, Debug)]
pub struct Tell {
    /// Its log index.
    pub index: LogIndex,
    /// Its log time in microseconds.
    pub stamp_us: u64,
    /// What was decided.
    pub what: Told,
    /// Set if this node is the replier. The request counts as received when the entry arrived (HC3c).
    pub answer: Option<AnswerTo>,
}

/// What the tables decided.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Told {
    /// A session is open.
    Opened {
        /// Its number.
        session: u64,
        /// Numbers above the floor that may be in use.
        window: u32,
        /// Log time without an entry after which it is forgotten, in milliseconds.
        expiry_ms: u32,
        /// Where this reply is kept.
        keep: Slot,
    },
    /// A session is closed.
    Closed,
    /// A duplicate of an executed request. It is answered with the stored reply.
    Repetition {
        /// Where it is kept.
        slot: Slot,
        /// Log index of the first entry.
        first: LogIndex,
    },
    /// Not executed, and never will be.
    Refused(Reason),
}

/// What the application half reports.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Completion {
    /// Commands taken from the ring since the last report.
    pub commands: u32,
    /// All dispatched entries up to this index are applied.
    pub applied: LogIndex,
    /// The service panicked and its state is inconsistent. Nothing more is executed.
    pub stopped: bool,
}

impl Execute {
    /// As `reply_keep_max`, marks a read of an ordered session in mode `unreplicated`. No reply to a read is kept.
    pub(crate) const ORDERED_READ: u32 = u32::MAX;

    /// The index that clients are told: 0 in mode `unreplicated`, apart from the reads of HC3d.
    #[must_use]
    pub fn reported_index(&self) -> u64 {
        if self.replicated { self.index.to_wire() } else { 0 }
    }
}

impl AnswerTo {
    /// Whether the request is a ReadIndex read (HC28). It is executed after the entry whose index it is given.
    #[inline]
    #[must_use]
    pub fn is_read_index(&self) -> bool {
        r2p2::read_index::is_marked(self.session, self.number)
    }

    /// The request's id, as the tables know it.
    #[inline]
    #[must_use]
    pub fn id(&self) -> RequestId {
        RequestId::new(self.client, self.session, self.number)
    }
}
