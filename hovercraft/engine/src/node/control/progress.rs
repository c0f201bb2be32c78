//! Logs the beginning and the end of stalls and fallbacks.

use hovercraft::replica::Progress;
use hovercraft_health::readiness::describe;
use raft_core::ids::{NodeId, NodeSet};
use tracing::{info, warn};

use crate::data_path::board::Numbers;

/// Logs what has changed since `last`, and updates it.
pub(super) fn log_changes(last: &mut Progress, mut now: Progress, board: &Numbers) {
    // A node that has just started is expected to be behind.
    now.stall = now.stall.filter(|_| board.get("caught_up") != 0);
    let before = core::mem::replace(last, now);
    match (before.stall, now.stall) {
        (old, Some((stall, _))) if old.is_none_or(|(old, _)| old != stall) => {
            warn!("stalled: {}. Run `hovercraft-ctl health`", describe(stall));
        }
        (Some((_, lasted)), None) => info!(lasted_ms = lasted.as_millis(), "the stall has ended"),
        _ => {}
    }
    let ids = |nodes: NodeSet| nodes.iter().map(NodeId::number);
    for node in ids(now.narrow_paths.without(before.narrow_paths)) {
        warn!(node, "long packets do not reach that node, so it now gets them in two halves");
    }
    for node in ids(before.narrow_paths.without(now.narrow_paths)) {
        info!(node, "that node no longer gets long packets in two halves");
    }
    match (before.rerouted_hosts, now.rerouted_hosts) {
        (0, hosts @ 1..) => warn!(
            hosts,
            "clients keep retrying, so they are now served through other nodes. Unless a node has just stopped, \
             check the routes and firewalls between them and the leader"
        ),
        (1.., 0) => info!("all clients are served directly again"),
        _ => {}
    }
}
