//! The kinds and results of requests.

use core::net::SocketAddr;

use dataplane::backend::Instant;
use r2p2::buffer::Body;
use r2p2::service::Outcome;

use crate::error::CallError;

/// Whether a request may change state.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Kind {
    /// The request may change state. Every node executes it.
    Write,
    /// The request only reads. It is ordered like a write, but only the replying node executes it. With
    /// [`read_index`](crate::ClientBuilder::read_index) it needs no log entry.
    Read,
}

/// A reply.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Answer {
    /// The service's reply.
    pub body: Body,
    /// The log index at which the request was executed. 0 if it bypassed the log, or with standard R2P2. For a
    /// [ReadIndex read](crate::ClientBuilder::read_index) it is the last index that the read has seen. An
    /// unreplicated server reports 0, or its own counter for a read that is ordered or has a reply of several packets.
    pub index: u64,
    /// The service's result. [`Outcome::Failed`] means an application-level error, which `body` describes. Standard
    /// R2P2 does not carry this field, so there it is always [`Outcome::Done`].
    pub outcome: Outcome,
    /// The node that replied.
    pub from: SocketAddr,
}

impl Answer {
    /// Whether the service reported a failure.
    #[must_use]
    pub fn is_failed(&self) -> bool {
        self.outcome == Outcome::Failed
    }
}

/// The result of a submitted request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Completion {
    /// The tag that was passed to [`Client::submit`](crate::Client::submit).
    pub tag: u64,
    /// The session in which the request was sent, or 0 without a session.
    pub session: u64,
    /// The request's sequence number, or its ID with standard R2P2.
    pub number: u64,
    /// The reply, or the reason that there is none.
    pub result: Result<Answer, CallError>,
    /// The completion time. The clock is read after the reply is read from the socket, unless
    /// [timestamps](crate::Client::enable_timestamps) are enabled.
    pub at: Instant,
}
