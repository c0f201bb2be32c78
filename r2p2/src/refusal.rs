//! DROP: the refusal (NACK) of one packet of a request (wire.md 1.5 and 6, HC10).
//!
//! A standard R2P2 DROP carries the four bytes `DROP`. With the extension, it carries a reason and a retry delay in
//! microseconds (u32, big endian, 0 = no hint). A DROP never guarantees that no other copy of the request is in flight.

use core::time::Duration;

use crate::packet::ParseError;

/// Payload of a plain DROP.
pub const PLAIN_DROP: [u8; 4] = *b"DROP";

/// Payload bytes of a DROP with the extension.
pub const REFUSAL_LEN: usize = 5;

/// The payload of a DROP with the extension.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Refusal {
    /// The reason, which also indicates whether the request may have been executed.
    pub reason: Reason,
    /// Microseconds after which to try again; 0 = no hint.
    pub retry_after_us: u32,
}

/// Why a request was refused.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[repr(u8)]
pub enum Reason {
    /// The server is overloaded. The request may be retried.
    Overload = 1,
    /// The session is unknown. It expired, was closed, or belongs to an earlier bootstrap of the cluster.
    UnknownSession = 2,
    /// The number lies above the session's window.
    AboveWindow = 3,
    /// The request was sent as a read but would change the state.
    ChangesState = 4,
    /// The request exceeds the size limit.
    TooLarge = 5,
    /// Mode `raft` only: this node knows no leader to pass the request to.
    NoLeader = 6,
    /// The request was executed, but its reply is not stored.
    NotKept = 7,
    /// The service failed or stopped, or the request is not supported, for example because it uses a later version of
    /// the extension.
    Failed = 8,
    /// The reply exceeds the cluster's size limit. If the request was a write, it was executed. Encoded as reason 8
    /// with 1 in the retry delay.
    ReplyTooLong = 9,
    /// The cluster's disks have no space for the request. Encoded as reason 8 with 2 in the retry delay.
    DiskFull = 10,
}

impl Refusal {
    /// The session's own cluster ordered the request and refused it. Only this proves that the request was not
    /// executed. A cluster that never had the session also sends [`Reason::UnknownSession`], but without the 1.
    pub const UNKNOWN_SESSION_IN_LOG: Self =
        Self { reason: Reason::UnknownSession, retry_after_us: 1 };

    /// The answer to a [cancellation](crate::cancel): the request was not executed, and never will be.
    pub const NOT_EXECUTED: Self = Self { reason: Reason::Overload, retry_after_us: u32::MAX };

    /// Not about a request: the sender has just become the leader. It has the number 0, which no request has.
    pub const NEW_LEADER: Self = Self { reason: Reason::NoLeader, retry_after_us: 1 };

    /// The packet was in clear text, and the cluster requires encryption.
    #[doc(hidden)]
    pub const ENCRYPTION_REQUIRED: Self = Self { reason: Reason::Failed, retry_after_us: 3 };

    /// A refusal without a hint.
    #[must_use]
    pub const fn new(reason: Reason) -> Self {
        Self { reason, retry_after_us: 0 }
    }

    /// How long to wait, if the refusal says so.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        (self.retry_after_us != 0).then(|| Duration::from_micros(self.retry_after_us.into()))
    }

    /// Reads the payload of a DROP with the extension.
    ///
    /// # Errors
    ///
    /// [`ParseError::Payload`] for another length or an unknown reason.
    pub fn parse(payload: &[u8]) -> Result<Self, ParseError> {
        let bad = ParseError::Payload(payload.len());
        let &[reason, a, b, c, d] = payload else { return Err(bad) };
        let reason = match reason {
            1 => Reason::Overload,
            2 => Reason::UnknownSession,
            3 => Reason::AboveWindow,
            4 => Reason::ChangesState,
            5 => Reason::TooLarge,
            6 => Reason::NoLeader,
            7 => Reason::NotKept,
            8 if [a, b, c, d] == [0, 0, 0, 1] => return Ok(Self::new(Reason::ReplyTooLong)),
            8 if [a, b, c, d] == [0, 0, 0, 2] => return Ok(Self::new(Reason::DiskFull)),
            8 => Reason::Failed,
            _ => return Err(bad),
        };
        Ok(Self { reason, retry_after_us: u32::from_be_bytes([a, b, c, d]) })
    }

    /// The payload.
    #[must_use]
    pub fn emit(&self) -> [u8; REFUSAL_LEN] {
        let [a, b, c, d] = self.retry_after_us.to_be_bytes();
        match self.reason {
            // Clients that do not know these reasons treat them as a failure.
            Reason::ReplyTooLong => [Reason::Failed as u8, 0, 0, 0, 1],
            Reason::DiskFull => [Reason::Failed as u8, 0, 0, 0, 2],
            reason => [reason as u8, a, b, c, d],
        }
    }
}
