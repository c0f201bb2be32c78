//! The settings of a client.

use core::net::IpAddr;
use core::time::Duration;

use dataplane::clock::Clock;
use hovercraft_config::Cluster;

use crate::client::Client;
use crate::error::UnknownGroup;

/// When a client sends an unanswered request again.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum Retry {
    /// As soon as measured round trips and later replies indicate a loss. A timer of at least 50 ms is the fallback.
    #[default]
    Adaptive,
    /// After this time without a reply, at least 1 ms. It doubles with each retry, up to [`ClientBuilder::retry_max`].
    /// It starts again when a waiting client finds another leader, or other members that it does not hear.
    Fixed(Duration),
}

impl Retry {
    /// The first value of the retry timer.
    pub(crate) fn timer(self) -> Duration {
        match self {
            Self::Adaptive => Duration::from_millis(50),
            Self::Fixed(time) => time,
        }
    }
}

/// The settings of a client, from [`Client::builder`]. The defaults suit applications and tools.
///
/// One builder can open any number of clients, listeners and readers. A time of more than a year, such as
/// [`Duration::MAX`], counts as one year.
///
/// ```no_run
/// # fn example(cluster: hovercraft_config::Cluster) -> Result<(), Box<dyn std::error::Error>> {
/// use hovercraft_client::{Client, Kind};
///
/// let mut client = Client::builder(&cluster).ordered().connect()?;
/// client.submit(Kind::Write, b"place order 7", 1)?;
/// client.submit(Kind::Write, b"cancel order 7", 2)?; // never executed before the order
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct ClientBuilder {
    pub(crate) cluster: Cluster,
    pub(crate) group: usize,
    pub(crate) plain: bool,
    pub(crate) ordered: bool,
    pub(crate) keep_alive: bool,
    pub(crate) read_index: bool,
    pub(crate) prefers_read_index: bool,
    pub(crate) logged_reads: Vec<fn(&[u8]) -> bool>,
    pub(crate) lazy: bool,
    pub(crate) listen_in: Option<u64>,
    pub(crate) connect_timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) retry: Retry,
    pub(crate) retry_max: Duration,
    pub(crate) open_max: usize,
    pub(crate) seed: u64,
    pub(crate) from: Option<IpAddr>,
    pub(crate) socket_buffer: usize,
    pub(crate) clock: Clock,
}

/// Longer times count as this one, so that no deadline overflows.
pub(crate) const TIME_MAX: Duration = Duration::from_hours(365 * 24);

pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const RETRY_MAX: Duration = Duration::from_millis(500);
pub(crate) const OPEN_MAX: usize = 4_096;
pub(crate) const SOCKET_BUFFER: usize = 4 << 20;

impl Client {
    /// The default settings for a client of the cluster's first group.
    pub fn builder(cluster: &Cluster) -> ClientBuilder {
        ClientBuilder {
            cluster: cluster.clone(),
            group: 0,
            plain: false,
            ordered: false,
            keep_alive: false,
            read_index: false,
            prefers_read_index: false,
            logged_reads: Vec::new(),
            lazy: false,
            listen_in: None,
            connect_timeout: TIMEOUT,
            request_timeout: TIMEOUT,
            retry: Retry::Adaptive,
            retry_max: RETRY_MAX,
            open_max: OPEN_MAX,
            seed: 0,
            from: None,
            socket_buffer: SOCKET_BUFFER,
            clock: Clock::start(),
        }
    }
}

impl ClientBuilder {
    /// Selects a group by its index in cluster.ron, from 0.
    pub fn group(self, group: usize) -> Self {
        Self { group, ..self }
    }

    /// Selects a group by its name in cluster.ron.
    ///
    /// # Errors
    ///
    /// [`UnknownGroup`], which lists the names.
    pub fn group_named(self, name: &str) -> Result<Self, UnknownGroup> {
        let names = || self.cluster.groups.iter().map(|group| group.name.clone());
        let unknown = || UnknownGroup { name: name.to_owned(), names: names().collect() };
        let group = names().position(|it| it == name).ok_or_else(unknown)?;
        Ok(self.group(group))
    }

    /// The name of the service that cluster.ron gives for the selected group.
    #[must_use]
    pub fn service(&self) -> &str {
        self.cluster.groups.get(self.group).map_or("", |group| &group.service)
    }

