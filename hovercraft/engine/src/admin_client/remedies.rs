//! Advice that both `health` and the nodes' logs give. Tests carry out each remedy, and docs/operations/recovery.md has
//! the steps.

/// For a node whose data directory is unusable, while a majority is available.
pub(crate) const FRESH_DIRECTORY: &str = "While the other nodes are serving, stop this node, move its data directory \
    aside, and start it on an empty one";

pub(crate) const REPLACED_TROUBLE: &str = "its data directory belongs to an incarnation that was replaced, \
    for example while its volume was not mounted";

pub(crate) const ROLLED_BACK_TROUBLE: &str =
    "it lacks entries that it has acknowledged, so its disk was rolled back to an older state";

pub(crate) const ROLLED_BACK: &str = "Keep the leader running, and wait until it has sent the entries again. If the \
    leader runs an earlier release, stop this node, move its data directory aside, and start it on an empty one";

pub(crate) const ROLLED_BACK_WITHOUT_LEADER: &str =
    "It does not vote until a leader has sent it the entries again. Start all other voters";

pub(crate) const HISTORY: &str = "This node may hold the only copy of acknowledged writes. Stop it, and save them \
    with `hovercraft-node recover --output FILE DIRECTORY`. To keep the other nodes' history, move the directory \
    aside and start the node. To keep this node's history, restore FILE on all nodes (docs/operations/recovery.md)";

pub(crate) const ADDRESS: &str = "If that node runs on a copy of a data directory, stop it. If the member has moved \
    there, put the address into cluster.ron and restart the nodes that ignore it";

pub(crate) const LOST_MAJORITY: &str = "run `hovercraft-ctl snapshot save FILE`. It saves everything that the \
    running nodes hold, and reports what may be missing. Then stop all nodes, move their data directories aside if \
    they have any, and start each with `--restore FILE` (docs/operations/recovery.md)";

/// What to do about an entry that hangs or kills the service on all nodes.
pub(crate) fn skip_advice(index: u64) -> String {
    format!(
        "stop all nodes, run `hovercraft-node recover --skip {index} --output FILE DIRECTORY...` on their data directories, move the \
         directories aside, and start each node with `--restore FILE` (docs/operations/recovery.md)"
    )
}

/// The warning of a node whose state requires encryption, while its file does not.
pub(crate) const OVERRULED: &str = "the cluster requires encryption, which overrules `encryption` in this \
    node's cluster.ron. Write `encryption: required` there. To turn encryption off, restart all nodes with \
    `preferred` first";
