//! Counts a range of the log once for all nodes.

use raft_core::ids::{LogIndex, NodeId};

use super::{Assigned, NODES, Work};

/// The entries after the range's first index, up to its second.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    range: (LogIndex, LogIndex),
    writes: u32,
    /// The writes with a known replier.
    assigned: u32,
    /// The reads and the writes that each node answers.
    answered: [[u32; 2]; NODES],
}

impl Tally {
    /// The entries in `range` that `node` executes, and the writes among them that another node answers.
    #[inline]
    pub(super) fn of<W: Iterator<Item = Assigned>>(
        &mut self,
        node: NodeId,
        range: (LogIndex, LogIndex),
        work: impl FnOnce(LogIndex, LogIndex) -> W,
    ) -> (u64, u64) {
        if self.range != range {
            self.range = range;
            self.count(work(range.0, range.1));
        }
        let [reads, writes] = self.answered[node.place()];
        (u64::from(self.writes) + u64::from(reads), (self.assigned - writes).into())
    }

    /// The log has fewer than 2^32 entries, so no count overflows.
    #[inline(always)]
    fn count(&mut self, entries: impl Iterator<Item = Assigned>) {
        let increment = |count: &mut u32| *count = count.wrapping_add(1);
        let (mut assigned, mut unassigned) = (0, 0);
        self.answered = [[0; 2]; NODES];
        for entry in entries {
            match entry {
                Assigned(Work::Nothing, _) => {}
                Assigned(Work::Read(node), _) => increment(&mut self.answered[node.place()][0]),
                Assigned(Work::Write, None) => increment(&mut unassigned),
                Assigned(Work::Write, Some(node)) => {
                    increment(&mut assigned);
                    increment(&mut self.answered[node.place()][1]);
                }
            }
        }
        (self.writes, self.assigned) = (assigned + unassigned, assigned);
    }
}
