//! Errors, grouped by what the caller may conclude from them.

use core::net::SocketAddr;
use core::time::Duration;
use std::io;

use dataplane::error::BackendError;
use hovercraft_config::advice;
use r2p2::client::{ConfigError, TwoClusters};
use r2p2::refusal::Reason;
use thiserror::Error;

/// An error in connecting to a cluster.
#[derive(Debug, Error)]
pub enum ConnectError {
    /// The configuration has no such group.
    #[error("no group at index {place}: the configuration has {groups}")]
    NoGroup {
        /// The requested group index, from 0.
        place: usize,
        /// The number of groups in the configuration.
        groups: usize,
    },
    /// This host has no route to the cluster. If `cause` is [`io::ErrorKind::PermissionDenied`], the client key may be
    /// unreadable instead.
    #[error("cannot connect to {to}: {cause}")]
    NoRoute {
        /// The first member.
        to: SocketAddr,
        /// The underlying error.
        cause: io::Error,
    },
    /// The options are invalid.
    #[error(transparent)]
    Options(#[from] ConfigError),
    /// The socket could not be set up, or the session cannot be ordered. See [`Self::needs_upgrade`].
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// No node replied to the request for a session before the timeout.
    #[error(
        "no node opened a session within {0:?}. Check that a majority of the cluster is running and well \
         (`hovercraft-ctl health`), that cluster.ron lists a current member, and that packets from this host reach it. \
         Nodes also ignore a wrong or removed client key, so check that the cluster knows this one (`hovercraft-ctl \
         clients list`)"
    )]
    NoAnswer(Duration),
    /// The cluster replied, but refused to open a session until the timeout.
    #[error("no session within {after:?}: {}", opening_text(*reason))]
    Refused {
        /// How long the client tried.
        after: Duration,
        /// The last refusal. [`Reason::AboveWindow`] means that the session limit is reached.
        reason: Reason,
    },
    /// Members answer, but open no session. The cluster is stalled, or its multicast address does not work.
    #[error(
        "no node opened a session within {waited:?}, although members answer. Run `hovercraft-ctl health`, because the \
         cluster may have no leader or a blocked service. Otherwise, members may get no packets at their multicast \
         address {group}. If multicast does not reach them, {advice}. A firewall or NAT on this side may \
         also drop replies from members that this client did not send to. In that case, allow UDP from {from}",
        advice = advice::MULTICAST,
        from = .members.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(", ")
    )]
    GroupSilent {
        /// How long the client waited.
        waited: Duration,
        /// The multicast address.
        group: SocketAddr,
        /// The addresses that replies come from.
        members: Vec<SocketAddr>,
    },
    /// The members in cluster.ron belong to two clusters, each of which has a leader.
    #[error(
        "two clusters answer, so this client uses neither: {0}. Run `hovercraft-ctl health`. Stop the nodes of the \
         wrong cluster, or remove their addresses from cluster.ron"
    )]
    TwoClusters(TwoClusters),
}

/// The operation of the errors about ordered sessions.
const OPEN_ORDERED: &str = "open an ordered session";

/// The remedy for a client that sends clear text.
const ENCRYPT: &str =
    "copy `encryption` and `clients` from a node's cluster.ron, and give this client a key file";

impl ConnectError {
    /// Whether the cluster declined an [ordered](crate::ClientBuilder::ordered) session, because it runs an earlier
    /// release or `hovercraft-ctl upgrade` has not been run.
    #[must_use]
    pub fn needs_upgrade(&self) -> bool {
        matches!(self, Self::Backend(error)
            if error.operation == OPEN_ORDERED && error.cause.kind() == io::ErrorKind::Unsupported)
    }

    /// Whether the cluster requires encryption, and this client's configuration lacks it.
    #[must_use]
    pub fn needs_encryption(&self) -> bool {
        matches!(self, Self::Backend(error) if error.remedy == ENCRYPT)
    }

    pub(crate) fn not_upgraded(address: SocketAddr) -> Self {
        let cause = "the cluster follows the rules of an earlier release";
        let remedy = "install this release on every node, then run `hovercraft-ctl upgrade`. An unreplicated server \
                      needs only the release";
        Self::not_ordered(address, io::ErrorKind::Unsupported, cause, remedy)
    }

    pub(crate) fn not_encrypted(address: SocketAddr) -> Self {
        let cause = "the cluster requires encryption";
        let cause = io::Error::new(io::ErrorKind::PermissionDenied, cause);
        let remedy = ENCRYPT;
        Self::Backend(BackendError { address, operation: "open a session", cause, remedy })
    }

