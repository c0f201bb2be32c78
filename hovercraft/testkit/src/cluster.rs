//! The operations that work with every [`Backend`].

use core::time::Duration;

use crate::backend::{Backend, Error, Event, Kind, Listen, Reply, Status};
use crate::processes::Processes;

/// How long a test waits for anything, on the cluster's clock. A shared machine can stall for many seconds.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// The time between two checks of a condition.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A cluster under test. Dropping it ends its nodes.
///
/// Nodes are named by their member IDs, from 1. A method that waits panics after 90 seconds.
pub struct TestCluster<B = Processes> {
    pub(crate) backend: B,
}

impl<B: Backend> TestCluster<B> {
    /// Controls the nodes of this back end.
    pub fn new(backend: B) -> Self {
        Self { backend }
    }

    /// The nodes that are running and not paused.
    pub fn running(&self) -> Vec<u8> {
        self.backend.running()
    }

    /// A node's view of the cluster, or `None` if it does not respond.
    pub fn status(&self, node: u8) -> Option<Status> {
        self.backend.status(node)
    }

    /// Waits until all running nodes agree on a leader among them, and returns it.
    #[track_caller]
    pub fn leader(&self) -> u8 {
        self.leader_of(&self.running())
    }

    /// Waits until these nodes agree on a leader among them, and returns it.
    #[track_caller]
    pub fn leader_of(&self, nodes: &[u8]) -> u8 {
        self.wait_for(&format!("a leader that the nodes {nodes:?} agree on"), || {
            let leader = self.status(*nodes.first()?)?.leader.filter(|it| nodes.contains(it))?;
            let agrees = |&node| self.status(node).is_some_and(|it| it.leader == Some(leader));
            nodes.iter().all(agrees).then_some(leader)
        })
    }

    /// Waits for a leader, and returns the other running nodes, beginning with the next higher ID.
    #[track_caller]
    pub fn followers(&self) -> Vec<u8> {
        let (leader, mut nodes) = (self.leader(), self.running());
        nodes.retain(|&node| node != leader);
        nodes.sort_by_key(|&node| node < leader);
        nodes
    }

    /// Starts a node that is not running. It finds what it has written to its disk.
    pub fn start(&self, node: u8) {
        self.backend.start(node);
    }

    /// Ends a node without warning. It loses its memory, and its disk keeps all writes.
    pub fn kill(&self, node: u8) {
        self.backend.kill(node);
    }

    /// Kills a node if it is running, and starts it again.
    pub fn restart(&self, node: u8) {
        self.kill(node);
        self.start(node);
    }

    /// Stops a node until [`resume`](Self::resume). It keeps its memory.
    pub fn pause(&self, node: u8) {
        self.backend.set_paused(node, true);
    }

    /// Continues a paused node.
    pub fn resume(&self, node: u8) {
        self.backend.set_paused(node, false);
    }

    /// Drops all traffic between the nodes in `side` and the other nodes, until the next partition or
    /// [`heal`](Self::heal). Clients still reach every node.
    ///
    /// # Errors
    ///
    /// [`Error::Unsupported`] if this cluster cannot drop traffic.
    pub fn partition(&self, side: &[u8]) -> Result<(), Error> {
        self.backend.partition(side)
    }

    /// Ends the partition.
    ///
    /// # Errors
    ///
    /// Like [`partition`](Self::partition).
    pub fn heal(&self) -> Result<(), Error> {
        self.backend.partition(&[])
    }

    /// Ends these nodes at the same time. Their disks may lose any write that was not synced.
    ///
    /// # Errors
    ///
    /// [`Error::Unsupported`] if this cluster's disks cannot lose writes.
    pub fn cut_power(&self, nodes: &[u8]) -> Result<(), Error> {
        self.backend.cut_power(nodes)
    }

    /// Sends a request that may change the state, and waits for its reply.
    ///
    /// # Errors
    ///
    /// [`Error::NotExecuted`] or [`Error::Unknown`].
    pub fn write(&self, request: impl AsRef<[u8]>) -> Result<Reply, Error> {
        self.backend.call(Kind::Write, request.as_ref())
    }

    /// Sends a request that only reads, and waits for its reply.
    ///
    /// # Errors
    ///
    /// Like [`write`](Self::write).
    pub fn read(&self, request: impl AsRef<[u8]>) -> Result<Reply, Error> {
        self.backend.call(Kind::Read, request.as_ref())
    }

    /// Subscribes to an event stream. The listener survives the loss of its node.
    ///
    /// # Errors
    ///
    /// [`Error::Stream`] if no node accepts the subscription.
    pub fn listen(&self, listen: Listen) -> Result<Events<'_, B>, Error> {
        Ok(Events { cluster: self, listener: self.backend.listen(listen)? })
    }

    /// Lets the cluster run for this long.
    pub fn advance(&self, time: Duration) {
        self.backend.advance(time);
    }

    /// Lets the cluster run until `attempt` returns a value. `what` names that value in the panic.
    #[track_caller]
    pub fn wait_for<T>(&self, what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
        let deadline = self.backend.elapsed() + PATIENCE;
        loop {
            if let Some(found) = attempt() {
                return found;
            }
            assert!(self.backend.elapsed() < deadline, "waited {PATIENCE:?} for {what}");
            self.advance(POLL_INTERVAL);
        }
    }

    /// Lets the cluster run until a condition holds.
    #[track_caller]
    pub fn wait_until(&self, what: &str, mut condition: impl FnMut() -> bool) {
        self.wait_for(what, || condition().then_some(()));
    }

    /// Waits until all running nodes have applied the same committed entries, and asserts that their states are equal.
    /// Returns the applied index.
    #[track_caller]
    pub fn assert_equal_states(&self) -> u64 {
        self.assert_equal_states_of(&self.running())
    }

    /// Like [`assert_equal_states`](Self::assert_equal_states), for these nodes.
    #[track_caller]
    pub fn assert_equal_states_of(&self, nodes: &[u8]) -> u64 {
        let states = self.wait_for("equal applied indexes", || {
            let index = self.status(*nodes.first()?)?.commit;
            let is_there = |it: Status| (it.commit, it.applied) == (index, index);
            nodes.iter().all(|&node| self.status(node).is_some_and(is_there)).then_some(())?;
            let state = |&node| self.backend.state(node).filter(|state| state.0 == index);
            nodes.iter().map(state).collect::<Option<Vec<_>>>()
        });
        let are_equal = states.iter().all(|state| *state == states[0]);
        assert!(are_equal, "the states of nodes {nodes:?} differ (index, hash): {states:?}");
        states[0].0
    }
}

/// The events of one stream, from [`TestCluster::listen`].
pub struct Events<'a, B: Backend> {
    cluster: &'a TestCluster<B>,
    listener: B::Listener,
}

impl<B: Backend> Events<'_, B> {
    /// Lets the cluster run until the next event arrives.
    ///
    /// # Errors
    ///
    /// [`Error::Stream`] after a gap, or at the end of the stream.
    #[track_caller]
    pub fn wait(&mut self) -> Result<Event, Error> {
        let Self { cluster, listener } = self;
        cluster.wait_for("an event", || cluster.backend.poll(listener).transpose())
    }
}
