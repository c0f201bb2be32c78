//! Advice that both `health` and the nodes' logs give. Tests carry out each one; docs/operations/recovery.md has the steps.

/// For a node on disk whose data is of no use, while a majority serves.
pub(crate) const FRESH_DIRECTORY: &str = "while the others serve: stop this node, move its data directory aside, and start it on an empty one";

pub(crate) const REPLACED_TROUBLE: &str = "its data directory belongs to an incarnation that was replaced, for example while its volume was not mounted";

pub(crate) const ROLLED_BACK_TROUBLE: &str =
    "it lacks entries that it has acknowledged: its disk went back in time";

pub(crate) const HISTORY: &str = "this node may hold the only copy of acknowledged writes. Stop it, and save them with `hovercraft-node recover \
    --output FILE DIRECTORY`. Then either keep the others' history: move the directory aside and start the node; or keep this one: restore \
    FILE on all nodes (docs/operations/recovery.md)";

pub(crate) const ADDRESS: &str = "if that node runs on a copy of a data directory, stop it. If the member has moved there, put the address \
    into cluster.ron and restart the nodes that ignore it";

pub(crate) const LOST_MAJORITY: &str = "run `hovercraft-ctl snapshot save FILE`, which keeps all that the running nodes hold and says what may \
    be missing. Then stop all nodes, move their data directories aside if they have any, and start each with `--restore FILE` \
    (docs/operations/recovery.md)";
