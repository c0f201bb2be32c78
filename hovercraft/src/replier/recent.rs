//! The repliers of the newest writes (design HC4).
//!
//! While the newest entries are all writes, a report compares one byte for each and does not read the log.
//!
//! Invariant:
//! - N1. Each entry after `from` is a write with a replier, unless `skew` has changed. Any other entry changes it,
//!   because it adds to the log's last index and not to the count of writes.

use raft_core::ids::{LogIndex, NodeId};

use super::Load;

/// The number of writes that are remembered.
const LEN: usize = 2_048;

/// The writes with a replier of one term.
#[derive(Clone, Debug)]
pub(super) struct RecentWrites {
    /// A ring, in the order of the log.
    repliers: [NodeId; LEN],
    count: u64,
    /// The log's last index minus `count`, at the last report. It is at least 1, because a term begins with a no-op.
    skew: u64,
    /// The log's last index when `skew` was found changed.
    from: LogIndex,
}

impl RecentWrites {
    pub(super) fn new() -> Self {
        Self { repliers: [NodeId::default(); LEN], count: 0, skew: 0, from: LogIndex::ZERO }
    }

    /// The number of writes in this term.
    #[inline(always)]
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    #[inline(always)]
    pub(super) fn push(&mut self, replier: NodeId) {
        self.repliers[place(self.count)] = replier;
        self.count = self.count.wrapping_add(1);
    }

    /// What the entries after `before`, up to `applied`, add to the queue of `node`. The log ends at `last`. `None`
    /// unless they are up to 255 remembered writes, in one piece of the ring.
    #[inline(always)]
    pub(super) fn load(
        &mut self,
        node: NodeId,
        (before, applied): (LogIndex, LogIndex),
        last: LogIndex,
    ) -> Option<Load> {
        let skew = last.to_wire().wrapping_sub(self.count);
        if skew != self.skew {
            (self.skew, self.from) = (skew, last); // N1
            return None;
        }
        let after = |index: LogIndex| index.to_wire().wrapping_sub(before.to_wire());
        if before < self.from || after(last) > LEN as u64 {
            return None;
        }
        // A sum of bytes takes one vector instruction for 16 writes.
        let executed = u8::try_from(after(applied)).ok()?;
        let first = place(before.to_wire().wrapping_sub(skew));
        let repliers = self.repliers.get(first..first + usize::from(executed))?;
        let of_others =
            repliers.iter().fold(0, |sum: u8, &it| sum.wrapping_add((it != node).into()));
        Some(Load { executed: executed.into(), of_others: of_others.into() })
    }
}

/// The place of the write that follows `count` others.
#[inline(always)]
fn place(count: u64) -> usize {
    usize::try_from(count % LEN as u64).unwrap_or(0)
}
