//! Client options.

use core::net::IpAddr;
use core::time::Duration;

use dataplane::clock::Clock;

/// The settings of a [`Client`](crate::Client). [`Options::default`] suits applications and tools.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The index of the group in the configuration, from 0.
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
}

impl SessionOptions {
    /// The defaults, with [`ordered`](Self::ordered) set.
    pub const ORDERED: Self = Self { ordered: true };
}