    pub(crate) fn not_ordered(
        address: SocketAddr,
        kind: io::ErrorKind,
        cause: &str,
        remedy: &'static str,
    ) -> Self {
        let cause = io::Error::new(kind, cause);
        Self::Backend(BackendError { address, operation: OPEN_ORDERED, cause, remedy })
    }
}

/// The configuration has no group with this name.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error("no group is named {name:?}: the configuration has {}", names.join(", "))]
#[non_exhaustive]
pub struct UnknownGroup {
    /// The requested name.
    pub name: String,
    /// The names in the configuration.
    pub names: Vec<String>,
}

/// Why a [kept-alive](crate::ClientBuilder::keep_alive) session has ended.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum SessionEnd {
    /// The cluster no longer knows the session.
    #[error("the session has expired, or the cluster was bootstrapped again. Connect again")]
    Expired,
    /// No renewal succeeded for `limits.session_expiry`. The cluster was unreachable, or the client had no turns. If
    /// the cluster still has the session, the client closes it or lets it expire.
    #[error(
        "the session was not renewed within limits.session_expiry, because the cluster was unreachable or the client \
         was not polled. Connect again"
    )]
    NotRenewed,
}

/// Describes why a session was refused.
fn opening_text(reason: Reason) -> &'static str {
    match reason {
        Reason::AboveWindow => {
            "the cluster's sessions are full (limits.sessions_max). Close unused clients. The sessions of killed \
             clients expire after limits.session_expiry"
        }
        reason => reason_text(reason),
    }
}

/// The reason that a request ended without a reply.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum CallError {
    /// The cluster refused the request, and a retry would not help. See [`Self::may_have_been_executed`].
    #[error("{}{}", if *.0 == Reason::NotKept { "" } else { "refused: " }, reason_text(*.0))]
    Refused(Reason),
    /// No reply arrived before the timeout or the end of the session. The request may have been executed, or may still
    /// be.
    #[error("no answer before the timeout or the end of the session")]
    Unknown,
    /// The request was not executed and never will be. It never left this host, or an overloaded cluster refused it and
    /// confirmed the refusal.
    #[error(
        "not sent or not admitted: the cluster is overloaded, or did not open a session in time. A wrong client \
         key, a reached limits.sessions_max, or members that belong to two clusters also prevent a session"
    )]
    NotSent,
    /// The client did not accept the request.
    #[error(transparent)]
    Submit(#[from] SubmitError),
}

/// The reason that the client did not accept a request. Nothing was sent.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum SubmitError {
    /// The session's window or the client's capacity is exhausted, or no session is open. Poll, then try again.
    #[error("too many requests are in flight, or no session is open yet")]
    Full,
    /// The request exceeds the maximum message size or the cluster's `limits.request_max`.
    #[error(
        "a request of {len} bytes: must be at most {max} (see limits.request_max in cluster.ron)"
    )]
    TooLarge {
        /// Its length, in bytes.
        len: usize,
        /// The limit, in bytes.
        max: usize,
    },
}

impl CallError {
    /// Whether the write is known to have been executed, and only its reply is lost.
    #[must_use]
    pub fn is_reply_lost(&self) -> bool {
        *self == Self::Refused(Reason::NotKept)
    }

    /// Whether a write that ended with this error may have been executed, or may still be.
    ///
    /// In general a refusal applies to one packet, and another copy of the request may still succeed (HC10). Three
    /// refusals prove that the request was not executed, because they follow from the request itself or are decided
    /// when it is applied:
    ///
    /// - The request is too large.
    /// - It is marked as a read, but would change state.
    /// - Its session has expired (HC7b). The client reports this only if the refusal comes from the session's own
    ///   cluster and the request was sent once. After a retry, the first copy may have been executed before the session
    ///   expired.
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

/// Describes a refusal for an error message.
#[must_use]
pub fn reason_text(reason: Reason) -> &'static str {
    match reason {
        Reason::Overload => "the cluster is overloaded",
        Reason::UnknownSession => {
            "the session is unknown: it expired, or the cluster was bootstrapped again"
        }
        Reason::AboveWindow => "the request number is beyond the session's window",
        Reason::ChangesState => {
            "the request is marked as a read but would change state, or this client may only read"
        }
        Reason::TooLarge => "the request is longer than the cluster accepts",
        Reason::NoLeader => "the node knows no leader",
        Reason::NotKept => "executed, reply lost",
        Reason::Failed => {
            "the service failed or stopped (see `hovercraft-ctl health` and the nodes' logs), or the cluster \
             requires encryption"
        }
        Reason::DiskFull => {
            "the cluster's disks are full. It resumes automatically when space is freed"
        }
        Reason::ReplyTooLong => {
            "the reply is longer than limits.reply_max. If the request was a write, it was executed"
        }
    }
}
