//! Reports an aggregator that does not work. The cluster then serves without it, so clients notice no error.

use crate::handle::Handle;
use crate::report::NodeStatus;

/// The name of the replica's number.
const FAILING: &str = "aggregator_failing";

pub(crate) const TROUBLE: &str =
    "the aggregator does not work, so the leader sends its appends to every follower directly";

pub(crate) const REMEDY: &str = "Check that the switch runs at an address in `switches`, and that all members reach \
    it. For a P4 switch, write its tables with `hovercraft-ctl switch`. The leader tries again within a minute";

impl Handle {
    pub(crate) fn is_aggregator_failing(&self) -> bool {
        self.boards().network.read().get(FAILING) != 0
    }
}

impl NodeStatus {
    /// False for an earlier release, which does not report it.
    pub(crate) fn is_aggregator_failing(&self) -> bool {
        self.counters.replica.get(FAILING).is_some_and(|&value| value != 0)
    }
}
