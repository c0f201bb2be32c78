//! Whether requests may go out: at once, or once a session is open.

use core::time::Duration;

use crate::Instant;
use crate::extension::Flags;
use crate::fragment::Form;
use crate::header::Policy;
use crate::opening::OpeningReply;

/// The state of the client's session.
#[derive(Clone, Debug)]
pub(super) enum Link {
    /// Requests need no session.
    Free,
    /// A session is being opened.
    Opening(Opening),
    /// A session is open.
    Open(Session),
    /// Nothing is sent any more.
    Closed,
}

/// An opening request, which is retried until it is answered.
#[derive(Clone, Debug)]
pub(super) struct Opening {
    /// Identifies the opening request. All attempts within one `plain_window` share it.
    pub(super) nonce: u64,
    pub(super) first_sent: Option<Instant>,
    pub(super) tries: u32,
    /// Its tries before the last restart of its backoff.
    pub(super) earlier_tries: u32,
    pub(super) sent_to: Option<usize>,
    pub(super) sent_at: Instant,
    /// When it is to be sent (again). `Instant::MAX` while the session is deferred.
    pub(super) due: Instant,
    /// A reply came from a sender that was not known to be a member.
    pub(super) passed_over: bool,
    /// A node has asked for it again, with a challenge.
    pub(super) challenged: bool,
}

/// An open session.
#[derive(Clone, Debug)]
pub(super) struct Session {
    pub(super) session: u64,
    /// The id of the cluster that opened it.
    pub(super) cluster: u64,
    pub(super) window: u64,
    pub(super) expiry: Duration,
    /// When a request was last answered.
    pub(super) used_at: Instant,
    /// The bits by which the nodes have granted the faster MAC and the keys from HKDF.
    pub(super) signing_grants: u32,
}

impl Opening {
    pub(super) fn new(nonce: u64, now: Instant) -> Self {
        Self {
            nonce,
            first_sent: None,
            tries: 0,
            earlier_tries: 0,
            sent_to: None,
            sent_at: now,
            due: now,
            passed_over: false,
            challenged: false,
        }
    }

    pub(super) fn form(&self, copies: bool) -> Form {
        let repeats = self.first_sent.is_some();
        let flags = Flags { opens: true, repeats, copies, ..Flags::NONE };
        let policy = Policy::Replicated;
        Form::Request { session: 0, number: self.nonce, above_floor: 0, policy, flags }
    }
}

impl Session {
    pub(super) fn new(session: u64, cluster: u64, reply: OpeningReply, now: Instant) -> Self {
        let (window, expiry) = (reply.window.into(), reply.expiry());
        Self { session, cluster, window, expiry, used_at: now, signing_grants: 0 }
    }

    /// Whether the session may be about to expire. Log time can differ from local time, so half of the expiry is a
    /// safety margin.
    pub(super) fn is_stale(&self, now: Instant) -> bool {
        now > self.used_at + self.expiry / 2
    }
}

impl Link {
    /// The value of the packets' session field. `None` while requests cannot be sent.
    pub(super) fn session(&self) -> Option<u64> {
        match self {
            Self::Free => Some(0),
            Self::Open(session) => Some(session.session),
            Self::Opening(_) | Self::Closed => None,
        }
    }

    /// Numbers that may be in use; while it is not known, as many as are taken.
    pub(super) fn window(&self) -> u64 {
        match self {
            Self::Open(session) => session.window,
            _ => u64::MAX,
        }
    }
}
