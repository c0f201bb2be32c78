//! A body's key and metadata.

use core::time::Duration;

use r2p2::Instant;
use r2p2::request_id::{ClientAddress, RequestId};

use crate::entry::EntryKind;

/// Identifies a body. The same request ID with different bytes is a different body (HC6c).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct BodyKey {
    /// The request's id.
    pub id: RequestId,
    /// Keyed hash of the body.
    pub hash: u64,
}

/// The metadata that came with the body from the client.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Origin {
    /// Where to answer.
    pub client: ClientAddress,
    /// Whether the request is standard R2P2.
    pub plain: bool,
    /// What it asks for.
    pub kind: EntryKind,
    /// Number minus the session's floor.
    pub above_floor: u16,
    /// A lower bound on the first packet's arrival time (HC8).
    pub age_from: Instant,
    /// Log time that had passed by then, in microseconds.
    pub age_log_us: u64,
}

impl BodyKey {
    /// The body hash is keyed, so a client cannot target one bucket, although it can choose IDs freely (HC13).
    pub(crate) fn bucket(&self) -> u32 {
        let id = self.id.number ^ self.id.session.rotate_left(32) ^ u64::from(self.id.client.port);
        // The upper bits are those that all others have a part in.
        let [a, b, c, d, ..] = (self.hash ^ id).wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes();
        u32::from_be_bytes([a, b, c, d])
    }
}

impl Origin {
    /// The request's age (HC8): the greater of the local time and the log time since its earliest possible arrival.
    #[must_use]
    pub fn age(&self, now: Instant, passed_us: u64) -> Duration {
        let own = now.saturating_sub(self.age_from);
        own.max(Duration::from_micros(passed_us.saturating_sub(self.age_log_us)))
    }
}
