//! Reads the state of the systemd units of nodes on DPDK.

use crate::Root;

const PREFIX: &str = "hovercraft-node-dpdk@";

/// A node's unit that is running, or is about to start.
pub(crate) struct NodeUnit {
    pub(crate) name: String,
    /// Whether its program has started. Otherwise it waits for another unit, or for its restart.
    pub(crate) has_started: bool,
}

pub(crate) fn live(root: &Root) -> Vec<NodeUnit> {
    // The list has an inactive unit only if a job for it is queued.
    let list = root.output(&format!("systemctl list-units --plain --no-legend {PREFIX}*.service"));
    let unit = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        [name, _load, state, substate, ..] if state != "failed" => Some(NodeUnit {
            name: name.to_owned(),
            has_started: matches!(substate, "start" | "running"),
        }),
        _ => None,
    };
    list.lines().filter_map(unit).collect()
}

/// The names of the units that start at each boot.
pub(crate) fn enabled(root: &Root) -> Vec<String> {
    let mut names = root.names("/etc/systemd/system/multi-user.target.wants");
    names.retain(|name| name.starts_with(PREFIX));
    names
}
