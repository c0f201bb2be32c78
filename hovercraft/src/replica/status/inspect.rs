//! Views for the simulator and the model checker. They are not meant for the request path.

use core::hash::{BuildHasher, Hasher};

use foldhash::fast::FixedState;
use raft_core::ids::LogIndex;

use crate::replica::{Core, Replica, Stage};

impl Replica {
    /// The Raft core, once this incarnation is in a cluster.
    #[must_use]
    pub fn core(&self) -> Option<&Core> {
        (self.membership.stage() == Stage::Member).then_some(&self.core)
    }

    /// The ID of this node's cluster, or 0 while it has none.
    #[doc(hidden)]
    #[must_use]
    pub fn cluster_id(&self) -> u64 {
        self.membership.cluster_id()
    }

    /// The body of the entry at `index`. `None` if the entry has no body, or is already applied here.
    #[must_use]
    pub fn body_at(&self, index: LogIndex) -> Option<&[u8]> {
        self.meta.get(index)?.body.map(|at| &self.store.body(at)[..])
    }

    /// The last decided index, and a hash of the tables. The hash is equal on every node at the same index (HC7a).
    #[must_use]
    pub fn tables(&self) -> (LogIndex, u64) {
        let mut hasher = FixedState::with_seed(7).build_hasher();
        self.dispatch.table().hash_protocol_state(&mut hasher);
        (self.dispatch.dispatched(), hasher.finish())
    }
}
