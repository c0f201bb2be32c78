//! What can go wrong, by what the caller may conclude from it.

use core::net::SocketAddr;
use core::time::Duration;
use std::io;

use dataplane::error::BackendError;
use hovercraft_config::advice;
use r2p2::client::ConfigError;
use r2p2::refusal::Reason;
use thiserror::Error;

/// Why there is no client.
#[derive(Debug, Error)]
pub enum ConnectError {
    /// The configuration has no such group.
    #[error("no group at place {place}: the configuration has {groups}")]
    NoGroup {
        /// The place that was asked for, from 0.
        place: usize,
        /// How many there are.
        groups: usize,
    },
    /// No address of this machine leads to the cluster; or, with [`io::ErrorKind::PermissionDenied`], the key for it cannot be read.
    #[error("no way to {to}: {cause}")]
    NoRoute {
        /// The first member.
        to: SocketAddr,
        /// What the system says.
        cause: io::Error,
    },
    /// The options do not hold together.
    #[error(transparent)]
    Options(#[from] ConfigError),
    /// The socket.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// Nobody opened a session in time.
    #[error(
        "nobody opened a session within {0:?}: is a majority of the cluster running, does the file name one of its members, and do packets reach it from here? Where clients have keys, does it know this one (`hovercraft-ctl clients list`)?"
    )]
    NoAnswer(Duration),
    /// The cluster is there, and opened no session in time.
    #[error("no session within {after:?}: {}", opening_text(*reason))]
    Refused {
        /// How long it was asked.
        after: Duration,
        /// What it said last; [`Reason::AboveWindow`]: as many are open as may be.
        reason: Reason,
    },
    /// Members answer what is sent to themselves, and nobody what goes to their multicast group.
    #[error(
        "nobody opened a session within {waited:?}. Members answer from here, but not what is sent to their multicast address {group}: either it does not get \
         there: {advice}. Or a firewall or NAT on this side drops answers of members that this client did not write to: let UDP in from {from}",
        advice = advice::MULTICAST,
        from = .members.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(", ")
    )]
    GroupSilent {
        /// Time waited.
        waited: Duration,
        /// Where requests go.
        group: SocketAddr,
        /// Where answers come from.
        members: Vec<SocketAddr>,
    },
}

/// Why no session was opened, in words.
fn opening_text(reason: Reason) -> &'static str {
    match reason {
        Reason::AboveWindow => {
            "the cluster's sessions are full (limits.sessions_max). Close clients that are not needed; those that were killed are forgotten after \
             limits.session_expiry"
        }
        reason => reason_text(reason),
    }
}

/// How a request ended without a reply.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum CallError {
    /// Refused, in a way that repeating does not change. [`Self::may_have_been_executed`] says what that proves.
    #[error("{}{}", if *.0 == Reason::NotKept { "" } else { "refused: " }, reason_text(*.0))]
    Refused(Reason),
    /// No word within the time-out: it may have been executed, or may yet be.
    #[error("no answer in time")]
    Unknown,
    /// It was not executed, and will not be. It never left this machine, or an overloaded cluster refused it and confirmed that.
    #[error("not sent or not admitted: the cluster is overloaded, or gave no session in time")]
    NotSent,
    /// It was not taken.
    #[error(transparent)]
    Submit(#[from] SubmitError),
}

/// Why a request was not taken. Nothing was sent.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum SubmitError {
    /// As many requests are open as the session's window or the client holds, or no session is open: poll, then try
    /// again.
    #[error("too many requests are open")]
    Full,
    /// Longer than a message can be, or than the cluster takes.
    #[error("a request of {len} bytes: must be at most {max}")]
    TooLarge {
        /// Its length, in bytes.
        len: usize,
        /// The bound, in bytes.
        max: usize,
    },
}

impl CallError {
    /// Whether the write is known to have been executed, and only its reply is lost.
    #[must_use]
    pub fn is_reply_lost(&self) -> bool {
        *self == Self::Refused(Reason::NotKept)
    }

    /// Whether a write that ended so may have been executed, or may yet be.
    ///
    /// A refusal speaks of one packet and not of the request (HC10), unless the reason was decided from the request
    /// itself or when it was applied: too large, no read, or of a session that had expired (HC7b; said only by the session's
    /// own cluster, and of a request that went out once: of several copies the first may have been executed before the session expired).
    #[must_use]
    pub fn may_have_been_executed(&self) -> bool {
        match self {
            Self::Unknown => true,
            Self::NotSent | Self::Submit(_) => false,
            Self::Refused(reason) => {
                !matches!(reason, Reason::TooLarge | Reason::ChangesState | Reason::UnknownSession)
            }
        }
    }
}

/// A refusal in words.
#[must_use]
pub fn reason_text(reason: Reason) -> &'static str {
    match reason {
        Reason::Overload => "the cluster has too much to do",
        Reason::UnknownSession => {
            "the session is unknown: expired, or of another life of the cluster"
        }
        Reason::AboveWindow => "the request's number lies above its session's window",
        Reason::ChangesState => {
            "tagged as a read, but it would change state; or this client may only read"
        }
        Reason::TooLarge => "the request is longer than the cluster takes",
        Reason::NoLeader => "the node that was asked knows no leader",
        Reason::NotKept => "executed, reply lost",
        Reason::Failed => "the service failed or stopped",
        Reason::DiskFull => {
            "the cluster's disks are full; it goes on by itself when they have room"
        }
        Reason::ReplyTooLong => {
            "the reply is longer than the cluster sends (limits.reply_max); a write was done"
        }
    }
}
