//! ReadIndex reads, which one node answers without a log entry.

use dataplane::backend::Queue;
use r2p2::client::{Client as Endpoint, ReadIndexCounters};

use super::Client;
use super::keep_alive::KeepAlive;
use crate::ClientBuilder;

/// Applies the builder's options for reads to the new endpoint of an unordered session in a replicated group.
pub(super) fn configure(
    endpoint: &mut Endpoint,
    keep_alive: Option<&mut KeepAlive>,
    builder: &ClientBuilder,
) {
    builder.logged_reads.iter().for_each(|&condition| endpoint.log_reads_if(condition));
    if builder.read_index {
        endpoint.enable_read_index();
    } else if builder.prefers_read_index {
        endpoint.prefer_read_index();
        keep_alive.into_iter().for_each(|it| it.expect_read_index(endpoint));
    }
}

impl<Q: Queue> Client<Q> {
    /// Does what [`ClientBuilder::read_index`](crate::ClientBuilder::read_index) does, for a client that is connected.
    ///
    /// Returns false, and changes nothing, in mode `unreplicated` and for a standard R2P2, ordered or kept-alive client.
    #[must_use]
    pub fn enable_read_index(&mut self) -> bool {
        if self.may_use_read_index && self.read_index_counters().is_none() {
            self.endpoint.enable_read_index();
        }
        self.may_use_read_index
    }

    /// How many reads were answered without a log entry, and how many fell back to the log. `None` if this client does
    /// not use ReadIndex.
    #[must_use]
    pub fn read_index_counters(&self) -> Option<ReadIndexCounters> {
        self.endpoint.read_index_counters()
    }
}
