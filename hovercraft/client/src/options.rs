//! Client options.

use core::net::IpAddr;
use core::time::Duration;

use dataplane::clock::Clock;
use hovercraft_config::Cluster;

use crate::error::UnknownGroup;

/// The settings of a [`Client`](crate::Client). [`Options::default`] suits applications and tools.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The index of the group in the configuration, from 0. [`Self::for_group`] finds it by name.
    pub group: usize,
    /// Use standard R2P2 only: no session, 16-bit request IDs, no log index in replies, and no retries.
    ///
    /// Mode `unreplicated` has no sessions, and its requests carry 64-bit numbers unless this is set. With this set,
    /// they can go to a standard R2P2 server. The service then executes reads like writes, because they look the same
    /// on the wire.
    pub plain: bool,
    /// The timeout for opening a session.
    pub connect_timeout: Duration,
    /// The timeout of a request. After it, the outcome is unknown. Keep it below half of the cluster's
    /// `limits.session_expiry`.
    pub request_timeout: Duration,
    /// The time without a reply before the first retry. It doubles with each retry. The default is
    /// [`Self::RETRY_AUTO`].
    ///
    /// A standard R2P2 request is not retried. Instead, new requests go to another server after this time.
    pub retry_after: Duration,
    /// The maximum time between two attempts.
    pub retry_max: Duration,
    /// The maximum number of requests in flight, 1 to 32,768. The session's window may allow fewer.
    pub open_max: usize,
    /// Mixed into the system's randomness for nonces, initial request numbers and jitter. Clients with equal seeds
    /// never share a session.
    pub seed: Option<u64>,
    /// The local address to send from. With `None`, the route to the cluster decides.
    pub from: Option<IpAddr>,
    /// The requested size of the socket's send and receive buffers, each in bytes of kernel memory.
    pub socket_buffer: usize,
    /// The clock of [`Client::now`](crate::Client::now) and of completions.
    pub clock: Clock,
}

impl Options {
    /// The value of [`Self::retry_after`] that derives retry times from measured round trips. As a duration it is the
    /// fallback timer of 50 ms. The additional nanosecond distinguishes it from an explicit 50 ms.
    pub const RETRY_AUTO: Duration = Duration::from_nanos(50_000_001);

    /// The defaults, for the group with this `name` in cluster.ron.
    ///
    /// # Errors
    ///
    /// [`UnknownGroup`], which lists the names.
    pub fn for_group(cluster: &Cluster, name: &str) -> Result<Self, UnknownGroup> {
        let names = || cluster.groups.iter().map(|group| group.name.clone());
        let unknown = || UnknownGroup { name: name.to_owned(), names: names().collect() };
        let group = names().position(|it| it == name).ok_or_else(unknown)?;
        Ok(Self { group, ..Self::default() })
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            group: 0,
            plain: false,
            connect_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(5),
            retry_after: Self::RETRY_AUTO,
            retry_max: Duration::from_millis(500),
            open_max: 4_096,
            seed: None,
            from: None,
            socket_buffer: 4 << 20,
            clock: Clock::start(),
        }
    }
}

/// Properties of a client's session, for [`Client::connect_with`](crate::Client::connect_with). Later releases may add
/// fields.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct SessionOptions {
    /// Requests take effect in the order of submission, also after packet loss and a leader change.
    ///
    /// - A request that ends with an error is executed before its successor, or never. The successor is still executed.
    /// - A read sees all earlier writes of the client and no later one. So a write is sent only when the earlier reads
    ///   are answered.
    /// - [Stale reads](crate::Client::read_stale) are outside this order.
    /// - Completions may arrive in any order.
    ///
    /// A cluster that was bootstrapped by an earlier release needs `hovercraft-ctl upgrade` first.
    pub ordered: bool,
    /// The client keeps its session open while it is idle, and never opens another one. Use it if the service ties
    /// state to the session, such as locks or orders.
    ///
    /// - An idle client sends an empty read four times per `limits.session_expiry`, and discards the reply.
    /// - A [`Client`](crate::Client) does that only during turns. Call [`poll`](crate::Client::poll), or
    ///   [`turn`](crate::Client::turn) by its [`deadline`](crate::Client::deadline).
    /// - [`Client::session_end`](crate::Client::session_end) and [`AsyncClient::ended`](crate::AsyncClient::ended)
    ///   report the end of the session. No later request is executed.
    /// - The client needs room for one request of its own, so [`Options::open_max`] must be at least 2.
    ///
    /// In mode `unreplicated` only an ordered client has a session. For any other client there, this has no effect.
    pub keep_alive: bool,
}

impl SessionOptions {
    /// The defaults, with [`ordered`](Self::ordered) set.
    pub const ORDERED: Self = Self { ordered: true, keep_alive: false };

    /// The defaults, with [`keep_alive`](Self::keep_alive) set.
    pub const KEEP_ALIVE: Self = Self { ordered: false, keep_alive: true };

    /// These options, with [`keep_alive`](Self::keep_alive) set.
    #[must_use]
    pub const fn kept_alive(self) -> Self {
        Self { keep_alive: true, ..self }
    }
}
