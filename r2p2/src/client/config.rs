//! The client's configuration, errors, events and counters.

use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::time::Duration;

use thiserror::Error;

use crate::buffer::Body;
use crate::refusal::Reason;
use crate::service::Outcome;
use crate::{fragment, pacing, reassembly};

/// Maximum number of requests in flight per client. It is half of the 16-bit ID space, so the low 16 bits identify a
/// request.
pub const OPEN_MAX: usize = 32_768;

/// A placeholder for the multicast group address. It means that each server gets a unicast copy.
pub const EVERY_SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// How a client numbers its requests.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Mode {
    /// Standard R2P2: 16-bit IDs, and no retries by default.
    Plain,
    /// 64-bit request numbers without a session. Use it for several unreplicated servers, which share none.
    Sessionless,
    /// The client opens a session automatically. A write is executed at most once (HC7b).
    Session,
}

/// Client settings. [`ClientConfig::new`] provides defaults.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// How requests are numbered.
    pub mode: Mode,
    /// Server addresses. A request that does not go to the group goes to one of them. The client prefers the server
    /// that last replied, and moves to the next one after a timeout or if the server knows no leader.
    pub servers: Vec<SocketAddr>,
    /// The destination of replicated requests in the `hovercraft` modes: a multicast group, or [`EVERY_SERVER`] for a
    /// copy to each server. `None` in the other modes.
    pub group: Option<SocketAddr>,
    /// Whether to fall back to a copy per server if the group does not reply. Routers and clouds may not carry
    /// multicast.
    pub or_copies: bool,
    /// Middleboxes in front of the group or the servers, in order of preference. All requests go through one, except
    /// those with policy [`Fixed`](crate::header::Policy::Fixed).
    pub middleboxes: Vec<SocketAddr>,
    /// Interval between membership queries, whose result replaces [`Self::servers`]. `None` disables them. Only clients
    /// with sessions send them: standard R2P2 has no such query, and mode `unreplicated` has no members.
    pub members_every: Option<Duration>,
    /// Maximum number of requests in flight, up to [`OPEN_MAX`].
    pub open_max: usize,
    /// Timeout before the first retry. It doubles with each retry. A standard R2P2 client, which does not retry, sends
    /// new requests to another server after this time.
    pub retry_after: Duration,
    /// Maximum interval between two attempts.
    pub retry_max: Duration,
    /// Maximum number of attempts per request. 1 disables retries, as a server without duplicate detection requires,
    /// and is the default for [`Mode::Plain`]. In that mode, higher values are for clusters that keep a `plain_window`
    /// for older programs.
    pub tries_max: u32,
    /// Timeout after which a request's outcome is reported as unknown.
    pub give_up_after: Duration,
    /// The cluster's duplicate detection window for requests without a session (HC7c). Such a request is not retried
    /// later than this time minus `packet_life` after its first attempt. The window also limits the rate at which
    /// 16-bit IDs are used.
    pub plain_window: Duration,
    /// Maximum lifetime of a packet in the network.
    pub packet_life: Duration,
    /// Buffer capacity for requests and replies, in bytes.
    pub pool_bytes: usize,
    /// Limits for reassembling multi-packet replies.
    pub reassembly: reassembly::Settings,
    /// Limits for sending multi-packet requests.
    pub pacing: pacing::Settings,
}

/// Why a client configuration is invalid.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum ConfigError {
    /// There is no address to send to.
    #[error("servers is empty and there is no group: at least one address is needed")]
    Nobody,
    /// `open_max` is zero or too large.
    #[error("open_max = {0}: must be 1 to {OPEN_MAX}")]
    OpenMax(usize),
    /// A request could never be sent.
    #[error("tries_max = 0: must be at least 1")]
    TriesMax,
    /// Requests would be retried without a pause.
    #[error("retry_after = {0:?}: must be at least 1 ms and at most retry_max = {1:?}")]
    RetryAfter(Duration, Duration),
    /// Membership queries would be more frequent than retries.
    #[error("members_every = {0:?}: must be at least retry_max = {1:?}")]
    MembersEvery(Duration, Duration),
}

/// Why a request was not accepted.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum SubmitError {
    /// The limit on requests in flight is reached, or the buffers are full. Poll for events, then try again.
    #[error("too many requests are in flight")]
    Full,
    /// The request exceeds the maximum message size.
    #[error("the request has {len} bytes, but the limit is {max}")]
    TooLong {
        /// Bytes given.
        len: usize,
        /// Bytes allowed.
        max: usize,
    },
    /// The client is closing or closed.
    #[error("the client is closed")]
    Closed,
}

