//! The settings and constructors that were released with the client's frozen [`Options`].
#![expect(clippy::missing_errors_doc, reason = "the errors are those of `Door::connect`")]

use std::net::TcpListener;
use std::time::Duration;

use app_common::proxy::RETRY_MAX;
use hovercraft_client::Options;
use hovercraft_config::Cluster;

use crate::Door;
use crate::arguments::ProxyOptions;
use crate::listener::Listeners;

/// The settings of a [`Door`]. See [`Arguments`](crate::arguments::Arguments).
#[derive(Clone, Debug)]
pub struct Settings {
    /// Options of the proxy's cluster client.
    pub options: Options,
    /// The password for `AUTH`.
    pub password: Option<Vec<u8>>,
    /// How long commands wait for the cluster.
    pub timeout: Duration,
    /// Maximum interval between polls for published messages and replies to blocked clients.
    pub poll: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        let options = Options { retry_max: RETRY_MAX, ..Options::default() };
        Self {
            options,
            password: None,
            timeout: Duration::from_secs(10),
            poll: Duration::from_millis(10),
        }
    }
}

impl Door {
    /// [`Self::connect`] with these settings and one listener.
    pub fn open(
        listener: TcpListener,
        cluster: &Cluster,
        settings: Settings,
    ) -> anyhow::Result<Self> {
        Self::open_with(listener.into(), cluster, settings, &ProxyOptions::default())
    }

    /// Like [`Self::open`], with any listeners and all options.
    pub fn open_with(
        listener: Listeners,
        cluster: &Cluster,
        settings: Settings,
        options: &ProxyOptions,
    ) -> anyhow::Result<Self> {
        let Settings { options: client, password, timeout, poll } = settings;
        Self::connect(listener, &client.builder(cluster), password, timeout, poll, options)
    }
}