    /// Selects the client key, by its name in `clients.keys` or by the path of its file. The default is
    /// `HOVERCRAFT_KEY`, or else the weakest readable key that may write, or else one that may read. An empty text
    /// ignores the variable. For a call that needs `operate`, name such a key.
    /// `none` selects no key, which allows clear text under `encryption: preferred`.
    pub fn key(mut self, name_or_path: impl Into<String>) -> Self {
        self.cluster.own_key = Some(name_or_path.into());
        self
    }

    /// Requests take effect in the order of submission, also after packet loss and a leader change.
    ///
    /// - A request that ends with an error is executed before its successor, or never. The successor is still executed.
    /// - A read sees all earlier writes of the client and no later one. So a write is sent only when the earlier reads
    ///   are answered.
    /// - [Stale reads](Client::read_stale) are outside this order.
    /// - Completions may arrive in any order.
    ///
    /// A cluster that was bootstrapped by an earlier release needs `hovercraft-ctl upgrade` first. The client never
    /// falls back to an unordered session.
    pub fn ordered(self) -> Self {
        Self { ordered: true, ..self }
    }

    /// The client keeps its session open while it is idle, and never opens another one. Use it if the service ties
    /// state to the session, such as locks or orders.
    ///
    /// - An idle client sends an empty read four times per `limits.session_expiry`, and discards the reply.
    /// - A [`Client`] does that only during turns. Call [`poll`](Client::poll), or [`turn`](Client::turn) by its
    ///   [`deadline`](Client::deadline).
    /// - [`Client::session_end`] and [`AsyncClient::ended`](crate::AsyncClient::ended) report the end of the session.
    ///   No later request is executed.
    /// - The client needs room for one request of its own, so [`Self::open_max`] must be at least 2.
    ///
    /// In mode `unreplicated` this needs [`Self::ordered`]. Without that, the client has no session at all.
    pub fn keep_alive(self) -> Self {
        Self { keep_alive: true, ..self }
    }

    /// One node answers each [`Kind::Read`](crate::Kind::Read) without a log entry or a disk sync, so the capacity for
    /// reads grows with the nodes. A read still sees every write that completed before it.
    ///
    /// - A read can overtake this client's writes in flight.
    /// - Its [index](crate::Answer::index) is that of the last entry that it has seen.
    /// - The service gets that entry's log time, which does not advance while the cluster appends nothing.
    /// - A read is ordered as usual if its node is slow or runs an earlier release, or if the request needs several
    ///   packets. [`Client::read_index_counters`] shows how often.
    ///
    /// Connecting fails together with [`Self::ordered`], [`Self::keep_alive`] or [`Self::plain`]. Mode `unreplicated`
    /// has no log, so there this has no effect.
    pub fn read_index(self) -> Self {
        Self { read_index: true, ..self }
    }

    /// Like [`Self::read_index`], but a read gets a log entry while it could overtake a write of this client. That is
    /// while a write is in flight, and once after a write has timed out.
    ///
    /// It works with [`Self::keep_alive`]. It has no effect together with [`Self::read_index`], [`Self::ordered`] or
    /// [`Self::plain`].
    pub fn prefer_read_index(self) -> Self {
        Self { prefers_read_index: true, ..self }
    }

    /// Gives a log entry to each read whose body meets this condition, or that of an earlier call. Use it for reads that
    /// need the current log time. `log_reads_if(|_| true)` keeps a library from using ReadIndex.
    pub fn log_reads_if(mut self, condition: fn(&[u8]) -> bool) -> Self {
        self.logged_reads.push(condition);
        self
    }

    /// Connecting returns at once. A client opens its session when a request needs it, and a listener finds a node
    /// while it is read.
    ///
    /// [Stale reads](Client::read_stale) need no session, so they work even if the cluster has no majority. Until the
    /// session is open, [`Client::call`] waits for it and [`Client::submit`] returns
    /// [`SubmitError::Full`](crate::SubmitError::Full). A client of one unreplicated server opens its session at once,
    /// and accepts requests meanwhile.
    pub fn lazy(self) -> Self {
        Self { lazy: true, ..self }
    }

    /// Undoes [`Self::lazy`], [`Self::ordered`] and [`Self::keep_alive`]. A library uses it for the further clients
    /// that it opens with its caller's settings.
    pub fn default_session(self) -> Self {
        Self { lazy: false, ordered: false, keep_alive: false, ..self }
    }

