//! What differs between simulations: the service, its requests, and its checks.

use core::time::Duration;

use r2p2::service::Service;
use raft_core::ids::{LogIndex, NodeId};

use crate::checks::{Found, Violation};
use crate::client::Habits;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::random::Random;

/// A request that a simulated client sends.
#[derive(Clone, Debug)]
pub struct Request {
    pub(crate) body: Vec<u8>,
    pub(crate) is_read: bool,
}

impl Request {
    /// A request that may change the state.
    pub fn write(body: impl Into<Vec<u8>>) -> Self {
        Self { body: body.into(), is_read: false }
    }

    /// A request that only reads.
    pub fn read(body: impl Into<Vec<u8>>) -> Self {
        Self { body: body.into(), is_read: true }
    }
}

/// The client that needs a request.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Asker<'a> {
    /// What it does.
    pub habits: &'a Habits,
    /// The number of its process.
    pub name: u64,
    /// A number that rises with each of its requests.
    pub count: u64,
}

/// How much a run checks. Each level includes those before it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Depth {
    /// The workload's checks, the promises of disks, and the code's own assertions.
    Service,
    /// The rules in [`crate::checks`], after every step.
    Protocol,
    /// Damaged copies of each disk that is opened.
    Damage,
}

/// A service under simulation. The simulator is compiled once for each implementation, so prefer a
/// [`Model`](crate::services::Model).
pub trait Workload: Sized + 'static {
    /// What the nodes run.
    type Service: Service + Send + 'static;
    /// What a node keeps beside it until the node ends.
    type Local: Default;

    /// The most commands that an application half executes in one turn.
    const BATCH_MAX: u64;

    /// How much the run checks.
    fn depth(&self) -> Depth;

    /// A new instance for this node.
    fn service(&self, node: NodeId) -> Self::Service;

    /// A client's next request.
    fn request(&mut self, asker: Asker<'_>, random: &mut Random) -> Request;

    /// A request that shows whether a client is served after the faults. No other one has this `text`.
    fn probe(&mut self, text: &str, random: &mut Random) -> Request;

    /// Configures a node before its first input. `may_bootstrap` is false if its disk belongs to a cluster.
    fn prepare(&self, _node: &mut Node<Self>, _may_bootstrap: bool) {}

    /// A stopped node is about to start. Returns false if it cannot, and it then stays down.
    fn restarts(&mut self, _node: &Node<Self>) -> bool {
        true
    }

    /// A node is about to install another member's snapshot at this index.
    fn receives(&mut self, _node: &Node<Self>, _index: LogIndex) {}

    /// Checks a node after each command of its application half.
    fn served(&mut self, _now: Duration, _node: &mut Node<Self>) -> Found {
        Ok(())
    }

    /// When [`Self::step`] has work.
    fn next_event(&self) -> Duration {
        Duration::MAX
    }

    /// Lets the workload's own participants act, in each turn of the cluster.
    fn step(_cluster: &mut Cluster<Self>) -> Found {
        Ok(())
    }

    /// Notes what those participants must receive during lasting faults: everything that has happened so far.
    fn expect_delivery(_cluster: &mut Cluster<Self>) {}

    /// Whether they have received it.
    fn is_delivered(_cluster: &Cluster<Self>) -> bool {
        true
    }

    /// Waits for those participants, when the faults have ended and the members agree.
    fn come_to_rest(_cluster: &mut Cluster<Self>) -> Found {
        Ok(())
    }

    /// Checks the history of a run, and returns whether it could be decided. `has_ended` is false if the run has lost
    /// its quorum for good.
    fn judge(cluster: &mut Cluster<Self>, has_ended: bool) -> Result<bool, Violation>;
}

/// A workload with keys, which scripts can address.
pub trait KeyValue: Workload {
    /// Sets a key.
    fn put(key: &[u8], value: &[u8]) -> Request;

    /// Reads all keys.
    fn scan() -> Request;
}
