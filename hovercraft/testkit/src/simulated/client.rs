//! Connects the real client library to a cluster in virtual time.

use core::cell::RefCell;
use core::net::SocketAddr;
use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::{Rc, Weak};

use dataplane::backend::{Arrival, BackendCounters, Instant, Queue};
use dataplane::sim::EndpointId;
use hovercraft_client::{Client, ClientBuilder};
use hovercraft_sim_core::cluster::{Cluster, GROUP, address};
use hovercraft_sim_core::services::Services;

use super::{Simulated, passes};
use crate::{PATIENCE, TestCluster};

/// The most packets that one call of `receive` reads.
const BURST: usize = 32;

/// The time that a turn without a packet takes. A client that polls without waiting thus lets the cluster run.
const IDLE_TURN: Duration = Duration::from_micros(1);

thread_local! {
    /// The cluster of each queue. A queue must be `Send`, and a cluster is not.
    static CLUSTERS: RefCell<BTreeMap<u64, Weak<RefCell<Cluster<Services>>>>> = RefCell::default();
}

/// The network and the clock of a client from [`TestCluster::connect`]. The cluster runs while the client waits.
#[derive(Debug)]
pub struct SimulatedQueue {
    id: u64,
    endpoint: EndpointId,
    seed: u64,
}

impl TestCluster<Simulated> {
    /// Connects the client that programs use, with its default settings. Its timeouts count in virtual time.
    ///
    /// The client works only in this thread, and only as long as the cluster exists.
    ///
    /// # Panics
    ///
    /// If the cluster opens no session.
    #[must_use]
    #[track_caller]
    pub fn connect(&self) -> Client<SimulatedQueue> {
        self.connect_with(|builder| builder)
    }

    /// Like [`Self::connect`], with other settings.
    ///
    /// # Panics
    ///
    /// If the cluster opens no session.
    #[track_caller]
    pub fn connect_with(
        &self,
        adjust: impl FnOnce(ClientBuilder) -> ClientBuilder,
    ) -> Client<SimulatedQueue> {
        let shared = &self.backend.0;
        let config = config(shared.borrow().knobs.nodes);
        let queue = SimulatedQueue::new(shared);
        let address = shared.borrow().network.address(queue.endpoint);
        match adjust(Client::builder(&config).connect_timeout(PATIENCE)).connect_on(queue, address)
        {
            Ok(client) => client,
            Err(error) => panic!("cannot connect to the simulated cluster: {error}"),
        }
    }
}

/// Describes the simulated nodes. No socket is opened for these addresses.
fn config(nodes: u8) -> hovercraft_config::Cluster {
    let member = |id| format!(r#"(id: {id}, data: "{0}", admin: "{0}"),"#, address(id));
    let members: String = (1..=nodes).map(member).collect();
    let text = format!(r#"(groups: [(multicast: "{GROUP}", members: [{members}])])"#);
    let config = hovercraft_config::Cluster::from_str_at(Path::new("simulated.ron"), &text);
    let mut config = config.unwrap_or_else(|error| unreachable!("{error}"));
    config.own_key = Some("none".to_owned());
    // A simulated service has no name, so the client of any typed service may call it.
    config.groups[0].service.clear();
    config
}

impl SimulatedQueue {
    fn new(shared: &Rc<RefCell<Cluster<Services>>>) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        CLUSTERS.with_borrow_mut(|clusters| clusters.insert(id, Rc::downgrade(shared)));
        let cluster = &mut *shared.borrow_mut();
        Self { id, endpoint: cluster.add_external_endpoint(), seed: cluster.random.below(u64::MAX) }
    }

    fn with_cluster<T>(&self, act: impl FnOnce(&mut Cluster<Services>) -> T) -> T {
        let Some(cluster) = CLUSTERS.with_borrow(|clusters| clusters.get(&self.id)?.upgrade())
        else {
            panic!("the simulated cluster was dropped, or belongs to another thread");
        };
        act(&mut cluster.borrow_mut())
    }
}

impl Drop for SimulatedQueue {
    fn drop(&mut self) {
        // The table is already gone if the thread is ending.
        let _ = CLUSTERS.try_with(|clusters| clusters.borrow_mut().remove(&self.id));
    }
}

impl Queue for SimulatedQueue {
    fn now(&self) -> Instant {
        self.with_cluster(|cluster| cluster.now)
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        self.wait(IDLE_TURN);
        let next = || self.with_cluster(|cluster| cluster.receive_at(self.endpoint));
        let burst = Vec::from_iter(core::iter::from_fn(next).take(BURST));
        burst.iter().for_each(|delivery| take(delivery.arrival()));
        burst.len()
    }

    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        let bytes = [head, tail].concat();
        self.with_cluster(|cluster| cluster.network.send(cluster.now, self.endpoint, to, &bytes));
        true
    }

    fn flush(&mut self) {}

    fn wait(&mut self, for_at_most: Duration) {
        passes(self.with_cluster(|cluster| cluster.run_until_received(self.endpoint, for_at_most)));
    }

    fn simulated_seed(&self) -> Option<u64> {
        Some(self.seed)
    }

    fn counters(&self) -> BackendCounters {
        self.with_cluster(|cluster| cluster.network.endpoint_counters(self.endpoint))
    }
}
