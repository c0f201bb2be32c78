//! What a restore does differently for the names of two bundled services.
//!
//! It follows from `service` in cluster.ron, because all members must agree on it, whichever program they run.
//! A property that concerns only one node belongs in a [`Profile`](super::profile::Profile).

use hovercraft_config::Group;

/// Whether a new cluster starts at a high index. The store's revisions, lease IDs and fencing tokens are log indexes.
pub(crate) fn is_renumbered(group: &Group) -> bool {
    group.service == "kv"
}

/// Whether the service restores from a Redis RDB file.
pub(crate) fn imports_rdb(group: &Group) -> bool {
    group.service == "redis"
}

/// Whether a file that begins with these bytes is an RDB file.
pub(crate) fn is_rdb(front: &[u8]) -> bool {
    front.starts_with(b"REDIS") || front.starts_with(b"VALKEY")
}
