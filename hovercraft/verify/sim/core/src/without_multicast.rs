//! Clusters without multicast, whose clients send short requests only to the leader (design HC6e).

use hovercraft::replica::Mode;

use crate::knobs::Knobs;
use crate::workload::Depth;

/// Lower seeds keep their meaning, because tests and planted bugs name them.
pub const FIRST_SEED: u64 = 10_000;

/// Whether a run with these settings has such a cluster.
#[must_use]
pub fn is_in(knobs: &Knobs) -> bool {
    let is_plain = !knobs.switch && knobs.middlebox.is_none() && !knobs.kernel;
    knobs.seed >= FIRST_SEED
        && knobs.seed.is_multiple_of(2)
        && knobs.mode == Mode::Hovercraft
        && is_plain
}

/// The same for a run of this depth. A user's service always runs with multicast.
pub(crate) fn applies(knobs: &Knobs, depth: Depth) -> bool {
    depth != Depth::Service && is_in(knobs)
}
