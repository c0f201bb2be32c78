//! The options and constructors that were released before [`ClientBuilder`]. Each converts to a builder.
#![expect(clippy::missing_errors_doc, reason = "the errors are those of the builder's methods")]

use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use dataplane::backend::Queue;
use dataplane::clock::Clock;
use dataplane::udp::Udp;
use hovercraft_config::Cluster;

use crate::builder::{OPEN_MAX, RETRY_MAX, SOCKET_BUFFER, TIMEOUT};
use crate::{AsyncClient, AsyncListener, Client, ClientBuilder, ConnectError, Listen};
use crate::{ListenError, Listener, Reader, Retry, Sources, UnknownGroup};

/// The settings of a client as a struct. [`ClientBuilder`] offers the same and more.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// See [`ClientBuilder::group`].
    pub group: usize,
    /// See [`ClientBuilder::plain`].
    pub plain: bool,
    /// See [`ClientBuilder::connect_timeout`].
    pub connect_timeout: Duration,
    /// See [`ClientBuilder::request_timeout`].
    pub request_timeout: Duration,
    /// The time of [`Retry::Fixed`], or [`Self::RETRY_AUTO`], which is the default.
    pub retry_after: Duration,
    /// See [`ClientBuilder::retry_max`].
    pub retry_max: Duration,
    /// See [`ClientBuilder::open_max`].
    pub open_max: usize,
    /// See [`ClientBuilder::seed`].
    pub seed: Option<u64>,
    /// See [`ClientBuilder::source_address`].
    pub from: Option<IpAddr>,
    /// See [`ClientBuilder::socket_buffer`].
    pub socket_buffer: usize,
    /// See [`ClientBuilder::clock`].
    pub clock: Clock,
}

impl Options {
    /// The value of [`Self::retry_after`] that selects [`Retry::Adaptive`]. It is 50 ms plus one nanosecond.
    pub const RETRY_AUTO: Duration = Duration::from_nanos(50_000_001);

    /// The defaults, for the group with this `name` in cluster.ron.
    ///
    /// # Errors
    ///
    /// [`UnknownGroup`], which lists the names.
    pub fn for_group(cluster: &Cluster, name: &str) -> Result<Self, UnknownGroup> {
        Ok(Self { group: Client::builder(cluster).group_named(name)?.group, ..Self::default() })
    }

    /// A builder with these settings.
    pub fn builder(&self, cluster: &Cluster) -> ClientBuilder {
        let retry = match self.retry_after {
            Self::RETRY_AUTO => Retry::Adaptive,
            time => Retry::Fixed(time),
        };
        let timed = Client::builder(cluster)
            .connect_timeout(self.connect_timeout)
            .request_timeout(self.request_timeout)
            .retry(retry)
            .retry_max(self.retry_max);
        ClientBuilder {
            group: self.group,
            plain: self.plain,
            open_max: self.open_max,
            seed: self.seed.unwrap_or(0),
            from: self.from,
            socket_buffer: self.socket_buffer,
            clock: self.clock,
            ..timed
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            group: 0,
            plain: false,
            connect_timeout: TIMEOUT,
            request_timeout: TIMEOUT,
            retry_after: Self::RETRY_AUTO,
            retry_max: RETRY_MAX,
            open_max: OPEN_MAX,
            seed: None,
            from: None,
            socket_buffer: SOCKET_BUFFER,
            clock: Clock::start(),
        }
    }
}

/// Properties of a client's session, for [`Client::connect_with`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct SessionOptions {
    /// See [`ClientBuilder::ordered`].
    pub ordered: bool,
    /// See [`ClientBuilder::keep_alive`].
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

    fn apply(self, builder: ClientBuilder) -> ClientBuilder {
        ClientBuilder { ordered: self.ordered, keep_alive: self.keep_alive, ..builder }
    }
}

impl Client {
    /// [`ClientBuilder::connect`] with these options.
    pub fn connect(cluster: &Cluster, options: &Options) -> Result<Self, ConnectError> {
        options.builder(cluster).connect()
    }

    /// Like [`Self::connect`], for a session with these properties.
    pub fn connect_with(
        cluster: &Cluster,
        options: &Options,
        session: SessionOptions,
    ) -> Result<Self, ConnectError> {
        session.apply(options.builder(cluster)).connect()
    }