/// An event about the session or a request. Every accepted request ends in exactly one of `Answered`, `Refused`,
/// `Unknown` and `NotSent`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// A session is open. Requests that were submitted earlier are sent now.
    SessionOpened {
        /// The session ID.
        session: u64,
        /// How many request numbers may be in use at a time.
        window: u32,
        /// Idle time after which the session expires.
        expiry: Duration,
    },
    /// The cluster does not know the session, or no longer does. The client is opening another one.
    SessionLost {
        /// The ID of the lost session. It is 0 if the client gives up an optional session, and opens no other.
        session: u64,
    },
    /// A request was executed.
    Answered {
        /// The tag that was passed to `submit`.
        tag: u64,
        /// The request's number.
        number: u64,
        /// Log index of the execution. 0 if it was outside the log or the server did not report it.
        executed: u64,
        /// The outcome that the service reported. Standard R2P2 does not carry it.
        outcome: Outcome,
        /// The reply.
        body: Body,
        /// The server that replied.
        from: SocketAddr,
    },
    /// A request was refused and will not be retried. It may still have been executed, because a refusal applies to one
    /// packet (HC10). [`Reason::NotKept`] means that it was executed.
    Refused {
        /// The tag that was passed to `submit`.
        tag: u64,
        /// The request's number.
        number: u64,
        /// The reason that the server gave.
        reason: Reason,
    },
    /// No reply arrived. The request may have been executed, or may still be.
    Unknown {
        /// The tag that was passed to `submit`.
        tag: u64,
        /// The request's number.
        number: u64,
    },
    /// The request was not executed and never will be. It was never sent, or it was refused and the cluster confirmed
    /// its [cancellation](crate::cancel).
    NotSent {
        /// The tag that was passed to `submit`.
        tag: u64,
        /// The request's number.
        number: u64,
    },
    /// The session is closed or abandoned. The client sends nothing more.
    Closed,
}

/// Totals since the start.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ClientCounters {
    /// Requests accepted.
    pub submitted: u64,
    /// Requests sent for the first time.
    pub sent: u64,
    /// Retries sent.
    pub repeated: u64,
    /// Refusals (NACKs) that lead to a retry.
    pub backed_off: u64,
    /// Requests answered.
    pub answered: u64,
    /// Requests that ended with a refusal.
    pub refused: u64,
    /// Requests whose outcome is unknown.
    pub unknown: u64,
    /// Requests that were never sent, or were cancelled.
    pub not_sent: u64,
    /// Retransmission requests received for packets of long requests.
    pub asked_for_packets: u64,
    /// Retransmission requests sent for packets of long replies.
    pub asks: u64,
    /// Sessions opened.
    pub sessions: u64,
    /// Membership queries sent.
    pub members_asked: u64,
    /// Newer member lists adopted.
    pub members_learned: u64,
    /// Times that an unresponsive middlebox was bypassed.
    pub ways_changed: u64,
}

impl ClientConfig {
    /// A client of `servers`, without a group.
    #[must_use]
    pub fn new(mode: Mode, servers: Vec<SocketAddr>) -> Self {
        let body_max = fragment::Form::PlainResponse { request_id: 0 }.body_max();
        Self {
            mode,
            servers,
            group: None,
            or_copies: false,
            middleboxes: Vec::new(),
            members_every: None,
            open_max: 1_024,
            retry_after: Duration::from_millis(30),
            retry_max: Duration::from_millis(500),
            tries_max: if mode == Mode::Plain { 1 } else { u32::MAX },
            give_up_after: Duration::from_secs(10),
            plain_window: Duration::from_secs(1),
            packet_life: Duration::from_millis(100),
            pool_bytes: 64 << 20,
            reassembly: reassembly::Settings {
                messages_max: 256,
                body_max,
                ..reassembly::Settings::default()
            },
            pacing: pacing::Settings { messages_max: 256, ..pacing::Settings::default() },
        }
    }

    pub(super) fn check(&self) -> Result<(), ConfigError> {
        if self.servers.is_empty() && self.group.is_none() {
            return Err(ConfigError::Nobody);
        }
        if !(1..=OPEN_MAX).contains(&self.open_max) {
            return Err(ConfigError::OpenMax(self.open_max));
        }
        if self.tries_max == 0 {
            return Err(ConfigError::TriesMax);
        }
        let range = Duration::from_millis(1)..=self.retry_max;
        if !range.contains(&self.retry_after) {
            return Err(ConfigError::RetryAfter(self.retry_after, self.retry_max));
        }
        if let Some(every) = self.members_every.filter(|&every| every < self.retry_max) {
            return Err(ConfigError::MembersEvery(every, self.retry_max));
        }
        Ok(())
    }
}
