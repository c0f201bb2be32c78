//! Advice that both `health` and the nodes' logs give. Tests carry out each remedy, and docs/operations/recovery.md has
//! the steps.

/// For a node whose data directory is unusable, while a majority is available.
pub const FRESH_DIRECTORY: &str = "While the other nodes are serving, stop this node, move its data directory \
    aside, and start it on an empty one";

pub const REPLACED_TROUBLE: &str = "its data directory belongs to an incarnation that was replaced, \
    for example while its volume was not mounted";

pub const ROLLED_BACK_TROUBLE: &str =
    "it lacks entries that it has acknowledged, so its disk was rolled back to an older state";

pub const HISTORY: &str = "This node may hold the only copy of acknowledged writes. Stop it, and save them \
    with `hovercraft-node recover --output FILE DIRECTORY`. To keep the other nodes' history, move the directory \
    aside and start the node. To keep this node's history, bootstrap a new cluster from FILE \
    (docs/operations/recovery.md)";

pub const ADDRESS: &str = "If that node runs on a copy of a data directory, stop it. If the member has moved \
    there, run `hovercraft-ctl members replace` with its new addresses. If the cluster has no leader, put the address \
    into cluster.ron and restart the nodes that ignore it";

pub const CERTIFICATE: &str = "Replace the files of `admin_tls`, and run `hovercraft-ctl reload` or send SIGHUP. Only \
    browsers, curl and Prometheus need this certificate";

/// Says when a certificate expires or has expired.
pub fn expiry(seconds_left: i64) -> String {
    let time = match seconds_left.unsigned_abs() {
        seconds @ ..172_800 => crate::span(seconds),
        seconds => format!("{} days", seconds / 86_400),
    };
    if seconds_left < 0 { format!("expired {time} ago") } else { format!("expires in {time}") }
}

/// What to do about an entry that hangs or kills the service on all nodes.
pub fn skip_advice(index: u64) -> String {
    format!(
        "stop all nodes, run `hovercraft-node recover --skip {index} --output FILE DIRECTORY...` on their data directories, move the \
         directories aside, and start each node with `--restore FILE` (docs/operations/recovery.md)"
    )
}

/// The warning of a node whose state requires encryption, while its file does not.
pub const OVERRULED: &str = "the cluster requires encryption, which overrules `encryption` in this \
    node's cluster.ron. Write `encryption: required` there. To turn encryption off, restart all nodes with \
    `preferred` first";

/// The start of the description of a failed snapshot.
pub const SNAPSHOT_FAULT: &str = "its service cannot";

pub const SNAPSHOT: &str = "Backups, log compaction and catching up depend on snapshots. Keep all data \
    directories, and restart no node in memory mode. Find the cause in the node's log. Then remove the offending data \
    with a request, or correct the service or its machine (docs/reference/snapshots.md)";

pub const REORDERED: &str = "the replay of the log has reached the recorded bytes in another order";

pub const REORDERED_REMEDY: &str = "Either values have changed places, or the snapshot has no fixed order. \
    Check the data. If only `snapshot` varies, sort its output or declare `Node::unordered_snapshot`, and restart \
    the node. See \"A replay that differs\" in docs/operations/recovery.md";

pub const RESTORE_ORDER: &str = "a restored state gives its snapshot's bytes in another order";

/// For a node that receives no multicast. Clients give the same advice, from `hovercraft_config::advice`.
pub const MULTICAST: &str = "check that `multicast` is the same in every cluster.ron, and that nodes and clients \
 share a network segment, because routers do not forward it. A switch with IGMP snooping drops group memberships \
 unless the network has an IGMP querier. Most clouds do not support multicast, so use `fan_out: unicast` there";

/// For a path that drops long packets. Clients give the same advice too.
pub const MTU: &str = "a link on the path has an MTU below 1,500 bytes and drops IP fragments. Find the path MTU with \
 `tracepath`, and set it as `mtu` in every cluster.ron, including the clients' copies";