    /// Like [`Self::connect`], but [lazy](ClientBuilder::lazy).
    pub fn connect_lazily(cluster: &Cluster, options: &Options) -> Result<Self, ConnectError> {
        options.builder(cluster).lazy().connect()
    }

    /// Opens the socket that [`Self::connect`] would use.
    pub fn socket(cluster: &Cluster, options: &Options) -> Result<Udp, ConnectError> {
        options.builder(cluster).socket()
    }
}

impl<Q: Queue> Client<Q> {
    /// [`ClientBuilder::connect_on`] with these options.
    pub fn on(
        queue: Q,
        address: SocketAddr,
        cluster: &Cluster,
        options: &Options,
    ) -> Result<Self, ConnectError> {
        options.builder(cluster).connect_on(queue, address)
    }

    /// Like [`Self::on`], for a session with these properties.
    pub fn on_with(
        queue: Q,
        address: SocketAddr,
        cluster: &Cluster,
        options: &Options,
        session: SessionOptions,
    ) -> Result<Self, ConnectError> {
        session.apply(options.builder(cluster)).connect_on(queue, address)
    }

    /// [`ClientBuilder::connect_on_unless`] with these options.
    pub fn on_unless(
        queue: Q,
        address: SocketAddr,
        cluster: &Cluster,
        options: &Options,
        stopped: &dyn Fn() -> bool,
    ) -> Result<Self, ConnectError> {
        options.builder(cluster).connect_on_unless(queue, address, stopped)
    }
}

impl AsyncClient {
    /// [`ClientBuilder::connect_async`] with these options.
    pub async fn connect(cluster: &Cluster, options: &Options) -> Result<Self, ConnectError> {
        options.builder(cluster).connect_async().await
    }

    /// Like [`Self::connect`], for a session with these properties.
    pub async fn connect_with(
        cluster: &Cluster,
        options: &Options,
        session: SessionOptions,
    ) -> Result<Self, ConnectError> {
        session.apply(options.builder(cluster)).connect_async().await
    }

    /// Like [`Self::connect`], but [lazy](ClientBuilder::lazy).
    pub async fn connect_lazily(
        cluster: &Cluster,
        options: &Options,
    ) -> Result<Self, ConnectError> {
        options.builder(cluster).lazy().connect_async().await
    }
}

impl Listener {
    /// [`ClientBuilder::listen`] with these options.
    pub fn connect(
        cluster: &Cluster,
        options: &Options,
        listen: Listen,
        sources: &Sources,
    ) -> Result<Self, ListenError> {
        options.builder(cluster).listen(listen, sources)
    }

    /// Like [`Self::connect`], but [lazy](ClientBuilder::lazy).
    pub fn connect_lazily(
        cluster: &Cluster,
        options: &Options,
        listen: Listen,
        sources: &Sources,
    ) -> Result<Self, ListenError> {
        options.builder(cluster).lazy().listen(listen, sources)
    }
}

impl AsyncListener {
    /// [`ClientBuilder::listen_async`] with these options.
    pub async fn connect(
        cluster: &Cluster,
        options: &Options,
        listen: Listen,
        sources: &Sources,
    ) -> Result<Self, ListenError> {
        options.builder(cluster).listen_async(listen, sources).await
    }
}

impl Reader {
    /// [`ClientBuilder::reader`] with these options.
    pub fn new(
        cluster: &Cluster,
        options: &Options,
        sources: &Sources,
    ) -> Result<Self, ListenError> {
        options.builder(cluster).reader(sources)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_server::TestServer;

    fn cluster() -> Cluster {
        TestServer::start(hovercraft_config::Mode::Raft, Box::new(kv::Kv::default()), 8)
            .cluster(&[])
    }

    #[test]
    fn only_the_default_retry_time_selects_adaptive_retries() {
        let cluster = cluster();
        let retry =
            |retry_after| Options { retry_after, ..Options::default() }.builder(&cluster).retry;
        assert_eq!(retry(Options::default().retry_after), Retry::Adaptive);
        let fallback = Retry::Adaptive.timer();
        assert_eq!(retry(fallback), Retry::Fixed(fallback));
    }

    #[test]
    fn the_default_options_are_those_of_the_builder() {
        let (cluster, options) = (cluster(), Options::default());
        let builder = Client::builder(&cluster).clock(options.clock);
        assert_eq!(format!("{:?}", options.builder(&cluster)), format!("{builder:?}"));
    }
}
