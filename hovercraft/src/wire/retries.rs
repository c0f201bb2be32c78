//! The contents of the messages that check the retry of a read (design HC5a).

use r2p2::request_id::RequestId;
use zerocopy::byteorder::network_endian::{U16, U64};

use super::layout::{GRANTED, RawHead, TROUBLE};

/// The [`PROTOCOL`](super::PROTOCOL) level that introduced these messages.
pub(crate) const RETRY_CHECKS: u16 = 7;

/// Identifies all attempts of one read.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct ReadName {
    /// The session, or without one the hash of the body.
    pub(crate) scope: u64,
    pub(crate) number: u64,
}

impl ReadName {
    pub(crate) fn of(id: &RequestId, body_hash: u64) -> Self {
        Self { scope: if id.session == 0 { body_hash } else { id.session }, number: id.number }
    }
}

/// Names a read, and one check of its retry.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct RetryQuery {
    pub(crate) name: ReadName,
    pub(crate) serial: u16,
}

impl RetryQuery {
    pub(super) fn from_raw(raw: &RawHead) -> Self {
        let name = ReadName { scope: raw.previous_term.get(), number: raw.round.get() };
        Self { name, serial: raw.count.get() }
    }

    pub(super) fn to_raw(self, flags: u16) -> RawHead {
        RawHead {
            count: U16::new(self.serial),
            flags: U16::new(flags),
            previous_term: U64::new(self.name.scope),
            round: U64::new(self.name.number),
            ..RawHead::default()
        }
    }
}

/// How a read relates to a node's service.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Occupancy {
    /// The node does not have the read, and its service advances.
    Free,
    /// The node does not have the read, and its service does not advance.
    Blocked,
    /// The node executes the read, or will soon.
    Occupied,
    /// The node has the read, but something else keeps it from being executed.
    Delayed,
}

impl Occupancy {
    pub(super) fn from_flags(flags: u16) -> Self {
        match (flags & GRANTED != 0, flags & TROUBLE != 0) {
            (false, false) => Self::Free,
            (false, true) => Self::Blocked,
            (true, false) => Self::Occupied,
            (true, true) => Self::Delayed,
        }
    }

    pub(super) fn to_flags(self) -> u16 {
        match self {
            Self::Free => 0,
            Self::Blocked => TROUBLE,
            Self::Occupied => GRANTED,
            Self::Delayed => GRANTED | TROUBLE,
        }
    }
}