    /// Listeners accept only the cluster with this [ID](Client::cluster_id), and fail with
    /// [`OtherCluster`](crate::ListenError::OtherCluster) in any other. Use it to listen from the index of a reply.
    /// By default a listener stays with the cluster that it reaches first. A reader always does.
    pub fn listen_in(self, cluster_id: Option<u64>) -> Self {
        Self { listen_in: cluster_id, ..self }
    }

    /// Uses standard R2P2 only: no session, 16-bit request IDs, no log index in replies, and no retries. When the
    /// [retry](Self::retry) timer expires, new requests go to another server.
    ///
    /// Such requests can go to a standard R2P2 server. In mode `unreplicated` the service then executes reads like
    /// writes, because they look the same on the wire. A refusal carries no reason, so every one is reported as
    /// [`Reason::Overload`](crate::Reason::Overload).
    pub fn plain(self) -> Self {
        Self { plain: true, ..self }
    }

    /// The timeout for opening a session, or for a listener to find a node. The default is 5 s.
    pub fn connect_timeout(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout: connect_timeout.min(TIME_MAX), ..self }
    }

    /// The timeout of a request. After it, the outcome is unknown. The default is 5 s. Keep it below half of the
    /// cluster's `limits.session_expiry`. For a call, it includes the waits for a session and for space in the window.
    pub fn request_timeout(self, request_timeout: Duration) -> Self {
        Self { request_timeout: request_timeout.min(TIME_MAX), ..self }
    }

    /// When to retry a request. The default is [`Retry::Adaptive`].
    pub fn retry(self, retry: Retry) -> Self {
        let retry = match retry {
            Retry::Fixed(time) => Retry::Fixed(time.min(TIME_MAX)),
            Retry::Adaptive => Retry::Adaptive,
        };
        Self { retry, ..self }
    }

    /// The maximum time between two attempts. The default is 500 ms. A longer [retry](Self::retry) timer raises it.
    /// Above five seconds, it is also the interval at which the member list is refreshed.
    pub fn retry_max(self, retry_max: Duration) -> Self {
        Self { retry_max: retry_max.min(TIME_MAX), ..self }
    }

    /// The maximum number of requests in flight, 1 to 32,768. The default is 4,096. The session's window may allow
    /// fewer.
    pub fn open_max(self, open_max: usize) -> Self {
        Self { open_max, ..self }
    }

    /// Mixed into the system's randomness for nonces, initial request numbers and jitter. Clients with equal seeds
    /// never share a session.
    pub fn seed(self, seed: u64) -> Self {
        Self { seed, ..self }
    }

    /// The local address to send from. By default the route to the cluster decides.
    ///
    /// Listeners and readers use it only if each member in cluster.ron has the same IP address for `data` and `admin`.
    /// Otherwise the admin ports may be on another network.
    pub fn source_address(self, from: IpAddr) -> Self {
        Self { from: Some(from), ..self }
    }

    /// The requested size of the socket's send and receive buffers, each in bytes of kernel memory. The default is
    /// 4 MiB.
    pub fn socket_buffer(self, socket_buffer: usize) -> Self {
        Self { socket_buffer, ..self }
    }

    /// The clock of [`Client::now`] and of completions. By default it starts when the builder is created.
    pub fn clock(self, clock: Clock) -> Self {
        Self { clock, ..self }
    }
}

/// The current settings, for code that receives a builder.
impl ClientBuilder {
    /// The cluster, with the selected [key](Self::key).
    #[must_use]
    pub fn get_cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The index of the [group](Self::group). The cluster may have no such group.
    #[must_use]
    pub fn get_group(&self) -> usize {
        self.group
    }

    /// See [`Self::connect_timeout`].
    #[must_use]
    pub fn get_connect_timeout(&self) -> Duration {
        self.connect_timeout
    }

    /// See [`Self::request_timeout`].
    #[must_use]
    pub fn get_request_timeout(&self) -> Duration {
        self.request_timeout
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::Client;

    #[test]
    fn default_session_resets_only_the_options_of_the_session() {
        let text = r#"(groups: [(mode: "raft", members: [
            (id: 1, data: "127.0.0.1:8000", admin: "127.0.0.1:9000")])])"#;
        let cluster = Cluster::from_str_at(Path::new("test.ron"), text).unwrap();
        let usual = Client::builder(&cluster).read_index().open_max(7);
        let reset = usual.clone().lazy().ordered().keep_alive().default_session();
        assert_eq!((reset.lazy, reset.ordered, reset.keep_alive), (false, false, false));
        assert_eq!((reset.read_index, reset.open_max), (true, 7));
    }
}
