//! The settings and the constructor that were released with the client's frozen [`Options`].

use std::net::TcpListener;

use app_common::proxy::RETRY_MAX;
use hovercraft_client::Options;
use hovercraft_config::Cluster;

use crate::Proxy;

/// The settings of a [`Proxy`]. See [`Arguments`](crate::arguments::Arguments).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// Options of the proxy's cluster clients.
    pub options: Options,
    /// The server's port. See [`Proxy::connect`].
    pub port: Option<u16>,
}

impl Default for Settings {
    fn default() -> Self {
        let options = Options { retry_max: RETRY_MAX, ..Options::default() };
        Self { options, port: None }
    }
}

impl Proxy {
    /// [`Self::connect`] with these settings.
    ///
    /// # Errors
    ///
    /// As for [`Self::connect`].
    pub fn open(
        listener: TcpListener,
        cluster: &Cluster,
        settings: Settings,
    ) -> anyhow::Result<Self> {
        Self::connect(listener, settings.options.builder(cluster), settings.port)
    }
}
