//! Reports an aggregator or a middlebox that does not work. The cluster then serves without it, so clients get no error.

use crate::check::Check;
use crate::report::NodeStatus;

/// A role of the switch that the cluster does without.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SwitchFailure {
    pub(crate) check: Check,
    /// The name of the replica's number.
    pub number: &'static str,
    pub trouble: &'static str,
    pub remedy: &'static str,
    /// The log line at its end.
    pub recovery: &'static str,
}

pub const ALL: [SwitchFailure; 2] = [
    SwitchFailure {
        check: Check::Aggregator,
        number: "aggregator_failing",
        trouble: "the aggregator does not work, so the leader sends its appends to every follower directly",
        remedy: "Check that the switch runs at an address in `switches`, and that all members reach it. \
                 `hovercraft-switch` needs the nodes' key file and their `encryption`. For a P4 \
                 switch, write its tables with `hovercraft-ctl switch`. The leader tries again within a minute",
        recovery: "the aggregator answers again, or this node is no longer the leader",
    },
    SwitchFailure {
        check: Check::Middlebox,
        number: "middlebox_bypassed",
        trouble: "the middlebox does not work for some clients, so they bypass it and its admission control",
        remedy: "Check that the switch runs at an address in `switches`, and that the network passes its packets, \
                 which have the clients' source addresses. For a P4 switch, write its tables with `hovercraft-ctl switch`",
        recovery: "no client has recently reported that it bypasses the middlebox",
    },
];

impl SwitchFailure {
    /// False for an earlier release, which does not report it.
    pub fn is_in(&self, status: &NodeStatus) -> bool {
        status.counters.replica.get(self.number).is_some_and(|&value| value != 0)
    }
}
