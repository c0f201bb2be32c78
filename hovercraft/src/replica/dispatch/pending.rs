//! The entries that were dispatched and are not yet reported as applied.

use raft_core::ids::LogIndex;

use crate::fifo::Fifo;

/// Runs for which memory is reserved at the start. Only entries without a command lie between two runs.
const RUNS_RESERVED_MAX: usize = 4_096;

/// Indexes in the order of their dispatch, as runs of consecutive ones.
#[derive(Clone, Debug)]
pub(super) struct Pending(Fifo<Run>);

/// The indexes after `before`, up to `last`. There is at least one.
#[derive(Clone, Copy, Debug, Default)]
struct Run {
    before: LogIndex,
    last: LogIndex,
}

impl Pending {
    pub(super) fn new(commands_max: u32) -> Self {
        Self(Fifo::with_capacity(RUNS_RESERVED_MAX.min(commands_max as usize)))
    }

    /// The index before the first one.
    #[inline]
    pub(super) fn before_first(&self) -> Option<LogIndex> {
        self.0.get(0).map(|run| run.before)
    }

    pub(super) fn last(&self) -> Option<LogIndex> {
        self.0.back().map(|run| run.last)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = LogIndex> {
        let indexes = |run: &Run| run.before.to_wire() + 1..=run.last.to_wire();
        self.0.iter().flat_map(indexes).map(LogIndex::from_wire)
    }

    #[inline]
    pub(super) fn push(&mut self, index: LogIndex) {
        self.push_run(index.prev(), index);
    }

    /// Adds the indexes after `before`, up to `last`. There must be at least one.
    #[inline(always)]
    pub(super) fn push_run(&mut self, before: LogIndex, last: LogIndex) {
        match self.0.back_mut() {
            Some(run) if run.last == before => run.last = last,
            _ => self.0.push(Run { before, last }),
        }
    }

    /// Removes the indexes up to `applied`.
    #[inline]
    pub(super) fn complete(&mut self, applied: LogIndex) {
        while let Some(run) = self.0.get_mut(0) {
            if run.last > applied {
                return run.before = run.before.max(applied);
            }
            self.0.skip(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_completion_removes_whole_runs_and_a_part_of_the_next() {
        let (index, mut pending) = (LogIndex::from_wire, Pending::new(2));
        pending.push_run(index(2), index(4));
        [5, 7, 9, 10, 11].into_iter().for_each(|it| pending.push(index(it)));
        pending.complete(index(1));
        assert!(pending.iter().eq([3, 4, 5, 7, 9, 10, 11].map(index)));
        pending.complete(index(6));
        assert_eq!((pending.before_first(), pending.last()), (Some(index(6)), Some(index(11))));
        pending.complete(index(9));
        assert!(pending.iter().eq([10, 11].map(index)));
        pending.complete(index(11));
        assert_eq!(pending.last(), None);
    }
}
