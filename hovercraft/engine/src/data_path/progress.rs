//! The replica's [`Progress`] as values of the network thread's board.

use core::time::Duration;

use dataplane::backend::Instant;
use hovercraft::replica::{Progress, Replica};
use hovercraft_health::progress::STALLS;
use raft_core::ids::{LogIndex, NodeSet};

use super::board::Numbers;

/// The names on the board, in the order of [`values`].
pub(crate) const NAMES: [&str; 7] =
    ["stall", "stall_ms", "voters", "counted", "tolerated", "narrow_paths", "rerouted_hosts"];

/// The board's form of `None`.
const NONE: u64 = u64::MAX;

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The values for the board. This does not allocate.
pub(super) fn values(replica: &Replica, now: Instant) -> [u64; NAMES.len()] {
    let progress = replica.progress(now, LogIndex::ZERO);
    let (stall, lasts) = progress.stall.unzip();
    let set = |nodes: NodeSet| u64::from(nodes.to_wire());
    [
        STALLS.iter().position(|&(kind, _)| Some(kind) == stall).map_or(0, |at| at as u64 + 1),
        lasts.map_or(0, milliseconds),
        set(progress.voters),
        progress.counted.map_or(NONE, set),
        progress.tolerated_failures.map_or(NONE, u64::from),
        set(progress.narrow_paths),
        progress.rerouted_hosts.into(),
    ]
}

/// The progress on a board, without `dispensable`.
pub(crate) fn published(board: &Numbers) -> Progress {
    let set = |name| u16::try_from(board.get(name)).ok().map(NodeSet::from_wire);
    let stall = (1..).zip(STALLS).find(|&(number, _)| number == board.get("stall"));
    let mut progress = Progress::default();
    progress.stall =
        stall.map(|(_, (kind, _))| (kind, Duration::from_millis(board.get("stall_ms"))));
    progress.voters = set("voters").unwrap_or(NodeSet::EMPTY);
    progress.counted = set("counted");
    progress.tolerated_failures = u8::try_from(board.get("tolerated")).ok();
    progress.narrow_paths = set("narrow_paths").unwrap_or(NodeSet::EMPTY);
    progress.rerouted_hosts = u32::try_from(board.get("rerouted_hosts")).unwrap_or(u32::MAX);
    progress
}
