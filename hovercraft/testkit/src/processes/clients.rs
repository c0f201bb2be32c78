//! Clients of a cluster of processes, and requests to its admin ports.

use core::time::Duration;
use std::net::SocketAddr;

use dataplane::backend::{Arrival, BackendCounters, Queue};
use dataplane::udp::Udp;
use hovercraft::wire::ClusterKeys;
use hovercraft_client::{Client, ClientBuilder, ConnectError};
use hovercraft_config::{Cluster, Encryption, Mode};
use hovercraft_engine::admin_client::auth;
use hovercraft_engine::admin_client::transport::AdminError;
use hovercraft_engine::report::NodeStatus;

use super::{Processes, lock};
use crate::os::{must, wait_for, wait_until};
use crate::{PATIENCE, TestCluster};

/// A paused node accepts connections and never responds.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The settings of a test's clients, whose timeouts outlast a stall of the machine. Without a key, they may send clear
/// text under `encryption: preferred`. Their default key is one that may operate.
pub fn patient(config: &Cluster) -> ClientBuilder {
    let config = &mut config.clone();
    config.prefer_operator_key();
    let mut builder = Client::builder(config);
    if config.encryption == Encryption::Preferred && matches!(config.load_own_key(), Ok(None)) {
        builder = builder.key("none");
    }
    builder.connect_timeout(PATIENCE).request_timeout(Duration::from_secs(20))
}

impl Processes {
    pub(super) fn get(&self, node: u8, path: &str, timeout: Duration) -> Result<String, String> {
        // A node with an access list wants a key even for queries. A test may change the key file at any time.
        let current = lock(&self.config).load_keys().ok().flatten().map(|file| file.keys());
        let mut known = lock(&self.keys);
        if let Some(keys) = current {
            // The keys of another setting would keep TLS on after a test has turned it off.
            known.retain(|other| *other != keys && other.encryption() == keys.encryption());
            known.insert(0, keys);
        }
        let keys = known.clone();
        drop(known);
        let ask = |keys: &[_]| auth::get_under(keys, self.admin(node), path, timeout);
        let body = match ask(&keys) {
            // The node's file or its state requires encryption, and cluster.ron does not.
            Err(AdminError::Refused { status: 403, .. }) => {
                ask(&Vec::from_iter(keys.iter().map(ClusterKeys::requiring_encryption)))
            }
            body => body,
        };
        body.map(|it| String::from_utf8_lossy(&it).into_owned()).map_err(|error| error.to_string())
    }

    pub(super) fn report(&self, node: u8) -> Option<NodeStatus> {
        let status = self.get(node, "/status", STATUS_TIMEOUT).ok()?;
        Some(must("parse a member's status", serde_json::from_str(&status)))
    }

    pub(super) fn connect(
        &self,
        adjust: impl FnOnce(ClientBuilder) -> ClientBuilder,
    ) -> Result<Client, ConnectError> {
        let config = lock(&self.config).clone();
        // `connect` does not wait for an unreplicated server, and a request without a session is retried only briefly.
        if config.groups[0].mode == Mode::Unreplicated {
            wait_for("a running node", || self.report(1));
        }
        adjust(patient(&config)).connect()
    }
}

/// Clients and admin ports.
impl TestCluster<Processes> {
    /// Connects a client with its own session and [`patient`] settings.
    #[track_caller]
    pub fn client(&self) -> Client {
        self.client_with(|builder| builder)
    }

    /// Like [`Self::client`], with settings that `adjust` changes.
    #[track_caller]
    pub fn client_with(&self, adjust: impl FnOnce(ClientBuilder) -> ClientBuilder) -> Client {
        must("connect", self.backend.connect(adjust))
    }

    /// A member's full status, or `None` if it does not respond.
    pub fn report(&self, node: u8) -> Option<NodeStatus> {
        self.backend.report(node)
    }

    /// Waits until a member's [`report`](Self::report) has this property, and returns it.
    #[track_caller]
    pub fn wait_for_report(&self, node: u8, is_it: impl Fn(&NodeStatus) -> bool) -> NodeStatus {
        wait_for(&format!("the expected status of node {node}"), || {
            self.report(node).filter(&is_it)
        })
    }

    /// The response to a GET request on a node's admin port.
    ///
    /// # Errors
    ///
    /// The reason that there is no response, or the status and text of one that is not 200.
    pub fn try_get(&self, node: u8, path: &str) -> Result<String, String> {
        self.backend.get(node, path, PATIENCE)
    }

    /// Like [`try_get`](Self::try_get), for a request that must succeed.
    #[track_caller]
    pub fn get(&self, node: u8, path: &str) -> String {
        must(format_args!("get {path} from node {node}"), self.try_get(node, path))
    }

    /// Waits until a node passes `/readyz`.
    #[track_caller]
    pub fn wait_until_ready(&self, node: u8) {
        wait_until(&format!("the readiness of node {node}"), || {
            self.try_get(node, "/readyz").is_ok()
        });
    }

    /// The first sample of a metric, or `None` if the node has none or does not respond.
    ///
    /// `series` is the name without `hovercraft_`, a label such as `event="parked"`, or both with a space between them.
    pub fn metric(&self, node: u8, series: &str) -> Option<f64> {
        let metrics = self.try_get(node, "/metrics").ok()?;
        let mut samples =
            metrics.lines().filter_map(|it| it.strip_prefix("hovercraft_")?.rsplit_once(' '));
        let (_, value) = samples.find(|(key, _)| {
            let (name, labels) = key.split_once('{').unwrap_or((key, ""));
            series
                .split(' ')
                .all(|part| if part.contains('=') { labels.contains(part) } else { part == name })
        })?;
        value.parse().ok()
    }

    /// Waits until a [`metric`](Self::metric) has this property, and returns it.
    #[track_caller]
    pub fn wait_for_metric(&self, node: u8, series: &str, is_it: impl Fn(f64) -> bool) -> f64 {
        wait_for(&format!("the expected {series} of node {node}"), || {
            self.metric(node, series).filter(|&it| is_it(it))
        })
    }
}

/// A client's socket that loses datagrams in both directions, always in the same pattern.
pub struct LossySocket {
    socket: Udp,
    one_in: u64,
    random: u64,
}

impl LossySocket {
    /// Connects a client that loses about one in `one_in` datagrams. Its requests time out after 25 s.
    #[track_caller]
    pub fn connect(builder: ClientBuilder, one_in: u64) -> Client<Self> {
        let builder = builder.request_timeout(Duration::from_secs(25));
        let socket = must("open a socket", builder.socket());
        let (address, lossy) = (socket.own(), Self { socket, one_in, random: 1 });
        must("connect", builder.connect_on(lossy, address))
    }
}

fn is_lost(random: &mut u64, one_in: u64) -> bool {
    *random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
    (*random >> 33).is_multiple_of(one_in)
}

impl Queue for LossySocket {
    fn now(&self) -> Duration {
        self.socket.now()
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        self.socket.receive(&mut |arrival| {
            if !is_lost(&mut self.random, self.one_in) {
                take(arrival);
            }
        })
    }

    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        is_lost(&mut self.random, self.one_in) || self.socket.send(to, head, tail)
    }

    fn flush(&mut self) {
        self.socket.flush();
    }

    fn wait(&mut self, for_at_most: Duration) {
        self.socket.wait(for_at_most);
    }

    fn counters(&self) -> BackendCounters {
        self.socket.counters()
    }
}
