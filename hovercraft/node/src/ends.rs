//! The parts that a node is built from: an open back end and a service factory.

use std::sync::Arc;

use dataplane::backend::Queue;
use dataplane::coalesce::Coalescing;
use dataplane::udp::Waker;

/// An open back end: the queue and the waker of each half.
#[derive(Debug)]
pub(crate) struct Ends<Q> {
    pub(crate) network: Q,
    pub(crate) application: Q,
    pub(crate) wake_network: Option<Waker>,
    pub(crate) wake_application: Option<Waker>,
}

impl<Q: Queue> Ends<Q> {
    /// Enables coalescing of client packets into shared datagrams, in both directions.
    pub(crate) fn coalescing(self) -> Ends<Coalescing<Q>> {
        let Self { network, application, wake_network, wake_application } = self;
        let network = Coalescing::new(network);
        let application = network.sibling(application);
        Ends { network, application, wake_network, wake_application }
    }
}

/// Creates a service with an empty state: once at startup, and once for each snapshot that the node receives.
pub(crate) type Make<S> = Arc<dyn Fn() -> S + Send + Sync>;
